//! Tests of a world through its public interface.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::{MachineId, World};
use crate::{AlignedBuf, OpenMode, Outgoing, Shard, Socket, block_on_thread, remote_oneshot};

const SECOND: Duration = Duration::from_secs(1);
const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 9092);

/// Returns a world, a machine that echoes on two cores, and a machine for clients.
fn echo_world(seed: u64) -> (World, MachineId, MachineId) {
    let mut world = World::new(seed);
    let server = world.add_machine(ADDRESS.ip());
    let client = world.add_machine([10, 0, 0, 2]);
    for index in 0..2 {
        let bound = world.listen(ADDRESS);
        world.start(server, index, |shard| async move {
            let listener = shard.adopt_listener(bound);
            while let Ok((socket, _)) = listener.accept().await {
                shard.spawn(async move {
                    while let Ok(Some(bytes)) = socket.recv().await {
                        drop(socket.send(Bytes::copy_from_slice(&bytes)).await);
                    }
                });
            }
        });
    }
    (world, server, client)
}

async fn ping(socket: &Socket) -> std::io::Result<()> {
    socket.send(Bytes::from_static(b"ping")).await?;
    assert_eq!(socket.recv_exact(BytesMut::new(), 4).await?, b"ping"[..]);
    Ok(())
}

async fn write_block(shard: Shard) {
    let file = shard.fs().open(Path::new("/file"), OpenMode::Create).await.unwrap();
    shard.fs().sync_dir(Path::new("/")).await.unwrap();
    let mut block = AlignedBuf::zeroed(4096);
    block.fill(1);
    file.write_at(block, 0).await.0.unwrap();
}

#[test]
fn a_frozen_peer_pushes_back_and_the_same_seed_repeats_the_stream() {
    let run = |seed| {
        let (mut world, server, client) = echo_world(seed);
        world.freeze(server);
        let mut done = world.start(client, 0, |shard| async move {
            let parts: Vec<_> = (0..300).map(|_| shard.random().to_le_bytes().repeat(600)).collect();
            let expected = parts.concat();
            let socket = shard.connect(ADDRESS).await.unwrap();
            let sender = socket.clone();
            let sending = shard.spawn(async move {
                sender.send_outgoing(parts.into_iter().map(Bytes::from).collect::<Outgoing>()).await.0.unwrap();
                sender.shutdown_send();
            });
            shard.sleep(SECOND / 2).await;
            let progress = socket.peer_progress().unwrap();
            assert!(!sending.is_finished() && progress.acked > 0 && progress.unsent > 0 && progress.received == 0);
            assert!(socket.recv_direct(BytesMut::new(), expected.len() + 1).await.unwrap() == expected);
            assert!(socket.recv().await.unwrap().is_none());
        });
        world.run_for(SECOND);
        world.thaw(server);
        assert!(world.run_until(10 * SECOND, || done.try_recv().is_some()), "seed {seed}");
        world.trace_hash()
    };
    let hashes: Vec<u64> = (0..12).map(run).collect();
    assert_eq!(hashes, (0..12).map(run).collect::<Vec<_>>());
    assert_ne!(hashes[0], hashes[1]);
}

#[test]
fn a_client_sees_each_fault_as_it_would_over_tcp() {
    type Fault = fn(&mut World, MachineId, MachineId);
    let reset = Err(ErrorKind::ConnectionReset);
    let refused = Err(ErrorKind::ConnectionRefused);
    // The fault, whether it is silent until the repair, and the results on the old connection and of a new one.
    let cases: [(Fault, _, _); 6] = [
        (|world, server, _| world.kill(server), false, (reset, refused)),
        (|world, server, _| world.cut_power(server), true, (reset, refused)),
        (|world, server, _| world.freeze(server), true, (Ok(()), Ok(()))),
        (|world, server, client| world.cut_link(server, client), true, (Ok(()), Ok(()))),
        (|world, server, client| world.cut_link(client, server), true, (Ok(()), Ok(()))),
        (|world, server, client| world.reset_connections(client, server), false, (reset, Ok(()))),
    ];
    for (seed, (fault, is_silent, expected)) in (0..60).zip(cases.into_iter().cycle()) {
        let (mut world, server, client) = echo_world(seed);
        let mut done = world.start(client, 0, |shard| async move {
            let socket = shard.connect(ADDRESS).await.unwrap();
            ping(&socket).await.unwrap();
            shard.sleep(SECOND).await;
            let old = ping(&socket).await.map_err(|error| error.kind());
            (old, shard.connect(ADDRESS).await.map(drop).map_err(|error| error.kind()))
        });
        world.run_for(SECOND);
        fault(&mut world, server, client);
        world.run_for(60 * SECOND);
        assert_eq!(world.is_running(client), is_silent, "seed {seed}");
        world.restore_power(server);
        world.thaw(server);
        world.heal_links();
        world.run_for(SECOND);
        assert_eq!(done.try_recv(), Some(expected), "seed {seed}");
    }
}

#[test]
fn cores_call_each_other_and_a_busy_core_does_not_stop_the_clock() {
    let (mut world, _, machine) = echo_world(1);
    let mut address = None;
    world.start(machine, 1, |shard| {
        let (mailbox, mut inbox) = shard.mailbox::<remote_oneshot::Sender<u16>>(1);
        address = Some(mailbox);
        async move {
            inbox.recv().await.unwrap().send(shard.index()).unwrap();
            loop {
                shard.yield_now().await;
            }
        }
    });
    let mut done = world.start(machine, 0, |shard| async move {
        shard.sleep(SECOND / 100).await;
        let (sender, receiver) = remote_oneshot::channel();
        address.unwrap().send(sender).unwrap();
        let index = receiver.await;
        shard.sleep(SECOND / 100).await;
        index
    });
    assert!(world.run_until(SECOND, || done.try_recv() == Some(Ok(1))));
}

#[test]
fn a_stalled_write_completes_later_and_survives_a_kill_but_not_every_power_cut() {
    let survives = |seed: &u64| {
        let (mut world, _, machine) = echo_world(*seed);
        world.stall_disk(machine, SECOND);
        let mut done = world.start(machine, 0, write_block);
        assert!(!world.run_until(SECOND, || done.try_recv().is_some()));
        assert!(world.run_until(SECOND, || done.try_recv().is_some()));
        world.kill(machine);
        assert_eq!(world.disk(machine).read_file(Path::new("/file")).unwrap(), [1; 4096]);
        world.cut_power(machine);
        let mut read = world.start(machine, 0, |shard| async move {
            let file = shard.fs().open(Path::new("/file"), OpenMode::Read).await.unwrap();
            file.read_new(4096, 0).await.unwrap().1
        });
        world.run_for(SECOND);
        read.try_recv().unwrap()[..] == [1; 4096]
    };
    assert!((1..30).contains(&(0..30).filter(survives).count()));
}

#[test]
fn a_power_cut_that_is_planned_on_the_disk_ends_every_core_of_the_machine() {
    for events in 1..=6 {
        let (mut world, server, _) = echo_world(events);
        world.disk(server).cut_power_after(events);
        let done = world.start(server, 2, write_block);
        world.run_for(SECOND);
        assert!(!world.is_running(server));
        assert!(block_on_thread(done).is_err());
    }
}

#[test]
fn a_restored_disk_and_a_copied_one_differ_only_in_the_birth_of_their_files() {
    let (mut world, other, machine) = echo_world(1);
    let birth = |world: &mut World, machine| {
        assert_eq!(world.disk(machine).read_file(Path::new("/file")).unwrap(), [1; 4096]);
        let mut birth = world.start(machine, 0, |shard| async move { shard.fs().birth(Path::new("/file")).await });
        world.run_for(SECOND);
        birth.try_recv().unwrap().unwrap()
    };
    world.start(machine, 0, write_block);
    world.run_for(SECOND);
    let original = birth(&mut world, machine);
    let snapshot = world.disk(machine).snapshot();
    world.replace_disk(machine);

    world.restore_disk(machine, &snapshot);
    world.cut_power(machine);
    assert_eq!(birth(&mut world, machine), original);
    world.copy_disk(other, &snapshot);
    assert_ne!(birth(&mut world, other), original);
}

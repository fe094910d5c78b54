//! Tests of the rules G in `docs/rules.md`, one script each. A script also runs with the mutation that breaks its rule,
//! and must fail then.

use ouzel_broker_core::replica::{NotLeader, Role};
use ouzel_broker_core::{Command, Endpoint, ListenerProtocol, MetadataImage, Registration};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Message, PEER_HEADER_BYTES, PeerHeader, RaftKind, decode_frame, encode_frame};
use ouzel_protocol::{DirectoryId, NodeId, ReplicaId};

use crate::set::{A, B, C, Disk, DiskState, PENDING_BYTES_MAX, Set};

/// Rule G1.
#[test]
fn a_follower_acknowledges_an_entry_only_after_its_flush() {
    Mutation::ResponseBeforeFlush.assert_caught_by(|| {
        let mut set = Set::of_three();
        set.set_disk_state(B, DiskState::FlushStalled);
        set.set_disk_state(C, DiskState::FlushStalled);
        let index = set.propose(A).unwrap();
        set.tick(30);
        assert_eq!(set[B].last(), index);
        assert!(set[A].committed() < index);
        assert!(set.has_lease(A), "responses to heartbeats wait for no entry");

        set.set_disk_state(B, DiskState::Working);
        assert_eq!(set[A].committed(), index);
    });
}

/// Rule G2.
#[test]
fn a_node_with_an_emptied_directory_replaces_its_old_replica() {
    Mutation::ReplicaIdReused.assert_caught_by(|| {
        let mut image = MetadataImage::new();
        let [_, _, old_id] = [A, B, C].map(|node| register(&mut image, node, DirectoryId(1)));
        let mut set = Set::of_three();
        let index = set.propose(A).unwrap();

        let new_id = register(&mut image, C, DirectoryId(2));
        set.start(new_id, Disk::default());
        set.tick(20);
        assert!(set[C].applied() >= index);
        assert!(set[A].members().voters.contains(&new_id));
        assert!(!set[A].members().voters.contains(&old_id));
    });
}

/// Rule G3.
#[test]
fn a_new_leader_serves_only_after_its_first_entry_is_applied() {
    Mutation::ServeBeforeFirstEntry.assert_caught_by(|| {
        let mut set = Set::of_three();
        let acknowledged = set.propose(A).unwrap();
        set.lose(|message| message.kind == RaftKind::Append);
        set.kill(A);
        assert!(set[B].applied() < acknowledged, "the commit has not reached the successor");
        assert_eq!(set[B].role(), Role::Elected);

        set.heal();
        set.tick(2);
        assert_eq!(set[B].role(), Role::Leading);
        assert!(set[B].applied() > acknowledged);
    });
}

/// Rule G4.
#[test]
fn an_entry_is_applied_once_it_is_committed_and_its_write_has_begun() {
    Mutation::ApplyBeforeWrite.assert_caught_by(|| {
        let mut set = Set::of_three();
        set.set_disk_state(A, DiskState::WriteStalled);
        let index = set.propose(A).unwrap();
        assert_eq!(set[A].committed(), index, "the followers are a majority");
        assert!(set[A].applied() < index);
        set.set_disk_state(A, DiskState::FlushStalled);
        assert_eq!(set[A].applied(), index, "a leader does not wait for its own flush");

        set.set_disk_state(A, DiskState::Working);
        set.isolate(A);
        let uncommitted = set.propose(A).unwrap();
        assert!(set[A].applied() < uncommitted);
    });
}

/// Rule G6.
#[test]
fn a_replica_does_not_campaign_while_it_flushes_a_snapshot() {
    Mutation::CampaignDuringFlush.assert_caught_by(|| {
        let mut set = Set::without_window();
        set.isolate(C);
        let index = set.propose(A).unwrap();
        set.set_disk_state(C, DiskState::FlushStalled);
        set.heal();
        set.tick(2);
        assert_eq!(set[C].applied(), index, "the snapshot has arrived");

        set.isolate(C);
        set.tick(30);
        set.set_disk_state(C, DiskState::Working);
        assert_eq!(set.last_sent(RaftKind::PreVote, C, B), None);
        set.tick(1);
        assert!(set.last_sent(RaftKind::PreVote, C, B).is_some());
    });
}

/// Rule G7.
#[test]
fn a_replica_that_has_lost_acknowledged_entries_neither_responds_nor_votes() {
    Mutation::LostWritesIgnored.assert_caught_by(|| {
        let mut set = Set::of_three();
        let old_disk = set.disk(C);
        set.propose(A).unwrap();
        set.start(ReplicaId::first(C), old_disk);
        set.sent.clear();
        set.lose(|message| message.kind == RaftKind::Inquiry);
        set.tick(2);
        assert!(set[C].is_recovering());

        set.kill(A);
        set.tick(40);
        assert_eq!(set.leader(), None);
        assert!(set.sent.iter().all(|message| message.from.node() != C || message.kind == RaftKind::Inquiry));

        set.heal();
        set.restart(A);
        set.tick(40);
        assert!(set.leader().is_some() && !set[C].is_recovering());
    });
}

/// Rule G8.
#[test]
fn an_append_with_missing_or_damaged_bytes_never_reaches_a_follower() {
    Mutation::NoPeerChecksum.assert_caught_by(|| {
        let mut set = Set::of_three();
        set.propose(A).unwrap();
        let mut append = Message::Raft(set.last_sent(RaftKind::Append, A, B).unwrap());
        let mut frame = Vec::new();
        encode_frame(&mut append, &mut frame);
        append.payloads().for_each(|payload| frame.extend_from_slice(payload.bytes()));
        let header = PeerHeader::parse(&frame[..PEER_HEADER_BYTES], usize::MAX).unwrap();
        let decode = |body: &[u8]| decode_frame(&header, &body.to_vec().into()).ok();

        let body = &mut frame[PEER_HEADER_BYTES..];
        let last = body.len() - 1;
        assert_eq!(decode(body), Some(append));
        assert_eq!(decode(&body[..last]), None);
        body[last] ^= 1;
        assert_eq!(decode(body), None);
    });
}

/// Rule G11.
#[test]
fn a_full_window_keeps_an_applied_entry_until_it_is_flushed() {
    Mutation::TrimBeforeFlush.assert_caught_by(|| {
        let mut set = Set::without_window();
        set.set_disk_state(A, DiskState::FlushStalled);
        let index = set.propose(A).unwrap();
        assert_eq!(set[A].applied(), index);
        assert!(window_bytes(&set, A) > 0);

        set.set_disk_state(A, DiskState::Working);
        assert_eq!(window_bytes(&set, A), 0);
    });
}

/// Rule G11.
#[test]
fn the_window_keeps_an_entry_until_all_replicas_have_it() {
    let mut set = Set::of_three();
    set.isolate(C);
    let index = set.propose(A).unwrap();
    assert!(window_bytes(&set, A) > 0);

    set.heal();
    set.tick(2);
    assert_eq!(set[C].last(), index);
    assert_eq!(set.last_sent(RaftKind::Snapshot, A, C), None);
    assert_eq!(window_bytes(&set, A), 0);
}

/// Rule G12.
#[test]
fn a_leader_without_a_majority_takes_entries_only_up_to_its_limit() {
    Mutation::NoPendingLimit.assert_caught_by(|| {
        let mut set = Set::of_three();
        set.isolate(A);
        while set[A].has_capacity(0) {
            let (pending_bytes, _) = set[A].memory_bytes();
            assert!(pending_bytes < PENDING_BYTES_MAX);
            set.propose(A).unwrap();
        }

        set.heal();
        set.tick(2);
        assert!(set[A].has_capacity(0));
        assert!(!set[A].has_capacity(PENDING_BYTES_MAX), "the open entry counts too");
    });
}

/// Rule G12.
#[test]
fn a_follower_stores_its_applied_index_ahead_of_the_entries_that_wait_for_its_disk() {
    let mut set = Set::of_three();
    set.tick(2);
    set.set_disk_state(C, DiskState::WriteStalled);
    for _ in 0..10 {
        set.propose(A).unwrap();
    }

    while set.store_next_write(C) {
        assert!(set.disk(C).pending_count() <= 1, "the disk has an applied entry that it takes for pending");
    }
    set.tick(2);
    assert_eq!(set[C].applied(), set[A].last());
}

/// Rule G14.
#[test]
fn a_replica_that_does_not_serve_refuses_a_proposal_and_keeps_nothing_of_it() {
    Mutation::ProposeWithoutServing.assert_caught_by(|| {
        let mut set = Set::of_three();
        set.lose(|message| message.kind == RaftKind::Append);
        set.kill(A);
        for (node, role) in [(C, Role::Following), (B, Role::Elected)] {
            let last = set[node].last();
            assert_eq!(set[node].role(), role);
            assert_eq!(set.propose(node), Err(NotLeader));
            assert_eq!(set[node].last(), last);
        }
    });
}

/// Rule G16.
#[test]
fn the_followers_of_a_silent_leader_campaign_in_the_order_of_their_ranks() {
    Mutation::RandomElectionTimeout.assert_caught_by(|| {
        let mut set = Set::of_three();
        set.lose(|_| true);
        for (node, ticks) in [(B, 11), (C, 3)] {
            set.tick(ticks - 1);
            assert_eq!(set.last_sent(RaftKind::PreVote, node, A), None);
            set.tick(1);
            assert!(set.last_sent(RaftKind::PreVote, node, A).is_some());
        }
    });
}

/// Registers a data directory of a node in the metadata. Returns the id of its replicas.
fn register(image: &mut MetadataImage, node: NodeId, directory_id: DirectoryId) -> ReplicaId {
    let protocol = ListenerProtocol::Peer;
    let endpoint = Endpoint { listener: "peer".to_owned(), protocol, host: None, port: 1, shard_ports: vec![1] };
    let registration = Registration { directory_id, rack: None, endpoints: vec![endpoint] };
    let replaces = image.members().get(&node).map(|member| member.id);
    let record = image.propose(Command::RegisterNode { node, registration, replaces, may_lose: false }).unwrap();
    image.apply(&record).unwrap();
    image.members()[&node].id
}

fn window_bytes(set: &Set, node: NodeId) -> usize {
    set[node].memory_bytes().1
}

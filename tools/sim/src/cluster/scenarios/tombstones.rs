//! Rule G21: no deleted key comes back, and tombstones still expire. [`Cluster::finish`] checks the live keys of every
//! replica.

use super::*;
use crate::cluster::ledger::is_deletion;

/// Time in which a replica compacts a tombstone and could remove it.
const EXPIRY: Duration = Duration::from_millis(1_500);

/// Rule G21.
#[test]
fn a_follower_that_was_away_gets_the_tombstones_of_its_values() {
    Mutation::TombstoneLeavesEarly.assert_caught_by(|| {
        play_with_tombstones(|cluster, ledger, leader| {
            let follower = (leader + 1) % NODE_COUNT;
            cluster.world.kill(cluster.machines[follower]);
            write(cluster, ledger, leader, 30);
            cluster.world.run_for(EXPIRY);
            cluster.start(follower);
        })
    });
}

#[test]
fn tombstones_wait_for_a_follower_over_power_cuts_of_the_others() {
    Mutation::TombstoneLeavesEarly.assert_caught_by(|| {
        play_with_tombstones(|cluster, ledger, leader| {
            let follower = (leader + 1) % NODE_COUNT;
            cluster.world.kill(cluster.machines[follower]);
            write(cluster, ledger, leader, 30);
            cluster.world.run_for(EXPIRY);
            for node in (0..NODE_COUNT).filter(|node| *node != follower) {
                cluster.world.cut_power(cluster.machines[node]);
                cluster.start(node);
                cluster.world.run_for(2 * EXPIRY);
            }
            cluster.start(follower);
        })
    });
}

#[test]
fn a_new_disk_that_copies_from_two_sources_in_turn_misses_no_tombstone() {
    Mutation::TombstoneLeavesEarly.assert_caught_by(|| {
        play_with_tombstones(|cluster, ledger, leader| {
            let follower = (leader + 1) % NODE_COUNT;
            let id = partition(cluster, ledger).partition_id;
            cluster.world.replace_disk(cluster.machines[follower]);
            cluster.start(follower);
            let copied = |cluster: &Cluster| {
                cluster.nodes.of(follower).shards().first()?.store().offsets(id).map(|own| own.high_watermark).ok()
            };
            let end = Some(ledger.borrow().floor.end);
            cluster
                .expect(|cluster| (copied(cluster).map(|at| at.0) < end).then(|| "the value is not copied".to_owned()));

            isolate(cluster, follower);
            write(cluster, ledger, leader, 30);
            cluster.world.run_for(EXPIRY);
            cluster.world.cut_power(cluster.machines[leader]);
            cluster.world.heal_links();
            cluster.world.run_for(EXPIRY);
            cluster.start(leader);
        })
    });
}

/// Plays a scenario on a compacted topic that has a value whose tombstone comes next. The scenario gets the leader.
/// Then waits until no replica has a tombstone, except as its last record.
fn play_with_tombstones(scenario: impl FnOnce(&mut Cluster, &SharedLedger, usize)) {
    let _log = tracing::subscriber::set_default(events::subscriber(false));
    // The window of a set has 4 KiB, so a follower that returns must copy.
    let store = StoreConfig { dirty_bytes_max: 64 * 1024, ..round::draw_store(1, &mut SmallRng::seed_from_u64(1)) };
    let mut cluster = Cluster::found(1, [1; NODE_COUNT], store);
    let ledger = create_topic(&mut cluster, Kind::Compacted);
    let leader = await_leader(&mut cluster, &ledger, None);
    write(&mut cluster, &ledger, leader, 1);
    cluster.world.run_for(EXPIRY);
    scenario(&mut cluster, &ledger, leader);
    cluster.settle();

    cluster.world.run_for(2 * EXPIRY);
    for records in cluster.read_replicas(&ledger) {
        let expired: Vec<_> = records.iter().rev().skip(1).filter(|(_, sequence)| is_deletion(*sequence)).collect();
        assert!(expired.is_empty(), "a replica keeps the tombstones {expired:?}");
    }
    cluster.finish();
}

fn write(cluster: &mut Cluster, ledger: &SharedLedger, node: usize, batch_count: usize) {
    let ledger = Rc::clone(ledger);
    cluster.clients.spawn(async move |clients| {
        for _ in 0..batch_count {
            clients.produce_patiently(&ledger, 0, node).await;
        }
    });
    await_clients(cluster);
}

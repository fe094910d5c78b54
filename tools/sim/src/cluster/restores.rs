//! The end of a cluster with a bucket: all nodes are destroyed, and node 0 returns alone from a backup.

use std::time::Duration;

use ouzel_broker::SimulatedNode;
use ouzel_remote::{Backup, Depth, ListedBackup, MemoryBucket, list_backups, verify_backup};
use ouzel_runtime::block_on_thread;
use ouzel_runtime::sim::World;

use super::clients::SharedLedger;
use super::ledger::Ledger;
use super::nodes::Cluster;
use super::{events, tiers};

/// Backups that a seed restores.
const RESTORE_COUNT: usize = 2;

/// Checks that a cluster without faults makes a backup, and destroys it. Returns some of its backups; none without a
/// bucket.
pub(super) fn draw_backups(cluster: &mut Cluster) -> Vec<Backup> {
    if cluster.bucket.is_none() {
        return Vec::new();
    }
    back_up(cluster);
    let mut backups = destroy(cluster);
    while backups.len() > RESTORE_COUNT {
        backups.remove(cluster.clients.draw(backups.len() as u64) as usize);
    }
    backups
}

/// Asks node 0 for a backup until it has made one.
pub(super) fn back_up(cluster: &mut Cluster) {
    let node = cluster.nodes.of(0);
    cluster.run("the cluster makes no backup".to_owned(), async move |clients| {
        loop {
            let made = node.shards()[0].back_up();
            let Err(reason) = made.await.expect("the node runs") else { return };
            tracing::debug!(reason, "backup refused");
            clients.pause(200).await;
        }
    });
}

/// Destroys all nodes. Checks that the bucket has every object of every backup. Returns the backups that claim to
/// have reached every partition.
pub(super) fn destroy(cluster: &mut Cluster) -> Vec<Backup> {
    for node in 0..cluster.node_count() {
        cluster.count(node);
        cluster.world.replace_disk(cluster.machines[node]);
    }
    let objects = &cluster.bucket().objects;
    let listed = block_on_thread(list_backups(objects, None)).expect("the bucket has no faults");
    let backups = listed.into_iter().map(|listed| block_on_thread(verify(objects, listed)));
    backups.filter(|backup| backup.header.omissions.stale_count + backup.header.omissions.unpaused_count == 0).collect()
}

async fn verify(objects: &MemoryBucket, listed: ListedBackup) -> Backup {
    let backup = listed.read(objects).await.expect("a backup is undamaged");
    let verified = verify_backup(objects, &backup, Depth::Records, &mut drop).await.expect("the bucket has no faults");
    assert!(verified.faults.is_empty(), "{} cannot be restored: {:?}", listed.name, verified.faults);
    events::count("backup verified", 1);
    backup
}

/// Restores a backup, cuts the power, and starts node 0 on it. Returns the age of the world before the backup's cut.
pub(super) fn restore(cluster: &mut Cluster, backup: Backup) -> Duration {
    // The time of a backup has whole milliseconds.
    let age_ms = (cluster.clients.shard.wall_ms() - backup.header.label.time_ms).cast_unsigned() + 1;
    let begun_at = World::last_turn().0.saturating_sub(Duration::from_millis(age_ms));
    tracing::info!(?begun_at, "restore");

    let machine = cluster.machines[0];
    cluster.world.replace_disk(machine);
    cluster.is_alone = true;
    let config = cluster.config(0, 0);
    SimulatedNode::restore(&mut cluster.world, machine, &config, &cluster.sizes[0].store, backup);
    cluster.expect(|cluster| cluster.world.is_running(machine).then(|| "a restore does not end".to_owned()));

    cluster.world.cut_power(machine);
    cluster.start(0);
    cluster.settle();
    begun_at
}

/// Restores a backup, and compares each partition with its ledger.
pub(super) fn check_ledgers(cluster: &mut Cluster, backup: Backup, ledgers: &[SharedLedger]) {
    let image = backup.image.clone();
    let begun_at = restore(cluster, backup);
    for ledger in ledgers {
        let Ledger { topic_id, partition, .. } = *ledger.borrow();
        let read = image.partition(topic_id, partition).map(|_| tiers::read_at(cluster, ledger, 0));
        let (records, end) = read.unwrap_or_default();
        ledger.borrow().check_restored(begun_at, &records, end);
    }
}

//! The additions of `--tiers` to a seed: settings with which records leave the disks within a second, faults of the
//! bucket beside those of the nodes, and the last check of a tier. `restores.rs` checks the backups.

use std::rc::Rc;

use ouzel_broker::SimulatedShard;
use ouzel_broker_core::{ClusterKey, ClusterSettings};
use ouzel_protocol::{PartitionId, PartitionIndex, TopicId};
use rand::RngExt;
use rand::rngs::SmallRng;
use strum::VariantArray;

use super::bucket::{LATENESS_MAX, RequestFault, SimulatedBucket};
use super::clients::SharedLedger;
use super::connection::Connection;
use super::ledger::{Kind, Ledger, RecordId};
use super::nodes::Cluster;
use super::{admin, events};

/// Returns a bucket with random settings.
pub(super) fn draw_bucket(rng: &mut SmallRng) -> SimulatedBucket {
    let mut settings = ClusterSettings::default();
    settings.set_number(ClusterKey::ChunkBytes, 1024 << rng.random_range(0..4));
    settings.set_number(ClusterKey::UploadIntervalMs, rng.random_range(50..400));
    // Deletion relies on the end of each PUT within its interval.
    settings.set_number(ClusterKey::DeleteIntervalMs, LATENESS_MAX.as_millis() as u64 + rng.random_range(200..700));
    settings.set_number(ClusterKey::BackupIntervalMs, rng.random_range(300..1_500));
    // A backup keeps its chunks from deletion.
    settings.set_number(ClusterKey::BackupRetentionMs, if rng.random() { rng.random_range(1..3_000) } else { 60_000 });
    SimulatedBucket::new(settings)
}

/// Returns a bucket that gets backups only on demand.
pub(super) fn bucket_of_scenarios() -> SimulatedBucket {
    let mut settings = ClusterSettings::default();
    settings.set_number(ClusterKey::ChunkBytes, 16 * 1024);
    settings.set_number(ClusterKey::UploadIntervalMs, 100);
    settings.set_number(ClusterKey::BackupIntervalMs, 0);
    SimulatedBucket::new(settings)
}

/// Returns the settings of a topic in a cluster with a bucket.
pub(super) fn configs(kind: Kind) -> Vec<(String, String)> {
    let tiering = [("remote.storage.enable", "true"), ("local.retention.ms", "300")];
    let tiering = tiering.into_iter().filter(|_| kind.may_be_tiered());
    admin::configs(kind).into_iter().chain(tiering.map(|(key, value)| (key.to_owned(), value.to_owned()))).collect()
}

/// Starts faults of the bucket, if the cluster has one. They come and go until the clients end.
pub(super) fn start_faults(cluster: &Cluster) {
    let Some(bucket) = cluster.bucket.clone() else { return };
    cluster.clients.spawn(async move |clients| {
        while !clients.is_ending.get() {
            clients.pause(1_500).await;
            let node = clients.draw(clients.node_count as u64) as usize;
            let nodes = if clients.draw(2) == 0 { node..node + 1 } else { 0..clients.node_count };
            bucket.fail(nodes, RequestFault::VARIANTS[clients.draw(RequestFault::VARIANTS.len() as u64) as usize]);
            clients.pause(1_000).await;
            bucket.heal();
        }
    });
}

/// Checks that the records of an idle partition leave all disks, and that each replica still serves them.
pub(super) fn check(cluster: &mut Cluster, ledger: &SharedLedger) {
    let Ledger { topic_id, partition, .. } = *ledger.borrow();
    await_empty_disks(cluster, topic_id, partition);

    let image = cluster.nodes.shards()[0].image();
    for node in image.replicas(image.partition(topic_id, partition).expect("a topic stays")) {
        read_at(cluster, ledger, node.0 as usize);
    }
    events::count("tier checked", 1);
}

/// Runs until no replica of a partition has a record on its disk.
pub(super) fn await_empty_disks(cluster: &mut Cluster, topic_id: TopicId, partition: PartitionIndex) {
    let flaw = |(shard, id): &(SimulatedShard, PartitionId)| {
        let offsets = shard.store().offsets(*id).expect("the partition is open");
        let tier = shard.image().tier_or_default(*id);
        (offsets.log_start < offsets.high_watermark).then(|| format!("partition {id} keeps {offsets:?} with {tier:?}"))
    };
    cluster.expect(|cluster| cluster.replicas_of(topic_id, partition).iter().find_map(flaw));
}

/// Reads all of an idle partition at one node. Returns the records and the end.
pub(super) fn read_at(cluster: &mut Cluster, ledger: &SharedLedger, node: usize) -> (Vec<RecordId>, u64) {
    let kind = ledger.borrow().kind;
    let ledger = Rc::clone(ledger);
    cluster.run(format!("node {node} does not serve {kind:?}"), async move |clients| {
        let mut connection = Connection::to(&clients.shard, clients.node_count, node);
        connection.reads_at_followers = true;
        clients.read_whole(&mut connection, &ledger).await
    })
}

//! The end of a seed or a scenario: waits until no transaction is open, reads every replica, and checks the history.

use std::rc::Rc;
use std::time::Duration;

use ouzel_remote::Backup;

use super::history::Read;
use super::queues::Queue;
use super::reader::{Reader, stable_offset};
use super::test_cluster::{TransactionCluster, group_coordinator};
use crate::cluster::nodes::Cluster;
use crate::cluster::{comparisons, events, restores, rot, tiers};

/// Time in which a cluster without faults ends every transaction. An ongoing transaction asks every 10 s (rule X6).
const HANGING: Duration = Duration::from_secs(25);

/// Ends the clients, and checks all promises. Call it without faults. Returns the hash of the trace.
pub(super) fn finish(mut cluster: Cluster, test_cluster: Rc<TransactionCluster>, queue: Option<Queue>) -> u64 {
    cluster.clients.is_ending.set(true);
    cluster.settle();
    if events::counted(events::ROT) > 0 {
        rot::await_repairs(&mut cluster);
    }
    let (replicas, committed) = read_all(&mut cluster, &test_cluster);
    test_cluster.history.borrow().check(&replicas, committed);
    for place in &test_cluster.places {
        cluster.check_producers(place.topic_id, place.index);
        comparisons::check_agreement(&mut cluster, place.topic_id, place.index);
    }
    cluster.check_replicas();

    if cluster.bucket.is_some() {
        for place in test_cluster.places.iter().filter(|place| place.kind.may_be_tiered()) {
            tiers::await_empty_disks(&mut cluster, place.topic_id, place.index);
        }
        let (replicas, committed) = read_all(&mut cluster, &test_cluster);
        test_cluster.history.borrow().check(&replicas, committed);
    }
    // With a bucket, the last jobs come from the tier.
    if let Some(queue) = &queue {
        check_queue(&mut cluster, &test_cluster, queue);
    }
    for backup in restores::draw_backups(&mut cluster) {
        check_backup(&mut cluster, &test_cluster, queue.as_ref(), backup);
    }
    drop((test_cluster, queue));
    cluster.end()
}

/// Restores a backup, and checks all promises for the transactions up to its cut.
pub(super) fn check_backup(
    cluster: &mut Cluster,
    test_cluster: &TransactionCluster,
    queue: Option<&Queue>,
    backup: Backup,
) {
    let has_topics = group_coordinator(&backup.image).is_some()
        && test_cluster.places.iter().all(|place| backup.image.partition(place.topic_id, place.index).is_some());
    let begun_at = restores::restore(cluster, backup);
    if !has_topics {
        return assert!(test_cluster.history.borrow().is_empty_at(begun_at), "lost: a backup lacks a topic");
    }

    let restored = test_cluster.restored();
    let (replicas, committed) = read_all(cluster, &restored);
    restored.history.borrow_mut().rewind(begun_at, &replicas);
    restored.history.borrow().check(&replicas, committed);
    if let Some(queue) = queue.filter(|queue| queue.created_at < begun_at) {
        check_queue(cluster, &restored, &queue.restored(&restored, begun_at));
    }
}

fn check_queue(cluster: &mut Cluster, test_cluster: &Rc<TransactionCluster>, queue: &Queue) {
    queue.drain(cluster);
    let (replicas, _) = read_all(cluster, test_cluster);
    queue.check(cluster, &replicas);
}

/// Returns a read of each whole replica, and the group's offset.
fn read_all(cluster: &mut Cluster, test_cluster: &Rc<TransactionCluster>) -> (Vec<Read>, u64) {
    let committed = within(cluster, test_cluster, "the group has a pending offset".to_owned(), async |test_cluster| {
        stable_offset(&test_cluster, &mut test_cluster.connection(false)).await
    });
    let mut replicas = Vec::new();
    for place in 0..test_cluster.places.len() {
        replicas.extend(read_replicas(cluster, test_cluster, place));
    }
    (replicas, committed)
}

/// Reads a place at each of its replicas, and as a client of Kafka. A follower uses its own last stable offset and its
/// own list of aborted transactions, as it would as the leader.
fn read_replicas(cluster: &mut Cluster, test_cluster: &Rc<TransactionCluster>, place: usize) -> Vec<Read> {
    let end =
        within(cluster, test_cluster, format!("place {place} has an open transaction"), async move |test_cluster| {
            let mut reader = Reader::new(&test_cluster, place, false);
            let mut offset = test_cluster.history.borrow().last_stable(place);
            loop {
                let read = reader.read(offset, 0).await;
                if read.range.start == offset && reader.ends.0 == reader.ends.1 {
                    return reader.ends.0;
                }
                offset = read.range.end;
                test_cluster.clients.pause(100).await;
            }
        });
    let image = cluster.nodes.shards()[0].image();
    let partition =
        image.partition(test_cluster.places[place].topic_id, test_cluster.places[place].index).expect("a topic stays");
    let nodes = image.replicas(partition).iter().map(|node| Some(node.0 as usize));
    let read = |node: Option<usize>| {
        within(
            cluster,
            test_cluster,
            format!("place {place} is not stable up to {end} at {node:?}"),
            async move |test_cluster| {
                let mut reader = Reader::new(&test_cluster, place, node.is_none());
                if node.is_some() {
                    reader.connection.reads_at_followers = true;
                    reader.connection.follow(Box::new(move || node)).await;
                }
                reader.read_whole(end).await
            },
        )
    };
    nodes.chain([None]).map(read).collect()
}

/// Runs a client until it ends. If that takes too long, a transaction hangs.
pub(super) fn within<T: 'static>(
    cluster: &mut Cluster,
    test_cluster: &Rc<TransactionCluster>,
    flaw: String,
    client: impl AsyncFnOnce(Rc<TransactionCluster>) -> T + 'static,
) -> T {
    let limit = HANGING + test_cluster.stray_timeout.get();
    let test_cluster = Rc::clone(test_cluster);
    cluster.run_within(limit, format!("hanging: {flaw}"), async move |_| client(test_cluster).await)
}

//! The end of a seed or a scenario: waits until no transaction is open, reads every replica, and checks the history.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::history::Read;
use super::reader::{Reader, stable_offset};
use super::test_cluster::TransactionCluster;
use crate::cluster::nodes::Cluster;
use crate::cluster::{comparisons, events, rot};

/// Time in which a cluster without faults ends every transaction. An ongoing transaction asks every 10 s (rule X6).
const HANGING: Duration = Duration::from_secs(25);

/// Ends the clients, and checks all promises. Call it without faults. Returns the hash of the trace.
pub(super) fn finish(mut cluster: Cluster, test_cluster: Rc<TransactionCluster>) -> u64 {
    cluster.clients.is_ending.set(true);
    cluster.settle();
    if events::counted(events::ROT) > 0 {
        rot::await_repairs(&mut cluster);
    }
    let committed =
        within(&mut cluster, &test_cluster, "the group has a pending offset".to_owned(), async |test_cluster| {
            stable_offset(&test_cluster, &mut test_cluster.connection(false)).await
        });
    let mut replicas = Vec::new();
    for place in 0..test_cluster.places.len() {
        replicas.extend(read_replicas(&mut cluster, &test_cluster, place));
    }
    test_cluster.history.borrow().check(&replicas, committed);
    for place in &test_cluster.places {
        cluster.check_producers(place.topic_id, place.index);
        comparisons::check_agreement(&mut cluster, place.topic_id, place.index);
    }
    drop(test_cluster);
    cluster.finish()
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
    let result = Rc::new(RefCell::new(None));
    let (test_cluster, shared) = (Rc::clone(test_cluster), Rc::clone(&result));
    cluster.clients.spawn(async move |_| drop(shared.replace(Some(client(test_cluster).await))));
    cluster.expect_within(limit, |_| result.borrow().is_none().then(|| format!("hanging: {flaw}")));
    result.take().expect("the wait has ended")
}

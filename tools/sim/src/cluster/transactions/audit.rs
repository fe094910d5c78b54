//! The end of a seed or a story: waits until no transaction is open, reads every replica, and checks the history.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::history::Read;
use super::reader::{Reader, stable_offset};
use super::scene::Scene;
use crate::cluster::nodes::Cluster;
use crate::cluster::{comparisons, events, rot};

/// Time in which a cluster without faults ends every transaction. An open range asks every 10 s (rule X6).
const HANGING: Duration = Duration::from_secs(25);

/// Ends the clients, and checks all promises. Call it without faults. Returns the hash of the trace.
pub(super) fn finish(mut cluster: Cluster, scene: Rc<Scene>) -> u64 {
    cluster.clients.is_ending.set(true);
    cluster.settle();
    if events::counted(events::ROT) > 0 {
        rot::await_repairs(&mut cluster);
    }
    let committed = within(&mut cluster, &scene, "the group has a pending offset".to_owned(), async |scene| {
        stable_offset(&scene, &mut scene.connection(false)).await
    });
    let mut replicas = Vec::new();
    for place in 0..scene.places.len() {
        replicas.extend(read_replicas(&mut cluster, &scene, place));
    }
    scene.history.borrow().check(&replicas, committed);
    for place in &scene.places {
        cluster.check_producers(place.topic_id, place.index);
        comparisons::check_agreement(&mut cluster, place.topic_id, place.index);
    }
    drop(scene);
    cluster.finish()
}

/// Reads a place at each of its replicas, and as a client of Kafka. A follower uses its own last stable offset and its
/// own list of aborted transactions, as it would as the leader.
fn read_replicas(cluster: &mut Cluster, scene: &Rc<Scene>, place: usize) -> Vec<Read> {
    let end = within(cluster, scene, format!("place {place} has an open transaction"), async move |scene| {
        let mut reader = Reader::new(&scene, place, false);
        let mut offset = scene.history.borrow().last_stable(place);
        loop {
            let read = reader.read(offset, 0).await;
            if read.range.start == offset && reader.ends.0 == reader.ends.1 {
                return reader.ends.0;
            }
            offset = read.range.end;
            scene.clients.pause(100).await;
        }
    });
    let image = cluster.nodes.shards()[0].image();
    let partition = image.partition(scene.places[place].topic_id, scene.places[place].index).expect("a topic stays");
    let nodes = image.replicas(partition).iter().map(|node| Some(node.0 as usize));
    let read = |node: Option<usize>| {
        within(cluster, scene, format!("place {place} is not stable up to {end} at {node:?}"), async move |scene| {
            let mut reader = Reader::new(&scene, place, node.is_none());
            if node.is_some() {
                reader.connection.reads_at_followers = true;
                reader.connection.follow(Box::new(move || node)).await;
            }
            reader.read_whole(end).await
        })
    };
    nodes.chain([None]).map(read).collect()
}

/// Runs a client until it ends. If that takes too long, a transaction hangs.
pub(super) fn within<T: 'static>(
    cluster: &mut Cluster,
    scene: &Rc<Scene>,
    flaw: String,
    client: impl AsyncFnOnce(Rc<Scene>) -> T + 'static,
) -> T {
    let result = Rc::new(RefCell::new(None));
    let (scene, shared) = (Rc::clone(scene), Rc::clone(&result));
    cluster.clients.spawn(async move |_| drop(shared.replace(Some(client(scene).await))));
    cluster.expect_within(HANGING, |_| result.borrow().is_none().then(|| format!("hanging: {flaw}")));
    result.take().expect("the wait has ended")
}

//! Copies the partitions that move to this shard, outside of any Raft log. Lives on every shard.
//!
//! Partitions that begin to move from one assignment at the same time form a batch. A batch is copied in rounds: each
//! asks a source for the ends, and copies up to them. Batches do not wait for each other, so a large one delays no
//! freeze.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use ouzel_broker_core::planner::space;
use ouzel_broker_core::{ClusterKey, MetadataImage, Partition};
use ouzel_protocol::native::DiskSpace;
use ouzel_protocol::peer::{MoveProgress, MoveRequest, SizedExtent};
use ouzel_protocol::{NodeId, PartitionId};
use ouzel_runtime::timeout_at;

use crate::cluster::connect::keep_connected;
use crate::cluster::copy::pull::{CopyOptions, Puller};
use crate::cluster::member::ShardPeers;
use crate::peers::calls::GetExtents;
use crate::peers::links::Peer;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// A round that takes at most this long, or copies at most this much, makes its partitions ready for a freeze.
const READY_TIME: Duration = Duration::from_millis(100);
const READY_BYTES: u64 = 256 * 1024;
/// So does a round up to this time, if the rounds have stopped shrinking.
const STEADY_TIME: Duration = Duration::from_secs(1);
/// Pause between two rounds, under a freeze and without one.
const FROZEN_PAUSE: Duration = Duration::from_millis(2);
const PAUSE: Duration = Duration::from_millis(50);
/// Time without a failure after which a round has passed the obstacle of the round before.
const OBSTACLE_TIME: Duration = Duration::from_secs(2);

/// Starts a batch for the partitions that each new image moves here. Runs until the stop.
pub(crate) async fn follow(member: Rc<ShardPeers>) {
    let state = &member.state;
    let puller = Puller::new(state, &member.throttled_until_ns);
    let mut batches = FuturesUnordered::new();
    loop {
        let image = state.topics.image();
        let mut new = BTreeMap::<_, Vec<_>>::new();
        for (id, moving) in image.begun_moves().filter(|(id, _)| !state.arrivals.borrow().contains_key(id)) {
            if let Some(partition) = arriving(state, &image, id) {
                new.entry((image.assignment(partition), moving.cause)).or_default().push(id);
            }
        }
        for ids in new.into_values() {
            let waiting = |id: &PartitionId| (*id, MoveProgress { partition: *id, ..MoveProgress::default() });
            state.arrivals.borrow_mut().extend(ids.iter().map(waiting));
            batches.push(copy(&member, &puller, ids));
        }
        let mut changed = pin!(state.topics.until(|| state.topics.version() > image.version()));
        while let Either::Right((ended, _)) = select(changed.as_mut(), batches.next()).await {
            if ended.is_none() {
                changed.await;
                break;
            }
        }
        // The pause that a low rate has earned may last for days.
        if !rates(&image).eq(rates(&state.topics.image())) {
            puller.reset_throttle();
        }
    }
}

/// Returns a partition if this shard copies it.
fn arriving<'a>(state: &ShardState, image: &'a MetadataImage, id: PartitionId) -> Option<&'a Partition> {
    let (.., partition) = image.locate(id)?;
    let is_here = image.holding_shard(partition, state.node, state.links.len() as u16) == Some(state.index);
    (is_here && image.is_arriving(partition, state.node)).then_some(partition)
}

/// Copies one batch until its moves have ended.
async fn copy(member: &Rc<ShardPeers>, puller: &Puller, mut ids: Vec<PartitionId>) {
    let state = &member.state;
    let mut last_took = Duration::MAX;
    loop {
        let image = state.topics.image();
        for id in ids.extract_if(.., |id| arriving(state, &image, *id).is_none()) {
            state.arrivals.borrow_mut().remove(&id);
        }
        if ids.is_empty() {
            return;
        }
        // No response from before a drop may reach the next copy of the partition (rule V7).
        let has_left = || {
            let now = state.topics.image();
            now.version() > image.version() && ids.iter().any(|id| arriving(state, &now, *id).is_none())
        };
        let work = async {
            let mut round = pin!(round(member, puller, &image, &ids, &mut last_took));
            let outcome = match timeout_at(&state.shard, state.shard.now() + OBSTACLE_TIME, round.as_mut()).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    note_obstacle(state, &ids, "");
                    round.await
                }
            };
            note_obstacle(state, &ids, &outcome.err().unwrap_or_default());

            let is_frozen = ids.iter().any(|id| state.topics.image().freeze(*id).is_some());
            let changed = state.topics.until(|| state.topics.version() > image.version());
            let _ = timeout_at(&state.shard, state.shard.now() + if is_frozen { FROZEN_PAUSE } else { PAUSE }, changed)
                .await;
        };
        select(pin!(state.topics.until(has_left)), pin!(work)).await;
    }
}

fn note_obstacle(state: &ShardState, ids: &[PartitionId], obstacle: &str) {
    for id in ids {
        state.arrivals.borrow_mut().entry(*id).and_modify(|known| obstacle.clone_into(&mut known.obstacle));
    }
}

/// Copies a batch up to its present ends, and notes the progress. Returns the obstacle, for people. Cancel-safe.
async fn round(
    member: &Rc<ShardPeers>,
    puller: &Puller,
    image: &MetadataImage,
    ids: &[PartitionId],
    last_took: &mut Duration,
) -> Result<(), String> {
    let state = &member.state;
    let store = &state.store;
    let begun = state.shard.now();
    let sources = sources(member, image, arriving(state, image, ids[0]).expect("the batch is up to date"));
    let source = sources.first().ok_or("no node with a replica can be reached")?;
    let request = GetExtents { request: MoveRequest { version: image.version(), partitions: ids.to_vec() } };
    let mut sized = state.rpc().call(Target::Shard(*source), request).await.map_err(|error| error.to_string())?;
    sized.retain(|one| ids.binary_search(&one.extent.partition).is_ok());
    let is_short = |one: &SizedExtent| store.end_offset(one.extent.partition).is_ok_and(|end| end < one.extent.end);
    let lacking = |one: &SizedExtent| one.bytes.saturating_sub(store.stored_bytes(one.extent.partition).unwrap_or(0));
    let lacking_bytes = sized.iter().filter(|one| is_short(one)).map(lacking).fold(0, u64::saturating_add);
    let note = |is_ready: &dyn Fn(&MoveProgress, &SizedExtent) -> bool| {
        for one in &sized {
            if let Some(known) = state.arrivals.borrow_mut().get_mut(&one.extent.partition) {
                (known.total_bytes, known.is_ready) = (one.bytes, is_ready(known, one));
            }
        }
    };
    note(&|known, _| known.is_ready);
    if lacking_bytes > READY_BYTES {
        check_space(state, lacking_bytes).await?;
    }
    let extents: Vec<_> = sized.iter().map(|one| one.extent).collect();
    let rate = || rate(state, ids, source.node);
    let pulled = puller.pull(&sources, &extents, CopyOptions { version: image.version(), rate: &rate }).await;
    let took = state.shard.now() - begun;
    let is_steady = took >= std::mem::replace(last_took, took) && took <= STEADY_TIME;
    note(&|_, one| !is_short(one) && (took <= READY_TIME || lacking_bytes <= READY_BYTES || is_steady));
    pulled.map_err(|error| error.to_string())
}

/// Returns the nodes of the assignment that have a link: the leader, then those in sync, then the others.
pub(crate) fn sources(member: &Rc<ShardPeers>, image: &MetadataImage, partition: &Partition) -> Vec<Peer> {
    let leaders = member.state.topics.leaders();
    let leader = partition.set.and_then(|set| leaders.leader(set));
    let mut nodes = image.replicas(partition).to_vec();
    nodes.sort_by_key(|node| (Some(*node) != leader, !leaders.in_sync(image, partition).any(|other| other == *node)));
    let holders = nodes.into_iter().filter_map(|node| holder(member, image, partition, node));
    holders.filter(|peer| member.state.peer_links.is_up(*peer)).collect()
}

/// Returns the shard of a node that holds a partition, and keeps this shard connected to it from now on.
pub(crate) fn holder(
    member: &Rc<ShardPeers>,
    image: &MetadataImage,
    partition: &Partition,
    node: NodeId,
) -> Option<Peer> {
    let shard = image.holding_shard(partition, node, image.members().get(&node)?.registration.shards())?;
    let peer = Peer { node, shard };
    keep_connected(member, peer);
    Some(peer)
}

/// Returns the lowest limit for a batch, in bytes per second. Nothing limits the copy under a freeze, or the
/// replacement of a missing copy.
fn rate(state: &ShardState, ids: &[PartitionId], source: NodeId) -> Option<u64> {
    let image = state.topics.image();
    let assignment = image.locate(ids[0]).map_or(&[][..], |(.., partition)| image.replicas(partition));
    let is_missing = |node: &NodeId| image.traits(*node).departure.is_some() && !state.topics.leaders().is_live(*node);
    if assignment.iter().any(is_missing) || ids.iter().any(|id| image.freeze(*id).is_some()) {
        return None;
    }
    let balances = image.move_of(ids[0]).is_some_and(|moving| moving.cause.is_balancing());
    let of_balance = balances.then(|| image.setting(ClusterKey::BalanceRate));
    let limits = [of_balance, image.traits(source).sending_rate, image.traits(state.node).receiving_rate];
    limits.into_iter().flatten().min()
}

/// Returns all limits of the cluster.
fn rates(image: &MetadataImage) -> impl Iterator<Item = Option<u64>> {
    let traits = image.members().keys().map(|node| image.traits(*node));
    traits.flat_map(|one| [one.sending_rate, one.receiving_rate]).chain([Some(image.setting(ClusterKey::BalanceRate))])
}

/// Fails if a copy would fill the disk, because that would stop the partitions that are here already.
async fn check_space(state: &ShardState, bytes: u64) -> Result<(), String> {
    let fs = state.shard.fs();
    let path = state.store.data_dir();
    let (Ok(free_bytes), Ok(total_bytes)) = (fs.free_bytes(path).await, fs.total_bytes(path).await) else {
        return Ok(());
    };
    match space::missing_bytes(DiskSpace { free_bytes, total_bytes }, bytes) {
        0 => Ok(()),
        missing => Err(format!("node {} needs {missing} more bytes of disk space for the replica", state.node)),
    }
}

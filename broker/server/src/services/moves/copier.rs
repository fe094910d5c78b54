//! Copies the records of the partitions that are moving to this shard. The copy does not go through a Raft log.
//!
//! Partitions that start to move from the same assignment at the same time form a batch. A batch is copied in rounds,
//! each of which asks a source for the current end offsets and copies up to them. Batches run independently, so a large
//! one does not delay the cutover of the others.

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
use ouzel_protocol::peer::{Caller, Extent, MoveProgress, MoveRequest, SizedExtent};
use ouzel_protocol::{NodeId, PartitionId};
use ouzel_runtime::timeout_at;

use super::service::Moves;
use crate::cluster::connect::keep_connected;
use crate::cluster::copy::pull::{CopyOptions, Puller};
use crate::cluster::copy::source::await_metadata;
use crate::cluster::member::ShardPeers;
use crate::peers::call::CallResult;
use crate::peers::calls::GetExtents;
use crate::peers::links::Peer;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// A round that takes at most this long, or copies at most this much, makes its partitions ready for a freeze.
const READY_TIME: Duration = Duration::from_millis(100);
const READY_BYTES: u64 = 256 * 1024;
/// A round may take up to this long instead if the rounds have stopped getting shorter.
const STEADY_TIME: Duration = Duration::from_secs(1);
/// The pause between two rounds, with and without a freeze.
const FROZEN_PAUSE: Duration = Duration::from_millis(2);
const PAUSE: Duration = Duration::from_millis(50);
/// Once a round has run for this long without failing, the error of the previous round is no longer reported.
const ERROR_CLEARED_AFTER: Duration = Duration::from_secs(2);

/// What the batches of one shard share.
struct Copier<'a> {
    state: &'a ShardState,
    moves: &'a Moves,
    member: &'a Rc<ShardPeers>,
    puller: &'a Puller,
}

/// Follows the metadata, and starts a batch whenever partitions begin to move to this shard.
pub(super) async fn run(moves: Rc<Moves>, member: Rc<ShardPeers>) {
    let state = &moves.state;
    let puller = Puller::new(state, &member.throttled_until_ns);
    let copier = Copier { state, moves: &moves, member: &member, puller: &puller };
    let mut batches = FuturesUnordered::new();
    loop {
        let image = state.topics.image();
        for ids in copier.add_arrivals(&image) {
            batches.push(copier.copy_batch(ids));
        }

        // Run the batches until the metadata changes.
        let mut changed = pin!(state.topics.until(|| state.topics.version() > image.version()));
        while let Either::Right((ended, _)) = select(changed.as_mut(), batches.next()).await {
            if ended.is_none() {
                changed.await;
                break;
            }
        }

        // A pause that was computed for a very low rate could last for days.
        if !rate_limits(&image).eq(rate_limits(&state.topics.image())) {
            puller.reset_throttle();
        }
    }
}

impl Copier<'_> {
    /// Starts to track the partitions that have just begun to move here, and returns them in batches.
    fn add_arrivals(&self, image: &MetadataImage) -> Vec<Vec<PartitionId>> {
        let mut arrivals = self.moves.arrivals.borrow_mut();
        let mut batches = BTreeMap::<_, Vec<_>>::new();
        for (id, moving) in image.begun_moves() {
            if arrivals.contains_key(&id) {
                continue;
            }
            let Some(partition) = self.arriving(image, id) else { continue };

            arrivals.insert(id, MoveProgress { partition: id, ..MoveProgress::default() });
            batches.entry((image.assignment(partition), moving.cause)).or_default().push(id);
        }
        batches.into_values().collect()
    }

    /// Returns a partition if this shard has to copy it.
    fn arriving<'i>(&self, image: &'i MetadataImage, id: PartitionId) -> Option<&'i Partition> {
        let state = self.state;
        let (.., partition) = image.locate(id)?;
        let is_here = image.holding_shard(partition, state.node, state.links.len() as u16) == Some(state.index);
        (is_here && image.is_arriving(partition, state.node)).then_some(partition)
    }

    /// Copies one batch until all of its moves have ended.
    async fn copy_batch(&self, mut ids: Vec<PartitionId>) {
        let topics = &self.state.topics;
        let mut last_round_time = Duration::MAX;
        loop {
            let image = topics.image();
            for id in ids.extract_if(.., |id| self.arriving(&image, *id).is_none()) {
                self.moves.arrivals.borrow_mut().remove(&id);
            }
            if ids.is_empty() {
                return;
            }

            // Cancel the round as soon as one of its partitions is dropped. Otherwise a late response could end up in
            // the next copy of that partition (rule V7).
            let dropped = topics.until(|| {
                let newest = topics.image();
                newest.version() > image.version() && ids.iter().any(|id| self.arriving(&newest, *id).is_none())
            });
            select(pin!(dropped), pin!(self.round_and_pause(&image, &ids, &mut last_round_time))).await;
        }
    }

    /// Runs one round, records its error for the status, and waits until the next round is due. Cancel-safe.
    async fn round_and_pause(&self, image: &MetadataImage, ids: &[PartitionId], last_round_time: &mut Duration) {
        let state = self.state;
        let mut round = pin!(self.round(image, ids, last_round_time));
        let outcome = match timeout_at(&state.shard, state.shard.now() + ERROR_CLEARED_AFTER, round.as_mut()).await {
            Ok(outcome) => outcome,
            Err(_) => {
                self.record_error(ids, "");
                round.await
            }
        };
        self.record_error(ids, &outcome.err().unwrap_or_default());

        let is_frozen = ids.iter().any(|id| state.topics.image().freeze(*id).is_some());
        let pause = if is_frozen { FROZEN_PAUSE } else { PAUSE };
        let changed = state.topics.until(|| state.topics.version() > image.version());
        let _ = timeout_at(&state.shard, state.shard.now() + pause, changed).await;
    }

    /// Copies a batch up to its current end offsets, and records the progress. The error is a message for the operator.
    /// Cancel-safe.
    async fn round(
        &self,
        image: &MetadataImage,
        ids: &[PartitionId],
        last_round_time: &mut Duration,
    ) -> Result<(), String> {
        let state = self.state;
        let begun = state.shard.now();
        let sources = sources(self.member, image, self.arriving(image, ids[0]).expect("the batch is up to date"));
        let source = sources.first().ok_or("no node with a replica can be reached")?;

        let call = GetExtents { request: MoveRequest { version: image.version(), partitions: ids.to_vec() } };
        let mut wanted = state.rpc().call(Target::Shard(*source), call).await.map_err(|error| error.to_string())?;
        wanted.retain(|sized| ids.binary_search(&sized.extent.partition).is_ok());

        let mut missing_bytes = 0u64;
        for sized in &wanted {
            let id = sized.extent.partition;
            self.update_progress(id, |progress| progress.total_bytes = sized.bytes);
            if self.is_behind(sized.extent) {
                let stored_bytes = state.store.stored_bytes(id).unwrap_or(0);
                missing_bytes = missing_bytes.saturating_add(sized.bytes.saturating_sub(stored_bytes));
            }
        }
        if missing_bytes > READY_BYTES {
            self.check_space(missing_bytes).await?;
        }

        let extents: Vec<_> = wanted.iter().map(|sized| sized.extent).collect();
        let options = CopyOptions { version: image.version(), rate: &|| self.rate_limit(ids, source.node) };
        let pulled = self.puller.pull(&sources, &extents, options).await;

        let round_time = state.shard.now() - begun;
        let is_steady = round_time >= *last_round_time && round_time <= STEADY_TIME;
        let keeps_up = round_time <= READY_TIME || missing_bytes <= READY_BYTES || is_steady;
        *last_round_time = round_time;
        for extent in extents {
            self.update_progress(extent.partition, |progress| progress.is_ready = keeps_up && !self.is_behind(extent));
        }
        pulled.map_err(|error| error.to_string())
    }

    /// Returns whether this shard's copy ends before the source's.
    fn is_behind(&self, source: Extent) -> bool {
        self.state.store.end_offset(source.partition).is_ok_and(|end| end < source.end)
    }

    fn record_error(&self, ids: &[PartitionId], error: &str) {
        for id in ids {
            self.update_progress(*id, |progress| error.clone_into(&mut progress.blocker));
        }
    }

    fn update_progress(&self, id: PartitionId, update: impl FnOnce(&mut MoveProgress)) {
        if let Some(progress) = self.moves.arrivals.borrow_mut().get_mut(&id) {
            update(progress);
        }
    }

    /// Returns the lowest rate limit that applies to a batch, in bytes per second. There is no limit during a freeze,
    /// or for a copy that replaces a lost replica.
    fn rate_limit(&self, ids: &[PartitionId], source: NodeId) -> Option<u64> {
        let topics = &self.state.topics;
        let image = topics.image();
        let replicas = image.locate(ids[0]).map_or(&[][..], |(.., partition)| image.replicas(partition));
        let replaces_lost_replica =
            replicas.iter().any(|node| image.traits(*node).departure.is_some() && !topics.leaders().is_live(*node));
        if replaces_lost_replica || ids.iter().any(|id| image.freeze(*id).is_some()) {
            return None;
        }

        let is_balancing = image.move_of(ids[0]).is_some_and(|moving| moving.cause.is_balancing());
        let balance_rate = is_balancing.then(|| image.setting(ClusterKey::BalanceRate));
        let limits = [balance_rate, image.sending_rate(source), image.receiving_rate(self.state.node)];
        limits.into_iter().flatten().min()
    }

    /// Fails if a copy would fill the disk, because that would stop the partitions that are already here.
    async fn check_space(&self, bytes: u64) -> Result<(), String> {
        let state = self.state;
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
}

impl Moves {
    /// Tells another node's copier which offsets and how many bytes this shard has.
    pub(super) async fn get_extents(self: Rc<Self>, call: GetExtents, _: Caller) -> CallResult<Vec<SizedExtent>> {
        await_metadata(&self.state, call.request.version).await?;

        let store = &self.state.store;
        let ids = call.request.partitions.into_iter();
        Ok(ids
            .filter_map(|id| Some(SizedExtent { extent: self.extent(id)?, bytes: store.stored_bytes(id).ok()? }))
            .collect())
    }
}

/// Returns the replicas of a partition that this shard is connected to: first the leader, then the in-sync followers,
/// then the rest.
pub(crate) fn sources(member: &Rc<ShardPeers>, image: &MetadataImage, partition: &Partition) -> Vec<Peer> {
    let leaders = member.state.topics.leaders();
    let leader = partition.set.and_then(|set| leaders.leader(set));
    let mut nodes = image.replicas(partition).to_vec();
    nodes.sort_by_key(|node| (Some(*node) != leader, !leaders.in_sync(image, partition).any(|other| other == *node)));

    let holders = nodes.into_iter().filter_map(|node| connect_to_holder(member, image, partition, node));
    holders.filter(|peer| member.state.peer_links.is_up(*peer)).collect()
}

/// Returns the shard on which a node stores a partition, and keeps this shard connected to it from now on.
pub(crate) fn connect_to_holder(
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

/// Returns all rate limits in the cluster.
fn rate_limits(image: &MetadataImage) -> impl Iterator<Item = Option<u64>> {
    let node_limits = image.members().keys().flat_map(|node| [image.sending_rate(*node), image.receiving_rate(*node)]);
    node_limits.chain([Some(image.setting(ClusterKey::BalanceRate))])
}

//! A node's part in a cut. It reports where the partitions that it leads end, and pins them so that their records stay
//! in place until the round is over (rules K2 and K4). The leader's call arrives on shard 0, which passes it on to the
//! shards that own the partitions.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ouzel_protocol::peer::{Caller, CutId, CutRequest, CutResponse, PartitionCut};
use ouzel_protocol::{ErrorCode, Offset, PartitionId, ShardIndex};
use ouzel_runtime::{pace, timeout_at};

use super::error::RoundError;
use crate::peers::call::{PeerCall, Queue, ShardCall};
use crate::peers::calls::{CutPartitions, WritePack};
use crate::requests::error_map;
use crate::requests::paced::{Paced, pace_at};
use crate::requests::partition_requests::PartitionRef;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::pins::Pin;
use crate::shard::state::ShardState;

/// How long pins last without a call from their round, which must have failed by then.
const PIN_TIME_MAX: Duration = WritePack::TIME_LIMIT;
/// The number of partitions whose ends are awaited concurrently. Waiting for them one by one would be slow, because in
/// a busy replica set each wait is for newer entries.
const END_COUNT_MAX: usize = 256;

/// A partition of a [`CutRequest`].
#[derive(Clone, Copy)]
struct WantedPartition {
    id: PartitionId,
    at: PartitionRef,
    tier_end: Offset,
}

/// What the partitions of one shard have in common during a cut.
struct Pinning<'a> {
    state: &'a ShardState,
    leader_wait: LeaderWait,
    cut: CutId,
    /// The number of segments that the shard had repaired before any end was read.
    repair_count: u64,
}

/// Asks a shard for the ends of partitions that it leads, and pins them.
pub(super) struct PinPartitions {
    cut: CutId,
    wanted: Vec<WantedPartition>,
}

impl ShardCall for PinPartitions {
    type Output = CutResponse;
    const QUEUE: Queue = Queue::Requests;
}

/// Tells a shard what to do with its pins.
#[derive(Clone)]
pub(super) enum UpdatePins {
    /// Keep them, because the round of this cut is still running.
    Renew(CutId),
    Release,
    /// Release them if they have not been renewed for [`PIN_TIME_MAX`].
    Expire,
}

impl ShardCall for UpdatePins {
    type Output = ();
    const QUEUE: Queue = Queue::Requests;
}

/// Pins partitions and returns their ends, as of some time after the call. Deleted partitions are left out.
pub(super) async fn cut(state: &ShardState, request: CutRequest) -> Result<CutResponse, RoundError> {
    let CutRequest { cut, version, partitions } = request;
    // A node without a bucket does not run the task that expires pins.
    if state.bucket.is_none() {
        return Err(RoundError::NoBucket);
    }

    let reached =
        timeout_at(&state.shard, state.shard.now() + CutPartitions::TIME_LIMIT, state.topics.reached(version));
    reached.await.map_err(|_| RoundError::Changed("the metadata".to_owned()))?;

    let mut response = CutResponse::default();
    let mut by_shard = BTreeMap::<ShardIndex, Vec<_>>::new();
    for (index, (id, tier_end)) in partitions.into_iter().enumerate() {
        let Ok((at, _)) = state.topics.locate(id) else { continue };
        match state.topics.route(at) {
            Ok(route) => by_shard.entry(route.shard).or_default().push(WantedPartition { id, at, tier_end }),
            Err(code) => response.failures.push((id, code)),
        }
        pace_at(index).await;
    }

    let calls =
        by_shard.into_iter().map(|(shard, wanted)| state.rpc().call_shard(shard, PinPartitions { cut, wanted }));
    for part in try_join_all(calls).await? {
        response.cuts.extend(part.cuts);
        response.failures.extend(part.failures);
    }
    Ok(response)
}

/// Keeps the pins of a cut from expiring, on all shards.
pub(super) async fn renew(state: &ShardState, cut: CutId) -> Result<(), RoundError> {
    state.rpc().call_all_shards(UpdatePins::Renew(cut)).await?;
    Ok(())
}

/// Releases the pins on all shards.
pub(super) async fn release(state: &ShardState) -> Result<(), RoundError> {
    state.rpc().call_all_shards(UpdatePins::Release).await?;
    Ok(())
}

/// Releases the pins of rounds whose end this node never heard about, until the broker stops.
pub(super) async fn expire_pins(state: Rc<ShardState>) {
    while !state.stops_within(PIN_TIME_MAX / 4).await {
        // A shard that has stopped has no pins.
        let _ = state.rpc().call_all_shards(UpdatePins::Expire).await;
    }
}

pub(super) async fn update_pins(state: Rc<ShardState>, call: UpdatePins, _: Caller) {
    let pins = &state.partitions.pins;
    let now = state.shard.now();
    match call {
        UpdatePins::Renew(cut) => pins.renew(cut, now),
        UpdatePins::Release => pins.release_if(|_| true),
        UpdatePins::Expire => pins.release_if(|used_at| now - used_at > PIN_TIME_MAX),
    }
}

pub(super) async fn pin_partitions(state: Rc<ShardState>, call: PinPartitions, _: Caller) -> CutResponse {
    let state = &*state;
    let PinPartitions { cut, wanted } = call;

    // Confirm the leadership of all replica sets concurrently. Errors can be ignored here, because they come up again
    // at the first partition of the set.
    let leader_wait = LeaderWait::begin(state);
    let mut by_set = BTreeMap::new();
    wanted.iter().for_each_paced(|one| by_set.extend(state.topics.owned(one.at).map(|led| (led.set, *one)))).await;
    join_all(by_set.values().map(|one| leader_wait.confirmed(state, one.at))).await;

    // With one replica and the durability `written`, acknowledged records may be above the high watermark.
    if by_set.contains_key(&None)
        && let Err(error) = state.store.flush().await
    {
        let code = error_map::of_storage(&error);
        return CutResponse { cuts: Vec::new(), failures: wanted.iter().map(|one| (one.id, code)).collect() };
    }

    let repair_count = state.store.stats().segments_repaired;
    let pinning = Pinning { state, leader_wait, cut, repair_count };
    let mut response = CutResponse::default();
    for batch in wanted.chunks(END_COUNT_MAX) {
        for (partition, pinned) in batch.iter().zip(join_all(batch.iter().map(|one| pinning.pin(*one))).await) {
            match pinned {
                Ok(end) => response.cuts.push(end),
                Err(_) if state.topics.locate(partition.id).is_err() => {}
                Err(code) => response.failures.push((partition.id, code)),
            }
        }
        pace().await;
    }
    response
}

impl Pinning<'_> {
    /// Pins a partition and returns its end.
    async fn pin(&self, wanted: WantedPartition) -> Result<PartitionCut, ErrorCode> {
        let (end, pin) = self.find_end(wanted).await?;
        self.state.partitions.pins.insert(wanted.id, pin, self.state.shard.now());
        Ok(end)
    }

    async fn find_end(&self, wanted: WantedPartition) -> Result<(PartitionCut, Pin), ErrorCode> {
        let Self { state, leader_wait, cut, repair_count } = *self;
        let WantedPartition { id, at, tier_end } = wanted;

        let led = leader_wait.current(state, at).await?;
        // On a full disk, `current` does not wait for the committed entries.
        if state.store.refuses_appends() && state.trailing_replica(&led).is_some() {
            return Err(ErrorCode::DiskFull);
        }

        let offsets = state.store.offsets(id).map_err(|error| error_map::of_storage(&error))?;
        let image = state.topics.image();
        let (topic, _, partition) = image.locate(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let is_compacted = topic.is_internal() || topic.config.rules().compaction.is_some();
        let first_epoch = partition.leader_epoch;
        let start = image.tier_or_default(id).visible_start(offsets.log_start);
        let repair_count = is_compacted.then_some(repair_count);
        Ok((
            PartitionCut {
                partition: id,
                start,
                end: offsets.high_watermark,
                first_epoch,
                leader_epoch: led.leader_epoch,
            },
            Pin { cut, tier_end, last_stable: offsets.last_stable, first_epoch, repair_count },
        ))
    }
}

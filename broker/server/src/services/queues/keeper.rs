//! The task of a share partition: loads its state, stores the changes, and runs its timers and its dead letters (rules
//! S2 to S7). After its end, the next request begins a new share partition. Lives on the partition's owner.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use ouzel_broker_core::StateKind;
use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_groups::limits::TIGHT_LOCK_COUNT_MAX;
use ouzel_groups::queue::{Receipt, SharePartition, ShareStore};
use ouzel_protocol::peer::{LoadShareRequest, LoadedShare, StoreShareRequest};
use ouzel_protocol::share::ShareKey;
use ouzel_protocol::{ErrorCode, LeaderEpoch, Offset};
use ouzel_runtime::{Account, Instant, timeout_at};
use ouzel_storage::LogOffsets;

use super::dead_letters;
use super::share_partitions::LedShare;
use super::worker::Worker;
use crate::memory::state_memory::EntryCharge;
use crate::partitions::epoch_ends;
use crate::partitions::log::PartitionLog;
use crate::peers::calls::{LoadShare, StoreShare};
use crate::requests::error_map;
use crate::requests::partition_requests::PartitionRef;
use crate::services::coordinators::{now, partition_of};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;
use ouzel_protocol::PartitionId;

/// Time between two loads of a share partition that has no stored state, or no coordinator.
const LOAD_PAUSE: Duration = Duration::from_millis(250);
/// Longest sleep of a timer.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// Adds a session to a share partition of this shard, which may still be loading. Returns it with the session's check
/// of the ticket, or `None` if there is no memory for it.
pub(super) fn attach(
    state: &Rc<ShardState>,
    worker: &Worker,
    at: PartitionRef,
) -> Result<Option<(Rc<LedShare>, Receipt)>, ErrorCode> {
    let partition = state.topics.owned(at)?;
    let begin = || {
        let charge = EntryCharge::admit(&state.memory.node_state, StateKind::Members, &worker.holder, LedShare::BYTES)?;
        let share = Rc::new(LedShare::new(&worker.group, at, partition, charge));
        state.share_partitions.insert(&share);
        state.shard.spawn_for(Account::current(), keep(Rc::clone(state), Rc::clone(&share)));
        Some(share)
    };

    let present = state.share_partitions.find(worker.group.as_str(), at).filter(|share| share.is_in_epoch(partition));
    let attached = present.or_else(begin).and_then(|share| share.add_session(worker.owner).map(|check| (share, check)));
    match &attached {
        Some((share, _)) => share.produce_quota.borrow_mut().clone_from(&worker.produce_quota),
        None => state.memory.node_state.refused(StateKind::Members, state.shard.now()),
    }
    Ok(attached)
}

/// Gives a share partition the present settings of its group.
pub(super) fn configure(state: &ShardState, share: &LedShare) {
    let mut rules = state.topics.image().group_rules(share.group.as_str()).clone();
    if share.is_tight.get() || !share.may_grow() {
        rules.share.lock_count_max = rules.share.lock_count_max.min(TIGHT_LOCK_COUNT_MAX);
    }
    share.update(|machine| machine.configure(&rules, now(state)));
}

/// Finishes the records that retention has deleted, and returns the bounds of the log.
pub(super) fn follow_log(state: &ShardState, share: &LedShare) -> Result<LogOffsets, ErrorCode> {
    let log = PartitionLog::new(state, share.partition.partition_id)
        .offsets()
        .map_err(|error| error_map::of_storage(&error))?;
    if share.view(SharePartition::start_offset).is_some_and(|start| start < log.log_start) {
        share.update(|machine| machine.advance_log_start(log.log_start, now(state)));
    }
    Ok(log)
}

async fn keep(state: Rc<ShardState>, share: Rc<LedShare>) {
    select(select(pin!(follow_metadata(&state, &share)), pin!(state.stopping.wait())), pin!(serve(&state, &share)))
        .await;
    state.share_partitions.end(&share);
}

/// Applies changed settings until the leader epoch ends, or the partition is frozen or deleted.
async fn follow_metadata(state: &ShardState, share: &LedShare) {
    while state.topics.owned(share.at).is_ok_and(|partition| share.is_in_epoch(partition)) {
        configure(state, share);
        state.topics.changed.notified().await;
    }
}

async fn serve(state: &Rc<ShardState>, share: &LedShare) {
    while let Err(error) = Box::pin(load(state, share)).await {
        note_stall(state, share, "loaded", error);
        state.shard.sleep(LOAD_PAUSE).await;
        if error == ErrorCode::GroupIdNotFound || share.is_unused() {
            return;
        }
    }

    let archive = async {
        if share.until(SharePartition::has_dead_letters).await {
            Box::pin(dead_letters::run(state, share)).await;
        }
    };
    select(select(pin!(run_timers(state, share)), pin!(archive)), pin!(store_changes(state, share))).await;
}

async fn load(state: &ShardState, share: &LedShare) -> Result<(), ErrorCode> {
    let _one_of_few = state.share_partitions.loads.acquire(1).await;
    let leader_epoch = share.partition.leader_epoch;
    let coordinator = coordinator_of(state, share)?;
    let call = LoadShare { coordinator, request: LoadShareRequest { key: key_of(share), leader_epoch } };
    let loaded = state.rpc().call(Target::LeaderOf(coordinator), call).await?;
    let LoadedShare { ticket, state: stored, is_tight } = loaded.ok_or(ErrorCode::GroupIdNotFound)?;
    if !stored.is_sound() {
        return Err(ErrorCode::CorruptMessage);
    }

    let epoch_end = epoch_end(state, share, stored.leader_epoch).await?;
    let image = state.topics.image();
    let rules = image.group_rules(share.group.as_str());
    let mut machine = SharePartition::load(ticket, &stored, leader_epoch, epoch_end, rules, now(state));
    machine.assume_delivered(follow_log(state, share)?.high_watermark);
    share.note_loaded(machine);
    note_response(state, share, is_tight);
    Ok(())
}

/// Returns the end of a leader epoch in this log, or the end of the log if it does not know the epoch (rule S12).
async fn epoch_end(state: &ShardState, share: &LedShare, epoch: LeaderEpoch) -> Result<Offset, ErrorCode> {
    let known_epoch = epoch.min(share.partition.leader_epoch);
    let found = epoch_ends::end(state, LeaderWait::begin(state), share.at, known_epoch).await?;
    found.end.map(|(_, end)| end).ok_or(ErrorCode::NotLeader)
}

/// Stores the state whenever that is due. Ends if a store is refused, or if the share partition is unused.
async fn store_changes(state: &ShardState, share: &LedShare) {
    while let Some(deadline) = share.view(SharePartition::store_deadline).filter(|_| !share.is_unused()) {
        if !is_due(state, share, deadline).await {
            continue;
        }
        if follow_log(state, share).is_err() {
            return;
        }
        let Some(store) = share.update(|machine| machine.next_store(now(state))).flatten() else { continue };

        let ShareStore { ticket, sequence, state: stored } = store;
        let request = StoreShareRequest { key: key_of(share), ticket, sequence, state: stored };
        let Ok(coordinator) = coordinator_of(state, share) else { return };
        let stored = state.rpc().call(Target::LeaderOf(coordinator), StoreShare { coordinator, request }).await;
        match stored.map_err(ErrorCode::from) {
            Ok(is_tight) => {
                share.note_stored();
                note_response(state, share, is_tight);
            }
            Err(ErrorCode::FencedStateEpoch | ErrorCode::GroupIdNotFound) => return,
            Err(error) => {
                share.update(|machine| machine.store_failed(now(state)));
                note_stall(state, share, "stored", error);
            }
        }
    }
}

/// Ends a stall, and adapts the lock limit to the coordinator's memory (rule S13).
fn note_response(state: &ShardState, share: &LedShare, is_tight: bool) {
    share.state_stall.end();
    share.is_tight.set(is_tight);
    configure(state, share);
}

fn note_stall(state: &ShardState, share: &LedShare, verb: &str, error: ErrorCode) {
    let obstacle = format!("its state cannot be {verb}: {}", error.sentence());
    state.share_partitions.note_stall(share, &share.state_stall, &obstacle, state.shard.now());
}

/// Ends locks, back-offs and delays at their times, also while a store is in flight.
async fn run_timers(state: &ShardState, share: &LedShare) {
    while let Some(deadline) = share.view(SharePartition::deadline) {
        let is_moved = share.until(|machine| machine.deadline() != deadline);
        if timeout_at(&state.shard, instant_of(state, deadline), is_moved).await.is_err() {
            share.update(|machine| machine.tick(now(state)));
        }
    }
}

/// Waits for a deadline. Returns false if the share partition changes first.
async fn is_due(state: &ShardState, share: &LedShare, deadline: MonotonicMs) -> bool {
    let deadline = instant_of(state, deadline);
    deadline <= state.shard.now() || timeout_at(&state.shard, deadline, share.changed.notified()).await.is_err()
}

/// Converts a deadline of the state machine. A distant one, or none, becomes the longest sleep.
fn instant_of(state: &ShardState, deadline: MonotonicMs) -> Instant {
    (state.serving_since + Duration::from_millis(deadline.0)).min(state.shard.now() + SLEEP_MAX)
}

/// Returns the partition of `__consumer_offsets` whose leader coordinates the group.
fn coordinator_of(state: &ShardState, share: &LedShare) -> Result<PartitionId, ErrorCode> {
    let coordinator = state.topics.image().topic_named(OFFSETS_TOPIC).and_then(|topic| {
        topic.partition(partition_of(topic, share.group.as_str()).partition).map(|partition| partition.partition_id)
    });
    // Without that topic, no group has a state or a ticket.
    coordinator.ok_or(ErrorCode::GroupIdNotFound)
}

fn key_of(share: &LedShare) -> ShareKey {
    ShareKey { group: share.group.as_str().into(), topic_id: share.at.topic_id, partition: share.at.partition }
}

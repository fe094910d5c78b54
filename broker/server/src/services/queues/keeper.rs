//! The task that keeps a share partition running on its owner. It loads the state from the group coordinator, stores
//! the changes, runs the timers and writes the dead letters (rules S2 to S7). When the task ends, so does the share
//! partition, and the next request starts a new one.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::select;
use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_broker_core::{Partition, StateKind};
use ouzel_groups::limits::TIGHT_LOCK_COUNT_MAX;
use ouzel_groups::queue::{Receipt, SharePartition, ShareStore};
use ouzel_protocol::peer::{LoadShareRequest, LoadedShare, StoreShareRequest};
use ouzel_protocol::share::ShareKey;
use ouzel_protocol::{ErrorCode, LeaderEpoch, Offset, PartitionId};
use ouzel_runtime::{Account, Instant, timeout_at};
use ouzel_storage::LogOffsets;

use super::Queues;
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

/// The pause between attempts to load a share partition that has no stored state or no coordinator.
const LOAD_PAUSE: Duration = Duration::from_millis(250);
/// The longest time for which a timer sleeps.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// A share partition that a session has joined.
pub(super) struct Attachment {
    pub(super) share: Rc<LedShare>,
    /// The store that must be confirmed before the session may use the share partition (rule S7).
    pub(super) ticket_check: Receipt,
}

impl Queues {
    /// Adds a session to a share partition of this shard, which may still be loading. Returns `None` if there is not
    /// enough memory.
    pub(super) fn attach(self: &Rc<Self>, worker: &Worker, at: PartitionRef) -> Result<Option<Attachment>, ErrorCode> {
        let partition = self.state.topics.owned(at)?;
        let current = self.shares.find(worker.group.as_str(), at).filter(|share| share.is_in_epoch(partition));
        if let Some(share) = current.or_else(|| self.start_share(worker, at, partition))
            && let Some(ticket_check) = share.add_session(worker.owner)
        {
            share.produce_quota.borrow_mut().clone_from(&worker.produce_quota);
            return Ok(Some(Attachment { share, ticket_check }));
        }

        self.state.memory.node_state.refused(StateKind::Members, self.state.shard.now());
        Ok(None)
    }

    /// Creates a share partition and starts its task. Returns `None` if there is not enough memory.
    fn start_share(self: &Rc<Self>, worker: &Worker, at: PartitionRef, partition: Partition) -> Option<Rc<LedShare>> {
        let state = &self.state;
        let charge = EntryCharge::admit(&state.memory.node_state, StateKind::Members, &worker.holder, LedShare::BYTES)?;
        let share = Rc::new(LedShare::new(&worker.group, at, partition, charge));
        self.shares.insert(&share);

        let keeper = Keeper { queues: Rc::clone(self), share: Rc::clone(&share) };
        state.shard.spawn_for(Account::current(), keeper.run());
        Some(share)
    }
}

/// Applies the current settings of a group to one of its share partitions.
pub(super) fn configure(state: &ShardState, share: &LedShare) {
    let mut rules = state.topics.image().group_rules(share.group.as_str()).clone();
    if share.is_tight.get() || !share.may_grow() {
        rules.share.lock_count_max = rules.share.lock_count_max.min(TIGHT_LOCK_COUNT_MAX);
    }
    share.update(|machine| machine.configure(&rules, now(state)));
}

/// Marks the records that retention has deleted as finished, and returns the offsets of the log.
pub(super) fn follow_log(state: &ShardState, share: &LedShare) -> Result<LogOffsets, ErrorCode> {
    let log = PartitionLog::new(state, share.partition.partition_id)
        .offsets()
        .map_err(|error| error_map::of_storage(&error))?;
    if share.view(SharePartition::start_offset).is_some_and(|start| start < log.log_start) {
        share.update(|machine| machine.advance_log_start(log.log_start, now(state)));
    }
    Ok(log)
}

/// The task of one share partition.
struct Keeper {
    queues: Rc<Queues>,
    share: Rc<LedShare>,
}

impl Keeper {
    async fn run(self) {
        select(select(pin!(self.follow_metadata()), pin!(self.state().stopping.wait())), pin!(self.serve())).await;
        self.queues.shares.end(&self.share);
    }

    /// Applies changed settings until the leader epoch ends, or the partition is frozen or deleted.
    async fn follow_metadata(&self) {
        let state = self.state();
        while state.topics.owned(self.share.at).is_ok_and(|partition| self.share.is_in_epoch(partition)) {
            configure(state, &self.share);
            state.topics.changed.notified().await;
        }
    }

    async fn serve(&self) {
        while let Err(error) = Box::pin(self.load()).await {
            self.record_stall("loaded", error);
            self.state().shard.sleep(LOAD_PAUSE).await;
            if error == ErrorCode::GroupIdNotFound || self.share.is_unused() {
                return;
            }
        }

        let dead_letters = async {
            if self.share.until(SharePartition::has_dead_letters).await {
                Box::pin(self.queues.write_dead_letters(&self.share)).await;
            }
        };
        select(select(pin!(self.run_timers()), pin!(dead_letters)), pin!(self.store_changes())).await;
    }

    async fn load(&self) -> Result<(), ErrorCode> {
        let state = self.state();
        let share = &*self.share;
        let _permit = self.queues.loads.acquire(1).await;

        let leader_epoch = share.partition.leader_epoch;
        let coordinator = self.coordinator()?;
        let call = LoadShare { coordinator, request: LoadShareRequest { key: self.key(), leader_epoch } };
        let loaded = state.rpc().call(Target::LeaderOf(coordinator), call).await?;
        let LoadedShare { ticket, state: stored, is_tight } = loaded.ok_or(ErrorCode::GroupIdNotFound)?;
        if !stored.is_sound() {
            return Err(ErrorCode::CorruptMessage);
        }

        let epoch_end = self.epoch_end(stored.leader_epoch).await?;
        let image = state.topics.image();
        let rules = image.group_rules(share.group.as_str());
        let mut machine = SharePartition::load(ticket, &stored, leader_epoch, epoch_end, rules, now(state));
        machine.assume_delivered(follow_log(state, share)?.high_watermark);
        share.on_loaded(machine);
        self.on_response(is_tight);
        Ok(())
    }

    /// Returns where a leader epoch ends in this log, or the end of the log if the epoch is unknown (rule S12).
    async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<Offset, ErrorCode> {
        let state = self.state();
        let known_epoch = epoch.min(self.share.partition.leader_epoch);
        let found = epoch_ends::end(state, LeaderWait::begin(state), self.share.at, known_epoch).await?;
        found.end.map(|(_, end)| end).ok_or(ErrorCode::NotLeader)
    }

    /// Stores the state whenever a store is due, until the coordinator rejects one or the share partition is unused.
    async fn store_changes(&self) {
        let state = self.state();
        let share = &*self.share;
        while let Some(deadline) = share.view(SharePartition::store_deadline)
            && !share.is_unused()
        {
            if !self.is_due(deadline).await {
                continue;
            }
            if follow_log(state, share).is_err() {
                return;
            }
            let Some(store) = share.update(|machine| machine.next_store(now(state))).flatten() else { continue };

            let ShareStore { ticket, sequence, state: stored } = store;
            let request = StoreShareRequest { key: self.key(), ticket, sequence, state: stored };
            let Ok(coordinator) = self.coordinator() else { return };
            let stored = state.rpc().call(Target::LeaderOf(coordinator), StoreShare { coordinator, request }).await;
            match stored.map_err(ErrorCode::from) {
                Ok(is_tight) => {
                    share.on_stored();
                    self.on_response(is_tight);
                }
                Err(ErrorCode::FencedStateEpoch | ErrorCode::GroupIdNotFound) => return,
                Err(error) => {
                    share.update(|machine| machine.store_failed(now(state)));
                    self.record_stall("stored", error);
                }
            }
        }
    }

    /// Clears any stall, and adapts the lock limit to the memory that the coordinator has left (rule S13).
    fn on_response(&self, is_tight: bool) {
        self.share.state_stall.end();
        self.share.is_tight.set(is_tight);
        configure(self.state(), &self.share);
    }

    fn record_stall(&self, verb: &str, error: ErrorCode) {
        let reason = format!("its state cannot be {verb}: {}", error.sentence());
        self.queues.shares.record_stall(&self.share, &self.share.state_stall, &reason, self.state().shard.now());
    }

    /// Expires locks, back-offs and delays on time, even while a store is in flight.
    async fn run_timers(&self) {
        let state = self.state();
        while let Some(deadline) = self.share.view(SharePartition::deadline) {
            let deadline_changed = self.share.until(|machine| machine.deadline() != deadline);
            if timeout_at(&state.shard, self.wake_time(deadline), deadline_changed).await.is_err() {
                self.share.update(|machine| machine.tick(now(state)));
            }
        }
    }

    /// Waits for a deadline. Returns false if the share partition changes first.
    async fn is_due(&self, deadline: MonotonicMs) -> bool {
        let shard = &self.state().shard;
        let deadline = self.wake_time(deadline);
        deadline <= shard.now() || timeout_at(shard, deadline, self.share.changed.notified()).await.is_err()
    }

    /// Converts a deadline of the state machine to an instant that is at most [`SLEEP_MAX`] away.
    fn wake_time(&self, deadline: MonotonicMs) -> Instant {
        let state = self.state();
        (state.serving_since + Duration::from_millis(deadline.0)).min(state.shard.now() + SLEEP_MAX)
    }

    /// Returns the partition of `__consumer_offsets` whose leader coordinates the group.
    fn coordinator(&self) -> Result<PartitionId, ErrorCode> {
        let image = self.state().topics.image();
        // Without this topic, no group has any state or a ticket.
        let topic = image.topic_named(OFFSETS_TOPIC).ok_or(ErrorCode::GroupIdNotFound)?;
        let index = partition_of(topic, self.share.group.as_str()).partition;
        topic.partition(index).map(|partition| partition.partition_id).ok_or(ErrorCode::GroupIdNotFound)
    }

    fn key(&self) -> ShareKey {
        let share = &self.share;
        ShareKey { group: share.group.as_str().into(), topic_id: share.at.topic_id, partition: share.at.partition }
    }

    fn state(&self) -> &ShardState {
        &self.queues.state
    }
}

//! The task that keeps a share partition running on its owner. It loads the state from the group coordinator, stores
//! the changes, runs the timers and writes the dead letters (rules S2 to S7). When the task ends, so does the share
//! partition, and the next request starts a new one.
//!
//! With order by key, the task outlives its leadership by a moment, to hand its locks over (rule S16). That needs no
//! access to the log, so it works the same way for a restart, a leadership transfer and a move, and delays none of
//! them.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use ouzel_broker_core::allowance::MemoryRequester;
use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_broker_core::{Partition, StateKind};
use ouzel_groups::GroupId;
use ouzel_groups::queue::{Receipt, SharePartition, ShareStore};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::peer::{Caller, LoadShareRequest, LoadedShare, StoreShareRequest};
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
use crate::peers::call::CallResult;
use crate::peers::calls::{LoadShare, ResumeDeadLetters, StoreShare};
use crate::requests::error_map;
use crate::requests::partition_requests::PartitionRef;
use crate::services::coordinators::{now, partition_of};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The pause between attempts to load a share partition that has no stored state or no coordinator.
const LOAD_PAUSE: Duration = Duration::from_millis(250);
/// How long a leader that is leaving waits for the acknowledgements of running jobs, and then for its last store.
pub(super) const ACKNOWLEDGEMENT_WAIT: Duration = Duration::from_secs(1);
const LAST_STORE_WAIT: Duration = Duration::from_secs(5);
/// How long a new leader waits for that store, which never comes after a crash, and how often it looks.
const CLOSE_WAIT: Duration = Duration::from_secs(3);
const CLOSE_POLL_PAUSE: Duration = Duration::from_millis(50);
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
        if self.stopping.is_set() {
            return Err(ErrorCode::ShuttingDown);
        }

        let current = self.shares.find(worker.group.as_str(), at).filter(|share| share.is_in_epoch(partition));
        if let Some(share) = current.or_else(|| self.start_share(&worker.group, &worker.holder, at, partition))
            && let Some(ticket_check) = share.add_session(worker.owner, &worker.holder)
        {
            share.produce_quota.borrow_mut().clone_from(&worker.produce_quota);
            return Ok(Some(Attachment { share, ticket_check }));
        }

        self.state.memory.node_state.refused(StateKind::Members, self.state.shard.now());
        Ok(None)
    }

    /// Starts a share partition without any session. It runs until its dead letters are written (rule S11).
    pub(super) async fn resume_dead_letters(self: Rc<Self>, call: ResumeDeadLetters, _: Caller) -> CallResult<()> {
        let (at, _) = self.state.topics.locate(call.partition)?;
        let (partition, topic) = self.state.topics.owned_with_topic(at)?;
        if self.shares.find(&call.group, at).is_none() && !topic.is_restoring() && !self.stopping.is_set() {
            self.start_share(&call.group.as_str().into(), &Holder::UNKNOWN, at, partition);
        }
        Ok(())
    }

    /// Creates a share partition and starts its task. Returns `None` if there is not enough memory.
    fn start_share(
        self: &Rc<Self>,
        group: &GroupId,
        holder: &Holder,
        at: PartitionRef,
        partition: Partition,
    ) -> Option<Rc<LedShare>> {
        let state = &self.state;
        // The session was admitted earlier, and must be able to follow a leader change while new ones are refused.
        let requester = MemoryRequester::Resident;
        let charge =
            EntryCharge::admit(&state.memory.node_state, StateKind::Members, holder, requester, LedShare::BYTES)?;
        let share = Rc::new(LedShare::new(group, at, partition, charge));
        self.shares.insert(&share);

        let keeper = Keeper { queues: Rc::clone(self), share: Rc::clone(&share) };
        state.shard.spawn_for(Account::current(), keeper.run());
        Some(share)
    }
}

/// Applies the current settings of a group to one of its share partitions.
pub(super) fn configure(state: &ShardState, share: &LedShare) {
    let image = state.topics.image();
    let is_tight = share.is_tight.get() || !share.may_grow();
    share.update(|machine| {
        machine.configure(image.group_rules(share.group.as_str()), now(state));
        machine.set_tight(is_tight);
    });
}

/// Marks the records that retention has deleted as finished, and returns the offsets of the log.
pub(super) fn follow_log(state: &ShardState, share: &LedShare) -> Result<LogOffsets, ErrorCode> {
    let log = PartitionLog::new(state, share.partition.partition_id)
        .offsets()
        .map_err(|error| error_map::of_storage(&error))?;
    if share.view(SharePartition::start_offset).is_some_and(|start| start < log.log_start) {
        let image = state.topics.image();
        let gaps = image.topic(share.at.topic_id).map_or(&[][..], |topic| topic.gaps(share.at.partition));
        share.update(|machine| {
            for gap in gaps.iter().filter(|gap| gap.start < log.log_start) {
                machine.advance_log_start_over(gap.start..gap.end.min(log.log_start), now(state));
            }
            machine.advance_log_start(log.log_start, now(state));
        });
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
        select(pin!(self.state().stopping.wait()), pin!(self.serve())).await;
        self.queues.shares.end(&self.share);
    }

    async fn serve(&self) {
        if !matches!(select(pin!(self.lead()), pin!(self.load_patiently())).await, Either::Right((true, _))) {
            return;
        }

        let dead_letters = async {
            if self.share.until(SharePartition::has_dead_letters).await {
                Box::pin(self.queues.write_dead_letters(&self.share)).await;
            }
        };
        let lifetime = async {
            select(select(pin!(self.lead()), pin!(self.until_unused())), pin!(dead_letters)).await;
            self.hand_over().await;
        };
        select(select(pin!(self.run_timers()), pin!(self.store_changes())), pin!(lifetime)).await;
    }

    /// Applies changed settings until the leader epoch ends, the partition is frozen or deleted, or the node stops.
    async fn lead(&self) {
        let state = self.state();
        let share = &self.share;
        while state.topics.owned(share.at).is_ok_and(|partition| share.is_in_epoch(partition))
            && !self.queues.stopping.is_set()
        {
            configure(state, share);
            select(state.topics.changed.notified(), pin!(self.queues.stopping.wait())).await;
        }
    }

    async fn until_unused(&self) {
        while !self.share.is_unused() {
            self.share.changed.notified().await;
        }
    }

    /// With order by key, lets running jobs finish for a moment, and then stores the remaining locks (rule S16).
    async fn hand_over(&self) {
        let shard = &self.state().shard;
        let share = &self.share;
        if share.view(SharePartition::needs_keys) != Some(true) {
            return;
        }

        self.queues.shares.retire(share);
        let _ =
            timeout_at(shard, shard.now() + ACKNOWLEDGEMENT_WAIT, share.until(|machine| !machine.has_locks())).await;
        if let Some(receipt) = share.update(SharePartition::close) {
            // If the store fails, the locks are lost as they would be in a crash (rule S5).
            let _ = timeout_at(shard, shard.now() + LAST_STORE_WAIT, share.confirms(receipt)).await;
        }
    }

    /// Loads the state, with retries. Returns false if there is none, or if nobody needs it any more.
    async fn load_patiently(&self) -> bool {
        let state = self.state();
        let mut refused_at = None;
        loop {
            let is_ordered = state.topics.image().group_rules(self.share.group.as_str()).share.is_ordered_by_key;
            let awaits_close = is_ordered && refused_at.is_none_or(|at| state.shard.now() < at + CLOSE_WAIT);
            let Err(error) = Box::pin(self.load(awaits_close)).await else { return true };
            if awaits_close && error == ErrorCode::FencedStateEpoch {
                refused_at.get_or_insert(state.shard.now());
                state.shard.sleep(CLOSE_POLL_PAUSE).await;
                continue;
            }

            self.record_stall("loaded", error);
            state.shard.sleep(LOAD_PAUSE).await;
            if error == ErrorCode::GroupIdNotFound || self.share.is_unused() {
                return false;
            }
        }
    }

    async fn load(&self, awaits_close: bool) -> Result<(), ErrorCode> {
        let state = self.state();
        let share = &*self.share;
        let _permit = self.queues.loads.acquire(1).await;

        let leader_epoch = share.partition.leader_epoch;
        let coordinator = self.coordinator()?;
        let call = LoadShare { coordinator, request: LoadShareRequest { key: self.key(), leader_epoch, awaits_close } };
        let loaded = state.rpc().call(Target::LeaderOf(coordinator), call).await?;
        let LoadedShare { ticket, state: stored, is_tight } = loaded.ok_or(ErrorCode::GroupIdNotFound)?;
        if !stored.is_valid() {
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

    /// Stores the changes whenever a store is due, until the coordinator rejects one.
    async fn store_changes(&self) {
        let state = self.state();
        let share = &*self.share;
        let mut dead_count = share.view(SharePartition::dead_count).unwrap_or(0);
        while let Some(deadline) = share.view(SharePartition::store_deadline) {
            if !self.is_due(deadline).await {
                continue;
            }
            // A leader that is leaving may no longer have the log, and the next fetch reports any other error.
            let _ = follow_log(state, share);
            let Some(store) = share.update(|machine| machine.next_store(now(state))).flatten() else { continue };

            let ShareStore { ticket, sequence, base, replaced, state: changed, is_closed } = store;
            self.warn_of_dropped_jobs(changed.totals.dead_count - dead_count);
            dead_count = changed.totals.dead_count;

            let request =
                StoreShareRequest { key: self.key(), ticket, sequence, base, replaced, state: changed, is_closed };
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

    /// Logs that jobs have died, if that leaves no trace in a dead-letter topic.
    fn warn_of_dropped_jobs(&self, count: u64) {
        let state = self.state();
        let LedShare { group, at, .. } = &*self.share;
        let image = state.topics.image();
        if count > 0
            && image.group_rules(group.as_str()).dead_letters.is_none()
            && let Some(topic) = image.topic(at.topic_id)
            && self.queues.dropped_job_lines.admits(state.shard.now())
        {
            tracing::warn!(
                group = group.as_str(), topic = %topic.name, partition = at.partition.0, count,
                "dropped jobs that were rejected or ran out of attempts; to keep such jobs, give the group a \
                 dead-letter topic with errors.deadletterqueue.topic.name"
            );
        }
    }

    /// Clears any stall, and adapts the limit of unfinished records to the memory that the coordinator has left (rule
    /// S13).
    fn on_response(&self, is_tight: bool) {
        self.share.state_stall.end();
        self.share.is_tight.set(is_tight);
        configure(self.state(), &self.share);
    }

    fn record_stall(&self, verb: &str, error: ErrorCode) {
        let reason = format!("its state cannot be {verb}: {}", error.message());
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

//! The calls between the coordinator of a share group and the leaders of its partitions. A leader loads and stores its
//! state at the coordinator (rules S2 and S3), and the coordinator looks up offsets at the leaders (rule S6).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use ouzel_groups::{Effects, GroupCoordinator, ShareStarts, TicketError, TopicPartition};
use ouzel_protocol::peer::{Caller, FoundOffset, LoadedShare};
use ouzel_protocol::{ErrorCode, IsolationLevel, MetadataVersion, Offset, OffsetSpec, PartitionId};
use ouzel_runtime::{Instant, pace, timeout_at};

use super::{Groups, errors};
use crate::limits::OFFSET_LOOKUP_COUNT_MAX;
use crate::partitions::owner;
use crate::peers::call::CallResult;
use crate::peers::calls::{FindOffset, LoadShare, ResumeDeadLetters, StoreShare};
use crate::requests::paced::Paced;
use crate::requests::partition_requests::{LogPoint, PartitionRef};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::{catch_up, refresh};
use crate::shard::rpc::Target;

/// How long one request waits for its offset lookups.
const LOOKUP_WAIT: Duration = Duration::from_secs(3);
/// How long a heartbeat waits for the metadata leader.
const METADATA_WAIT: Duration = Duration::from_secs(1);
/// How often leaders are reminded of pending dead letters, and how many reminders are in flight.
const REMINDER_INTERVAL: Duration = Duration::from_secs(5);
const REMINDER_COUNT_MAX: usize = 16;

impl Groups {
    pub(super) async fn load_share(self: Rc<Self>, call: LoadShare, _: Caller) -> CallResult<Option<LoadedShare>> {
        let random = self.state.shard.random() as u64;
        Ok(self.decide(call.coordinator, |groups| groups.load_share(&call.request, random)).await?)
    }

    pub(super) async fn store_share(self: Rc<Self>, call: StoreShare, _: Caller) -> CallResult<bool> {
        Ok(self.decide(call.coordinator, |groups| groups.store_share(&call.request)).await?)
    }

    /// Reminds leaders of the dead letters that they have to write, until the broker stops (rule S11).
    pub(super) async fn resume_dead_letters(self: Rc<Self>) {
        let state = &self.state;
        while !state.stops_within(REMINDER_INTERVAL).await {
            let pending = self.existing().into_iter().flat_map(|coordinator| {
                coordinator.direct(|groups, _| groups.awaiting_dead_letters()).unwrap_or_default()
            });
            let reminders = stream::iter(pending).for_each_concurrent(REMINDER_COUNT_MAX, async |(group, at)| {
                let image = state.topics.image();
                let Some(partition) = image.partition(at.topic_id, at.partition) else { return };
                let call = ResumeDeadLetters { partition: partition.partition_id, group: group.as_str().into() };
                // The next round repeats a call that fails.
                let _ = state.rpc().call(Target::LeaderOf(call.partition), call).await;
            });
            reminders.await;
        }
    }

    /// Returns a metadata version that includes every earlier change, if the cluster confirms one in time.
    pub(crate) async fn confirm_metadata(&self) -> Option<MetadataVersion> {
        let state = &self.state;
        let is_confirmed = timeout_at(&state.shard, state.shard.now() + METADATA_WAIT, catch_up(state)).await.ok()?;
        refresh(state).await;
        is_confirmed.then(|| state.topics.version())
    }

    /// Turns offsets into the starts of a share group, leaving out the partitions whose leaders do not respond in time.
    ///
    /// Loading a state truncates it at the end of its leader epoch, so a start offset needs the current epoch and
    /// cannot be past the end of the log.
    pub(crate) async fn look_up_starts(&self, offsets: &BTreeMap<TopicPartition, Offset>) -> ShareStarts {
        let begun = self.state.shard.now();
        let all_at = |spec: OffsetSpec| offsets.keys().map(move |at| (*at, spec));
        let look_up = |spec| self.look_up_offsets(all_at(spec), begun);
        let (mut starts, log_starts) = join(look_up(OffsetSpec::Latest), look_up(OffsetSpec::Earliest)).await;
        let clamped = starts.iter_mut().for_each_paced(|(at, start)| {
            // Offsets below the log's start would count as expired jobs.
            let log_start = log_starts.get(at).map_or(Offset::ZERO, |found| found.offset);
            start.offset = offsets[at].max(log_start).min(start.offset);
        });
        clamped.await;
        starts
    }

    /// Looks up offsets at their leaders, for a request that has begun its lookups at `begun`. Leaves out the
    /// partitions whose leaders do not respond in time. Cancel-safe.
    pub(crate) async fn look_up_offsets(
        &self,
        wanted: impl IntoIterator<Item = (TopicPartition, OffsetSpec)>,
        begun: Instant,
    ) -> BTreeMap<TopicPartition, FoundOffset> {
        let state = &self.state;
        let lookups = wanted.into_iter().map(|(at, spec)| async move {
            let _turn = self.shared.lookups.acquire(1).await;
            let partition = state.topics.image().partition(at.topic_id, at.partition)?.partition_id;
            let found = state.rpc().call(Target::LeaderOf(partition), FindOffset { partition, spec }).await.ok()?;
            Some((at, found))
        });

        let mut lookups = stream::iter(lookups).buffer_unordered(OFFSET_LOOKUP_COUNT_MAX / 2);
        let mut found = BTreeMap::new();
        let deadline = begun + LOOKUP_WAIT;
        while state.shard.now() < deadline
            && let Ok(Some(outcome)) = timeout_at(&state.shard, deadline, lookups.next()).await
        {
            found.extend(outcome);
            pace().await;
        }
        found
    }

    /// Handles a lookup at the leader of a partition. If no record is recent enough, the result is the log's end.
    pub(super) async fn find_offset(self: Rc<Self>, call: FindOffset, _: Caller) -> CallResult<FoundOffset> {
        let FindOffset { partition, spec } = call;
        let (at, _) = self.state.topics.locate(partition)?;
        let leader_wait = LeaderWait::begin(&self.state);

        // Read the end first, because a later end would skip the records that arrive during the search.
        let end = self.find_here(at, OffsetSpec::Latest, leader_wait).await?;
        let found = if spec == OffsetSpec::Latest { None } else { self.find_here(at, spec, leader_wait).await? };
        Ok(found.or(end).expect("a log has an end"))
    }

    async fn find_here(
        &self,
        at: PartitionRef,
        spec: OffsetSpec,
        leader_wait: LeaderWait,
    ) -> Result<Option<FoundOffset>, ErrorCode> {
        let request = [(at, LogPoint::Spec(spec))];
        let outcome = owner::offsets(&self.state, (leader_wait, IsolationLevel::ReadUncommitted), &request).await[0];
        if !outcome.error.is_none() {
            return Err(outcome.error);
        }
        Ok(outcome.offset.map(|offset| FoundOffset { offset, leader_epoch: outcome.current_epoch }))
    }

    /// Applies a leader's call to the state machine, and returns the outcome once no other coordinator can overrule it.
    async fn decide<R>(
        self: &Rc<Self>,
        to: PartitionId,
        event: impl FnOnce(&mut GroupCoordinator) -> (Result<R, TicketError>, Effects),
    ) -> Result<R, ErrorCode> {
        let leader_wait = LeaderWait::begin(&self.state);
        let coordinator = self.open(leader_wait, self.state.topics.locate(to)?.0).await?;
        let decided = coordinator.commit(|groups, _| {
            let (outcome, effects) = event(groups);
            ((outcome, !effects.records.is_empty()), effects)
        });
        let (outcome, has_written) = decided.await?;

        // A committed record proves that no newer coordinator exists. Without one, ask a majority (rule G22).
        if !has_written {
            coordinator.confirm(leader_wait).await?;
        }
        outcome.map_err(errors::of_ticket)
    }
}

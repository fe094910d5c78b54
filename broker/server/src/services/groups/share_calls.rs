//! The calls between the coordinator of a share group and the leaders of its partitions. A leader loads and stores its
//! state (rules S2 and S3), and a coordinator looks up offsets (rule S6). Owns no state. Runs on any shard.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ouzel_groups::{Effects, GroupCoordinator, TicketError, TopicPartition};
use ouzel_protocol::peer::{Caller, FoundOffset, LoadedShare};
use ouzel_protocol::{ErrorCode, IsolationLevel, MetadataVersion, OffsetSpec, PartitionId};
use ouzel_runtime::{Instant, pace, timeout_at};

use super::{Groups, errors};
use crate::limits::OFFSET_LOOKUP_COUNT_MAX;
use crate::partitions::owner;
use crate::peers::call::CallResult;
use crate::peers::calls::{FindOffset, LoadShare, StoreShare};
use crate::requests::partition_requests::LogPoint;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::{catch_up, refresh};
use crate::shard::rpc::Target;

/// Longest wait of one request for its lookups.
const LOOKUP_WAIT: Duration = Duration::from_secs(3);
/// Longest wait of a heartbeat for the leader of the metadata.
const METADATA_WAIT: Duration = Duration::from_secs(1);

impl Groups {
    pub(super) async fn load_share(self: Rc<Self>, call: LoadShare, _: Caller) -> CallResult<Option<LoadedShare>> {
        let drawn = self.state.shard.random() as u64;
        Ok(self.decide(call.coordinator, |groups| groups.load_share(&call.request, drawn)).await?)
    }

    pub(super) async fn store_share(self: Rc<Self>, call: StoreShare, _: Caller) -> CallResult<bool> {
        Ok(self.decide(call.coordinator, |groups| groups.store_share(&call.request)).await?)
    }

    /// Returns a version of the metadata that has every earlier change, if the cluster confirms one in time.
    pub(crate) async fn confirm_metadata(&self) -> Option<MetadataVersion> {
        let state = &self.state;
        let is_confirmed = timeout_at(&state.shard, state.shard.now() + METADATA_WAIT, catch_up(state)).await.ok()?;
        refresh(state).await;
        is_confirmed.then(|| state.topics.version())
    }

    /// Looks up offsets at their leaders, for a request that has begun its lookups at `begun`. Leaves out the partitions
    /// whose leaders do not respond in time. Cancel-safe.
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

    /// Handles a lookup at the leader of a partition. If no record is young enough, the result is the log's end.
    pub(super) async fn find_offset(self: Rc<Self>, call: FindOffset, _: Caller) -> CallResult<FoundOffset> {
        let state = &*self.state;
        let FindOffset { partition, spec } = call;
        let (at, _) = state.topics.locate(partition)?;
        let leader_wait = LeaderWait::begin(state);
        let find = async |spec| {
            let request = [(at, LogPoint::Spec(spec))];
            let outcome = owner::offsets(state, (leader_wait, IsolationLevel::ReadUncommitted), &request).await[0];
            let found = outcome.offset.map(|offset| FoundOffset { offset, leader_epoch: outcome.current_epoch });
            if outcome.error.is_none() { Ok(found) } else { Err(outcome.error) }
        };

        // The end is read first. A later one would skip the records that arrive during the search.
        let end = find(OffsetSpec::Latest).await?;
        let found = if spec == OffsetSpec::Latest { None } else { find(spec).await? };
        Ok(found.or(end).expect("a log has an end"))
    }

    /// Handles the event of a leader's call, and returns its outcome when no other coordinator can contradict it.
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

        // Without a record, no majority has shown that this coordinator has no successor (rule G22).
        if !has_written {
            coordinator.confirm(leader_wait).await?;
        }
        outcome.map_err(errors::of_ticket)
    }
}

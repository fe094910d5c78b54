//! Carries the offsets that a mirror's copier has read at the source to the group's coordinator, on whichever node that
//! is (`docs/rules/mirrors.md`).

use std::collections::BTreeSet;
use std::rc::Rc;

use ouzel_groups::{GroupError, MirrorGroupError, is_fenced};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{MirrorGroupOutcome, MirrorGroupRequest, MirroredTopic};
use ouzel_protocol::peer::Caller;

use super::{Groups, ensure_offsets_topic, offsets_topic};
use crate::limits::EVENT_ROW_COUNT_MAX;
use crate::peers::call::{CallError, CallResult};
use crate::peers::calls::MirrorGroup;
use crate::services::coordinators::partition_of;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::rpc::Target;

impl Groups {
    /// Stores the offsets that a group has at the source of some mirrors, and returns once they are durable. A new
    /// group is charged to `holder`.
    pub(crate) async fn mirror(&self, request: MirrorGroupRequest, holder: Holder) -> CallResult<MirrorGroupOutcome> {
        let topic_count = request.topics.len();
        if topic_count == 0 {
            return Ok(MirrorGroupOutcome::Copied);
        }
        if topic_count > EVENT_ROW_COUNT_MAX
            || BTreeSet::from_iter(request.topics.iter().map(|topic| topic.topic_id)).len() < topic_count
        {
            let message = format!("a request can name at most {EVENT_ROW_COUNT_MAX} topics, each only once");
            return Err(CallError::new(ErrorCode::InvalidRequest, message));
        }
        // Only a cluster with mirrors can be sure that all of its nodes know the call.
        if self.is_fenced(&request).await? {
            return Ok(MirrorGroupOutcome::Fenced);
        }

        ensure_offsets_topic(&self.state).await?;
        let topic = offsets_topic(&self.state).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let index = partition_of(&topic, &request.group).partition;
        let coordinator = topic.partition(index).ok_or(ErrorCode::CoordinatorNotAvailable)?.partition_id;
        for request in split(request) {
            let call = MirrorGroup { coordinator, request, holder: holder.clone() };
            let outcome = self.state.rpc().call(Target::LeaderOf(coordinator), call).await?;
            if outcome != MirrorGroupOutcome::Copied {
                return Ok(outcome);
            }
        }
        Ok(MirrorGroupOutcome::Copied)
    }

    pub(super) async fn mirror_here(self: Rc<Self>, call: MirrorGroup, _: Caller) -> CallResult<MirrorGroupOutcome> {
        let state = &self.state;
        let MirrorGroup { coordinator, request, holder } = call;
        if self.is_fenced(&request).await? {
            return Ok(MirrorGroupOutcome::Fenced);
        }

        let at = state.topics.locate(coordinator)?.0;
        let coordinator = self.open(LeaderWait::begin(state), at).await.map_err(ErrorCode::from)?;
        // After a failover, the log may have the final copy of a promotion that this node hasn't heard of yet.
        if !coordinator.has_caught_up() {
            return Err(ErrorCode::CoordinatorNotAvailable.into());
        }

        let due = coordinator.direct(|groups, _| {
            // The shard publishes an image a moment before it tells its coordinators.
            groups.set_topics(state.topics.image());
            groups.due_mirrored_starts(&request)
        });
        let starts = self.look_up_starts(&due.map_err(ErrorCode::from)?).await;

        let leader_wait = LeaderWait::begin(state);
        let mirrored = coordinator.commit(|groups, now| {
            groups.set_topics(state.topics.image());
            let (outcome, effects) = groups.used_by(&holder).mirror_group(now, &request, &starts);
            ((outcome, !effects.records.is_empty()), effects)
        });
        let (outcome, has_written) = mirrored.await.map_err(ErrorCode::from)?;
        // A committed record proves that no newer coordinator exists. Without one, ask a majority (rule G22).
        if !has_written {
            coordinator.confirm(leader_wait).await.map_err(ErrorCode::from)?;
        }
        outcome.map_err(|error| CallError::new(code_of(&error), error))
    }

    /// Returns whether a request is outdated, which only up-to-date metadata can say (rule G13).
    async fn is_fenced(&self, request: &MirrorGroupRequest) -> Result<bool, ErrorCode> {
        if !is_fenced(&*self.state.topics.image(), request) {
            return Ok(false);
        }
        self.confirm_metadata().await.ok_or(ErrorCode::CoordinatorNotAvailable)?;
        Ok(is_fenced(&*self.state.topics.image(), request))
    }
}

/// Splits a request into parts that each fit in one event of a coordinator. Every part names all the topics, because an
/// offset of the group's own in any of them refuses the whole request.
fn split(request: MirrorGroupRequest) -> impl Iterator<Item = MirrorGroupRequest> {
    let mut rest = Some(request);
    std::iter::from_fn(move || {
        let mut part = rest.take()?;
        let mut room = EVENT_ROW_COUNT_MAX;
        let mut topics = Vec::with_capacity(part.topics.len());
        for topic in &mut part.topics {
            let count = topic.offsets.len().min(room);
            room -= count;
            topics.push(MirroredTopic { offsets: topic.offsets.split_off(count), ..*topic });
        }

        if topics.iter().any(|topic| !topic.offsets.is_empty()) {
            rest = Some(MirrorGroupRequest { group: part.group.clone(), takes_over: false, topics, ..part });
        }
        Some(part)
    })
}

fn code_of(error: &MirrorGroupError) -> ErrorCode {
    match error {
        MirrorGroupError::LeaderUnavailable => ErrorCode::LeaderNotAvailable,
        MirrorGroupError::Refused(GroupError::OtherKind { .. }) => ErrorCode::GroupIdNotFound,
        MirrorGroupError::Refused(GroupError::LimitReached { .. } | GroupError::MemoryFull { .. }) => {
            ErrorCode::PolicyViolation
        }
        MirrorGroupError::Refused(_) => ErrorCode::InvalidRequest,
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::native::RestoredOffset;
    use ouzel_protocol::{Offset, PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn every_part_of_a_large_request_names_all_topics() {
        let topic = |id, count: usize| {
            let row = RestoredOffset { partition: PartitionIndex(0), offset: Offset(1), metadata: String::new() };
            MirroredTopic { topic_id: TopicId(id), group_epoch: 0, offsets: vec![row; count] }
        };
        let topics = vec![topic(1, 1), topic(2, EVENT_ROW_COUNT_MAX)];
        let request = MirrorGroupRequest { group: "g".into(), is_share_group: false, takes_over: true, topics };

        let parts: Vec<_> = split(request).map(|part| (part.takes_over, part.topics)).collect();
        let first = vec![topic(1, 1), topic(2, EVENT_ROW_COUNT_MAX - 1)];
        assert_eq!(parts, [(true, first), (false, vec![topic(1, 0), topic(2, 1)])]);
    }
}

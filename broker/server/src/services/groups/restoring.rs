//! Carries the restored positions of a group to its coordinator, on whichever node that is (rule K19).

use std::rc::Rc;

use ouzel_groups::GroupError;
use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::RestoreGroupRequest;
use ouzel_protocol::peer::Caller;

use super::{Groups, ensure_offsets_topic, offsets_topic};
use crate::limits::EVENT_ROW_COUNT_MAX;
use crate::peers::call::{CallError, CallResult};
use crate::peers::calls::RestoreGroup;
use crate::services::coordinators::partition_of;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::{catch_up, refresh};
use crate::shard::rpc::Target;

impl Groups {
    /// Restores the positions of a group. Returns whether a member may still hold partitions of an earlier topic with
    /// the same name.
    pub(crate) async fn restore(&self, request: RestoreGroupRequest) -> CallResult<bool> {
        if request.offsets.len() + request.shares.len() > EVENT_ROW_COUNT_MAX {
            let message = format!("a request can restore at most {EVENT_ROW_COUNT_MAX} positions");
            return Err(CallError::new(ErrorCode::InvalidRequest, message));
        }

        ensure_offsets_topic(&self.state).await?;
        let topic = offsets_topic(&self.state).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let index = partition_of(&topic, &request.group).partition;
        let coordinator = topic.partition(index).ok_or(ErrorCode::CoordinatorNotAvailable)?.partition_id;
        let call = RestoreGroup { coordinator, request };
        Ok(self.state.rpc().call(Target::LeaderOf(coordinator), call).await?)
    }

    /// Tells the coordinators of this shard that the restore of a topic has finished.
    pub(crate) fn offer_restored_topic(self: &Rc<Self>, name: &str) {
        for coordinator in self.existing() {
            // If the coordinator is still loading, the groups find the topic with their next metadata refresh.
            let _ = coordinator.direct(|groups, _| groups.offer_restored_topic(name));
        }
    }

    pub(super) async fn restore_here(self: Rc<Self>, call: RestoreGroup, _: Caller) -> CallResult<bool> {
        let state = &self.state;
        let RestoreGroup { coordinator, request } = call;
        // The topic is new, so only up-to-date metadata can say that it does not exist (rule G13).
        if state.topics.image().topic(request.topic_id).is_none() {
            if !catch_up(state).await {
                return Err(ErrorCode::CoordinatorNotAvailable.into());
            }
            refresh(state).await;
        }

        let leader_wait = LeaderWait::begin(state);
        let at = state.topics.locate(coordinator)?.0;
        let coordinator = self.open(leader_wait, at).await.map_err(ErrorCode::from)?;
        let restored = coordinator.commit(|groups, now| {
            // The shard publishes an image a moment before it tells its coordinators.
            groups.set_topics(state.topics.image());
            groups.used_by(&request.holder).restore_group(now, &request)
        });
        let outcome = restored.await.map_err(ErrorCode::from)?;
        coordinator.confirm(leader_wait).await.map_err(ErrorCode::from)?;

        outcome.map_err(|error| {
            let code = match error {
                GroupError::OtherKind { .. } => ErrorCode::GroupIdNotFound,
                GroupError::LimitReached { .. } | GroupError::MemoryFull { .. } => ErrorCode::PolicyViolation,
                _ => ErrorCode::InvalidRequest,
            };
            CallError::new(code, error)
        })
    }
}

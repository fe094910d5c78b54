//! The groups on a shard: each partition of `__consumer_offsets` has a coordinator, on the shard that owns the
//! partition. `ouzel_groups` decides what a group does, and `coordinators` runs that. Lives on every shard.

mod describe;
pub(crate) mod errors;
mod list;
mod machine;
mod records;
pub(crate) mod share_calls;

use std::sync::Arc;

use ouzel_broker_core::Topic;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_groups::{GroupCoordinator, HeartbeatOutcome};
use ouzel_protocol::ErrorCode;

use crate::services::coordinators::{self, Coordinators};
use crate::shard::metadata_changes::{create_with_defaults, refresh};
use crate::shard::state::ShardState;

pub(crate) use describe::described;
pub(crate) use list::list;
pub(crate) use machine::SharedByGroups;
pub(crate) use records::numbers;

/// The coordinators of groups on one shard.
pub(crate) type Groups = Coordinators<GroupCoordinator>;
/// One coordinator of groups, as requests use it.
pub(crate) type CoordinatorRef = coordinators::CoordinatorRef<GroupCoordinator>;

pub(crate) fn offsets_topic(state: &ShardState) -> Option<Arc<Topic>> {
    state.topics.image().topic_named(OFFSETS_TOPIC).cloned()
}

/// Creates `__consumer_offsets` on first use, as Kafka does.
pub(crate) async fn ensure_offsets_topic(state: &ShardState) -> Result<(), ErrorCode> {
    if is_any_group_kept(state).await {
        return Ok(());
    }
    create_with_defaults(state, OFFSETS_TOPIC, None).await.map(drop)
}

/// Returns whether `__consumer_offsets` exists. Asks for the newest metadata if this shard does not know the topic.
pub(crate) async fn is_any_group_kept(state: &ShardState) -> bool {
    if offsets_topic(state).is_none() {
        refresh(state).await;
    }
    offsets_topic(state).is_some()
}

/// Returns the time until the next heartbeat of a member, in milliseconds. The member has just sent one.
pub(crate) fn heartbeat_interval_ms(groups: &Groups, outcome: &HeartbeatOutcome) -> u32 {
    let now = coordinators::now(&groups.state).monotonic;
    groups.shared.pace.borrow_mut().heard(now, outcome.is_waiting, outcome.interval_ms)
}

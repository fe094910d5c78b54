//! The group service, for classic, consumer and share groups. Each partition of `__consumer_offsets` has a coordinator
//! on the shard that leads it, which runs the state machine of `ouzel_groups` in the runtime of
//! `services/coordinators`.

mod describe;
pub(crate) mod errors;
mod list;
mod machine;
mod mirroring;
mod records;
mod restoring;
mod share_calls;

use std::rc::Rc;
use std::sync::Arc;

use ouzel_broker_core::Topic;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_groups::{GroupCoordinator, HeartbeatOutcome};
use ouzel_protocol::ErrorCode;

use self::machine::SharedByGroups;
use crate::config::setup::ShardSetup;
use crate::services::coordinators::{self, Coordinators, Mailboxes};
use crate::shard::metadata_changes::{create_with_defaults, refresh};
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

pub(crate) use describe::described;
pub(crate) use records::numbers;

/// The group coordinators of one shard.
pub(crate) type Groups = Coordinators<GroupCoordinator>;
/// A handle to one group coordinator.
pub(crate) type CoordinatorRef = coordinators::CoordinatorRef<GroupCoordinator>;

impl Groups {
    /// Starts the group coordinators of this shard, and registers the handlers of their calls.
    pub(crate) fn start(
        state: &Rc<ShardState>,
        setup: &ShardSetup,
        mailboxes: Mailboxes<Self>,
        is_member: bool,
        tasks: &mut Tasks,
    ) -> Rc<Self> {
        let groups = Self::spawn(state, setup, SharedByGroups::new(), |_, _| {}, mailboxes, is_member, tasks);
        state.routes.add(&groups, Self::load_share);
        state.routes.add(&groups, Self::store_share);
        state.routes.add(&groups, Self::find_offset);
        state.routes.add(&groups, Self::restore_here);
        state.routes.add(&groups, Self::mirror_here);
        tasks.spawn(Rc::clone(&groups).resume_dead_letters());
        groups
    }

    /// Counts a member's heartbeat, and returns how long the member should wait before it sends the next one.
    pub(crate) fn heartbeat_interval_ms(&self, outcome: &HeartbeatOutcome) -> u32 {
        let now = coordinators::now(&self.state).monotonic;
        self.shared.pace.borrow_mut().heard(now, outcome.is_waiting, outcome.interval_ms)
    }
}

pub(crate) fn offsets_topic(state: &ShardState) -> Option<Arc<Topic>> {
    state.topics.image().topic_named(OFFSETS_TOPIC).cloned()
}

/// Creates `__consumer_offsets` on first use, as Kafka does.
pub(crate) async fn ensure_offsets_topic(state: &ShardState) -> Result<(), ErrorCode> {
    if offsets_topic_exists(state).await {
        return Ok(());
    }
    create_with_defaults(state, OFFSETS_TOPIC, None).await.map(drop)
}

/// Returns whether `__consumer_offsets` exists. Asks for the newest metadata if this shard does not know the topic.
pub(crate) async fn offsets_topic_exists(state: &ShardState) -> bool {
    if offsets_topic(state).is_none() {
        refresh(state).await;
    }
    offsets_topic(state).is_some()
}

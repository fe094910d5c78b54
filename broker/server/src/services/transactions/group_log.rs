//! The coordinator of groups as a participant. Its markers and pending offsets pass through its queue of effects, so
//! its state follows the order of its log. Lives on the shard that owns the partition of `__consumer_offsets`.

use std::rc::Rc;

use ouzel_protocol::{ErrorCode, LeaderEpoch, Marker, ProducerId};

use crate::partitions::participation::{Leader, MarkerLog};
use crate::services::coordinators::Framing;
use crate::services::groups::CoordinatorRef;
use crate::shard::participants::Participant;

/// The log of a participant that has the offsets of groups.
pub(crate) struct GroupLog {
    pub(crate) coordinator: CoordinatorRef,
    participant: Rc<Participant>,
}

impl GroupLog {
    pub(crate) fn new(coordinator: CoordinatorRef, producer: ProducerId) -> Result<Self, ErrorCode> {
        let state = coordinator.state();
        let at = coordinator.partition();
        let participant = state.partitions.participants.of(at, &state.topics.owned(at)?, producer, state.shard.now());
        Ok(Self { coordinator, participant })
    }

    pub(crate) fn leader(&self) -> Leader<'_, Self> {
        Leader { state: self.coordinator.state(), participant: &self.participant, log: self }
    }
}

impl MarkerLog for GroupLog {
    async fn append_marker(&self, marker: Marker, coordinator_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        let end =
            |groups: &mut ouzel_groups::GroupCoordinator| groups.end_transaction(marker.producer.id, marker.outcome);
        Ok(self.coordinator.mark(Framing::Marker(marker, coordinator_epoch), end).await?)
    }
}

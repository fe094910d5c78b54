//! Lets a group coordinator take part in a transaction that commits offsets. Markers and pending offsets go through the
//! coordinator's write queue, so that its state changes in the same order as its log.

use std::rc::Rc;

use ouzel_protocol::{ErrorCode, LeaderEpoch, Marker, ProducerId};

use crate::partitions::participation::{Leader, MarkerLog};
use crate::services::coordinators::Framing;
use crate::services::groups::CoordinatorRef;
use crate::shard::participants::Participant;

/// A partition of `__consumer_offsets` as a participant in a transaction.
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
        let framing = Framing::Marker(marker, coordinator_epoch);
        Ok(self.coordinator.mark(framing, |groups| groups.end_transaction(marker.producer.id, marker.outcome)).await?)
    }
}

//! The work of the partitions that take part in transactions, on the shard that leads them. They write markers when a
//! coordinator tells them to, and regularly ask the coordinators about transactions that are still open (rule X6).

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Caller, MarkersRequest};
use ouzel_protocol::{ErrorCode, PartitionId, ProducerId};

use super::Transactions;
use super::group_log::GroupLog;
use crate::partitions::leader::PartitionLeader;
use crate::partitions::log::{PartitionLog, ongoing_transactions};
use crate::partitions::owner::parked::RecordLog;
use crate::peers::call::CallResult;
use crate::peers::calls::WriteMarkers;
use crate::shard::leader_wait::LeaderWait;

/// The pause between two checks of the ongoing transactions.
const WATCH_PAUSE: Duration = Duration::from_secs(1);
/// The time after which a partition asks the coordinator about an ongoing transaction again.
const ASK_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
enum ParticipantWork<'a> {
    /// Write a marker.
    Mark(&'a MarkersRequest),
    /// Ask the coordinator which transaction the open batches belong to.
    Resolve,
}

impl Transactions {
    /// Writes markers, even if the caller stops waiting. Returns the partitions whose marker may be missing.
    pub(super) async fn write_markers(self: Rc<Self>, call: WriteMarkers, _: Caller) -> CallResult<Vec<PartitionId>> {
        let state = Rc::clone(&self.state);
        let request = call.request;
        let work = async move {
            let producer = request.marker.producer.id;
            let marks =
                request.partitions.iter().map(|id| self.participate(*id, producer, ParticipantWork::Mark(&request)));
            let results = join_all(marks).await;
            request.partitions.iter().zip(results).filter(|(_, result)| result.is_err()).map(|(id, _)| *id).collect()
        };
        Ok(state.to_the_end(work).await?)
    }

    /// Asks the coordinators about every ongoing transaction in the partitions that this shard leads, so that none can
    /// hang. A new leader asks right away, and then every [`ASK_PAUSE`]. Also drops idle participants and old refusals.
    pub(super) async fn watch_ongoing(self: Rc<Self>) {
        let state = &self.state;
        while !state.stops_within(WATCH_PAUSE).await {
            let now = state.shard.now();
            let mut open = BTreeSet::new();
            for range in ongoing_transactions(state) {
                let Ok((at, _)) = state.topics.locate(range.partition) else { continue };
                let Ok(partition) = state.topics.owned(at) else { continue };
                open.insert((range.partition, range.producer));

                let participant = state.partitions.participants.of(at, &partition, range.producer, now);
                let is_old = now >= participant.heard_at.get() + ASK_PAUSE && !Mutation::RangeNeverAsks.is_active();
                // If the participant is busy, or if asking fails, a later check tries again.
                if (is_old || !participant.participation.borrow().is_verified()) && participant.lock.available() > 0 {
                    let this = Rc::clone(&self);
                    state.shard.spawn(async move {
                        let _ = this.participate(range.partition, range.producer, ParticipantWork::Resolve).await;
                    });
                }
            }

            state.partitions.refusals.borrow_mut().expire(state.shard.wall_ms());
            state.partitions.participants.sweep(|participant| {
                open.contains(&(participant.id, participant.producer))
                    || (Mutation::EnrolmentSurvivesTerm.is_active() && participant.participation.borrow().is_verified())
            });
        }
    }

    /// Does the work in a partition that this shard leads. In `__consumer_offsets`, it goes through the group
    /// coordinator.
    async fn participate(
        &self,
        id: PartitionId,
        producer: ProducerId,
        work: ParticipantWork<'_>,
    ) -> Result<(), ErrorCode> {
        let state = &self.state;
        let (at, _) = state.topics.locate(id)?;
        let (partition, topic) = state.topics.owned_with_topic(at)?;
        if topic.name == OFFSETS_TOPIC {
            let log = GroupLog::new(self.shared.groups.open(LeaderWait::begin(state), at).await?, producer)?;
            return match work {
                ParticipantWork::Mark(request) => log.leader().mark(request).await,
                ParticipantWork::Resolve => log.leader().resolve().await,
            };
        }

        // A producer may have added such a topic, but a marker would take the offset of an imported record. An earlier
        // attempt may have appended a marker that was needed, so the log must still be durable.
        if topic.accepts_imports() && !PartitionLog::new(state, id).has_ongoing_transaction(producer) {
            return PartitionLeader::of(state, at, partition)?.flush(state).await;
        }

        let participant = state.partitions.participants.of(at, &partition, producer, state.shard.now());
        let log = RecordLog { state, participant: &participant };
        match work {
            ParticipantWork::Mark(request) => log.leader().mark(request).await,
            ParticipantWork::Resolve => log.leader().resolve().await,
        }
    }
}

//! Remembers how far the broker has acknowledged a partition's records, so that the producer notices if they are lost
//! later. Pure.

use ouzel_protocol::{Durability, LeaderEpoch, Offset, TopicId};

use crate::delivery::BatchAck;

/// The number of leader epochs that are remembered for each partition.
const EPOCH_COUNT_MAX: usize = 8;

/// The end of the last batch that one leader has acknowledged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AcknowledgedEnd {
    /// A topic that was deleted and then created or restored has another id, and its offsets mean something else.
    pub(crate) topic_id: TopicId,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) end: Offset,
    is_synced: bool,
}

/// The latest acknowledgement of one partition, after those of earlier leaders that did not wait for the fsync.
#[derive(Debug, Default)]
pub(super) struct Acknowledged(Vec<AcknowledgedEnd>);

impl Acknowledged {
    /// Notes an acknowledgement. If the batch has reused offsets that were already acknowledged, the earlier records
    /// are lost, and their end is returned.
    pub(super) fn note(&mut self, topic_id: TopicId, ack: BatchAck, records: u32) -> Option<Offset> {
        let is_synced = ack.durability? == Durability::Disk;
        let is_reused = self.0.last().is_some_and(|last| ack.base_offset < last.end);
        let lost_end = if is_reused { self.take_end(topic_id) } else { None };

        let leader_epoch = ack.leader_epoch;
        self.0.retain(|old| old.topic_id == topic_id && old.leader_epoch != leader_epoch && !old.is_synced);
        if self.0.len() == EPOCH_COUNT_MAX {
            self.0.remove(0);
        }
        let end = Offset(ack.base_offset.0.saturating_add(records.into()));
        self.0.push(AcknowledgedEnd { topic_id, leader_epoch, end, is_synced });
        lost_end
    }

    /// Returns the end of the records that were acknowledged in this topic, and forgets them, so that one loss is only
    /// reported once.
    pub(super) fn take_end(&mut self, topic_id: TopicId) -> Option<Offset> {
        let last = std::mem::take(&mut self.0).pop()?;
        (last.topic_id == topic_id).then_some(last.end)
    }

    /// Returns the acknowledgements that came before the fsync.
    pub(super) fn early(&self) -> impl Iterator<Item = AcknowledgedEnd> {
        self.0.iter().copied().filter(|end| !end.is_synced)
    }
}

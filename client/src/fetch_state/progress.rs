//! The progress of the assigned partitions: pauses, and statistics. Pure.

use std::sync::Arc;

use ouzel_protocol::Offset;

use super::{AssignedPartition, FetchState, Phase, Slot};
use crate::statistics::{ConsumerStatistics, PartitionStatistics};
use crate::topic_partition::TopicPartition;

impl FetchState {
    /// Ends the fetches of a partition. Drops its prefetched batches, so that other partitions get the buffer. With
    /// `unread`, the reader has dropped records from that offset on, which must be fetched again as well.
    pub(crate) fn pause(&mut self, slot: Slot, unread: Option<Offset>) {
        let assigned = &mut self.slots[slot];
        assigned.is_paused = true;
        let unread = unread.or(assigned.chunks.front().map(|chunk| chunk.from));
        assigned.fetch_at = unread.unwrap_or(assigned.fetch_at);
        if unread.is_some() || assigned.phase == Phase::Fetching {
            self.restart(slot, Phase::Fetching);
        }
    }

    pub(crate) fn resume(&mut self, slot: Slot) {
        self.slots[slot].is_paused = false;
    }

    /// Returns whether the slot was given up, or has reached its stop.
    pub(crate) fn is_released(&self, slot: Slot) -> bool {
        self.slots[slot].phase == Phase::Removed
    }

    /// Returns the slots that are not released.
    pub(crate) fn assigned_slots(&self) -> impl Iterator<Item = Slot> {
        (0..self.slots.len()).filter(|slot| !self.is_released(*slot))
    }

    /// Returns the statistics, with the reader's count of records and its positions by slot.
    pub(crate) fn statistics(&self, records: u64, positions: &[Offset]) -> ConsumerStatistics {
        let of_slot = |slot: Slot| {
            let AssignedPartition { topic, partition, end, is_paused, fetch_at, last_reset, .. } = &self.slots[slot];
            let at = TopicPartition::new(Arc::clone(topic), *partition);
            let was_reset = *last_reset == Some((positions[slot], *fetch_at));
            let position = if was_reset { *fetch_at } else { positions[slot] };
            PartitionStatistics { topic_partition: at, position, end: *end, is_paused: *is_paused }
        };
        let mut partitions: Vec<_> = self.assigned_slots().map(of_slot).collect();
        partitions.sort_unstable_by(|one, other| one.topic_partition.cmp(&other.topic_partition));
        ConsumerStatistics {
            records,
            bytes: self.fetched_bytes,
            buffered_bytes: self.buffered_bytes,
            last_error: self.slots.iter().find_map(|slot| slot.last_error.clone()),
            partitions,
        }
    }
}

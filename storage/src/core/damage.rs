//! Notes the damage that any reader of segments finds: logs it, counts it, and lists it for a repair.

use std::fmt::Display;
use std::io::ErrorKind;

use crate::core::Core;
use crate::error::StorageError;
use crate::format::check::SegmentId;
use crate::segment::segment_path;
use crate::state::damage::DamagedRange;

impl Core {
    /// Notes the error of a read from a segment, if it shows damage.
    pub(crate) fn note_failed_read(&self, segment: SegmentId, error: &StorageError) {
        match error {
            StorageError::DamagedRecords { from, end, .. } => {
                let handle = self.partitions.find(segment.partition);
                let is_repairable = handle.is_ok_and(|handle| handle.borrow().config.is_repairable);
                self.metrics.log_damage(self.shard_index, error, is_repairable);
                self.damage.add(segment, *from..*end);
                self.witness.note_change(self.shard.now());
            }
            StorageError::Io { source, .. } if source.kind() == ErrorKind::NotFound => {
                self.list_segment(segment, error)
            }
            _ if error.is_damage() => self.suspect(segment, error),
            _ => {}
        }
    }

    /// Logs a segment whose files are damaged in an unknown place, and lists all of its offsets for a repair. Does
    /// nothing unless the partition is repairable, because such damage may not have cost any record.
    pub(crate) fn suspect(&self, id: SegmentId, detail: impl Display) {
        if self.partitions.find(id.partition).is_ok_and(|handle| handle.borrow().config.is_repairable) {
            self.list_segment(id, detail);
        }
    }

    /// Lists all offsets of a segment as damaged.
    pub(crate) fn list_segment(&self, id: SegmentId, detail: impl Display) {
        let Ok(handle) = self.partitions.find(id.partition) else { return };
        let partition = handle.borrow();
        let Some(at) = partition.position_of(id) else { return };
        self.witness.note_change(self.shard.now());
        if self.damage.add(id, id.base..partition.segments[at].end_offset) {
            self.metrics.count(|stats| stats.damages_found += 1);
            let is_repairable = partition.config.is_repairable;
            let shard = self.shard_index;
            let partition = id.partition.0;
            let path = segment_path(&self.data_dir, id, "segment");
            let effect = if is_repairable { "it will be repaired" } else { "restore its files and restart the node" };
            tracing::error!(shard, partition, path = %path.display(), %detail, "damaged segment: {effect}");
        }
    }

    /// Returns the known damage, sorted by partition and segment, after forgetting any whose records have left the log.
    /// See [`crate::Store::damaged_ranges`].
    pub(crate) fn damaged_ranges(&self) -> Vec<DamagedRange> {
        self.damage.retain(|range| {
            self.partitions.find(range.partition).is_ok_and(|handle| {
                let partition = handle.borrow();
                let Some(at) = partition.position_of(range.segment) else { return false };
                let end = partition.segments.get(at + 1).map_or(partition.end_offset, |next| next.base);
                range.offsets.end.min(end) > partition.log_start
            })
        })
    }
}

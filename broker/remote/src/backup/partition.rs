//! One partition in a backup.

use ouzel_broker_core::limits::LEADER_EPOCH_MAX;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::peer::Piece;
use ouzel_protocol::{LeaderEpoch, Offset, choices};

use crate::pack::PACK_BYTES_MAX;

/// The highest end of a partition. No log gets near it, and a restore has to fill every offset below the end that has
/// no record, so a forged one could otherwise fill the disk.
const OFFSET_MAX: Offset = Offset(1 << 52);

/// The offsets of a partition at a cut. Its tier has those from `start` to `from`, and the pieces have the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionBackup {
    /// The first offset that clients see. A deletion may have raised it beyond the start or the end of the tier.
    pub start: Offset,
    /// The end of the tier, or `start` if that is higher.
    pub from: Offset,
    /// The high watermark at the cut.
    pub end: Offset,
    /// The epoch of the leader at the cut.
    pub leader_epoch: LeaderEpoch,
    /// Whether these are all of its records.
    pub coverage: Coverage,
    /// Pieces with adjacent offsets. The first one may begin below `from`.
    pub pieces: Vec<Piece>,
}

/// How much of a partition a backup has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Coverage {
    /// Every record up to the cut.
    #[default]
    Complete,
    /// Records of the cut were deleted before they were packed (rule K6).
    Overtaken,
    /// The partition was unavailable, so the backup has only what was in the bucket already (rule K15).
    Stale {
        /// The time of the last backup that reached the partition, if any did.
        since_ms: Option<i64>,
    },
    /// No records, because the topic has `ouzel.backup.enable=false`.
    Excluded,
}

choices! {
    impl Coverage {
        1: Complete;
        2: Overtaken;
        3: Stale { since_ms };
        4: Excluded;
    }
}

impl PartitionBackup {
    /// Returns the offset up to which the tier and the pieces have all records.
    pub(crate) fn packed_end(&self) -> Offset {
        self.pieces.last().map_or(self.from, |piece| piece.end)
    }

    /// Returns whether the pieces have all offsets behind the tier, and every number is within its limit.
    pub(crate) fn is_complete(&self, tier_end: Offset) -> bool {
        self.from == self.start.max(tier_end)
            && self.packed_end() == self.end
            && self.end <= OFFSET_MAX
            && self.leader_epoch.0 <= LEADER_EPOCH_MAX
            && self.pieces.first().is_none_or(|first| (first.from..first.end).contains(&self.from))
            && self.pieces.is_sorted_by(|piece, next| piece.end == next.from)
            && self.pieces.iter().all(|piece| piece.from < piece.end && piece.range().end <= PACK_BYTES_MAX as u64)
    }
}

impl Field for PartitionBackup {
    const BYTES_MIN: usize = 33;

    fn read(reader: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
        Ok(Self {
            start: reader.read("start")?,
            from: reader.read("from")?,
            end: reader.read("end")?,
            leader_epoch: reader.read("leader epoch")?,
            coverage: reader.read("coverage")?,
            pieces: reader.read("pieces")?,
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        (self.start, self.from).write(out);
        (self.end, self.leader_epoch).write(out);
        self.coverage.write(out);
        self.pieces.write(out);
    }
}

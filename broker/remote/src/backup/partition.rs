//! One partition in a backup.

use ouzel_broker_core::limits::LEADER_EPOCH_MAX;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::peer::Piece;
use ouzel_protocol::{LeaderEpoch, Offset};

use crate::pack::PACK_BYTES_MAX;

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
    /// Set if records of the cut were deleted before they were packed (rule K6).
    pub is_overtaken: bool,
    /// Pieces with adjacent offsets. The first one may begin below `from`.
    pub pieces: Vec<Piece>,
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
            is_overtaken: reader.read("is overtaken")?,
            pieces: reader.read("pieces")?,
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        (self.start, self.from).write(out);
        (self.end, self.leader_epoch).write(out);
        self.is_overtaken.write(out);
        self.pieces.write(out);
    }
}

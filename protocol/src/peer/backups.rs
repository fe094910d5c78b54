//! The calls with which the leader of the metadata makes a backup.

use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, MetadataVersion, Offset, PartitionId};
use crate::native::table::{choices, structures};
use crate::native::{DecodeError, Field, Reader};

macro_rules! random_ids {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name(pub u128);

        impl Field for $name {
            const BYTES_MIN: usize = u128::BYTES_MIN;

            fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
                reader.read(what).map(Self)
            }

            fn write(&self, out: &mut Vec<u8>) {
                self.0.write(out);
            }
        }
    )*};
}

random_ids! {
    /// The random id of one cut of all partitions.
    CutId;
    /// The random id of a pack.
    PackId;
}

structures! {
    /// A request for the ends of partitions that the receiver leads.
    CutRequest: extensible {
        cut: CutId;
        /// The version of the metadata that the receiver must have.
        version: MetadataVersion;
        /// Each partition, with the end of its tier in that version.
        partitions: Vec<(PartitionId, Offset)>;
    }

    /// A partition at a cut.
    #[derive(Copy)]
    PartitionCut: extensible {
        partition: PartitionId;
        /// The first offset that clients see.
        start: Offset;
        /// The high watermark.
        end: Offset;
        /// The leader epoch in the metadata. It rises whenever the partition may have lost records.
        first_epoch: LeaderEpoch;
        leader_epoch: LeaderEpoch;
    }

    /// The response to a [`CutRequest`]. Deleted partitions are in neither list.
    #[derive(Default)]
    CutResponse: extensible {
        cuts: Vec<PartitionCut>;
        /// The partitions whose end is unknown, each with the reason.
        failures: Vec<(PartitionId, ErrorCode)>;
    }

    /// A request for one pack. The response has an outcome for each of the first ranges, and at least one.
    PackRequest: extensible {
        cut: CutId;
        ranges: Vec<PackRange>;
    }

    /// Offsets that a backup still lacks.
    #[derive(Copy)]
    PackRange: extensible {
        partition: PartitionId;
        from: Offset;
        end: Offset;
        /// Set if the offsets follow pieces of an earlier cut.
        is_increment: bool;
    }

    /// The part of a pack that has all batches of one partition between two offsets.
    #[derive(Copy)]
    Piece {
        pack: PackId;
        position: u32;
        /// 0 if compaction has removed all these batches.
        bytes: u32;
        /// The CRC-32C of the bytes.
        checksum: u32;
        from: Offset;
        end: Offset;
    }
}

choices! {
    /// The result for one [`PackRange`].
    #[derive(Copy)]
    PackOutcome {
        /// The piece has the range, or its first part.
        1: Packed(piece: Piece);
        /// The range is an increment, and lacks a record.
        2: Gap;
        /// The records below this offset were deleted after the cut.
        3: Deleted(start: Offset);
        /// The records cannot be read.
        4: Failed(error: ErrorCode);
    }
}

impl Piece {
    /// Returns the positions of the piece in its pack.
    #[must_use]
    pub fn range(&self) -> std::ops::Range<u64> {
        self.position.into()..u64::from(self.position) + u64::from(self.bytes)
    }
}

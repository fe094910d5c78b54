//! The bodies of the calls that move partitions to other nodes. Their tables are their layouts.

use super::message::Extent;
use crate::ids::{LeaderEpoch, MetadataVersion, PartitionId};
use crate::native::table::structures;

structures! {
    /// A question about partitions that move.
    MoveRequest: extensible = "move request" {
        /// The receiver must have this version of the metadata. For an end, it is the version of the freeze.
        version: MetadataVersion;
        partitions: Vec<PartitionId>;
    }

    /// The committed records of a partition.
    #[derive(Copy)]
    SizedExtent: extensible {
        extent: Extent;
        bytes: u64;
    }

    /// The state of one node's new copy of a partition.
    #[derive(Default)]
    MoveProgress: extensible {
        partition: PartitionId;
        copied_bytes: u64;
        /// The size at the source; 0 until the source has responded.
        total_bytes: u64;
        /// Set if the rest takes so little time that clients can wait for it.
        is_ready: bool;
        /// The reason why the last attempt has failed, for people. Empty after a success.
        blocker: String, cut TEXT_BYTES_MAX;
    }

    /// The progress of all moves together.
    #[derive(Default)]
    MoveEstimate: extensible {
        /// The bytes of the moves that have begun.
        copied_bytes: u64;
        total_bytes: u64;
        /// An estimate from the last half minute; `None` without progress in that time.
        seconds_left: Option<u64>;
        /// The number of moves that cannot go on.
        blocked_count: u32;
        /// The reason for the first of them, for people.
        blocker: String, cut TEXT_BYTES_MAX;
    }

    /// The stored bytes of one node.
    #[derive(Default)]
    DiskUse: extensible {
        /// The sum over all partitions.
        stored_bytes: u64;
        /// The largest partitions, with their bytes.
        largest: Vec<(PartitionId, u64)>;
    }

    /// The final records of a frozen partition.
    #[derive(Copy)]
    FrozenEnd: extensible {
        extent: Extent;
        /// The highest leader epoch that a client may have seen.
        epoch: LeaderEpoch;
    }

    /// A request to respond once these records are on the receiver's disk.
    ArriveRequest: extensible = "arrive request" {
        /// The version of the freeze.
        freeze: MetadataVersion;
        partitions: Vec<Extent>;
    }
}

//! The messages with which a replica learns how far the others have compacted (rule G21).

use crate::ids::{MetadataVersion, Offset, PartitionId};
use crate::native::table::structures;

structures! {
    /// A request for the progress of compaction.
    CompactedRequest: extensible = "compaction progress request" {
        partitions: Vec<CompactedPartition>;
    }

    /// One partition of a [`CompactedRequest`].
    #[derive(Copy)]
    CompactedPartition: extensible {
        partition: PartitionId;
        /// The sender has expired tombstones below this offset, so the receiver should compact that far.
        awaited: Offset;
    }

    /// The response to a [`CompactedRequest`].
    CompactedResponse: extensible = "compaction progress" {
        /// The version of the metadata that the sender has applied.
        version: MetadataVersion;
        /// For each partition of the request, the offset up to which it is compacted on disk.
        compacted_to: Vec<Offset>;
    }
}

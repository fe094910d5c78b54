//! The messages with which replicas are compared, and the hash of their digests.
//!
//! The hash is XXH32. It is no CRC, because the comparison must find the changes that the stored checksums miss.

use std::hash::Hasher;

use twox_hash::XxHash32;

use crate::batch::BatchHeader;
use crate::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use crate::native::table::structures;
use crate::records::Record;

/// Position in a batch of the first byte behind the leader epoch.
const HASHED_FROM: usize = 16;

structures! {
    /// A request for the digests of committed offsets. The response may end before `end`.
    #[derive(Copy)]
    DigestRequest: extensible = "request for digests" {
        topic_id: TopicId;
        partition: PartitionIndex;
        from: Offset;
        end: Offset;
        /// Set for a digest of each record. Otherwise each batch has one.
        is_by_record: bool;
        /// Set if nobody waits, so that the receiver reads slowly.
        is_background: bool;
    }

    /// The response to a [`DigestRequest`]. The offsets of the replica are those after the read.
    #[derive(Default)]
    DigestResponse: extensible = "digests" {
        log_start: Offset;
        end: Offset;
        compacted_to: Offset;
        /// The first offset of the last segment. No later record has caused a removal.
        active_from: Offset;
        /// Set if an earlier comparison has found that this replica differs.
        is_marked: bool;
        /// Stored bytes that were read for this response.
        read_bytes: u64;
        /// The digests cover all requested offsets below this one.
        reached: Offset;
        digests: Vec<Digest>;
    }

    /// The hash of a batch or of a record.
    #[derive(Copy)]
    Digest {
        offset: Offset;
        content: u32;
        /// The hash of a record's key.
        key: Option<u64>;
        /// Set for a record without a value. Among digests of batches, it marks a [`Digest::of_placeholder`].
        is_tombstone: bool;
    }

    /// The result of a comparison, for one of its replicas.
    #[derive(Copy)]
    Verdict: extensible = "comparison result" {
        topic_id: TopicId;
        partition: PartitionIndex;
        /// `None` if the receiver agrees with the others.
        difference: Option<Difference>;
        /// Set if the receiver should replace the offsets of the difference by those of another replica.
        repairs: bool;
    }

    /// The records in which one replica differs from the others.
    #[derive(Copy)]
    Difference: extensible {
        node: NodeId;
        /// The first offset that is concerned.
        from: Offset;
        /// The offset after the last one that is concerned.
        end: Offset;
        /// Number of records that are changed, missing, or alive although their key is deleted or replaced.
        record_count: u64;
    }
}

impl Digest {
    /// Returns a digest that also covers the leader epoch of its batch (rule G31).
    #[must_use]
    pub fn with_epoch(self, epoch: LeaderEpoch) -> Self {
        Self { content: XxHash32::oneshot(self.content, &epoch.0.to_le_bytes()), ..self }
    }

    /// Returns the digest of a whole stored batch. `offset` is the first of its offsets that was requested.
    #[must_use]
    pub fn of_batch(offset: Offset, header: &BatchHeader, batch: &[u8]) -> Self {
        let content = XxHash32::oneshot(header.base_offset.0 as u32, batch.get(HASHED_FROM..).unwrap_or_default());
        Self { offset, content, key: None, is_tombstone: false }
    }

    /// Returns the digest of a placeholder batch, which says that a replica has no records at the offsets just below
    /// `end`. The digest has the last of these offsets.
    #[must_use]
    pub fn of_placeholder(end: Offset) -> Self {
        Self { offset: Offset(end.0.saturating_sub(1)), content: 0, key: None, is_tombstone: true }
    }

    /// Returns the digest of a record. It stays the same when compaction rewrites the batch.
    #[must_use]
    pub fn of_record(header: &BatchHeader, record: &Record<'_>) -> Self {
        let mut hasher = XxHash32::with_seed(0);
        let numbers = [record.timestamp, header.producer_id, header.producer_epoch.into(), header.base_sequence.into()];
        numbers.iter().for_each(|number| hasher.write(&number.to_le_bytes()));
        let headers = record.headers.clone().flat_map(|header| [Some(header.key), header.value]);
        for field in [record.key, record.value].into_iter().chain(headers) {
            hasher.write(&field.map_or(u64::MAX, |bytes| bytes.len() as u64).to_le_bytes());
            hasher.write(field.unwrap_or_default());
        }
        let key =
            record.key.map(|key| u64::from(XxHash32::oneshot(0, key)) << 32 | u64::from(XxHash32::oneshot(1, key)));
        Self { offset: record.offset, content: hasher.finish_32(), key, is_tombstone: record.value.is_none() }
    }
}

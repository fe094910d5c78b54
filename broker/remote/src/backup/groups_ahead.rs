//! Finds the partitions in which a consumer group is ahead of the backup's records (rule K15).
//!
//! A backup has current group offsets even for a partition that it could not reach. If the restored log simply ended
//! with its last record, new records would get offsets that the group has already committed, and it would skip them.

use std::collections::BTreeMap;

use futures_util::TryStreamExt;
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_protocol::kafka::StoredGroupRecord;
use ouzel_protocol::records::{DecodeLimits, DecodedBatch};
use ouzel_protocol::{Offset, PartitionId, PartitionIndex, TopicId, batches};

use super::Backup;
use super::partition::Coverage;
use crate::bucket::Bucket;
use crate::bucket_error::BucketError;
use crate::unpacking::unpack;

/// The largest lead that we believe. A client can commit any number, and the restore has to fill the gap.
const LEAD_MAX: u64 = 1 << 40;

impl Backup {
    /// Returns the highest committed offset of each partition where that is past its end. Ignores unreadable pieces,
    /// because their commits are not restored either.
    ///
    /// # Errors
    /// The bucket fails.
    pub async fn groups_ahead(&self, bucket: &dyn Bucket) -> Result<BTreeMap<PartitionId, Offset>, BucketError> {
        let mut ahead = BTreeMap::new();
        let Some(topic) = self.image.topic_named(OFFSETS_TOPIC) else { return Ok(ahead) };
        if !self.partitions.values().any(|partition| may_be_behind(partition.coverage)) {
            return Ok(ahead);
        }

        let ids = topic.partitions.iter().map(|partition| partition.partition_id);
        let mut pieces = unpack(bucket, self.header.cluster, ids.map(|id| (id, &self.partitions[&id].pieces[..])));
        while let Some(unpacked) = pieces.try_next().await? {
            let Ok(bytes) = unpacked.batches else { continue };
            for (_, batch) in batches(&bytes).flatten().filter(|(header, _)| !header.is_control()) {
                let Ok(batch) = DecodedBatch::decode(batch, &DecodeLimits::default()) else { continue };
                for record in batch.records().flatten() {
                    if let Some((id, offset)) = record.key.and_then(|key| self.commit_past_end(key, record.value)) {
                        let highest = ahead.entry(id).or_insert(offset);
                        *highest = offset.max(*highest);
                    }
                }
            }
        }
        Ok(ahead)
    }

    /// Returns the partition and the offset of a group record, if it commits an offset past that partition's end.
    fn commit_past_end(&self, key: &[u8], value: Option<&[u8]>) -> Option<(PartitionId, Offset)> {
        let StoredGroupRecord::OffsetCommit(key, Some(commit)) = StoredGroupRecord::decode(key, value).ok()?? else {
            return None;
        };
        // A mirror must keep its offsets, and gets the missing records from its source again.
        let topic = self.image.topic_named(key.topic).filter(|topic| !topic.is_mirror())?;
        let id = topic.partition(PartitionIndex(key.partition.try_into().ok()?))?.partition_id;
        let partition = &self.partitions[&id];
        let offset = Offset(commit.offset.try_into().ok()?);

        let is_same_topic = [TopicId(0), topic.topic_id].contains(&commit.topic_id);
        let is_ahead = (1..=LEAD_MAX).contains(&offset.0.saturating_sub(partition.end.0));
        (is_same_topic && is_ahead && may_be_behind(partition.coverage)).then_some((id, offset))
    }
}

/// Returns whether a partition may have been unavailable. For an excluded topic, the backup does not record that.
fn may_be_behind(coverage: Coverage) -> bool {
    matches!(coverage, Coverage::Stale { .. } | Coverage::Excluded)
}

//! Finds offsets for ListOffsets and the console. A search by time covers the local log first and the tier second, so
//! that it also finds records that leave the disk in between. The tier's part is boxed to keep these futures small.

use ouzel_protocol::records::OffsetAndTimestamp;
use ouzel_protocol::{ErrorCode, IsolationLevel, Offset, OffsetSpec};
use ouzel_storage::StorageError;

use super::PartitionLog;
use crate::partitions::tiered::lookups as tiered;
use crate::requests::error_map;
use crate::requests::partition_requests::LogPoint;

impl PartitionLog<'_> {
    /// Returns the offset of a point, with the timestamp of its record or -1. Returns `None` if there is no such point.
    pub(crate) async fn find_point(
        self,
        point: LogPoint,
        isolation: IsolationLevel,
    ) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
        let tier = self.state.topics.tier(self.id).unwrap_or_default();
        let offset = match point {
            LogPoint::Spec(spec) => {
                let (offset, timestamp) = self.find_offset(spec, isolation).await?;
                let is_found = timestamp >= 0 || matches!(spec, OffsetSpec::Earliest | OffsetSpec::Latest);
                return Ok(is_found.then_some((offset, timestamp)));
            }
            LogPoint::EarliestLocal => Some(self.local_start()?.max(tier.start)),
            LogPoint::LatestTiered => tier.newest.map(|newest| Offset(newest.end.0 - 1)),
            LogPoint::EarliestPendingUpload => {
                let first_pending = self.local_start()?.max(tier.end);
                (self.is_uploaded() || !tier.is_empty()).then_some(first_pending)
            }
        };
        Ok(offset.map(|offset| (offset, -1)))
    }

    /// Returns the offset for a specification, with the timestamp of its record or -1. If no visible record matches,
    /// that is the end of the partition.
    pub(crate) async fn find_offset(
        self,
        spec: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Result<OffsetAndTimestamp, ErrorCode> {
        let offsets = self.offsets().map_err(|error| error_map::of_storage(&error))?;
        let found = match spec {
            OffsetSpec::Earliest => return Ok((offsets.log_start, -1)),
            OffsetSpec::Latest => None,
            OffsetSpec::MaxTimestamp => self.newest_record(offsets.log_start).await?,
            OffsetSpec::Timestamp(timestamp) => self.offset_for_timestamp(offsets.log_start, timestamp).await?,
        };

        // A lookup may have waited for its record.
        let end = self.local_offsets().map_err(|error| error_map::of_storage(&error))?.end(isolation);
        Ok(found.filter(|(offset, _)| *offset < end).unwrap_or((offsets.end(isolation), -1)))
    }

    /// Returns the first record with this timestamp or a later one.
    async fn offset_for_timestamp(
        self,
        log_start: Offset,
        timestamp: i64,
    ) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
        let Self { state, id } = self;
        let local = self.local_result(log_start, state.store.offset_for_timestamp(id, timestamp).await)?;
        if state.topics.tier(id).is_none() {
            return Ok(local);
        }
        Box::pin(tiered::by_timestamp(state, id, timestamp, local)).await
    }

    /// Returns the first record with the highest timestamp.
    async fn newest_record(self, log_start: Offset) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
        let Self { state, id } = self;
        let local = self.local_result(log_start, state.store.newest_record(id).await)?;
        if state.topics.tier(id).is_none() {
            return Ok(local);
        }
        Box::pin(tiered::newest_record(state, id, local)).await
    }

    /// Converts the result of a search in the local log, given the log start that clients see.
    fn local_result(
        self,
        log_start: Offset,
        found: Result<Option<OffsetAndTimestamp>, StorageError>,
    ) -> Result<Option<OffsetAndTimestamp>, ErrorCode> {
        match found {
            // The start of a tier rises before that of the local log (rule B8).
            Ok(found) => Ok(found.map(|(offset, timestamp)| (offset.max(log_start), timestamp))),
            Err(error) => {
                if !matches!(error, StorageError::AwaitsRepair { .. }) {
                    let shard = self.state.index.0;
                    tracing::error!(shard, partition = self.id.0, %error, "offset lookup by timestamp failed");
                }
                Err(error_map::of_storage(&error))
            }
        }
    }

    fn local_start(self) -> Result<Offset, ErrorCode> {
        self.state.store.log_start(self.id).map_err(|error| error_map::of_storage(&error))
    }

    /// Returns whether new records of the partition go to the bucket.
    fn is_uploaded(self) -> bool {
        let image = self.state.topics.image();
        self.state.bucket.is_some() && image.locate(self.id).is_some_and(|(topic, ..)| image.uploads(topic))
    }
}

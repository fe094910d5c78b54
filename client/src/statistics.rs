//! The statistics of producers and consumers. Reading them sends no request.

use ouzel_protocol::Offset;

use crate::error::ClientError;
use crate::topic_partition::TopicPartition;

/// A snapshot of a producer's counters since it was created.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ProducerStatistics {
    /// The number of acknowledged records.
    pub acknowledged: u64,
    /// The number of acknowledged batches.
    pub batches: u64,
    /// The size of those batches, before compression.
    pub bytes: u64,
    /// The number of records that failed permanently.
    pub failed: u64,
    /// The number of attempts to send a batch that failed with a retriable error.
    pub retries: u64,
    /// How much of [`buffer_bytes`](crate::ProducerConfig#structfield.buffer_bytes) is currently in use.
    pub buffered_bytes: usize,
    /// The error that the producer is retrying, such as a full disk or an unreachable broker. The next acknowledgement
    /// clears it.
    pub last_error: Option<ClientError>,
    /// The latest [`ClientError::RecordsLost`] that a later batch has revealed. It is never cleared.
    pub last_loss: Option<ClientError>,
}

/// A snapshot of a consumer's counters since it was created, and of its partitions.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ConsumerStatistics {
    /// The number of records returned to you.
    pub records: u64,
    /// The size of the fetched batches, as they were sent over the network.
    pub bytes: u64,
    /// The size of the prefetched batches that you have not consumed yet.
    pub buffered_bytes: usize,
    /// The error that a fetch or heartbeat is retrying, such as an unreachable broker, or `None` if there is none.
    pub last_error: Option<ClientError>,
    /// The assigned partitions, ordered by topic and index.
    pub partitions: Vec<PartitionStatistics>,
}

impl ConsumerStatistics {
    /// Returns the sum of the known [lags](PartitionStatistics::lag).
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.partitions.iter().filter_map(PartitionStatistics::lag).sum()
    }
}

/// The state of one assigned partition.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PartitionStatistics {
    /// The topic and partition.
    pub topic_partition: TopicPartition,
    /// The position. The next record has this offset or a higher one.
    pub position: Offset,
    /// The partition's end offset as of the last fetch, or `None` before the first one. It is not updated while the
    /// partition is paused.
    pub end: Option<Offset>,
    /// Whether the partition is paused.
    pub is_paused: bool,
}

impl PartitionStatistics {
    /// Returns the number of offsets from the position to the end.
    #[must_use]
    pub fn lag(&self) -> Option<u64> {
        Some(self.end?.0.saturating_sub(self.position.0))
    }
}

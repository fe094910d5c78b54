//! The statistics of producers and consumers. Reading them sends no request.

use ouzel_protocol::Offset;

use crate::error::ClientError;
use crate::topic_partition::TopicPartition;

/// A snapshot of a producer's counters since it was created.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ProducerStatistics {
    /// Records that were acknowledged.
    pub acknowledged: u64,
    /// Batches that were acknowledged.
    pub batches: u64,
    /// Bytes of those batches, before compression.
    pub bytes: u64,
    /// Records that have failed for good.
    pub failed: u64,
    /// Attempts to send a batch that failed with a retriable error.
    pub retries: u64,
    /// Bytes of [`buffer_bytes`](crate::ProducerConfig#structfield.buffer_bytes) that are in use now.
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
    /// Records that were returned to the program.
    pub records: u64,
    /// Bytes of batches that were fetched, as they were sent.
    pub bytes: u64,
    /// Bytes of fetched batches that wait for the program now.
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
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The position. The next record has this offset or a higher one.
    pub position: Offset,
    /// The end of the partition at its last fetch. `None` before the first one. A paused partition is not fetched.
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

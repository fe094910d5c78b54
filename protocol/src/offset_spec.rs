//! The position of an offset that a request looks up. A plain value, any core.

/// The offset to look up in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark: the next offset that consumers will read.
    Latest,
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// The first record with the highest timestamp.
    MaxTimestamp,
}

impl OffsetSpec {
    /// Returns the timestamp that stands for this position in Kafka's ListOffsets.
    #[must_use]
    pub const fn to_kafka(self) -> i64 {
        match self {
            OffsetSpec::Latest => -1,
            OffsetSpec::Earliest => -2,
            OffsetSpec::MaxTimestamp => -3,
            OffsetSpec::Timestamp(timestamp_ms) => timestamp_ms,
        }
    }
}

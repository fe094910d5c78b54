//! All settings of the client, with their defaults and bounds. Never reads a file or the environment.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ouzel_protocol::limits::{BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX};
use ouzel_protocol::{Codec, CodecError, Dialect, IsolationLevel, Offset, PartitionIndex};

use crate::backoff::Backoff;
use crate::error::ClientError;
use crate::partitioner::Partitioner;
#[cfg(feature = "tls")]
use crate::security::ClientSecurity;
use crate::setters::setters;

/// Connection settings for a [`Client`](crate::Client). Start from `default()`, and chain the setters.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClientConfig {
    /// The client's name in the broker's logs, like Kafka's `client.id`.
    pub name: String,
    /// The client's rack, like Kafka's `client.rack`. Consumers fetch from an in-sync replica in this rack if there is
    /// one, and otherwise from the leader. Not set by default.
    pub rack: Option<String>,
    /// TLS and authentication. Both are off by default.
    #[cfg(feature = "tls")]
    pub security: ClientSecurity,
    /// How long it may take to open a connection, including the handshakes and authentication. Defaults to 5 s.
    pub connect_timeout: Duration,
    /// How long to wait for the response to one request. Defaults to 30 s.
    pub request_timeout: Duration,
    /// How long to keep retrying an [`Admin`](crate::Admin) operation, or a lookup for a producer or consumer, before
    /// returning the last error. Defaults to 60 s.
    pub operation_timeout: Duration,
    /// How often to refresh the metadata. Defaults to 60 s.
    pub metadata_refresh_interval: Duration,
    /// The initial delay before a retry, which doubles up to `backoff_max`, with jitter. Defaults to 50 ms.
    pub backoff_min: Duration,
    /// The longest delay before a retry. Defaults to 250 ms.
    pub backoff_max: Duration,
    /// The limit on a batch's decompressed size, and on the memory for the records and headers that a consumer or queue
    /// decodes in one step. A batch whose records need more is decoded in several steps. Defaults to 128 MiB.
    pub decoded_bytes_max: usize,
}

impl Default for ClientConfig {
    fn default() -> Self {
        ClientConfig {
            name: concat!("ouzel-client/", env!("CARGO_PKG_VERSION")).to_owned(),
            rack: None,
            #[cfg(feature = "tls")]
            security: ClientSecurity::default(),
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(30),
            operation_timeout: Duration::from_secs(60),
            metadata_refresh_interval: Duration::from_secs(60),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_millis(250),
            decoded_bytes_max: DECOMPRESSED_BYTES_MAX,
        }
    }
}

setters!(ClientConfig {
    name: impl Into<String>,
    #[cfg(feature = "tls")]
    security: ClientSecurity,
    connect_timeout: Duration,
    request_timeout: Duration,
    operation_timeout: Duration,
    metadata_refresh_interval: Duration,
    backoff_min: Duration,
    backoff_max: Duration,
    decoded_bytes_max: usize,
});

impl ClientConfig {
    /// Sets [`rack`](#structfield.rack).
    #[must_use]
    pub fn rack(self, rack: impl Into<String>) -> Self {
        Self { rack: Some(rack.into()), ..self }
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff { min: self.backoff_min, max: self.backoff_max }
    }

    pub(crate) fn check(&self) -> Result<(), ClientError> {
        if self.name.len() > 256 {
            return Err(invalid("name", "longer than 256 bytes"));
        }
        #[cfg(feature = "tls")]
        self.security.check()?;
        Ok(())
    }
}

/// The condition for acknowledging a record, like Kafka's `acks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Acks {
    /// The record was written to the socket. The broker sends no response.
    Zero,
    /// The record has reached the topic's durability level. With replicas, it is on the disks of a majority.
    One,
    /// The same as `One`, but at least `min.insync.replicas` replicas must also have the record.
    #[default]
    All,
}

impl Acks {
    pub(crate) fn to_wire(self) -> i8 {
        match self {
            Acks::Zero => 0,
            Acks::One => 1,
            Acks::All => -1,
        }
    }
}

impl std::str::FromStr for Acks {
    type Err = ClientError;

    fn from_str(text: &str) -> Result<Acks, ClientError> {
        match text {
            "0" => Ok(Acks::Zero),
            "1" => Ok(Acks::One),
            "all" | "-1" => Ok(Acks::All),
            _ => Err(invalid("acks", "expected 0, 1 or all")),
        }
    }
}

/// Settings for a [`Producer`](crate::Producer). Start from `default()`, and chain the setters.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ProducerConfig {
    /// When a record counts as acknowledged. Defaults to [`Acks::All`].
    pub acks: Acks,
    /// How long a batch waits for more records before it is sent, like `linger.ms`. Defaults to 5 ms.
    pub linger: Duration,
    /// The uncompressed size at which a batch is sent without lingering, like `batch.size`. Defaults to 64 KiB.
    pub batch_bytes: usize,
    /// The memory for unacknowledged records, like `buffer.memory`. When it is full, `enqueue` and `send` wait.
    /// Defaults to 32 MiB.
    pub buffer_bytes: usize,
    /// The compression codec. Batches are not compressed by default.
    pub compression: Codec,
    /// The compression level, on the codec's own scale. `None` uses the codec's default.
    pub compression_level: Option<i32>,
    /// The record format, which is ouzel's native one by default. Choose Kafka's for topics that are mostly read by
    /// Kafka clients.
    pub dialect: Dialect,
    /// The maximum number of requests in flight to one broker shard. A partition is never in more than one of them,
    /// which preserves its order. Defaults to 5.
    pub requests_in_flight: usize,
    /// How many times a batch may be retried. There is no limit by default, other than `delivery_timeout`.
    pub retries: u32,
    /// How long a record may take from `enqueue` to its acknowledgement, including retries, like `delivery.timeout.ms`.
    /// Defaults to 120 s.
    pub delivery_timeout: Duration,
    /// Whether the broker deduplicates retried batches, like `enable.idempotence`. On by default, but has no effect
    /// with [`Acks::Zero`].
    pub idempotence: bool,
    /// How to choose the partition for records that don't specify one. Defaults to [`Partitioner::KeyOrSticky`].
    pub partitioner: Partitioner,
    /// How long a transaction may stay open after its first write before the coordinator aborts it. This only applies
    /// to transactional producers, and cannot exceed the broker's `transaction.max.timeout.ms`. Defaults to 60 s.
    pub transaction_timeout: Duration,
    pub(crate) reuses_builders: bool,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        ProducerConfig {
            acks: Acks::All,
            linger: Duration::from_millis(5),
            batch_bytes: 64 * 1024,
            buffer_bytes: 32 * 1024 * 1024,
            compression: Codec::None,
            compression_level: None,
            dialect: Dialect::Native,
            requests_in_flight: 5,
            retries: u32::MAX,
            delivery_timeout: Duration::from_secs(120),
            idempotence: true,
            partitioner: Partitioner::default(),
            transaction_timeout: Duration::from_secs(60),
            reuses_builders: true,
        }
    }
}

setters!(ProducerConfig {
    acks: Acks,
    linger: Duration,
    batch_bytes: usize,
    buffer_bytes: usize,
    compression: Codec,
    compression_level: impl Into<Option<i32>>,
    dialect: Dialect,
    requests_in_flight: usize,
    retries: u32,
    delivery_timeout: Duration,
    idempotence: bool,
    partitioner: Partitioner,
    transaction_timeout: Duration,
});

impl ProducerConfig {
    /// Frees each batch's memory instead of reusing it, so that a small batch never holds the buffer of a large one.
    /// The broker needs this, because the users of its producer may be hostile.
    #[doc(hidden)]
    #[must_use]
    pub fn without_buffer_reuse(self) -> Self {
        Self { reuses_builders: false, ..self }
    }

    pub(crate) fn check(&self) -> Result<(), ClientError> {
        if self.batch_bytes == 0 || self.batch_bytes > BATCH_BYTES_MAX {
            return Err(invalid("batch_bytes", "expected 1 byte to 64 MiB"));
        }
        if self.buffer_bytes < self.batch_bytes || self.buffer_bytes > u32::MAX as usize {
            return Err(invalid("buffer_bytes", "must be between batch_bytes and 4 GiB"));
        }
        if !self.compression.is_built_in() {
            return Err(invalid("compression", CodecError::Absent { codec: self.compression }.to_string()));
        }
        if self.requests_in_flight == 0 {
            return Err(invalid("requests_in_flight", "expected at least 1"));
        }
        if self.delivery_timeout.is_zero() {
            return Err(invalid("delivery_timeout", "must be greater than zero"));
        }
        Ok(())
    }

    pub(crate) fn check_transactional(&self) -> Result<(), ClientError> {
        if self.acks != Acks::All || !self.idempotence {
            return Err(invalid("acks and idempotence", "a transactional producer needs acks all and idempotence"));
        }
        if self.transaction_timeout < Duration::from_millis(1) {
            return Err(invalid("transaction_timeout", "expected at least 1 ms"));
        }
        self.check()
    }
}

/// The position at which a consumer starts to read a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum StartAt {
    /// The first record that the partition still has.
    Earliest,
    /// The current end of the partition, so that only new records are read.
    #[default]
    Latest,
    /// The given offset.
    Offset(Offset),
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Timestamp(i64),
}

impl StartAt {
    /// Returns the position of the first record whose timestamp is at or after `time`.
    #[must_use]
    pub fn time(time: SystemTime) -> StartAt {
        StartAt::Timestamp(unix_ms(time))
    }
}

/// Returns the milliseconds since 1970, or 0 for an earlier time.
pub(crate) fn unix_ms(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// The partitions of a topic that a consumer reads.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Partitions {
    /// All of the topic's current partitions, but not those that are added later.
    All,
    /// Only these partitions.
    Only(Vec<PartitionIndex>),
}

/// The policy for a position that is outside the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OutOfRange {
    /// Returns [`ClientError::OffsetOutOfRange`] once, and stops reading the partition until you seek.
    #[default]
    Error,
    /// Continues at the first record of the log.
    Earliest,
    /// Continues after the last record of the log.
    Latest,
}

/// Settings for a [`Consumer`](crate::Consumer). Start from `default()`, and chain the setters.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ConsumerConfig {
    /// How long a broker may hold a fetch while it waits for records, like `fetch.max.wait.ms`. Defaults to 500 ms.
    pub fetch_wait: Duration,
    /// How many bytes make the broker respond before `fetch_wait` is over, like `fetch.min.bytes`. Defaults to 1.
    pub fetch_bytes_min: u32,
    /// The size limit for a fetch response, like `fetch.max.bytes`. Defaults to 8 MiB.
    pub fetch_bytes_max: u32,
    /// The size limit for one partition in a fetch response, like `max.partition.fetch.bytes`. Defaults to 1 MiB.
    pub partition_bytes_max: u32,
    /// How many bytes to prefetch across all partitions. Responses that are already in flight may exceed this limit.
    /// Defaults to 32 MiB.
    pub prefetch_bytes: usize,
    /// What to do when the position is outside the log. Defaults to [`OutOfRange::Error`].
    pub out_of_range: OutOfRange,
    /// Whether to hide the records of open and aborted transactions, like `isolation.level`. Defaults to
    /// [`IsolationLevel::ReadCommitted`], which only reads up to the last stable offset.
    pub isolation: IsolationLevel,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        ConsumerConfig {
            fetch_wait: Duration::from_millis(500),
            fetch_bytes_min: 1,
            fetch_bytes_max: 8 * 1024 * 1024,
            partition_bytes_max: 1024 * 1024,
            prefetch_bytes: 32 * 1024 * 1024,
            out_of_range: OutOfRange::Error,
            isolation: IsolationLevel::ReadCommitted,
        }
    }
}

setters!(ConsumerConfig {
    fetch_wait: Duration,
    fetch_bytes_min: u32,
    fetch_bytes_max: u32,
    partition_bytes_max: u32,
    prefetch_bytes: usize,
    out_of_range: OutOfRange,
    isolation: IsolationLevel,
});

impl ConsumerConfig {
    pub(crate) fn check(&self) -> Result<(), ClientError> {
        if self.fetch_bytes_max == 0 || self.partition_bytes_max == 0 || self.prefetch_bytes == 0 {
            let problem = "fetch_bytes_max, partition_bytes_max and prefetch_bytes must be at least 1";
            return Err(invalid("consumer bytes", problem));
        }
        if self.fetch_wait > Duration::from_secs(3600) {
            return Err(invalid("fetch_wait", "expected at most an hour"));
        }
        Ok(())
    }
}

pub(crate) fn invalid(field: &'static str, problem: impl Into<String>) -> ClientError {
    ClientError::InvalidConfig { field, problem: problem.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_within_their_bounds() {
        ClientConfig::default().check().unwrap();
        ProducerConfig::default().check().unwrap();
        ConsumerConfig::default().check().unwrap();
    }

    #[test]
    fn invalid_settings_are_refused() {
        let default = ProducerConfig::default;
        assert!(ProducerConfig { batch_bytes: 0, ..default() }.check().is_err());
        assert!(ProducerConfig { buffer_bytes: 1, ..default() }.check().is_err());
        assert!(ProducerConfig { requests_in_flight: 0, ..default() }.check().is_err());
        assert!(ProducerConfig { acks: Acks::One, ..default() }.check_transactional().is_err());
        assert!(ProducerConfig { transaction_timeout: Duration::ZERO, ..default() }.check_transactional().is_err());
        assert!("2".parse::<Acks>().is_err());
    }
}

//! Reads one partition as a consumer with `read_committed` does: without markers and aborted records. It keeps only
//! digests of the records, one response and one batch at a time.

use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use ouzel_protocol::kafka::{
    ApiKey, FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopic, KafkaError,
};
use ouzel_protocol::{
    AbortedRange, BatchError, BatchFilter, DecodeLimits, DecodedBatch, IsolationLevel, NodeId, Offset, ProducerId,
    Record, batches,
};
use ouzel_toolkit::kafka::RunError;

use crate::error::{CheckError, settled};
use crate::side::{Side, offset};
use crate::topics::{self, Partition, Place, unavailable};

/// Largest response, unless its first batch is larger.
const FETCH_BYTES: u64 = 4 * 1024 * 1024;
/// The size that a fetch allows for each offset that is left, so that reading a few records doesn't fetch megabytes.
const OFFSET_BYTES: u64 = 16 * 1024;
/// Longest wait of a fetch. The records exist already, so only a new leader may lack them.
const WAIT_MS_MAX: i32 = 500;

/// Two hash functions with random keys, so that nobody can prepare records with the same digest.
static HASHES: LazyLock<[RandomState; 2]> = LazyLock::new(Default::default);

/// The digests of a record.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    pub offset: Offset,
    /// The digest of the key. It is long, because each key is compared with all others.
    pub key: Option<u128>,
    pub content: Content,
}

/// A record without its offset and its key.
#[derive(Clone, Copy, Debug)]
pub struct Content {
    pub timestamp: i64,
    /// The digest of the value and the headers.
    digest: u64,
    pub is_tombstone: bool,
}

/// The reason why a partition was not read to its end.
#[derive(Debug)]
pub enum ReadError {
    /// The partition cannot be read. Others may.
    Partition(String),
    Cluster(CheckError),
}

/// A reader of one partition, up to the last stable offset of a snapshot.
#[derive(Debug)]
pub struct Reader<'a> {
    /// The partition in the snapshot. Its log start follows retention.
    pub partition: Partition,
    cluster: &'static str,
    side: &'a mut Side,
    place: &'a Place,
    fetched_bytes: &'a AtomicU64,
    /// The offset after the last batch that was decoded.
    position: Offset,
    /// The batches of the last response that are not decoded yet.
    batches: Bytes,
    filter: BatchFilter,
    entries: std::vec::IntoIter<Entry>,
}

/// The result of a fetch.
enum Fetched {
    Batches(Bytes, BatchFilter),
    /// Retention has deleted the records before this offset.
    Deleted(Offset),
    /// A quota has emptied the response.
    Throttled(Duration),
}

impl Entry {
    fn of(record: &Record<'_>) -> Entry {
        let [high, low] = &*HASHES;
        let mut hasher = high.build_hasher();
        record.value.hash(&mut hasher);
        record.headers.clone().for_each(|header| (header.key, header.value).hash(&mut hasher));
        let is_tombstone = record.value.is_none();
        Entry {
            offset: record.offset,
            key: record.key.map(|key| (u128::from(high.hash_one(key)) << 64) | u128::from(low.hash_one(key))),
            content: Content { timestamp: record.timestamp, digest: hasher.finish(), is_tombstone },
        }
    }

    pub fn is_copy_of(&self, original: &Entry) -> bool {
        self.key == original.key && self.content.is_copy_of(&original.content)
    }

    /// Returns whether the key, the value and the headers are the same.
    pub fn resembles(&self, other: &Entry) -> bool {
        self.key == other.key && self.content.digest == other.content.digest
    }
}

impl Content {
    /// Returns whether this is a copy. The copy of a record without a timestamp may have any.
    pub fn is_copy_of(&self, original: &Content) -> bool {
        self.digest == original.digest && (self.timestamp == original.timestamp || original.timestamp < 0)
    }
}

impl<'a> Reader<'a> {
    pub fn new(
        cluster: &'static str,
        side: &'a mut Side,
        place: &'a Place,
        partition: Partition,
        fetched_bytes: &'a AtomicU64,
    ) -> Reader<'a> {
        let (batches, filter, entries) = Default::default();
        Reader { partition, cluster, side, place, fetched_bytes, position: partition.start, batches, filter, entries }
    }

    /// Returns whether records were deleted from the start of the partition.
    pub fn is_trimmed(&self) -> bool {
        self.partition.start > Offset::ZERO
    }

    /// Goes to an offset, or to the log start if that is later.
    pub fn seek(&mut self, offset: Offset) {
        self.position = offset.max(self.partition.start);
        (self.batches, self.entries) = Default::default();
    }

    /// Returns the next record; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Entry>, ReadError> {
        loop {
            if let Some(entry) = self.entries.next() {
                return Ok(Some(entry));
            }
            if self.position >= self.partition.stable_end {
                return Ok(None);
            }
            if !self.decode_batch().map_err(|error| self.unreadable(&error))? {
                self.fetch().await?;
            }
        }
    }

    /// Decodes the next batch of the response. Returns `false` if there is no whole batch left.
    fn decode_batch(&mut self) -> Result<bool, BatchError> {
        let Some((header, bytes)) = batches(&self.batches).next().transpose()? else { return Ok(false) };
        let mut entries = Vec::new();
        if self.filter.admits(&header) && header.record_count > 0 {
            // Kafka has no limit for the ratio of compression.
            let limits = DecodeLimits { ratio_max: usize::MAX, ..DecodeLimits::default() };
            for record in DecodedBatch::decode(bytes, &limits)?.records() {
                let record = record?;
                if (self.position..self.partition.stable_end).contains(&record.offset) {
                    entries.push(Entry::of(&record));
                }
            }
        }
        self.entries = entries.into_iter();
        self.position = self.position.max(header.end_offset());
        self.batches.advance(header.total_bytes());
        Ok(true)
    }

    async fn fetch(&mut self) -> Result<(), ReadError> {
        let offset_count = self.partition.stable_end.0 - self.position.0;
        let bytes_max = offset_count.saturating_mul(OFFSET_BYTES).min(FETCH_BYTES) as i32;
        let (place, position, leader) = (self.place, self.position, &mut self.partition.leader);
        let mut is_retry = false;
        let attempt = async |side: &mut Side| {
            if std::mem::replace(&mut is_retry, true) {
                *leader = side.cluster.layout(Some(&place.0)).await?.leaders.remove(&place.1).unwrap_or(*leader);
            }
            settled(fetch(side, place, *leader, position, bytes_max).await)
        };
        let fetched = self.side.retried(attempt).await.map_err(ReadError::Cluster)?;
        match fetched.map_err(|reason| self.unreadable(&reason))? {
            Fetched::Batches(batches, filter) => {
                self.fetched_bytes.fetch_add(batches.len() as u64, Ordering::Relaxed);
                (self.batches, self.filter) = (batches, filter);
            }
            Fetched::Deleted(start) => {
                self.partition.start = start;
                self.seek(start);
            }
            Fetched::Throttled(pause) => tokio::time::sleep(pause).await,
        }
        Ok(())
    }

    fn unreadable(&self, reason: &dyn std::fmt::Display) -> ReadError {
        ReadError::Partition(format!("cannot read offset {} on {}: {reason}", self.position, self.cluster))
    }
}

async fn fetch(
    side: &mut Side,
    place: &Place,
    leader: NodeId,
    from: Offset,
    bytes_max: i32,
) -> Result<Fetched, RunError> {
    let partition = FetchPartition {
        partition: place.1.0.cast_signed(),
        fetch_offset: from.0.cast_signed(),
        partition_max_bytes: bytes_max,
        ..Default::default()
    };
    let request = FetchRequest {
        max_wait_ms: WAIT_MS_MAX,
        min_bytes: 1,
        max_bytes: bytes_max,
        isolation_level: IsolationLevel::ReadCommitted.to_kafka(),
        topics: [FetchTopic { topic: &place.0, partitions: [partition].into(), ..Default::default() }].into(),
        ..Default::default()
    };
    let response = side.call(leader, &request).await?;
    let fetched: FetchResponse<'_> = response.decode()?;
    RunError::check(ApiKey::Fetch, fetched.error_code, None)?;
    if let Some(result) = fetched.responses.iter().find_map(|topic| topic.partitions.iter().next()) {
        if result.error_code == KafkaError::OFFSET_OUT_OF_RANGE {
            let start = topics::start(side, place, leader).await?;
            if start > from {
                return Ok(Fetched::Deleted(start));
            }
        }
        RunError::check(ApiKey::Fetch, result.error_code, None)?;
        let records = result.records.bytes().unwrap_or_default();
        // An invalid batch counts too: the reader reports it.
        if batches(records).any(|batch| !batch.is_ok_and(|(header, _)| header.end_offset() <= from)) {
            return Ok(Fetched::Batches(Bytes::copy_from_slice(records), filter(&result)));
        }
    }
    match u64::try_from(fetched.throttle_time_ms) {
        Ok(pause_ms @ 1..) => Ok(Fetched::Throttled(Duration::from_millis(pause_ms))),
        _ => Err(unavailable(ApiKey::Fetch, &place.0, place.1)),
    }
}

/// Returns the filter for the aborted transactions of a response.
pub fn filter(result: &FetchPartitionResponse<'_>) -> BatchFilter {
    let aborted = result.aborted_transactions.iter().flatten().filter_map(|aborted| {
        let producer = ProducerId(aborted.producer_id.cast_unsigned());
        Some(AbortedRange { producer, first_offset: offset(aborted.first_offset)? })
    });
    BatchFilter::new(aborted.collect())
}

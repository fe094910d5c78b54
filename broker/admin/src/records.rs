//! The records of one partition as JSON. They are read from the shard piece by piece and decoded here, so that no shard
//! has to decompress batches for the admin server. A response is limited in its records, its bytes and the decompressed
//! size of its batches. A search is a series of such responses: the browser continues at `next_offset` and merges the
//! partitions.

mod from_leader;
mod query;
mod row;
mod schemas;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::StatusCode;
use ouzel_admin_api as api;
use ouzel_broker::admin::{PartitionRef, ReadPart, ReadStart, View};
use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{ListenerProtocol, Topic};
use ouzel_protocol::access::Operation;
use ouzel_protocol::codec::Decompressor;
use ouzel_protocol::records::Payload;
use ouzel_protocol::{
    BatchError, BatchFilter, BatchHeader, Codec, DecodeLimits, DecodedBatch, ErrorCode, IsolationLevel, Offset,
    PartitionIndex, Record, batches, check_batch,
};
use ouzel_runtime::remote_oneshot;
use ouzel_schemas::DecodedPayload;

use super::Admin;
use super::gate::HttpClient;
use super::remote::RemoteClient;
use super::responses::{HandlerResult, HttpError, Json, PathParams, json_bytes, read_failure};
use crate::limits;
use query::{Filter, Query};
use schemas::RecordDecoder;

/// The time after which a scan that skips or decodes records responds with the rows that it has.
const SCAN_TIME_MAX: Duration = Duration::from_secs(1);
/// The time after which a scan lets the other requests of the admin thread run.
const TURN_TIME_MAX: Duration = Duration::from_millis(5);

/// The rows of one response, and the counts that its limits apply to.
struct RecordPage<'a> {
    isolation: IsolationLevel,
    filter: Filter,
    decoder: Option<RecordDecoder<'a>>,
    limit: usize,
    record_bytes: usize,
    rows: Vec<api::RecordRow>,
    /// Size of the rows as JSON.
    row_bytes: usize,
    /// Size of the batches that were read, and of their keys and values after decompression.
    read_bytes: usize,
    opened_bytes: usize,
    next: Offset,
    /// The number of examined records, and the timestamps of the first and the last one.
    scanned: u64,
    scanned_ms: Option<[i64; 2]>,
    began: Instant,
    turn_began: Instant,
    decompressor: Box<Decompressor>,
}

pub(super) async fn list(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams((name, partition)): PathParams<(String, u32)>,
    query: Query,
) -> HandlerResult<api::Records> {
    let view = admin.calls().view().await?;
    let topic = view.image.topic_named(&name).ok_or_else(|| HttpError::no_topic(&name))?;
    if topic.is_restoring() {
        let why = "it is being restored; try again once that has finished";
        return Err(HttpError::unavailable(format!("topic {name} cannot be read yet"), why));
    }

    let mut from = query.from;
    let decoder = RecordDecoder::new(&admin, &view.image, &topic.name).filter(|_| query.decodes);
    let mut gathered = RecordPage::new(query, decoder);
    let mut first = None;
    loop {
        let part = read(&admin, &view, topic, PartitionIndex(partition), from, &mut gathered).await?;
        let first = *first.get_or_insert(part.from);
        let last_stable = (gathered.isolation == IsolationLevel::ReadCommitted).then_some(part.last_stable);
        // If the offset has not moved, another read would not find more.
        let is_end = gathered.next >= last_stable.unwrap_or(part.high_watermark) || gathered.next == part.from;
        if is_end || gathered.is_full() {
            if gathered.scanned > 0 {
                // The scan may have waited for a leader or a schema registry (rule Q3).
                client.authorizer.renewed().check(Operation::Read, Resource::topic(&name))?;
                client.authorizer.audit_read(&name);
            }
            return Ok(Json(api::Records {
                topic: name,
                partition,
                log_start_offset: part.log_start.0,
                end_offset: part.high_watermark.0,
                last_stable_offset: last_stable.map(|offset| offset.0),
                first_offset: first.0,
                next_offset: gathered.next.0,
                scanned: gathered.scanned,
                scanned_ms: gathered.scanned_ms,
                records: gathered.rows,
            }));
        }
        from = ReadStart::Offset(gathered.next);
    }
}

/// Reads one part from the owner and decodes it. Releases the memory of its records before the next read.
async fn read(
    admin: &Admin,
    view: &View,
    topic: &Topic,
    partition: PartitionIndex,
    from: ReadStart,
    gathered: &mut RecordPage<'_>,
) -> Result<ReadPart, HttpError> {
    let location = format!("partition {} of {}", partition.0, topic.name);
    let placed = topic.partition(partition).ok_or_else(|| {
        let why = format!("the topic's partition count is {}", topic.partitions.len());
        HttpError::not_found(format!("{location} does not exist"), why)
    })?;
    let at = PartitionRef { topic_id: topic.topic_id, partition };
    let isolation = gathered.isolation;
    let (letting_go, released) = remote_oneshot::channel();
    let mut part = if let Some(shard) = view.shard_here(placed) {
        let response = admin.calls().one_slow(shard, |shard| shard.read(at, from, isolation, released)).await;
        response.map_err(|why| HttpError::by_shard(shard, why))?.map_err(|error| refused(&location, error))?
    } else {
        let leader = view.resolve(placed).leader.and_then(|node| view.address(node, ListenerProtocol::Native));
        let leader = leader.ok_or_else(|| refused(&location, ErrorCode::LeaderNotAvailable))?;
        let remote = RemoteClient::new(admin, limits::ADMIN_TASK_MS_MAX);
        remote
            .look(&location, |client| from_leader::read(&remote, client, &leader, &topic.name, at, from, isolation))
            .await?
    };
    let opened = gathered.open(&part).await;
    part.records.clear();
    drop(letting_go);
    let what = format!("{location} cannot be read at offset {}", part.from);
    opened.map_err(|why| HttpError::unavailable(what, why.to_string())).map(|()| part)
}

fn refused(location: &str, error: ErrorCode) -> HttpError {
    let what = format!("{location} cannot be read");
    let status = match error {
        ErrorCode::OffsetOutOfRange => StatusCode::BAD_REQUEST,
        ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition => StatusCode::NOT_FOUND,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    HttpError::of(status, what, read_failure(error))
}

impl<'a> RecordPage<'a> {
    fn new(Query { limit, record_bytes, isolation, filter, .. }: Query, decoder: Option<RecordDecoder<'a>>) -> Self {
        let began = Instant::now();
        Self {
            isolation,
            filter,
            decoder,
            limit,
            record_bytes,
            rows: Vec::new(),
            row_bytes: 0,
            read_bytes: 0,
            opened_bytes: 0,
            next: Offset::ZERO,
            scanned: 0,
            scanned_ms: None,
            began,
            turn_began: began,
            decompressor: Box::default(),
        }
    }

    /// Returns whether the scan examines no further record. It examines at least one before its time ends.
    fn is_done(&self) -> bool {
        let is_costly = self.decoder.is_some() || self.scanned > self.rows.len() as u64;
        self.rows.len() >= self.limit
            || self.filter.end.is_some_and(|end| self.next >= end)
            || is_costly && self.scanned > 0 && self.began.elapsed() > SCAN_TIME_MAX
    }

    fn is_full(&self) -> bool {
        self.is_done()
            || self.row_bytes >= limits::ADMIN_RESPONSE_BYTES_MAX
            || self.read_bytes >= limits::ADMIN_READ_BYTES_MAX
            || self.opened_bytes >= limits::ADMIN_OPENED_BYTES_MAX
    }

    /// Decodes batches until the part ends or the response is full. Skips markers and aborted batches. Fails if
    /// the bytes are not a batch and no row precedes them.
    async fn open(&mut self, part: &ReadPart) -> Result<(), BatchError> {
        self.next = part.from;
        let joined;
        let bytes: &[u8] = match part.records.as_slice() {
            [whole] => whole,
            pieces => {
                joined = pieces.concat();
                &joined
            }
        };
        self.read_bytes += bytes.len();
        let mut shown = BatchFilter::new(part.aborted.clone());
        for batch in batches(bytes) {
            if self.is_done() || self.opened_bytes >= limits::ADMIN_OPENED_BYTES_MAX {
                break;
            }
            let (header, batch) = match batch {
                Ok(whole) => whole,
                Err(why) if self.rows.is_empty() => return Err(why),
                Err(_) => break,
            };
            if !shown.admits(&header) {
                self.next = self.next.max(header.end_offset());
                continue;
            }
            match self.open_batch(batch).await {
                Ok(true) => self.next = self.next.max(header.end_offset()),
                Ok(false) => break,
                Err(why) => {
                    // The batch may have grown to the limit before decoding failed.
                    self.opened_bytes += limits::ADMIN_BATCH_OPENED_BYTES_MAX;
                    if !self.push(row::unreadable(&header, &why)) {
                        break;
                    }
                    self.next = self.next.max(header.end_offset());
                }
            }
        }
        Ok(())
    }

    /// Adds the records of one batch. Returns false if the response was full before the end of the batch.
    async fn open_batch(&mut self, batch: &[u8]) -> Result<bool, BatchError> {
        let (header, unpacked) = self.unpack(batch).await?;
        let decoded = DecodedBatch::decode_checked(header, &unpacked, &DecodeLimits::default())?;
        for record in decoded.records() {
            let record = record?;
            self.pace().await;
            self.opened_bytes += record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
            if record.offset < self.next {
                continue;
            }
            self.next = record.offset;
            if self.is_done() || !self.examine(&record).await {
                return Ok(false);
            }
            self.next = Offset(record.offset.0 + 1);
            self.scanned += 1;
            self.scanned_ms.get_or_insert([record.timestamp; 2])[1] = record.timestamp;
        }
        Ok(true)
    }

    /// Returns a batch without compression. That may take seconds, even if the result is small.
    async fn unpack<'b>(&mut self, batch: &'b [u8]) -> Result<(BatchHeader, Cow<'b, [u8]>), BatchError> {
        let header = check_batch(batch)?;
        let codec = header.codec()?;
        if codec == Codec::None {
            return Ok((header, batch.into()));
        }

        let payload = Payload::of(&header, batch)?;
        let opening = DecodeLimits { bytes_max: limits::ADMIN_BATCH_OPENED_BYTES_MAX, ..DecodeLimits::default() };
        let mut unpacked = payload.before.to_vec();
        self.decompressor.begin(codec, opening.cap(payload.bytes.len()));
        while let Some(piece) = self.decompressor.next_piece(payload.bytes)? {
            unpacked.extend_from_slice(piece);
            self.pace().await;
        }
        Ok((payload.complete(Codec::None, &mut unpacked), unpacked.into()))
    }

    /// Lets other requests run if the turn is over.
    async fn pace(&mut self) {
        if self.turn_began.elapsed() > TURN_TIME_MAX {
            tokio::task::yield_now().await;
            self.turn_began = Instant::now();
        }
    }

    /// Adds a record if it passes the filter. Returns false if the response has no room for it.
    async fn examine(&mut self, record: &Record<'_>) -> bool {
        if !self.filter.covers(record.timestamp) {
            return true;
        }
        let decoded = match &mut self.decoder {
            Some(decoder) => [decoder.decode("key", record.key).await, decoder.decode("value", record.value).await],
            None => [None, None],
        };
        let is_found = decoded.iter().zip([record.key, record.value]).any(|(decoded, bytes)| match decoded {
            Some(DecodedPayload { json: Ok((_, text)), .. }) => self.filter.finds(text.as_bytes()),
            _ => self.filter.finds(bytes.unwrap_or_default()),
        });
        let is_found =
            is_found || record.headers.clone().any(|header| self.filter.finds_header(header.key, header.value));
        !is_found || self.push(row::of(record, &decoded, self.record_bytes))
    }

    /// Adds a row. Returns false if the response has no room for it. The first row always fits.
    fn push(&mut self, row: api::RecordRow) -> bool {
        let bytes = json_bytes(&row);
        if !self.rows.is_empty() && self.row_bytes + bytes > limits::ADMIN_RESPONSE_BYTES_MAX {
            self.row_bytes = limits::ADMIN_RESPONSE_BYTES_MAX;
            return false;
        }
        self.row_bytes += bytes;
        self.rows.push(row);
        true
    }
}

//! The records of one partition as JSON. They are read from the shard piece by piece and decoded here, so that no shard
//! has to decompress batches for the admin server. A response is limited in its records, its bytes and the decompressed
//! size of its batches. A search is a series of such responses: the browser continues at `next_offset` and merges the
//! partitions.

mod decimal;
mod filter;
mod from_leader;
pub(super) mod fuzzing;
mod json;
mod pacer;
mod query;
mod row;
mod schemas;
mod search;
#[cfg(test)]
mod testing;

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
use filter::Outcome;
use pacer::Pacer;
use query::{Query, Selection};
use schemas::RecordDecoder;

/// The time after which a scan that skips or decodes records responds with the rows that it has.
const SCAN_TIME_MAX: Duration = Duration::from_secs(1);

/// The rows of one response, and the counts that its limits apply to.
struct RecordPage<'a> {
    isolation: IsolationLevel,
    selection: Selection,
    decoder: Option<RecordDecoder<'a>>,
    limit: usize,
    record_bytes: usize,
    rows: Vec<api::RecordRow>,
    /// Size of the rows as JSON.
    row_bytes: usize,
    /// Size of the batches that were read, and of those that were opened, after decompression.
    read_bytes: usize,
    opened_bytes: usize,
    next: Offset,
    /// The number of examined records, and the timestamps of the first and the last one.
    scanned: u64,
    scanned_ms: Option<[i64; 2]>,
    began: Instant,
    pacer: Pacer,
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
    let holder = client.authorizer.holder();
    let decoder = RecordDecoder::new(&admin, &view.image, &topic.name, holder).filter(|_| query.decodes);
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
    fn new(Query { limit, record_bytes, isolation, selection, .. }: Query, decoder: Option<RecordDecoder<'a>>) -> Self {
        Self {
            isolation,
            selection,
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
            began: Instant::now(),
            pacer: Pacer::new(),
            decompressor: Box::default(),
        }
    }

    /// Returns whether the scan examines no further record. It examines at least one before its time ends.
    fn is_done(&self) -> bool {
        let is_costly =
            self.decoder.is_some() || self.selection.filter.is_some() || self.scanned > self.rows.len() as u64;
        self.rows.len() >= self.limit
            || self.selection.end.is_some_and(|end| self.next >= end)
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
        self.opened_bytes += unpacked.len();
        let decoded = DecodedBatch::decode_checked(header, &unpacked, &DecodeLimits::default())?;
        for record in decoded.records() {
            let record = record?;
            self.pacer.pace().await;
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
            self.pacer.pace().await;
        }
        Ok((payload.complete(Codec::None, &mut unpacked), unpacked.into()))
    }

    /// Adds a record if the query selects it. Returns false if the response has no room for it.
    async fn examine(&mut self, record: &Record<'_>) -> bool {
        if !self.selection.covers(record.timestamp) {
            return true;
        }
        let decoded = match &mut self.decoder {
            Some(decoder) => [decoder.decode("key", record.key).await, decoder.decode("value", record.value).await],
            None => [None, None],
        };
        let key = content(record.key, decoded[0].as_ref());
        let value = content(record.value, decoded[1].as_ref());
        if !self.passes_search(key, value, record).await {
            return true;
        }
        let Some(filter) = &self.selection.filter else {
            return self.push(row::of(record, &decoded, self.record_bytes, None));
        };

        // A record that we can't check might be the one that the user is looking for, so it gets a row that says why.
        let row = match (filter.apply(value, &mut self.pacer).await, &decoded[1]) {
            (Outcome::Match(pointers), _) => row::of(record, &decoded, self.record_bytes, Some(pointers)),
            (Outcome::NotJson, Some(DecodedPayload { json: Err(why), .. })) => row::unchecked(record, why),
            (Outcome::TooDeep, _) => {
                row::unchecked(record, &format!("it is nested more than {} levels deep", limits::FILTER_DEPTH_MAX))
            }
            (Outcome::Mismatch | Outcome::NotJson, _) => return true,
        };
        self.push(row)
    }

    /// Returns whether the key, the value or a header contains the text that the query searches for, if there is one.
    async fn passes_search(&mut self, key: &[u8], value: &[u8], record: &Record<'_>) -> bool {
        let Some(search) = &self.selection.search else { return true };
        if search.finds(value, &mut self.pacer).await || search.finds(key, &mut self.pacer).await {
            return true;
        }
        for header in record.headers.clone() {
            if search.finds_header(header.key, header.value, &mut self.pacer).await {
                return true;
            }
        }
        false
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

/// Returns what searches and filters see of a key or a value: the JSON that its schema gives, or else its bytes.
fn content<'a>(bytes: Option<&'a [u8]>, decoded: Option<&'a DecodedPayload>) -> &'a [u8] {
    match decoded {
        Some(DecodedPayload { json: Ok((_, text)), .. }) => text.as_bytes(),
        _ => bytes.unwrap_or_default(),
    }
}

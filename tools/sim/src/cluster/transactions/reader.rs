//! A consumer with `read_committed`, in either protocol. It filters batches as Kafka's clients do, and notes each read
//! in the history.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::native::{self, Api, FetchResult};
use ouzel_protocol::{
    AbortedRange, BatchFilter, DecodeLimits, DecodedBatch, ErrorCode, Headers, IsolationLevel, Magic, Offset,
    ProducerId, batches, kafka,
};

use super::history::{Read, Value};
use super::producer::exchange;
use super::requests::{Request, code_of, decode, encode};
use super::test_cluster::{INPUT, Place, TransactionCluster};
use crate::cluster::connection::{Connection, encoded};
use crate::cluster::events;

const FETCH_VERSION: i16 = 11;

pub(super) struct Reader {
    test_cluster: Rc<TransactionCluster>,
    place: usize,
    pub(super) connection: Connection,
    /// The high watermark and the last stable offset of the last response.
    pub(super) ends: (u64, u64),
}

impl Reader {
    pub(super) fn new(test_cluster: &Rc<TransactionCluster>, place: usize, is_kafka: bool) -> Self {
        Self {
            test_cluster: Rc::clone(test_cluster),
            place,
            connection: test_cluster.connection(is_kafka),
            ends: (0, 0),
        }
    }

    /// Fetches at node after node, until one responds.
    pub(super) async fn read(&mut self, offset: u64, max_wait_ms: u32) -> Read {
        self.connection.misses = 0;
        loop {
            match self.try_read(offset, max_wait_ms).await {
                Some(read) => return read,
                None => self.connection.move_on().await,
            }
        }
    }

    /// Reads from the log start to `end` at least.
    pub(super) async fn read_whole(&mut self, end: u64) -> Read {
        let mut whole = self.read(0, 0).await;
        while whole.range.end < end {
            let read = self.read(whole.range.end, 50).await;
            if read.range.start > whole.range.end {
                whole = read;
            } else {
                whole.range.end = read.range.end;
                whole.values.extend(read.values);
            }
        }
        whole
    }

    /// Fetches once. The read begins behind `offset` if that is below the log start.
    async fn try_read(&mut self, offset: u64, max_wait_ms: u32) -> Option<Read> {
        let (test_cluster, place) = (Rc::clone(&self.test_cluster), self.place);
        let clients = &test_cluster.clients;
        let may_be_old = self.connection.reads_at_followers || clients.shard.now() < clients.deceived_until.get();
        let floor = if may_be_old { 0 } else { test_cluster.history.borrow().last_stable(place) };
        let max_bytes = [300, 3_000, 32_000][clients.draw(3) as usize];
        let result = self.fetch(offset, max_wait_ms, max_bytes).await?;
        if result.error == ErrorCode::OffsetOutOfRange && test_cluster.places[place].kind.moves_log_start() {
            // Kafka's response has no log start with this error, so the consumer tries a later offset.
            let known = test_cluster.history.borrow().last_stable(place);
            let start = if self.connection.is_kafka { known.min(offset + 5).max(offset) } else { result.log_start.0 };
            assert!(self.connection.is_kafka || start > offset, "a node denies offset {offset} of {place}");
            return Some(Read { place, range: start..start, values: BTreeMap::new() });
        }
        if !result.error.is_none() {
            assert!(result.error.is_retriable(), "a fetch of {place} at offset {offset} gets {:?}", result.error);
            return None;
        }
        self.ends = (result.high_watermark.0, result.last_stable.0);
        let node = self.connection.node;
        tracing::debug!(place, node, offset, ends = ?self.ends, aborted = ?result.aborted, "committed records fetched");
        assert!(result.last_stable <= result.high_watermark, "order: {place} is stable beyond its high watermark");
        let read = self.filter(offset, &result);
        let mut history = test_cluster.history.borrow_mut();
        // An ongoing transaction that begins below the log start holds the last stable offset at the log start. A
        // replica that has copied the partition since then does not know that beginning, and may have shown a higher
        // offset.
        let is_at_log_start = result.log_start.0 > 0 && result.last_stable == result.log_start;
        history.note_last_stable(place, if is_at_log_start { 0 } else { floor }, result.last_stable.0);
        history.note_read(&read);
        events::count("transactions: records read", read.values.len() as u64);
        Some(read)
    }

    fn filter(&self, offset: u64, result: &FetchResult) -> Read {
        let mut filter = BatchFilter::new(result.aborted.clone());
        let mut values = BTreeMap::new();
        let mut end = offset;
        let bytes = result.records.concat();
        for (header, bytes) in batches(&bytes).map(|batch| batch.expect("a node returns batches")) {
            assert!(!self.connection.is_kafka || header.magic == Magic::Kafka2, "a client of Kafka gets {header:?}");
            assert!(header.end_offset().0 > end, "order: a consumer at offset {end} gets {header:?}");
            assert!(header.end_offset() <= result.last_stable || header.record_count == 0, "{header:?} is not stable");
            end = header.end_offset().0;
            if filter.admits(&header) {
                let batch = DecodedBatch::decode(bytes, &DecodeLimits::default()).expect("a batch is undamaged");
                for record in batch.records().map(|record| record.expect("a record is undamaged")) {
                    let value = value_of(&record.headers).expect("a record has its value in a header");
                    values.extend((record.offset.0 >= offset).then_some((record.offset.0, value)));
                }
            }
        }
        Read { place: self.place, range: offset..end, values }
    }

    async fn fetch(&mut self, offset: u64, max_wait_ms: u32, max_bytes: u32) -> Option<FetchResult> {
        let place = self.test_cluster.places[self.place];
        if self.connection.is_kafka {
            let request = kafka_request(place, offset, max_wait_ms, max_bytes);
            return Some(kafka_result(place, &self.connection.call(Api::Control, &[request]).await.pop()?));
        }
        let Place { topic_id, index: partition, .. } = place;
        let partitions = vec![native::FetchPartition { topic_id, partition, offset: Offset(offset), max_bytes }];
        let isolation = IsolationLevel::ReadCommitted;
        let request = native::FetchRequest { max_wait_ms, min_bytes: 1, max_bytes, partitions, isolation };
        let response = self.connection.call(Api::Fetch, &[encoded(|out| request.encode(out))]).await.pop()?;
        native::FetchResponse::decode(response).expect("a fetch response").partitions.pop()
    }
}

/// Returns the group's offset in the input, as soon as no transaction may change it.
pub(super) async fn stable_offset(test_cluster: &TransactionCluster, connection: &mut Connection) -> u64 {
    let request = [Request::stable_offset(test_cluster.places[INPUT])];
    loop {
        match exchange(connection, &request).await.pop() {
            Some(response) if response.error.is_none() => return response.offset.unwrap_or(0),
            Some(response) if response.error == ErrorCode::UnstableOffsetCommit => test_cluster.clients.pause(50).await,
            refused => {
                assert!(refused.is_none_or(|response| response.error.is_retriable()), "OffsetFetch gets {refused:?}");
                connection.move_on().await;
            }
        }
    }
}

/// Returns the value in the headers of a record; `None` for a marker.
pub(super) fn value_of(headers: &Headers<'_>) -> Option<Value> {
    headers.clone().next()?.value?.try_into().ok().map(Value::from_le_bytes)
}

fn kafka_request(place: Place, offset: u64, max_wait_ms: u32, max_bytes: u32) -> Vec<u8> {
    let partition = kafka::FetchPartition {
        partition: place.index.0.cast_signed(),
        fetch_offset: offset.cast_signed(),
        partition_max_bytes: max_bytes.cast_signed(),
        ..Default::default()
    };
    let topic = &format!("{:?}", place.kind);
    let request = kafka::FetchRequest {
        max_wait_ms: max_wait_ms.cast_signed(),
        min_bytes: 1,
        isolation_level: IsolationLevel::ReadCommitted.to_kafka(),
        topics: [kafka::FetchTopic { topic, topic_id: place.topic_id, partitions: [partition].into() }].into(),
        ..Default::default()
    };
    encode(FETCH_VERSION, &request)
}

fn kafka_result(place: Place, body: &[u8]) -> FetchResult {
    let response: kafka::FetchResponse<'_> = decode(body, FETCH_VERSION);
    let result = response.responses.iter().find_map(|topic| topic.partitions.iter().next());
    let result = result.expect("each partition has a result");
    let offset = |offset: i64| Offset(offset.try_into().unwrap_or(0));
    let range = |aborted: kafka::AbortedTransaction| AbortedRange {
        producer: ProducerId(aborted.producer_id.cast_unsigned()),
        first_offset: offset(aborted.first_offset),
    };
    FetchResult {
        topic_id: place.topic_id,
        partition: place.index,
        error: code_of(result.error_code),
        high_watermark: offset(result.high_watermark),
        log_start: offset(result.log_start_offset),
        last_stable: offset(result.last_stable_offset),
        aborted: result.aborted_transactions.iter().flatten().map(range).collect(),
        records: result.records.bytes().map(Bytes::copy_from_slice).into_iter().collect(),
    }
}

//! Peers for the tests of this crate, with real sockets and frames: a scripted peer, and a small in-memory broker with
//! planned faults.

use std::collections::{HashMap, VecDeque};
use std::net::TcpListener as StdListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ouzel_protocol::kafka::{
    ApiKey, InitProducerIdResponse, KafkaError, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResponse, Message, RequestHeader, encode_response_header,
};
use ouzel_protocol::native::{
    Api, FetchRequest, FetchResponse, FetchResult, FrameHeader, HelloRequest, HelloResponse, MetadataRequest,
    MetadataResponse, NodeInfo, PartitionInfo, ProduceRequest, ProduceResponse, ProduceResult, TopicInfo,
    response_frame,
};
use ouzel_protocol::{
    BatchHeader, Durability, ErrorCode, LeaderEpoch, MetadataVersion, NodeId, Offset, OffsetSpec, PartitionIndex,
    ProducerEpoch, ProducerId, Sequence, ShardIndex, TopicId, check_produced, patched_prefix,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::address::Address;
use crate::config::ClientConfig;
use crate::inbound::next_frame;

/// Returns a configuration with short backoffs, and with enough time to connect on a busy machine.
pub(crate) fn config() -> ClientConfig {
    ClientConfig {
        backoff_min: Duration::from_millis(1),
        backoff_max: Duration::from_millis(5),
        connect_timeout: Duration::from_secs(60),
        ..ClientConfig::default()
    }
}

/// A test peer that listens on a free port.
pub(crate) struct Peer {
    address: Address,
}

impl Peer {
    /// Starts a peer that responds to the Hello. `script` handles the rest of its only connection.
    pub(crate) fn start<F>(script: impl FnOnce(PeerStream) -> F + Send + 'static) -> Peer
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Peer::start_raw(|mut stream| async move {
            stream.hello(&hello_response(1)).await;
            script(stream).await;
        })
    }

    /// Starts a peer whose only connection is handled by `script` alone.
    pub(crate) fn start_raw<F>(script: impl FnOnce(PeerStream) -> F + Send + 'static) -> Peer
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (listener, address) = listen();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            script(PeerStream::new(stream)).await;
        });
        Peer { address }
    }

    pub(crate) async fn address(&self) -> Address {
        self.address.clone()
    }
}

pub(crate) fn listen() -> (TcpListener, Address) {
    let listener = StdListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    (TcpListener::from_std(listener).unwrap(), Address::new("127.0.0.1", port))
}

pub(crate) fn hello_response(shards: u16) -> HelloResponse {
    HelloResponse {
        version: 1,
        features: 0,
        node: NodeId(1),
        shard: ShardIndex(0),
        shards,
        frame_bytes_max: 128 * 1024 * 1024,
        broker: "test peer".into(),
    }
}

/// The peer's end of a connection.
pub(crate) struct PeerStream {
    stream: TcpStream,
    buf: BytesMut,
}

impl PeerStream {
    pub(crate) fn new(stream: TcpStream) -> PeerStream {
        stream.set_nodelay(true).unwrap();
        PeerStream { stream, buf: BytesMut::new() }
    }

    /// Returns the next request, or `None` once the client has closed the connection.
    pub(crate) async fn request(&mut self) -> Option<(FrameHeader, Bytes)> {
        loop {
            if let Some(frame) = next_frame(&mut self.buf).unwrap() {
                return Some(frame);
            }
            match self.stream.read_buf(&mut self.buf).await {
                Ok(0) | Err(_) => return None,
                Ok(_) => {}
            }
        }
    }

    pub(crate) async fn send(&mut self, frame: Vec<u8>) {
        // In some tests the client has closed the connection.
        let _ = self.stream.write_all(&frame).await;
    }

    /// Reads requests without a response until the client closes the connection.
    pub(crate) async fn until_closed(&mut self) {
        while self.request().await.is_some() {}
    }

    pub(crate) async fn hello(&mut self, response: &HelloResponse) {
        let Some((header, body)) = self.request().await else { return };
        assert_eq!(header.api, Api::Hello);
        HelloRequest::decode(&body).unwrap();
        self.send(response_frame(Api::Hello, header.correlation, |out| response.encode(out))).await;
    }
}

/// A fault of the small broker in one produce request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// Refuses every partition with this code.
    Refuse(ErrorCode),
    /// Closes the connection before it handles the request.
    CloseBefore,
    /// Appends the batches, then closes the connection without a response.
    CloseAfter,
    /// Never responds.
    Ignore,
    /// Responds as if it had lost the producer's last batches.
    LoseLastBatches,
}

#[derive(Default)]
struct Log {
    batches: Vec<(Offset, Offset, Bytes)>,
    start: Offset,
    /// The last batch of each producer: its epoch, sequence, records and offset.
    producers: HashMap<ProducerId, (ProducerEpoch, Sequence, u32, Offset)>,
}

impl Log {
    fn end(&self) -> Offset {
        self.batches.last().map_or(self.start, |(_, end, _)| *end)
    }

    /// Checks the sequence of a batch as a broker does, for clients with one batch in flight. Returns the offset of a
    /// duplicate, `None` for a new batch, or the error.
    fn judge(&mut self, header: &BatchHeader, lost: bool) -> Result<Option<Offset>, ErrorCode> {
        let Some(stamp) = header.producer() else { return Ok(None) };
        if lost {
            // A broker that has lost the earlier batches does the same.
            return if stamp.base_sequence == Sequence::ZERO { Ok(None) } else { Err(ErrorCode::OutOfOrderSequence) };
        }
        let Some((epoch, sequence, records, offset)) = self.producers.get(&stamp.id).copied() else { return Ok(None) };
        if stamp.epoch < epoch {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if stamp.epoch == epoch && stamp.base_sequence == sequence && header.record_count == records {
            return Ok(Some(offset));
        }
        let due = if stamp.epoch > epoch { Sequence::ZERO } else { sequence.after(records) };
        if stamp.base_sequence == due { Ok(None) } else { Err(ErrorCode::OutOfOrderSequence) }
    }
}

struct State {
    topics: HashMap<String, TopicId>,
    logs: HashMap<(TopicId, PartitionIndex), Log>,
    faults: VecDeque<Fault>,
    ports: Vec<u16>,
    /// Number of requests by name.
    requests: HashMap<&'static str, usize>,
    /// The shard that owns all partitions, if they were moved.
    moved_to: Option<u16>,
    next_producer: i64,
}

/// A small in-memory broker with two shards. Each shard accepts requests only for its own partitions, so a client that
/// uses the wrong shard gets NotLeader.
pub(crate) struct MiniBroker {
    state: Arc<Mutex<State>>,
    appended: Arc<Notify>,
    stopping: Arc<Notify>,
    pub(crate) bootstrap: String,
}

const SHARDS: u16 = 2;

impl MiniBroker {
    /// Starts a broker with these topics and numbers of partitions.
    pub(crate) fn start(topics: &[(&str, u32)]) -> MiniBroker {
        let mut state = State {
            topics: HashMap::new(),
            logs: HashMap::new(),
            faults: VecDeque::new(),
            ports: Vec::new(),
            requests: HashMap::new(),
            moved_to: None,
            next_producer: 100,
        };
        for (number, (name, partitions)) in topics.iter().enumerate() {
            let id = TopicId(number as u128 + 1);
            state.topics.insert((*name).to_owned(), id);
            for partition in 0..*partitions {
                state.logs.insert((id, PartitionIndex(partition)), Log::default());
            }
        }
        let listeners: Vec<_> = (0..SHARDS).map(|_| listen()).collect();
        state.ports = listeners.iter().map(|(_, address)| address.port).collect();
        let broker = MiniBroker {
            bootstrap: listeners[0].1.to_string(),
            state: Arc::new(Mutex::new(state)),
            appended: Arc::new(Notify::new()),
            stopping: Arc::new(Notify::new()),
        };
        for (shard, (listener, _)) in (0..).zip(listeners) {
            tokio::spawn(serve(
                listener,
                shard,
                Arc::clone(&broker.state),
                Arc::clone(&broker.appended),
                Arc::clone(&broker.stopping),
            ));
        }
        broker
    }

    /// Plans one fault for each of the next produce requests.
    pub(crate) fn misbehave(&self, faults: impl IntoIterator<Item = Fault>) {
        self.state.lock().unwrap().faults.extend(faults);
    }

    /// Returns the number of unused faults.
    pub(crate) fn faults_left(&self) -> usize {
        self.state.lock().unwrap().faults.len()
    }

    /// Returns the number of requests with this name so far.
    pub(crate) fn requests(&self, name: &str) -> usize {
        self.state.lock().unwrap().requests.get(name).copied().unwrap_or(0)
    }

    /// Moves all partitions to one shard. The other one then returns NotLeader.
    pub(crate) fn move_all_to(&self, shard: u16) {
        self.state.lock().unwrap().moved_to = Some(shard);
    }

    /// Closes every connection, as a restart does. New connections are accepted.
    pub(crate) fn drop_connections(&self) {
        self.stopping.notify_waiters();
    }

    /// Deletes records below `offset`, which must be the start of a batch.
    pub(crate) fn delete_below(&self, topic: &str, partition: u32, offset: u64) {
        let mut state = self.state.lock().unwrap();
        let id = state.topics[topic];
        let log = state.logs.get_mut(&(id, PartitionIndex(partition))).unwrap();
        log.batches.retain(|(base, _, _)| base.0 >= offset);
        log.start = Offset(offset);
    }

    /// Deletes a topic and its records.
    pub(crate) fn delete_topic(&self, topic: &str) {
        let mut state = self.state.lock().unwrap();
        let id = state.topics.remove(topic).unwrap();
        state.logs.retain(|(topic_id, _), _| *topic_id != id);
        drop(state);
        self.appended.notify_waiters();
    }

    /// Flips a bit in the last byte of the partition's last batch.
    pub(crate) fn damage(&self, topic: &str, partition: u32) {
        let mut state = self.state.lock().unwrap();
        let id = state.topics[topic];
        let log = state.logs.get_mut(&(id, PartitionIndex(partition))).unwrap();
        let batch = &mut log.batches.last_mut().unwrap().2;
        let mut damaged = batch.to_vec();
        *damaged.last_mut().unwrap() ^= 1;
        *batch = damaged.into();
    }

    /// Returns the number of records in each batch of a partition.
    pub(crate) fn batch_sizes(&self, topic: &str, partition: u32) -> Vec<u64> {
        let state = self.state.lock().unwrap();
        let log = &state.logs[&(state.topics[topic], PartitionIndex(partition))];
        log.batches.iter().map(|(base, end, _)| end.0 - base.0).collect()
    }
}

async fn serve(
    listener: TcpListener,
    shard: u16,
    state: Arc<Mutex<State>>,
    appended: Arc<Notify>,
    stopping: Arc<Notify>,
) {
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let state = Arc::clone(&state);
        let appended = Arc::clone(&appended);
        let stopping = Arc::clone(&stopping);
        tokio::spawn(async move {
            tokio::select! {
                () = connection(PeerStream::new(stream), shard, state, appended) => {}
                () = stopping.notified() => {}
            }
        });
    }
}

async fn connection(mut stream: PeerStream, shard: u16, state: Arc<Mutex<State>>, appended: Arc<Notify>) {
    stream.hello(&hello_response(SHARDS)).await;
    // Long polls must not delay later requests on the same connection.
    let (responses, mut outgoing) = tokio::sync::mpsc::unbounded_channel::<Vec<u8>>();
    loop {
        tokio::select! {
            request = stream.request() => {
                let Some((header, body)) = request else { return };
                *state.lock().unwrap().requests.entry(name(&header, &body)).or_default() += 1;
                if header.api == Api::Fetch {
                    let request = FetchRequest::decode(&body).unwrap();
                    let state = Arc::clone(&state);
                    let appended = Arc::clone(&appended);
                    let responses = responses.clone();
                    tokio::spawn(async move {
                        let response = fetch(&request, shard, &state, &appended).await;
                        let parts = response.encode_parts(header.correlation);
                        let _ = responses.send(parts.concat());
                    });
                    continue;
                }
                match respond(&header, body, shard, &mut state.lock().unwrap()) {
                    Reaction::Response(frame) => drop(responses.send(frame)),
                    Reaction::Nothing => {}
                    Reaction::Close => return,
                }
                appended.notify_waiters();
            }
            Some(frame) = outgoing.recv() => stream.send(frame).await,
        }
    }
}

/// Returns the name of a request. A Control request has the name of Kafka's request in it.
fn name(header: &FrameHeader, body: &[u8]) -> &'static str {
    match header.api {
        Api::Control => RequestHeader::decode(body).unwrap().0.api.api().name,
        api => api.name(),
    }
}

enum Reaction {
    Response(Vec<u8>),
    Nothing,
    Close,
}

fn respond(header: &FrameHeader, body: Bytes, shard: u16, state: &mut State) -> Reaction {
    Reaction::Response(match header.api {
        Api::Metadata => {
            let response = metadata(&MetadataRequest::decode(&body).unwrap(), state);
            response_frame(Api::Metadata, header.correlation, |out| response.encode(out))
        }
        Api::Control => {
            let (kafka, body) = RequestHeader::decode(&body).unwrap();
            match kafka.api {
                ApiKey::ListOffsets => {
                    let request = ListOffsetsRequest::decode(body, kafka.version).unwrap();
                    control_frame(header, kafka.version, &list_offsets(&request, shard, state))
                }
                ApiKey::InitProducerId => {
                    state.next_producer += 1;
                    let producer_id = state.next_producer;
                    let response = InitProducerIdResponse { producer_id, ..InitProducerIdResponse::default() };
                    control_frame(header, kafka.version, &response)
                }
                api => panic!("the small broker does not know {api:?}"),
            }
        }
        Api::Produce => {
            let request = ProduceRequest::decode(body).unwrap();
            let fault = state.faults.pop_front();
            if matches!(fault, Some(Fault::Ignore)) {
                return Reaction::Nothing;
            }
            if matches!(fault, Some(Fault::CloseBefore)) {
                return Reaction::Close;
            }
            let response = produce(&request, shard, state, fault);
            if matches!(fault, Some(Fault::CloseAfter)) {
                return Reaction::Close;
            }
            if request.acks == 0 {
                return Reaction::Nothing;
            }
            response_frame(Api::Produce, header.correlation, |out| response.encode(out))
        }
        api => panic!("the small broker does not know {api:?}"),
    })
}

pub(crate) fn control_frame<'a, M: Message<'a>>(header: &FrameHeader, version: i16, response: &M) -> Vec<u8> {
    response_frame(Api::Control, header.correlation, |out| {
        encode_response_header(M::API, version, 0, out);
        response.encode(version, out).unwrap();
    })
}

fn owner(partition: PartitionIndex, state: &State) -> u16 {
    state.moved_to.unwrap_or((partition.0 % u32::from(SHARDS)) as u16)
}

fn metadata(request: &MetadataRequest, state: &State) -> MetadataResponse {
    let node =
        NodeInfo { node: NodeId(1), host: "0.0.0.0".into(), port: state.ports[0], shard_ports: state.ports.clone() };
    let topics = request.topics.iter().flatten().map(|name| match state.topics.get(name) {
        Some(id) => {
            let mut partitions: Vec<PartitionInfo> = state
                .logs
                .keys()
                .filter(|(topic_id, _)| topic_id == id)
                .map(|(_, index)| PartitionInfo {
                    index: *index,
                    leader: Some(NodeId(1)),
                    shard: ShardIndex(owner(*index, state)),
                    leader_epoch: LeaderEpoch(1),
                })
                .collect();
            partitions.sort_unstable_by_key(|partition| partition.index);
            TopicInfo { error: ErrorCode::None, name: name.clone(), topic_id: *id, partitions }
        }
        None => TopicInfo {
            error: ErrorCode::UnknownTopicOrPartition,
            name: name.clone(),
            topic_id: TopicId(0),
            partitions: Vec::new(),
        },
    });
    MetadataResponse { version: MetadataVersion(1), nodes: vec![node], topics: topics.collect() }
}

fn refusal(topic_id: TopicId, partition: PartitionIndex, shard: u16, state: &State) -> ErrorCode {
    if !state.logs.contains_key(&(topic_id, partition)) {
        ErrorCode::UnknownTopicId
    } else if owner(partition, state) != shard {
        ErrorCode::NotLeader
    } else {
        ErrorCode::None
    }
}

fn produce(request: &ProduceRequest, shard: u16, state: &mut State, fault: Option<Fault>) -> ProduceResponse {
    let mut partitions = Vec::new();
    for partition_request in &request.partitions {
        let header = check_produced(&partition_request.batch).unwrap();
        let mut error = match fault {
            Some(Fault::Refuse(code)) => code,
            _ => refusal(partition_request.topic_id, partition_request.partition, shard, state),
        };
        let mut base_offset = Offset::ZERO;
        if error.is_none() {
            let log = state.logs.get_mut(&(partition_request.topic_id, partition_request.partition)).unwrap();
            match log.judge(&header, matches!(fault, Some(Fault::LoseLastBatches))) {
                Ok(Some(first)) => base_offset = first,
                Ok(None) => base_offset = append(log, &header, &partition_request.batch),
                Err(code) => error = code,
            }
        }
        partitions.push(ProduceResult {
            topic_id: partition_request.topic_id,
            partition: partition_request.partition,
            error,
            base_offset,
            leader_epoch: LeaderEpoch(1),
            durability: Durability::Disk,
            log_start: Offset::ZERO,
        });
    }
    ProduceResponse { partitions, timings: None }
}

fn append(log: &mut Log, header: &BatchHeader, batch: &[u8]) -> Offset {
    let base_offset = log.end();
    let mut batch = batch.to_vec();
    batch[..16].copy_from_slice(&patched_prefix(header, base_offset, LeaderEpoch(1)));
    let end = base_offset + u64::from(header.record_count);
    log.batches.push((base_offset, end, batch.into()));
    if let Some(stamp) = header.producer() {
        log.producers.insert(stamp.id, (stamp.epoch, stamp.base_sequence, header.record_count, base_offset));
    }
    base_offset
}

fn list_offsets<'a>(request: &ListOffsetsRequest<'a>, shard: u16, state: &State) -> ListOffsetsResponse<'a> {
    let topics = request.topics.iter().map(|topic| {
        let topic_id = state.topics.get(topic.name).copied().unwrap_or_default();
        let partitions = topic.partitions.iter().map(|partition_request| {
            let partition = PartitionIndex(partition_request.partition_index as u32);
            let is_earliest = partition_request.timestamp == OffsetSpec::Earliest.to_kafka();
            let log = state.logs.get(&(topic_id, partition));
            let offset = log.map_or(Offset::ZERO, |log| if is_earliest { log.start } else { log.end() });
            ListOffsetsPartitionResponse {
                partition_index: partition_request.partition_index,
                error_code: KafkaError(refusal(topic_id, partition, shard, state).to_wire() as i16),
                offset: offset.0 as i64,
                ..ListOffsetsPartitionResponse::default()
            }
        });
        ListOffsetsTopicResponse { name: topic.name, partitions: partitions.collect() }
    });
    ListOffsetsResponse { topics: topics.collect(), ..ListOffsetsResponse::default() }
}

async fn fetch(request: &FetchRequest, shard: u16, state: &Mutex<State>, appended: &Notify) -> FetchResponse {
    let wait = tokio::time::sleep(Duration::from_millis(request.max_wait_ms.into()));
    tokio::pin!(wait);
    loop {
        let more = appended.notified();
        tokio::pin!(more);
        more.as_mut().enable();
        let response = read(request, shard, &state.lock().unwrap());
        let partitions = response.partitions.iter();
        if partitions.into_iter().any(|partition| !partition.error.is_none() || !partition.records.is_empty()) {
            return response;
        }
        tokio::select! {
            () = &mut wait => return response,
            () = more => {}
        }
    }
}

fn read(request: &FetchRequest, shard: u16, state: &State) -> FetchResponse {
    let mut left = request.max_bytes as usize;
    let mut partitions = Vec::new();
    for partition_request in &request.partitions {
        let mut result = FetchResult {
            topic_id: partition_request.topic_id,
            partition: partition_request.partition,
            error: refusal(partition_request.topic_id, partition_request.partition, shard, state),
            high_watermark: Offset::ZERO,
            log_start: Offset::ZERO,
            last_stable: Offset::ZERO,
            aborted: Vec::new(),
            records: Vec::new(),
        };
        if result.error.is_none() {
            let log = &state.logs[&(partition_request.topic_id, partition_request.partition)];
            result.high_watermark = log.end();
            result.log_start = log.start;
            if partition_request.offset < log.start || partition_request.offset > log.end() {
                result.error = ErrorCode::OffsetOutOfRange;
            } else {
                let mut partition_left = partition_request.max_bytes as usize;
                for (_, _, batch) in log.batches.iter().filter(|(_, end, _)| *end > partition_request.offset) {
                    let is_first = left == request.max_bytes as usize;
                    if !is_first && (batch.len() > left || batch.len() > partition_left) {
                        break;
                    }
                    left = left.saturating_sub(batch.len());
                    partition_left = partition_left.saturating_sub(batch.len());
                    result.records.push(batch.clone());
                }
            }
        }
        partitions.push(result);
    }
    FetchResponse { partitions }
}

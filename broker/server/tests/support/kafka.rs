//! A minimal blocking Kafka client. It sends real frames over a `std` socket, and lets a test choose the exact message
//! and version.
#![allow(dead_code, unreachable_pub, reason = "a module of several test crates, each of which uses a part of it")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use ouzel_broker::RunningBroker;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::kafka::{
    ApiKey, FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic,
    KafkaError, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic, Message,
    MetadataRequest, MetadataRequestTopic, MetadataResponse, ProducePartition, ProducePartitionResponse,
    ProduceRequest, ProduceResponse, ProduceTopic, Records, append_request, decode_response_header,
};
use ouzel_protocol::{BatchBuilder, Codec, Dialect};
use socket2::{Domain, Socket, Type};

/// Starts a broker with a Kafka listener on a free port.
pub fn start(data_dir: &Path, shards: u16) -> RunningBroker {
    let config = ouzel_broker::BrokerConfig {
        kafka: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        ..super::config(data_dir, shards)
    };
    super::try_start(config).expect("the broker starts")
}

/// Returns the address of the Kafka listener.
pub fn address(broker: &RunningBroker) -> SocketAddr {
    broker.addresses().kafka.expect("it listens for Kafka's clients")
}

/// A connection to the Kafka listener.
pub struct KafkaClient {
    pub stream: TcpStream,
    next: i32,
}

/// An encoded response. It is decoded with the version of its request.
pub struct RawResponse {
    pub api: ApiKey,
    pub version: i16,
    pub frame: Vec<u8>,
}

impl RawResponse {
    pub fn correlation_id(&self) -> i32 {
        decode_response_header(self.api, self.version, &self.frame).expect("a response header").0
    }

    pub fn decode<'a, M: Message<'a>>(&'a self) -> M {
        let (_, body) = decode_response_header(self.api, self.version, &self.frame).expect("a response header");
        M::decode(body, self.version).expect("a response of the version asked for")
    }
}

impl KafkaClient {
    pub fn connect(broker: &RunningBroker) -> Self {
        Self::connect_to(address(broker))
    }

    pub fn connect_to(address: SocketAddr) -> Self {
        Self { stream: super::raw(address), next: 0 }
    }

    /// Connects from the address `127.0.0.host`, which is a holder of its own.
    pub fn connect_from(broker: &RunningBroker, host: u8) -> Self {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.bind(&SocketAddr::from(([127, 0, 0, host], 0)).into()).expect("a loopback address");
        socket.connect(&address(broker).into()).expect("the broker accepts");
        Self { stream: socket.into(), next: 0 }
    }

    /// Sends a request and returns its correlation id.
    pub fn send<'a>(&mut self, version: i16, request: &impl Message<'a>) -> i32 {
        self.next += 1;
        let mut frame = Vec::new();
        append_request(&mut frame, version, self.next, Some("test"), request).expect("the version carries it");
        self.stream.write_all(&frame).expect("the broker reads");
        self.next
    }

    /// Receives the next response, which must belong to a request with this API and version.
    pub fn receive(&mut self, api: ApiKey, version: i16) -> RawResponse {
        RawResponse { api, version, frame: read_frame(&mut self.stream) }
    }

    /// Sends a request and returns its response.
    pub fn ask<'a, M: Message<'a>>(&mut self, version: i16, request: &M) -> RawResponse {
        let correlation_id = self.send(version, request);
        let response = self.receive(M::API, version);
        assert_eq!(response.correlation_id(), correlation_id);
        response
    }

    /// Requests the metadata of a topic, which creates the topic.
    pub fn create(&mut self, topic: &str) {
        let topic_request = MetadataRequestTopic { name: Some(topic), ..MetadataRequestTopic::default() };
        let request =
            MetadataRequest { topics: Some([topic_request].into_iter().collect()), ..MetadataRequest::default() };
        let response = self.ask(9, &request);
        let found = response.decode::<MetadataResponse<'_>>().topics.iter().next().expect("one topic");
        assert_eq!(found.error_code, KafkaError::NONE);
    }

    /// Appends one batch and returns the partition's result.
    pub fn produce(&mut self, topic: &str, partition: i32, batch: &[u8]) -> ProducePartitionResponse<'static> {
        let response = self.ask(8, &produce_request(topic, partition, batch, -1));
        produce_result(&response)
    }

    /// Fetches one partition from an offset on. Returns the result without its records, and the records.
    pub fn fetch(&mut self, topic: &str, partition: i32, offset: i64) -> (FetchPartitionResponse<'static>, Vec<u8>) {
        let response = self.ask(11, &fetch_request(topic, partition, offset, 0));
        fetch_result(&response)
    }
}

pub fn read_frame(stream: &mut TcpStream) -> Vec<u8> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).expect("a response");
    let mut frame = vec![0; usize::try_from(i32::from_be_bytes(length)).expect("a length")];
    stream.read_exact(&mut frame).expect("a whole response");
    frame
}

pub fn produce_request<'a>(topic: &'a str, partition: i32, batch: &'a [u8], acks: i16) -> ProduceRequest<'a> {
    let partition = ProducePartition { index: partition, records: Records::Here(batch) };
    let topic =
        ProduceTopic { name: topic, partition_data: [partition].into_iter().collect(), ..ProduceTopic::default() };
    ProduceRequest { acks, timeout_ms: 1000, topic_data: [topic].into_iter().collect(), ..ProduceRequest::default() }
}

pub fn produce_result(response: &RawResponse) -> ProducePartitionResponse<'static> {
    let topic = response.decode::<ProduceResponse<'_>>().responses.iter().next().expect("one topic");
    let result = topic.partition_responses.iter().next().expect("one partition");
    ProducePartitionResponse {
        index: result.index,
        error_code: result.error_code,
        base_offset: result.base_offset,
        log_append_time_ms: result.log_append_time_ms,
        log_start_offset: result.log_start_offset,
        ..ProducePartitionResponse::default()
    }
}

pub fn fetch_request(topic: &str, partition: i32, offset: i64, max_wait_ms: i32) -> FetchRequest<'_> {
    let partition =
        FetchPartition { partition, fetch_offset: offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topic = FetchTopic { topic, partitions: [partition].into_iter().collect(), ..FetchTopic::default() };
    FetchRequest {
        max_wait_ms,
        min_bytes: 1,
        max_bytes: 1 << 20,
        topics: [topic].into_iter().collect(),
        ..FetchRequest::default()
    }
}

pub fn fetch_result(response: &RawResponse) -> (FetchPartitionResponse<'static>, Vec<u8>) {
    let topic = response.decode::<FetchResponse<'_>>().responses.iter().next().expect("one topic");
    let result = topic.partitions.iter().next().expect("one partition");
    let records = result.records.bytes().unwrap_or_default().to_vec();
    let result = FetchPartitionResponse {
        partition_index: result.partition_index,
        error_code: result.error_code,
        high_watermark: result.high_watermark,
        last_stable_offset: result.last_stable_offset,
        log_start_offset: result.log_start_offset,
        ..FetchPartitionResponse::default()
    };
    (result, records)
}

/// Returns a fetch in a session that does not wait. `partitions` are those that it adds or changes, with their fetch
/// offsets. `forgotten` are the partitions that it removes.
pub fn session_request<'a>(
    session: (i32, i32),
    partitions: &[(&'a str, i32, i64)],
    forgotten: &[(&'a str, i32)],
) -> FetchRequest<'a> {
    let fetch_topic = |partitions: &[(&'a str, i32, i64)]| FetchTopic {
        topic: partitions[0].0,
        partitions: partitions
            .iter()
            .map(|&(_, partition, fetch_offset)| FetchPartition {
                partition,
                fetch_offset,
                partition_max_bytes: 1 << 20,
                ..FetchPartition::default()
            })
            .collect(),
        ..FetchTopic::default()
    };
    let gone = |&(topic, partition): &(&'a str, i32)| ForgottenTopic {
        topic,
        partitions: [partition].into(),
        ..ForgottenTopic::default()
    };
    let (session_id, session_epoch) = session;
    FetchRequest {
        session_id,
        session_epoch,
        topics: partitions.chunk_by(|one, next| one.0 == next.0).map(fetch_topic).collect(),
        forgotten_topics_data: forgotten.iter().map(gone).collect(),
        ..fetch_request("", 0, 0, 0)
    }
}

/// The response to a fetch.
#[derive(Debug, PartialEq, Eq)]
pub struct FetchResult {
    pub error: KafkaError,
    pub session_id: i32,
    pub partitions: Vec<FetchedPartition>,
}

/// The result of a partition in the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedPartition {
    pub topic: String,
    pub partition: i32,
    pub error: KafkaError,
    pub high_watermark: i64,
    pub log_start: i64,
    pub records: Vec<u8>,
}

impl FetchResult {
    /// Returns the partitions with records.
    pub fn with_records(&self) -> Vec<(&str, i32)> {
        let has_records = |partition: &&FetchedPartition| !partition.records.is_empty();
        self.partitions.iter().filter(has_records).map(|fetched| (fetched.topic.as_str(), fetched.partition)).collect()
    }

    /// Returns all partitions of the response with their errors.
    pub fn errors(&self) -> Vec<(i32, KafkaError)> {
        self.partitions.iter().map(|result| (result.partition, result.error)).collect()
    }
}

pub fn fetched(response: &RawResponse) -> FetchResult {
    let fetched: FetchResponse<'_> = response.decode();
    let mut partitions = Vec::new();
    for topic in &fetched.responses {
        partitions.extend(topic.partitions.iter().map(|partition| FetchedPartition {
            topic: topic.topic.to_owned(),
            partition: partition.partition_index,
            error: partition.error_code,
            high_watermark: partition.high_watermark,
            log_start: partition.log_start_offset,
            records: partition.records.bytes().unwrap_or_default().to_vec(),
        }));
    }
    FetchResult { error: fetched.error_code, session_id: fetched.session_id, partitions }
}

/// Returns a Kafka batch with these values and the timestamps 1000, 1001, ...
pub fn batch(codec: Codec, values: &[&str]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, codec, None);
    for (timestamp, value) in (1000..).zip(values) {
        builder.push(timestamp, Some(b"key"), Some(value.as_bytes()), &[]);
    }
    builder.build().expect("a batch")
}

/// Resets the fields of a batch that the broker may change: the base offset and the leader epoch.
pub fn as_sent(stored: &[u8]) -> Vec<u8> {
    let mut bytes = stored.to_vec();
    assert!(parse_header(&bytes).is_ok(), "a whole batch");
    bytes[..8].fill(0);
    bytes[12..16].copy_from_slice(&(-1i32).to_be_bytes());
    bytes
}

/// Returns the offset for a timestamp or a special value, and the leader epoch that comes with it.
pub fn listed_offset(client: &mut KafkaClient, topic: &str, timestamp: i64) -> (i64, i32) {
    let partitions = [ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }].into();
    let topics = [ListOffsetsTopic { name: topic, partitions }].into();
    let response = client.ask(11, &ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() });
    let topic = response.decode::<ListOffsetsResponse<'_>>().topics.iter().next().expect("one topic");
    let result = topic.partitions.iter().next().expect("one partition");
    assert_eq!(result.error_code, KafkaError::NONE);
    (result.offset, result.leader_epoch)
}

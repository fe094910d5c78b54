//! Helpers that the broker's integration tests share. They start a real broker on free ports with a temporary data
//! directory, and talk to it through a minimal blocking client that sends real frames. Each test binary only uses some
//! of them.
#![allow(dead_code, unreachable_pub, reason = "a module of several test crates, each of which uses a part of it")]

pub mod files;
pub mod fixture;
pub mod http;
pub mod kafka;
pub mod log;
pub mod tls;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use ouzel_admin::AdminServer;
use ouzel_broker::{Broker, BrokerConfig, RunningBroker, StartError};
use ouzel_protocol::kafka::{
    CreatableConfig, CreatableTopic, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreateTopicsRequest, CreateTopicsResponse, DeletableTopic, DeleteTopicsRequest, DeleteTopicsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig, IncrementalResource,
    KafkaError, ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, Message, config_operation, resource_type,
};
use ouzel_protocol::native::{
    Api, DescribeTopicRequest, DescribeTopicResponse, FRAME_HEADER_BYTES, FetchPartition, FetchRequest, FetchResponse,
    FrameHeader, HelloRequest, HelloResponse, MetadataRequest, MetadataResponse, PROTOCOL_VERSION, ProducePartition,
    ProduceRequest, ProduceResponse, ProduceResult, TopicInfo, encode_control, request_frame,
};
use ouzel_protocol::{
    BatchBuilder, Codec, CorrelationId, DecodeLimits, DecodedBatch, Dialect, ErrorCode, IsolationLevel, Offset,
    OffsetSpec, PartitionIndex, TopicId, batches,
};
use tempfile::TempDir;

/// Time limit for a response. Only a failed test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);
const MIB: u64 = 1024 * 1024;

/// Creates a directory on a real file system. It is deleted when the value is dropped.
pub fn directory() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory")
}

pub fn config(data_dir: &Path, shards: u16) -> BrokerConfig {
    BrokerConfig {
        native: SocketAddr::from(([127, 0, 0, 1], 0)),
        admin: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        shards,
        memory_bytes_max: u64::from(shards) * 64 * MIB,
        journal_bytes_max: u64::from(shards) * 16 * MIB,
        ..BrokerConfig::new(data_dir)
    }
}

pub fn start(data_dir: &Path, shards: u16) -> RunningBroker {
    try_start(config(data_dir, shards)).expect("the broker starts")
}

pub fn try_start(config: BrokerConfig) -> Result<RunningBroker, StartError> {
    Broker::start(config, AdminServer::start)
}

/// The outcome of a request about a topic.
pub struct Outcome {
    pub error: ErrorCode,
    pub message: String,
    /// The id of a new topic.
    pub topic_id: TopicId,
}

impl Outcome {
    fn of(error: KafkaError, message: Option<&str>) -> Self {
        let message = message.unwrap_or_default().to_owned();
        Self { error: ErrorCode::from_wire(error.0.cast_unsigned()), message, topic_id: TopicId(0) }
    }
}

/// A connection of the native protocol after its hello.
pub struct Client {
    stream: TcpStream,
    next: u64,
}

/// Opens a connection without sending anything.
pub fn raw(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).expect("the broker accepts");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    stream.set_nodelay(true).expect("nodelay can be set");
    stream
}

/// Reads until the connection ends. Returns whether the broker has ended it.
pub fn ends(stream: &mut TcpStream) -> bool {
    let mut sink = Vec::new();
    match stream.read_to_end(&mut sink) {
        Ok(_) => true,
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    }
}

impl Client {
    pub fn connect(address: SocketAddr) -> Self {
        Self::hello(address).0
    }

    pub fn hello(address: SocketAddr) -> (Self, HelloResponse) {
        let mut client = Self { stream: raw(address), next: 1 };
        let hello = HelloRequest {
            version_min: PROTOCOL_VERSION,
            version_max: PROTOCOL_VERSION,
            features: 0,
            client: "test".to_owned(),
        };
        let body = client.call(Api::Hello, |out| hello.encode(out));
        let response = HelloResponse::decode(&body).expect("a hello response");
        (client, response)
    }

    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    pub fn send(&mut self, api: Api, body: impl FnOnce(&mut Vec<u8>)) -> CorrelationId {
        let correlation = CorrelationId(self.next);
        self.next += 1;
        self.stream.write_all(&request_frame(api, correlation, body)).expect("the broker reads");
        correlation
    }

    /// Sends a whole frame unchanged.
    pub fn send_frame(&mut self, frame: &[u8]) {
        self.stream.write_all(frame).expect("the broker reads");
    }

    pub fn receive(&mut self) -> (FrameHeader, Bytes) {
        let mut header = [0; FRAME_HEADER_BYTES];
        self.stream.read_exact(&mut header).expect("a response header");
        let header = FrameHeader::parse(&header).expect("a legal header");
        assert!(header.is_response());
        let mut body = vec![0; header.body_bytes()];
        self.stream.read_exact(&mut body).expect("a response body");
        (header, Bytes::from(body))
    }

    pub fn call(&mut self, api: Api, body: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        let correlation = self.send(api, body);
        let (header, body) = self.receive();
        assert_eq!((header.api, header.correlation, header.error), (api, correlation, ErrorCode::None));
        body
    }

    /// Sends one of Kafka's requests and returns its response.
    pub fn control<'a, M: Message<'a>>(&mut self, version: i16, request: &M) -> kafka::RawResponse {
        let body = self
            .call(Api::Control, |out| encode_control(out, version, "test", request).expect("the version carries it"));
        kafka::RawResponse { api: M::API, version, frame: body.to_vec() }
    }

    pub fn create(&mut self, name: &str, partitions: u32, configs: &[(&str, &str)]) -> Outcome {
        let configs = configs.iter().map(|(name, value)| CreatableConfig { name, value: Some(value) }).collect();
        let topic = CreatableTopic {
            name,
            num_partitions: partitions.cast_signed(),
            replication_factor: -1,
            configs,
            ..CreatableTopic::default()
        };
        let response =
            self.control(7, &CreateTopicsRequest { topics: [topic].into(), ..CreateTopicsRequest::default() });
        let result = response.decode::<CreateTopicsResponse<'_>>().topics.iter().next().expect("one topic");
        Outcome { topic_id: result.topic_id, ..Outcome::of(result.error_code, result.error_message) }
    }

    /// Creates a topic. The request must succeed.
    pub fn created(&mut self, name: &str, partitions: u32, configs: &[(&str, &str)]) -> TopicId {
        let response = self.create(name, partitions, configs);
        assert_eq!((response.error, response.message.as_str()), (ErrorCode::None, ""));
        response.topic_id
    }

    pub fn delete(&mut self, name: &str) -> Outcome {
        let topic = DeletableTopic { name: Some(name), topic_id: TopicId(0) };
        let response =
            self.control(6, &DeleteTopicsRequest { topics: [topic].into(), ..DeleteTopicsRequest::default() });
        let result = response.decode::<DeleteTopicsResponse<'_>>().responses.iter().next().expect("one topic");
        Outcome::of(result.error_code, result.error_message)
    }

    /// Changes the settings of a topic. A value of `None` restores the default.
    pub fn alter(&mut self, name: &str, configs: &[(&str, Option<&str>)]) -> Outcome {
        let configs = configs.iter().map(|(name, value)| IncrementalConfig {
            name,
            config_operation: if value.is_some() { config_operation::SET } else { config_operation::DELETE },
            value: *value,
        });
        let resource = IncrementalResource {
            resource_type: resource_type::TOPIC,
            resource_name: name,
            configs: configs.collect(),
        };
        let response =
            self.control(1, &IncrementalAlterConfigsRequest { resources: [resource].into(), validate_only: false });
        let result =
            response.decode::<IncrementalAlterConfigsResponse<'_>>().responses.iter().next().expect("one topic");
        Outcome::of(result.error_code, result.error_message)
    }

    /// Adds partitions to a topic, up to this number.
    pub fn grow(&mut self, name: &str, count: u32) -> Outcome {
        let topic = CreatePartitionsTopic { name, count: count.cast_signed(), assignments: None };
        let request = CreatePartitionsRequest { topics: [topic].into(), ..CreatePartitionsRequest::default() };
        let response = self.control(3, &request);
        let result = response.decode::<CreatePartitionsResponse<'_>>().results.iter().next().expect("one topic");
        Outcome::of(result.error_code, result.error_message)
    }

    pub fn describe(&mut self, name: &str) -> DescribeTopicResponse {
        let request = DescribeTopicRequest { name: name.to_owned() };
        DescribeTopicResponse::decode(&self.call(Api::DescribeTopic, |out| request.encode(out))).expect("a response")
    }

    pub fn metadata(&mut self, topics: Option<&[&str]>) -> MetadataResponse {
        let topics = topics.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
        let request = MetadataRequest { topics };
        MetadataResponse::decode(&self.call(Api::Metadata, |out| request.encode(out))).expect("a response")
    }

    pub fn topic(&mut self, name: &str) -> TopicInfo {
        self.metadata(Some(&[name])).topics.remove(0)
    }

    pub fn send_produce(&mut self, acks: i8, batches: &[(TopicId, u32, &[u8])]) -> CorrelationId {
        let partitions = batches.iter().map(|(topic_id, partition, batch)| ProducePartition {
            topic_id: *topic_id,
            partition: PartitionIndex(*partition),
            batch: Bytes::copy_from_slice(batch),
        });
        let request = ProduceRequest { acks, timeout_ms: 1000, timings: true, partitions: partitions.collect() };
        self.send(Api::Produce, |out| request.encode(out))
    }

    pub fn produce(&mut self, acks: i8, batches: &[(TopicId, u32, &[u8])]) -> Vec<ProduceResult> {
        let correlation = self.send_produce(acks, batches);
        let (header, body) = self.receive();
        assert_eq!((header.correlation, header.error), (correlation, ErrorCode::None));
        let response = ProduceResponse::decode(&body).expect("a produce response");
        assert!(response.timings.is_some(), "timings were asked for");
        response.partitions
    }

    /// Produces one batch of these values, which must succeed. Returns its base offset.
    pub fn produced(&mut self, topic_id: TopicId, partition: u32, values: &[&str]) -> u64 {
        let result = self.produce(-1, &[(topic_id, partition, &batch(values))]).remove(0);
        assert_eq!(result.error, ErrorCode::None);
        result.base_offset.0
    }

    /// Sends one batch. Returns `false` if the broker has ended the connection.
    pub fn try_send_produce(&mut self, topic_id: TopicId, partition: u32, batch: &[u8]) -> bool {
        let partition =
            ProducePartition { topic_id, partition: PartitionIndex(partition), batch: Bytes::copy_from_slice(batch) };
        let request = ProduceRequest { acks: -1, timeout_ms: 1000, timings: false, partitions: vec![partition] };
        let correlation = CorrelationId(self.next);
        self.next += 1;
        self.stream.write_all(&request_frame(Api::Produce, correlation, |out| request.encode(out))).is_ok()
    }

    /// Receives the next produce response and returns the error code of its only result, or `None` if the broker has
    /// ended the connection.
    pub fn try_receive_produced(&mut self) -> Option<ErrorCode> {
        let mut header = [0; FRAME_HEADER_BYTES];
        self.stream.read_exact(&mut header).ok()?;
        let mut body = vec![0; FrameHeader::parse(&header).expect("a legal header").body_bytes()];
        self.stream.read_exact(&mut body).ok()?;
        Some(ProduceResponse::decode(&body).expect("a produce response").partitions.remove(0).error)
    }

    pub fn send_fetch(&mut self, fetch: &FetchRequest) -> CorrelationId {
        self.send(Api::Fetch, |out| fetch.encode(out))
    }

    pub fn receive_fetch(&mut self) -> FetchResponse {
        let (header, body) = self.receive();
        assert_eq!((header.api, header.error), (Api::Fetch, ErrorCode::None));
        FetchResponse::decode(body).expect("a fetch response")
    }

    pub fn fetch(&mut self, fetch: &FetchRequest) -> FetchResponse {
        self.send_fetch(fetch);
        self.receive_fetch()
    }

    /// Reads all values of a partition, with their offsets, from an offset up to the high watermark.
    pub fn read_all(&mut self, topic_id: TopicId, partition: u32, from: u64) -> Vec<(u64, String)> {
        let mut at = from;
        let mut all = Vec::new();
        loop {
            let result = self.fetch(&fetch_one(topic_id, partition, at, 0, 1)).partitions.remove(0);
            assert_eq!(result.error, ErrorCode::None);
            let read = values(&result.records, at);
            let Some((last, _)) = read.last() else {
                assert_eq!(result.high_watermark.0, at, "nothing was read below the high watermark");
                return all;
            };
            at = last + 1;
            all.extend(read);
        }
    }

    pub fn offset(&mut self, topic: &str, partition: u32, at: OffsetSpec) -> ListOffsetsPartitionResponse {
        let timestamp = at.to_kafka();
        let partition_index = partition.cast_signed();
        let partition = ListOffsetsPartition { partition_index, timestamp, ..ListOffsetsPartition::default() };
        let topic = ListOffsetsTopic { name: topic, partitions: [partition].into() };
        let response = self.control(7, &ListOffsetsRequest { topics: [topic].into(), ..ListOffsetsRequest::default() });
        let topic = response.decode::<ListOffsetsResponse<'_>>().topics.iter().next().expect("one topic");
        topic.partitions.iter().next().expect("one partition")
    }
}

/// Returns a batch of these values with the timestamps 1000, 1001, ...
pub fn batch(values: &[&str]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    for (timestamp, value) in (1000..).zip(values) {
        builder.push(timestamp, None, Some(value.as_bytes()), &[]);
    }
    builder.build().expect("a legal batch")
}

/// Returns a batch of one record with a key.
pub fn keyed(timestamp: i64, key: &str, value: Option<&str>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(timestamp, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    builder.build().expect("small")
}

pub fn fetch_one(topic_id: TopicId, partition: u32, offset: u64, max_wait_ms: u32, min_bytes: u32) -> FetchRequest {
    let max_bytes = 16 * 1024 * 1024;
    let partition =
        FetchPartition { topic_id, partition: PartitionIndex(partition), offset: Offset(offset), max_bytes };
    FetchRequest {
        max_wait_ms,
        min_bytes,
        max_bytes,
        partitions: vec![partition],
        isolation: IsolationLevel::ReadUncommitted,
    }
}

/// Returns the offsets and values of fetched records, from an offset on.
pub fn values(records: &[Bytes], from: u64) -> Vec<(u64, String)> {
    let records: Vec<u8> = records.concat();
    let mut found = Vec::new();
    for entry in batches(&records) {
        let (_, bytes) = entry.expect("whole batches");
        let batch = DecodedBatch::decode(bytes, &DecodeLimits::default()).expect("a sound batch");
        for record in batch.records() {
            let record = record.expect("a sound record");
            if record.offset.0 >= from {
                let value = String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned();
                found.push((record.offset.0, value));
            }
        }
    }
    found
}

/// Numbers values from an offset on, in the format of `read_all`.
pub fn numbered(from: u64, values: &[&str]) -> Vec<(u64, String)> {
    (from..).zip(values.iter().map(|value| (*value).to_owned())).collect()
}

/// Returns a batch with these values and the stamp of a producer.
pub fn stamped(id: u64, epoch: u16, sequence: u32, values: &[&str]) -> Vec<u8> {
    use ouzel_protocol::{ProducerEpoch, ProducerId, ProducerStamp, Sequence};

    let mut batch = batch(values);
    let stamp = ProducerStamp { id: ProducerId(id), epoch: ProducerEpoch(epoch), base_sequence: Sequence(sequence) };
    ouzel_protocol::producer::restamp(&mut batch, stamp);
    batch
}

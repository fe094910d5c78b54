//! A connection to the leader of one partition, in either protocol. Both protocols get the same requests, with the same
//! number of copies and system calls, so that comparing them is fair. It never retries or reconnects.

use bytes::Bytes;
use ouzel_client::{Address, Client};
use ouzel_protocol::kafka::{self, ApiKey};
use ouzel_protocol::native::{self, Api, request_frame};
use ouzel_protocol::{
    BatchError, CorrelationId, DecodeLimits, DecodedBatch, ErrorCode, IsolationLevel, Offset, PartitionIndex, TopicId,
    batches,
};
use ouzel_toolkit::kafka::{Connection, DiscardedFetch, Layout, PATIENCE, REQUEST_TIMEOUT_MS, RunError, SentRequest};
use ouzel_toolkit::wire::{Wire, check_whole, client_config};

use crate::kafka::client::TurnState;
use crate::kafka::consumer::fetch_request;
use crate::topic::locate;

/// Upper bound on the bytes of a produce request beside its batch.
const REQUEST_OVERHEAD_BYTES: usize = 256;
/// How long a fetch waits for records. A broker may show them a little later than it has acknowledged them.
const VISIBLE_WAIT_MS: i32 = 10_000;

/// The way to one partition.
#[derive(Clone, Debug)]
pub(super) struct Route {
    partition: PartitionIndex,
    address: Address,
    /// Set if the route uses the native protocol, which names topics by their id.
    native_topic: Option<TopicId>,
}

impl Route {
    /// Returns the route to the leader of each partition.
    pub(super) fn kafka(layout: &Layout) -> Vec<Route> {
        let leaders = layout.leaders.iter().map(|(partition, node)| (*partition, layout.nodes[node].clone()));
        leaders.map(|(partition, address)| Route { partition, address, native_topic: None }).collect()
    }

    /// Returns the route to the shard that owns each partition.
    pub(super) async fn native(stage: &TurnState<'_>, bootstrap: &str) -> Result<Vec<Route>, RunError> {
        let client = Client::connect(bootstrap, client_config(stage.security)).await;
        let client = client.map_err(|error| native_error(format!("{error}; --native only works with ouzel")))?;
        let (topic_id, partitions, _) = locate(&client.admin(), stage.topic).await.map_err(native_error)?;

        let mut routes = Vec::new();
        for (partition, address) in partitions {
            routes.push(Route { partition, address: Address::parse(&address)?, native_topic: Some(topic_id) });
        }
        Ok(routes)
    }
}

/// An open connection for one partition.
#[derive(Debug)]
pub(super) struct Link<'a> {
    topic: &'a str,
    partition: PartitionIndex,
    address: Address,
    transport: Transport,
}

#[derive(Debug)]
enum Transport {
    Kafka(Connection),
    Native { wire: Wire, topic_id: TopicId, requests: u64 },
}

/// An encoded produce request. A Kafka broker only echoes the correlation id, so it can be sent any number of times.
#[derive(Debug)]
pub(super) struct Request {
    /// What it takes to decode a response in the Kafka protocol.
    pub(super) ticket: Option<SentRequest>,
    frame: Bytes,
}

/// The whole batches in a fetch response.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fetched {
    pub(super) batches: u64,
    pub(super) bytes: usize,
    /// Whether a quota has throttled the response. The native protocol does not say.
    pub(super) is_throttled: bool,
}

impl<'a> Link<'a> {
    pub(super) async fn open(stage: &TurnState<'a>, route: &Route) -> Result<Link<'a>, RunError> {
        let transport = match route.native_topic {
            None => Transport::Kafka(Connection::open(&route.address, stage.security).await?),
            Some(topic_id) => {
                let wire = Wire::connect(&route.address.to_string(), stage.security).await.map_err(native_error)?;
                Transport::Native { wire, topic_id, requests: 0 }
            }
        };
        Ok(Link { topic: stage.topic, partition: route.partition, address: route.address.clone(), transport })
    }

    /// Encodes a request with acks=all for one batch.
    pub(super) fn produce_request(&mut self, batch: Bytes) -> Result<Request, RunError> {
        match &mut self.transport {
            Transport::Kafka(connection) => {
                let index = self.partition.0.cast_signed();
                let partition_data = [kafka::ProducePartition { index, records: kafka::Records::Here(&batch) }].into();
                let request = kafka::ProduceRequest {
                    transactional_id: None,
                    acks: -1,
                    timeout_ms: REQUEST_TIMEOUT_MS,
                    topic_data: [kafka::ProduceTopic { name: self.topic, partition_data, ..Default::default() }].into(),
                };
                let (ticket, frame) = connection.requests.encode(&request, batch.len() + REQUEST_OVERHEAD_BYTES)?;
                Ok(Request { ticket: Some(ticket), frame })
            }
            Transport::Native { topic_id, requests, .. } => {
                *requests += 1;
                let bytes = batch.len() + REQUEST_OVERHEAD_BYTES;
                let request = native::ProduceRequest {
                    acks: -1,
                    timeout_ms: REQUEST_TIMEOUT_MS.cast_unsigned(),
                    timings: false,
                    partitions: vec![native::ProducePartition {
                        topic_id: *topic_id,
                        partition: self.partition,
                        batch,
                    }],
                };
                let frame = request_frame(Api::Produce, CorrelationId(*requests), |out| {
                    out.reserve(bytes);
                    request.encode(out);
                });
                Ok(Request { ticket: None, frame: frame.into() })
            }
        }
    }

    /// Sends one request with one system call, as a client does.
    pub(super) async fn send(&mut self, request: &Request) -> Result<(), RunError> {
        let frame = request.frame.clone();
        let sending = async {
            match &mut self.transport {
                Transport::Kafka(connection) => connection.requests.send(frame).await,
                Transport::Native { wire, .. } => wire.writer.send(vec![frame]).await.map_err(native_error),
            }
        };
        tokio::time::timeout(PATIENCE, sending).await.map_err(|_| silent(&self.address))?
    }

    /// Waits for the response to the oldest produce request. Returns whether a quota throttled it.
    pub(super) async fn acknowledgement(&mut self, ticket: Option<SentRequest>) -> Result<bool, RunError> {
        match &mut self.transport {
            Transport::Kafka(connection) => {
                let response = connection.responses.receive(ticket.expect("a Kafka request has a ticket")).await?;
                let produced: kafka::ProduceResponse<'_> = response.decode()?;
                let result = produced.responses.iter().find_map(|topic| topic.partition_responses.iter().next());
                let result = result.ok_or_else(|| response.bad("the response is missing a partition"))?;
                RunError::check(ApiKey::Produce, result.error_code, result.error_message)?;
                Ok(produced.throttle_time_ms > 0)
            }
            Transport::Native { wire, .. } => {
                let body = native_response(wire, &self.address).await?;
                let produced = native::ProduceResponse::decode(&body).map_err(native_error)?;
                produced.partitions.iter().try_for_each(|result| check_native(result.error))?;
                Ok(false)
            }
        }
    }

    /// Fetches and decodes at least one batch, unless a quota throttles the response. The records must be stored.
    pub(super) async fn fetch(&mut self, offset: Offset, bytes_max: usize) -> Result<Fetched, RunError> {
        let bad = |problem: String| RunError::Response { address: self.address.clone(), problem };
        let mut fetched = Fetched::default();
        match &mut self.transport {
            Transport::Kafka(connection) => {
                let request = fetch_request(self.topic, &[(self.partition, offset)], bytes_max, VISIBLE_WAIT_MS);
                let response = connection.call(&request).await?;
                let decoded: kafka::FetchResponse<'_> = response.decode()?;
                RunError::check(ApiKey::Fetch, decoded.error_code, None)?;
                fetched.is_throttled = decoded.throttle_time_ms > 0;
                for topic in &decoded.responses {
                    for result in &topic.partitions {
                        RunError::check(ApiKey::Fetch, result.error_code, None)?;
                        fetched.add(result.records.bytes().unwrap_or_default()).map_err(|error| response.bad(error))?;
                    }
                }
            }
            Transport::Native { wire, topic_id, .. } => {
                let max_bytes = u32::try_from(bytes_max).unwrap_or(u32::MAX);
                let wanted =
                    native::FetchPartition { topic_id: *topic_id, partition: self.partition, offset, max_bytes };
                let request = native::FetchRequest {
                    max_wait_ms: VISIBLE_WAIT_MS.cast_unsigned(),
                    min_bytes: 1,
                    max_bytes,
                    partitions: vec![wanted],
                    isolation: IsolationLevel::ReadUncommitted,
                };
                let frame = request_frame(Api::Fetch, CorrelationId(0), |out| request.encode(out));
                wire.writer.send(vec![frame.into()]).await.map_err(native_error)?;
                let body = native_response(wire, &self.address).await?;
                for result in native::FetchResponse::decode(body).map_err(native_error)?.partitions {
                    check_native(result.error)?;
                    result.records.iter().try_for_each(|records| fetched.add(records)).map_err(native_error)?;
                }
            }
        }
        if fetched.batches == 0 && !fetched.is_throttled {
            return Err(bad(format!("partition {} returned no records at offset {offset}", self.partition)));
        }
        Ok(fetched)
    }

    /// Fetches over the Kafka protocol, and drops the records unread.
    pub(super) async fn fetch_and_discard(
        &mut self,
        offset: Offset,
        bytes_max: usize,
    ) -> Result<DiscardedFetch, RunError> {
        let Transport::Kafka(connection) = &mut self.transport else {
            unreachable!("the native protocol is only measured with decoding")
        };
        let request = fetch_request(self.topic, &[(self.partition, offset)], bytes_max, 0);
        let (ticket, frame) = connection.requests.encode(&request, REQUEST_OVERHEAD_BYTES)?;
        connection.requests.send(frame).await?;
        connection.responses.discard_fetch(ticket).await
    }
}

impl Fetched {
    /// Verifies the checksums of some batches and visits every record, as a consumer does.
    fn add(&mut self, records: &[u8]) -> Result<(), BatchError> {
        for batch in batches(records) {
            let (_, bytes) = batch?;
            for record in DecodedBatch::decode(bytes, &DecodeLimits::default())?.records() {
                std::hint::black_box(record?.value);
            }
            self.batches += 1;
            self.bytes += bytes.len();
        }
        Ok(())
    }
}

/// Waits for the next native response, and returns its body.
async fn native_response(wire: &mut Wire, address: &Address) -> Result<Bytes, RunError> {
    let frame = tokio::time::timeout(PATIENCE, wire.reader.next()).await.map_err(|_| silent(address))?;
    let (header, body) =
        frame.map_err(native_error)?.ok_or_else(|| native_error("the broker closed the connection"))?;
    check_whole(&header, &body).map_err(native_error)?;
    Ok(body)
}

fn check_native(code: ErrorCode) -> Result<(), RunError> {
    if code == ErrorCode::None { Ok(()) } else { Err(native_error(code)) }
}

fn native_error(error: impl std::fmt::Display) -> RunError {
    RunError::Native { problem: format!("{error:#}") }
}

fn silent(address: &Address) -> RunError {
    RunError::Silent { address: address.clone(), seconds: PATIENCE.as_secs() }
}

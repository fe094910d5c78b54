//! The connection of a simulated client to one node, in the native protocol or in Kafka's. A client finds a leader by
//! trying node after node, so deposed leaders get requests too.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ouzel_protocol::kafka::Message;
use ouzel_protocol::kafka::{ApiKey, FRAME_LENGTH_BYTES};
use ouzel_protocol::native::encode_control;
use ouzel_protocol::native::{
    Api, FEATURE_FOLLOWER_READS, FRAME_HEADER_BYTES, FetchPartition, FetchRequest, FetchResponse, FetchResult,
    FrameHeader, HelloRequest, PROTOCOL_VERSION, request_frame,
};
use ouzel_protocol::{CorrelationId, IsolationLevel, Offset};
use ouzel_runtime::{Shard, Socket, timeout_at};

use super::clients::SharedLedger;
use super::ledger::Ledger;
use super::nodes::{kafka_address, native_address};

pub(super) struct Connection {
    shard: Shard,
    pub(super) node: usize,
    sockets: Vec<Option<Socket>>,
    pub(super) patience: Duration,
    /// Nodes that were tried since the last success.
    pub(super) misses: usize,
    /// Set if followers may serve the fetches.
    pub(super) reads_at_followers: bool,
    /// Set if the connection goes to Kafka's port. It then carries only the bodies of Control frames.
    pub(super) is_kafka: bool,
    /// Names the next node, instead of their order.
    guide: Option<Box<dyn Fn() -> Option<usize>>>,
}

impl Connection {
    pub(super) fn new(shard: &Shard, node_count: usize) -> Self {
        let patience = Duration::from_millis([400, 800, 2_500][shard.random() as usize % 3]);
        Self {
            shard: shard.clone(),
            node: shard.random() as usize % node_count,
            sockets: vec![None; node_count],
            patience,
            misses: 0,
            reads_at_followers: false,
            is_kafka: false,
            guide: None,
        }
    }

    /// Returns a connection that begins at `node`, and waits longer than a node holds any request.
    pub(super) fn to(shard: &Shard, node_count: usize, node: usize) -> Self {
        Self { node, patience: Duration::from_secs(60), ..Self::new(shard, node_count) }
    }

    /// Turns only to the nodes that `guide` names from now on.
    pub(super) async fn follow(&mut self, guide: Box<dyn Fn() -> Option<usize>>) {
        self.guide = Some(guide);
        self.move_on().await;
    }

    /// Turns to the next node. Pauses after all have been tried.
    pub(super) async fn move_on(&mut self) {
        while let Some(guide) = &self.guide {
            self.shard.sleep(Duration::from_millis(20)).await;
            if let Some(node) = guide() {
                self.node = node;
                return;
            }
        }
        (self.node, self.misses) = ((self.node + 1) % self.sockets.len(), self.misses + 1);
        if self.misses.is_multiple_of(self.sockets.len()) {
            self.shard.sleep(Duration::from_millis(self.shard.random() as u64 % 300)).await;
        }
    }

    /// Fetches from a partition. Returns `None` without a response.
    pub(super) async fn fetch(&mut self, ledger: &SharedLedger, offset: u64, max_wait_ms: u32) -> Option<FetchResult> {
        let Ledger { topic_id, partition, .. } = *ledger.borrow();
        let partitions = vec![FetchPartition { topic_id, partition, offset: Offset(offset), max_bytes: 32_000 }];
        let isolation = IsolationLevel::ReadUncommitted;
        let request = FetchRequest { max_wait_ms, min_bytes: 1, max_bytes: 32_000, partitions, isolation };
        let response = self.call(Api::Fetch, &[encoded(|out| request.encode(out))]).await.pop()?;
        Some(FetchResponse::decode(response).expect("a fetch response").partitions.remove(0))
    }

    /// Asks for the end of a partition with ListOffsets. Returns `None` without a response, and after an error.
    pub(super) async fn latest_offset(&mut self, ledger: &SharedLedger) -> Option<u64> {
        let Ledger { kind, partition, .. } = *ledger.borrow();
        let name = format!("{kind:?}");
        let one = 1_i32.to_be_bytes();
        let topic = [&(name.len() as i16).to_be_bytes(), name.as_bytes()].concat();
        let body = [&[0xff; 4], &one, &topic[..], &one, &partition.0.to_be_bytes(), &[0xff; 8]].concat();
        let response = self.call_kafka(ApiKey::ListOffsets, 1, &body).await?;
        i64::from_be_bytes(*response.last_chunk()?).try_into().ok()
    }

    /// Sends the heartbeat of a stranger to a group whose name is one letter. Returns Kafka's error code.
    #[cfg(test)]
    pub(super) async fn heartbeat(&mut self, group: u8) -> Option<i16> {
        let response = self.call_kafka(ApiKey::Heartbeat, 0, &[0, 1, group, 0, 0, 0, 1, 0, 1, b'm']).await?;
        Some(i16::from_be_bytes(*response.last_chunk()?))
    }

    /// Sends one of Kafka's requests, and returns what `read` makes of the response.
    pub(super) async fn control<'a, T>(
        &mut self,
        version: i16,
        request: &impl Message<'a>,
        read: impl FnOnce(&[u8]) -> T,
    ) -> T {
        let request = encoded(|out| encode_control(out, version, "", request).expect("the request fits its version"));
        read(&self.call(Api::Control, &[request]).await.pop().expect("the node responds"))
    }

    /// Sends one of Kafka's requests, in a version without tagged fields.
    async fn call_kafka(&mut self, api: ApiKey, version: i16, body: &[u8]) -> Option<Bytes> {
        let request = [&(api as i16).to_be_bytes()[..], &version.to_be_bytes(), &[0; 6], body].concat();
        self.call(Api::Control, &[request]).await.pop()
    }

    /// Sends requests without waiting in between. Returns the responses in the same order, or none of them.
    pub(super) async fn call(&mut self, api: Api, requests: &[Vec<u8>]) -> Vec<Bytes> {
        let known = self.sockets[self.node].take();
        let call = async {
            let socket = match known {
                Some(socket) => socket,
                None => self.connect().await?,
            };
            let responses = if self.is_kafka {
                exchange_with_kafka(&socket, requests).await
            } else {
                exchange(&socket, api, requests).await
            };
            Some((responses?, socket))
        };
        let Ok(Some((responses, socket))) = timeout_at(&self.shard, self.shard.now() + self.patience, call).await
        else {
            return Vec::new();
        };
        self.sockets[self.node] = Some(socket);
        responses
    }

    /// Connects, and returns a connection that has the socket. The next call of this one connects again.
    pub(super) async fn split_off(&mut self) -> Option<Self> {
        self.call(Api::Control, &[]).await;
        let mut other = Self { is_kafka: self.is_kafka, node: self.node, ..Self::new(&self.shard, self.sockets.len()) };
        other.sockets[self.node] = Some(self.sockets[self.node].take()?);
        Some(other)
    }

    async fn connect(&self) -> Option<Socket> {
        if self.is_kafka {
            let socket = self.shard.connect(kafka_address(self.node)).await.ok()?;
            let api_versions = [&(ApiKey::ApiVersions as i16).to_be_bytes()[..], &[0; 8]].concat();
            return exchange_with_kafka(&socket, &[api_versions]).await.map(|_| socket);
        }
        let socket = self.shard.connect(native_address(self.node)).await.ok()?;
        let hello = HelloRequest {
            version_min: PROTOCOL_VERSION,
            version_max: PROTOCOL_VERSION,
            features: if self.reads_at_followers { FEATURE_FOLLOWER_READS } else { 0 },
            client: "sim".to_owned(),
        };
        exchange(&socket, Api::Hello, &[encoded(|out| hello.encode(out))]).await.map(|_| socket)
    }
}

pub(super) fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

async fn exchange(socket: &Socket, api: Api, requests: &[Vec<u8>]) -> Option<Vec<Bytes>> {
    for (id, request) in (0..).zip(requests) {
        socket.send(request_frame(api, CorrelationId(id), |out| out.extend_from_slice(request)).into()).await.ok()?;
    }
    let mut responses = vec![Bytes::new(); requests.len()];
    let receive = async |bytes| socket.recv_exact(BytesMut::with_capacity(bytes), bytes).await.ok();
    for _ in requests {
        let header = FrameHeader::parse(&receive(FRAME_HEADER_BYTES).await?).expect("a node sends frames");
        let body = receive(header.body_bytes()).await.filter(|_| header.error.is_none())?;
        responses[header.correlation.0 as usize] = body.freeze();
    }
    Some(responses)
}

async fn exchange_with_kafka(socket: &Socket, requests: &[Vec<u8>]) -> Option<Vec<Bytes>> {
    for request in requests {
        socket.send([&(request.len() as u32).to_be_bytes(), &request[..]].concat().into()).await.ok()?;
    }
    let mut responses = Vec::new();
    let receive = async |bytes| socket.recv_exact(BytesMut::with_capacity(bytes), bytes).await.ok();
    for _ in requests {
        let length = u32::from_be_bytes(*receive(FRAME_LENGTH_BYTES).await?.first_chunk()?);
        responses.push(receive(length as usize).await?.freeze());
    }
    Some(responses)
}

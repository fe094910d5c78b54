//! The connection of a simulated client to one node, in the native protocol. A client finds a leader by trying node
//! after node, so deposed leaders get requests too.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ouzel_protocol::CorrelationId;
use ouzel_protocol::native::{Api, FRAME_HEADER_BYTES, FrameHeader, HelloRequest, PROTOCOL_VERSION, request_frame};
use ouzel_runtime::{Shard, Socket, timeout_at};

use super::nodes::native_address;

pub(super) struct Connection {
    shard: Shard,
    pub(super) node: usize,
    sockets: Vec<Option<Socket>>,
    pub(super) patience: Duration,
    /// Nodes that were tried since the last success.
    pub(super) misses: usize,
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
        }
    }

    /// Turns to the next node. Pauses after all have been tried.
    pub(super) async fn move_on(&mut self) {
        (self.node, self.misses) = ((self.node + 1) % self.sockets.len(), self.misses + 1);
        if self.misses.is_multiple_of(self.sockets.len()) {
            self.shard.sleep(Duration::from_millis(self.shard.random() as u64 % 300)).await;
        }
    }

    /// Sends requests without waiting in between. Returns the responses in the same order, or none of them.
    pub(super) async fn call(&mut self, api: Api, requests: &[Vec<u8>]) -> Vec<Bytes> {
        let known = self.sockets[self.node].take();
        let call = async {
            let socket = match known {
                Some(socket) => socket,
                None => self.connect().await?,
            };
            Some((exchange(&socket, api, requests).await?, socket))
        };
        let Ok(Some((responses, socket))) = timeout_at(&self.shard, self.shard.now() + self.patience, call).await
        else {
            return Vec::new();
        };
        self.sockets[self.node] = Some(socket);
        responses
    }

    async fn connect(&self) -> Option<Socket> {
        let socket = self.shard.connect(native_address(self.node)).await.ok()?;
        let hello = HelloRequest {
            version_min: PROTOCOL_VERSION,
            version_max: PROTOCOL_VERSION,
            features: 0,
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

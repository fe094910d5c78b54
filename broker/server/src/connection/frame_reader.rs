//! Reads frames from a socket in two steps, so that the caller can check the length in the header and reserve memory
//! before the body is read. Bodies are not decoded here.
//!
//! Bytes that arrive along with the header are copied out of the ring's buffer, so that the buffer can be reused
//! immediately. The rest of a large body is received directly into the memory reserved for it (rule T1).

use std::io;

use bytes::BytesMut;
use ouzel_protocol::kafka::FRAME_LENGTH_BYTES;
use ouzel_protocol::native::{FRAME_HEADER_BYTES, FrameHeader};
use ouzel_runtime::{PoolBuf, Shard, counting};
use ouzel_security::tls::is_handshake;

use crate::connection::watch::{ReceiveState, Watch};
use crate::limits::RECV_BUFFER_BYTES_MIN;
use crate::net::connection_error::ConnectionError;
use crate::net::transport::Transport;

/// Smallest frame that is received past the buffers of the ring. That takes two receives for each frame, while one
/// receive into a buffer brings several smaller frames.
const LARGE_BYTES_MIN: usize = RECV_BUFFER_BYTES_MIN as usize / 2;
/// Smallest frame that is copied from rustls directly into its body. That takes no further receive. A smaller frame is
/// often whole in one record, and then needs no memory.
const TLS_LARGE_BYTES_MIN: usize = 4 * 1024;

/// Reads the frames of one connection in order.
pub(crate) struct FrameReader {
    transport: Transport,
    chunk: Option<PoolBuf>,
    /// Set if the last frame was large and nothing has arrived after it yet. The next frame is then expected to be
    /// large too, so its header is received separately, which keeps all of its body out of the ring's buffers.
    is_steady: bool,
    /// Memory for headers that are received alone.
    header: BytesMut,
    /// Bytes of the stream that were read so far.
    position: u64,
}

impl FrameReader {
    /// Creates a reader. `first` has the bytes that were received already.
    pub(crate) fn new(transport: Transport, first: Option<PoolBuf>) -> Self {
        Self { transport, chunk: first, is_steady: false, header: BytesMut::new(), position: 0 }
    }

    /// Returns whether the last frame was large and nothing has arrived after it yet. Such a client will probably send
    /// more large frames.
    pub(crate) fn is_steady(&self) -> bool {
        self.is_steady
    }

    /// Returns the bytes of the stream that were read so far.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Returns the next header; `None` if the client ended the connection between two frames.
    pub(crate) async fn header(
        &mut self,
        shard: &Shard,
        watch: &Watch,
    ) -> Result<Option<FrameHeader>, ConnectionError> {
        let bytes: Option<[u8; FRAME_HEADER_BYTES]> = self.prefix(shard, watch).await?;
        Ok(bytes.map(|bytes| FrameHeader::parse(&bytes)).transpose()?)
    }

    /// Returns the length of the next frame of the Kafka protocol; `None` if the client ended the connection between
    /// two frames.
    pub(crate) async fn kafka_frame(&mut self, shard: &Shard, watch: &Watch) -> Result<Option<usize>, ConnectionError> {
        let Some(length) = self.prefix::<FRAME_LENGTH_BYTES>(shard, watch).await? else { return Ok(None) };
        let length = i32::from_be_bytes(length);
        usize::try_from(length).map(Some).map_err(|_| ConnectionError::Protocol("a frame has a negative length"))
    }

    /// Waits for the first bytes, and returns whether they begin a native Hello. Consumes nothing.
    pub(crate) async fn begins_with_hello(&mut self, shard: &Shard, watch: &Watch) -> Result<bool, ConnectionError> {
        watch.receiving(ReceiveState::Next { since: shard.now() });
        self.chunk().await?;
        let mut first = self.chunk.take().ok_or(ConnectionError::Closed)?;

        let is_hello = loop {
            if let Some(is_hello) = FrameHeader::is_hello(&first) {
                break is_hello;
            }
            watch.frame(shard.now(), self.position, 1);
            // The reader of Kafka's frames reports a stream that ends here.
            let Some(next) = self.transport.recv().await? else { break false };
            first = first.joined(next);
        };

        if is_handshake(&first) == Some(true) {
            return Err(ConnectionError::UnexpectedTls);
        }

        self.chunk = Some(first);
        Ok(is_hello)
    }

    /// Reads the bytes before the body of the next frame: a native header or a Kafka length.
    async fn prefix<const N: usize>(
        &mut self,
        shard: &Shard,
        watch: &Watch,
    ) -> Result<Option<[u8; N]>, ConnectionError> {
        if self.chunk.is_none() {
            watch.receiving(ReceiveState::Next { since: shard.now() });
        }
        if self.chunk.is_none() && self.is_steady {
            return self.prefix_alone(watch).await;
        }

        let mut bytes = [0; N];
        let mut got = 0;
        while got < bytes.len() {
            let Some(chunk) = self.chunk().await? else {
                return if got == 0 { Ok(None) } else { Err(ConnectionError::Cut { expected: bytes.len(), got }) };
            };

            let taken = chunk.len().min(bytes.len() - got);
            for (to, from) in bytes.iter_mut().skip(got).zip(chunk.iter()) {
                *to = *from;
            }
            got += taken;
            self.consume(taken);

            if got < bytes.len() {
                watch.frame(shard.now(), self.position, bytes.len() - got);
            }
        }

        watch.receiving(ReceiveState::Nothing);
        Ok(Some(bytes))
    }

    async fn prefix_alone<const N: usize>(&mut self, watch: &Watch) -> Result<Option<[u8; N]>, ConnectionError> {
        self.header.clear();
        let header = std::mem::take(&mut self.header);
        self.header = self.transport.recv_direct(header, N).await?;

        self.position += self.header.len() as u64;
        watch.receiving(ReceiveState::Nothing);

        match self.header.first_chunk() {
            Some(bytes) => Ok(Some(*bytes)),
            None if self.header.is_empty() => Ok(None),
            None => Err(ConnectionError::Cut { expected: N, got: self.header.len() }),
        }
    }

    /// Returns the next body in the receive buffer, if it has arrived completely. The caller consumes it.
    pub(crate) fn whole(&self, body_bytes: usize) -> Option<&[u8]> {
        self.chunk.as_ref()?.get(..body_bytes)
    }

    /// Waits until the next `bytes` are in the receive buffer. They must be few.
    pub(crate) async fn receive_ahead(&mut self, bytes: usize) -> Result<(), ConnectionError> {
        while self.here() < bytes {
            let next =
                self.transport.recv().await?.ok_or(ConnectionError::Cut { expected: bytes, got: self.here() })?;
            self.chunk = Some(match self.chunk.take() {
                Some(first) => first.joined(next),
                None => next,
            });
        }
        Ok(())
    }

    /// Waits until a byte of the body has arrived. Returns false if the client ended the connection instead.
    pub(crate) async fn begins(&mut self) -> Result<bool, ConnectionError> {
        Ok(self.chunk().await?.is_some())
    }

    /// Reads into `body` until it has `body_bytes`, for which the caller holds memory. Connections that hold all ring
    /// buffers cannot hold this one up: a receive then uses other memory.
    pub(crate) async fn body(&mut self, mut body: BytesMut, body_bytes: usize) -> Result<BytesMut, ConnectionError> {
        assert!(body.len() <= body_bytes, "the buffer has no bytes of the next frame");
        let large_bytes_min = if self.transport.has_tls() { TLS_LARGE_BYTES_MIN } else { LARGE_BYTES_MIN };

        // The receive that brings the rest of a small frame also brings the next frames.
        while body.len() < body_bytes && (self.chunk.is_some() || body_bytes < large_bytes_min) {
            let chunk = self.chunk().await?.ok_or(ConnectionError::Cut { expected: body_bytes, got: body.len() })?;
            let taken = chunk.len().min(body_bytes - body.len());
            body.extend_from_slice(chunk.get(..taken).unwrap_or_default());
            counting::copied(taken);
            self.consume(taken);
        }

        let missing = body_bytes - body.len();
        self.is_steady = self.chunk.is_none() && body_bytes >= large_bytes_min;
        if missing > 0 {
            let got = body.len();
            body = self.transport.recv_exact(body, missing).await.map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => ConnectionError::Cut { expected: body_bytes, got },
                _ => ConnectionError::Socket(error),
            })?;
            self.position += missing as u64;
        }

        Ok(body)
    }

    /// Passes the next `bytes` bytes to `take` as they arrive. Takes no memory for them.
    pub(crate) async fn pass(&mut self, bytes: usize, mut take: impl FnMut(&[u8])) -> Result<(), ConnectionError> {
        let mut got = 0;
        while got < bytes {
            let chunk = self.chunk().await?.ok_or(ConnectionError::Cut { expected: bytes, got })?;
            let taken = chunk.len().min(bytes - got);
            take(chunk.get(..taken).unwrap_or_default());
            self.consume(taken);
            got += taken;
        }
        Ok(())
    }

    /// Returns how many of the next bytes are in the receive buffer. Reading them takes no waiting.
    pub(crate) fn here(&self) -> usize {
        self.chunk.as_ref().map_or(0, |chunk| chunk.len())
    }

    async fn chunk(&mut self) -> Result<Option<&PoolBuf>, ConnectionError> {
        while self.chunk.as_ref().is_none_or(|chunk| chunk.is_empty()) {
            self.chunk = None;
            match self.transport.recv().await? {
                Some(chunk) => self.chunk = Some(chunk),
                None => return Ok(None),
            }
        }
        Ok(self.chunk.as_ref())
    }

    pub(crate) fn consume(&mut self, bytes: usize) {
        if let Some(chunk) = &mut self.chunk {
            chunk.advance(bytes);
            self.position += bytes as u64;
            if chunk.is_empty() {
                self.chunk = None;
            }
        }
    }
}

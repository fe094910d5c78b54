//! Reads and writes the frames on one connection to a peer.

use std::cell::Cell;
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::{Buf, BufMut, BytesMut};
use ouzel_protocol::peer::{Message, PEER_HEADER_BYTES, PeerHeader, decode_frame, encode_frame};
use ouzel_runtime::Outgoing;
use ouzel_security::Token;

use crate::net::addresses::unmapped;
use crate::net::transport::Transport;
use crate::peers::buffers::{Buffers, REUSED_BYTES};
use crate::peers::proof::Proven;

/// Largest frame before the hello is accepted.
pub(crate) const HELLO_BYTES_MAX: usize = 8 * 1024;
/// A large frame is received in steps of this size. Each step shows that the peer is alive.
const STEP_BYTES: usize = 256 * 1024;

pub(crate) struct Wire {
    pub(super) transport: Transport,
    /// The token that the peer has proved; `None` on a plain connection.
    pub(crate) token: Option<Token>,
    /// Set whenever bytes arrive.
    pub(crate) is_heard: Rc<Cell<bool>>,
    unread: BytesMut,
    /// Size of the buffer of `unread`.
    buffer_bytes: usize,
    buffers: Buffers,
}

impl Wire {
    pub(crate) fn new(Proven { transport, token, unread }: Proven) -> Self {
        let buffer_bytes = *REUSED_BYTES.start();
        Self { transport, token, is_heard: Rc::default(), unread, buffer_bytes, buffers: Buffers::default() }
    }

    /// Returns the address of the peer.
    pub(crate) fn peer(&self) -> SocketAddr {
        unmapped(self.transport.socket.peer())
    }

    /// Sends one message. Not cancel-safe.
    pub(crate) async fn send(&self, mut message: Message) -> io::Result<()> {
        let mut outgoing = Outgoing::new();
        outgoing.write(|out| encode_frame(&mut message, out));
        message.payloads().for_each(|payload| outgoing.push(payload.bytes().clone()));
        self.transport.send_outgoing(outgoing).await.0
    }

    /// Receives a message of at most `bytes_max` bytes. Not cancel-safe.
    pub(crate) async fn receive(&mut self, bytes_max: usize) -> io::Result<Message> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        while self.unread.len() < PEER_HEADER_BYTES {
            let free_bytes = self.buffer_bytes - self.unread.len();
            self.unread = self.transport.recv_some(mem::take(&mut self.unread), free_bytes).await?;
        }
        let header = PeerHeader::parse(&self.unread[..PEER_HEADER_BYTES], bytes_max).map_err(invalid)?;
        self.unread.advance(PEER_HEADER_BYTES);
        let mut body = self.begin_body(header.body_bytes);
        self.is_heard.set(true);

        // With a damaged length, later pings would look like the slow rest of this frame, for hours.
        if body.len() < header.body_bytes {
            body = self.fill(body, header.message_bytes).await?;
            header.check_length(&body).map_err(invalid)?;
            body = self.fill(body, header.body_bytes).await?;
        }
        decode_frame(&header, &self.buffers.lend(body.freeze())).map_err(invalid)
    }

    /// Receives until `body` has at least `bytes` bytes.
    async fn fill(&self, mut body: BytesMut, bytes: usize) -> io::Result<BytesMut> {
        while body.len() < bytes {
            let step = (bytes - body.len()).min(STEP_BYTES);
            body = self.transport.recv_exact(body, step).await?;
            self.is_heard.set(true);
        }
        Ok(body)
    }

    /// Returns a buffer for a body of `bytes` bytes, with the part that has arrived. A body that is about as large as
    /// the last one stays where it was received.
    fn begin_body(&mut self, bytes: usize) -> BytesMut {
        let arrived = self.unread.len().min(bytes);
        let copied = |unread: &mut BytesMut| {
            let mut body = BytesMut::with_capacity(bytes);
            body.put(unread.take(arrived));
            body
        };
        if !REUSED_BYTES.contains(&bytes) {
            return copied(&mut self.unread);
        }
        let fits = (self.buffer_bytes / 4 * 3..=self.unread.capacity()).contains(&bytes);
        // The bytes behind this body may need more room than the next one.
        self.buffer_bytes = (bytes + bytes / 16).max(self.unread.len() - arrived);
        let mut old = mem::replace(&mut self.unread, self.buffers.take(self.buffer_bytes));
        self.unread.extend_from_slice(&old[arrived..]);
        old.truncate(arrived);
        if fits { old } else { copied(&mut old) }
    }
}

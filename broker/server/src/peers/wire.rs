//! Reads and writes the frames of one connection to a peer. Lives on one shard.

use std::cell::Cell;
use std::io;
use std::rc::Rc;

use bytes::BytesMut;
use ouzel_broker_core::replica::mutation::{Rule, is_broken};
use ouzel_protocol::peer::{Message, PEER_HEADER_BYTES, PeerHeader, decode_frame_trusting, encode_frame};
use ouzel_runtime::{Outgoing, PoolBuf, Shard, Socket};

/// Largest frame before the hello is accepted.
pub(crate) const HELLO_BYTES_MAX: usize = 8 * 1024;
/// A large frame is received in steps of this size. Each step shows that the peer is alive.
const STEP_BYTES: usize = 256 * 1024;

pub(crate) struct Wire {
    pub(crate) socket: Socket,
    /// Set whenever bytes arrive.
    pub(crate) is_heard: Rc<Cell<bool>>,
    chunk: Option<PoolBuf>,
    header: BytesMut,
}

impl Wire {
    pub(crate) fn new(socket: Socket) -> Self {
        Self { socket, is_heard: Rc::default(), chunk: None, header: BytesMut::new() }
    }

    /// Connects to the first address of a host that accepts. Returns the error of the last one.
    pub(crate) async fn connect(shard: &Shard, host: &str, port: u16) -> io::Result<Self> {
        let mut outcome = Err(io::ErrorKind::AddrNotAvailable.into());
        for address in shard.resolve(host, port).await? {
            outcome = shard.connect(address).await;
            if outcome.is_ok() {
                break;
            }
        }
        outcome.map(Self::new)
    }

    /// Sends one message. Not cancel-safe.
    pub(crate) async fn send(&self, message: Message) -> io::Result<()> {
        let mut outgoing = Outgoing::new();
        write(message, &mut outgoing);
        self.socket.send_outgoing(outgoing).await.0
    }

    /// Receives a message of at most `bytes_max` bytes. Not cancel-safe.
    pub(crate) async fn receive(&mut self, bytes_max: usize) -> io::Result<Message> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        self.header.clear();
        while !take(&mut self.chunk, &mut self.header, PEER_HEADER_BYTES) {
            self.chunk = Some(self.socket.recv().await?.ok_or(io::ErrorKind::UnexpectedEof)?);
        }
        let header = PeerHeader::parse(&self.header, bytes_max).map_err(invalid)?;
        let mut body = BytesMut::with_capacity(header.body_bytes);
        loop {
            self.is_heard.set(true);
            if take(&mut self.chunk, &mut body, header.body_bytes) {
                return decode_frame_trusting(&header, &body.freeze(), is_broken(Rule::G8)).map_err(invalid);
            }
            let step = (header.body_bytes - body.len()).min(STEP_BYTES);
            body = self.socket.recv_exact(body, step).await?;
        }
    }
}

/// Moves bytes from `chunk` until `to` has `bytes`. Returns whether it has.
fn take(chunk: &mut Option<PoolBuf>, to: &mut BytesMut, bytes: usize) -> bool {
    if let Some(from) = chunk {
        let count = from.len().min(bytes - to.len());
        to.extend_from_slice(&from[..count]);
        from.advance(count);
    }
    chunk.take_if(|chunk| chunk.is_empty());
    to.len() == bytes
}

/// Appends the frame of a message. Its payloads are not copied.
pub(crate) fn write(mut message: Message, outgoing: &mut Outgoing) {
    outgoing.write(|out| encode_frame(&mut message, out));
    message.payloads().for_each(|payload| outgoing.push(payload.bytes().clone()));
}

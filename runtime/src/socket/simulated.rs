//! A connection of the simulated network. It has the ring's rules for concurrent and abandoned operations, but no pool
//! of buffers. Stays on its core.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use bytes::BytesMut;

use super::errors;
use crate::outgoing::{Outgoing, SendPosition};
use crate::ring::piece::Piece;
use crate::sim_net::SimStream;
use crate::sync::{Permit, Semaphore};

/// Bytes of one `recv` at most, as with the default buffers of a ring.
const PIECE_BYTES_MAX: usize = 64 * 1024;

pub(super) struct SimSocket {
    pub(super) stream: Box<dyn SimStream>,
    receive_turn: Semaphore,
    send_turn: Semaphore,
    /// Set during a receive into the caller's memory. Stays set if that receive is dropped.
    receive_unfinished: Cell<bool>,
    /// Set during a send. Stays set if that send is dropped or fails.
    send_unfinished: Cell<bool>,
}

impl SimSocket {
    pub(super) fn new(stream: Box<dyn SimStream>) -> Self {
        Self {
            stream,
            receive_turn: Semaphore::new(1),
            send_turn: Semaphore::new(1),
            receive_unfinished: Cell::new(false),
            send_unfinished: Cell::new(false),
        }
    }

    pub(super) async fn recv(&self) -> io::Result<Option<Piece>> {
        let _turn = self.begin_receive()?;
        let bytes = poll_fn(|cx| self.stream.poll_read(PIECE_BYTES_MAX, cx)).await?;
        let count = bytes.len();
        Ok((count > 0).then(|| Piece::from_heap(bytes.into(), count)))
    }

    pub(super) async fn recv_exact(&self, buf: BytesMut, bytes: usize) -> io::Result<BytesMut> {
        let wanted = buf.len() + bytes;
        let buf = self.recv_up_to(buf, (bytes, bytes)).await?;
        if buf.len() < wanted { Err(errors::ended_early(wanted - buf.len())) } else { Ok(buf) }
    }

    /// Receives `least` to `most` bytes, fewer only if the stream ends.
    pub(super) async fn recv_up_to(&self, mut buf: BytesMut, (least, most): (usize, usize)) -> io::Result<BytesMut> {
        let _turn = self.begin_receive()?;
        buf.reserve(most);
        let mut missing = most;
        while missing > 0 && most - missing < least {
            self.receive_unfinished.set(true);
            let result = poll_fn(|cx| self.stream.poll_read(missing, cx)).await;
            self.receive_unfinished.set(false);
            let bytes = result?;
            if bytes.is_empty() {
                break;
            }
            buf.extend_from_slice(&bytes);
            missing -= bytes.len();
        }
        Ok(buf)
    }

    pub(super) async fn send_outgoing(&self, outgoing: Outgoing) -> (io::Result<()>, Outgoing) {
        (self.send(&outgoing).await, outgoing)
    }

    async fn send(&self, outgoing: &Outgoing) -> io::Result<()> {
        if outgoing.is_empty() {
            return Ok(());
        }
        let _turn = self.send_turn.acquire(1).await;
        if self.send_unfinished.replace(true) {
            return Err(errors::send_broken());
        }
        let mut sent = SendPosition::default();
        while !outgoing.is_sent(sent) {
            let capacity = poll_fn(|cx| self.stream.poll_capacity(cx)).await?;
            self.stream.write(outgoing.copy_next(&mut sent, capacity));
            complete_later().await;
        }
        self.send_unfinished.set(false);
        Ok(())
    }

    fn begin_receive(&self) -> io::Result<Permit> {
        let turn = self.receive_turn.try_acquire(1).ok_or_else(errors::receive_busy)?;
        if self.receive_unfinished.get() { Err(errors::receive_broken()) } else { Ok(turn) }
    }
}

/// Lets other tasks run. On the ring, no send completes within its first poll either.
async fn complete_later() {
    let mut has_waited = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

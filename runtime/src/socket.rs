//! One TCP connection. It receives through the pool's buffers (multishot) or directly into the caller's memory, and
//! sends parts that it owns. It parses nothing and stays on its core.
//!
//! Receiving (docs/rules.md T1): a multishot receive runs until the connection holds [`BUFFERS_MAX`] buffers, unread or
//! with a task. Then it is cancelled. Bytes that arrive meanwhile are copied out of the pool, and the next `recv`
//! starts a new one.

mod errors;
mod progress;
mod receive;
mod send;
mod simulated;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};

use crate::outgoing::Outgoing;
use crate::pool_buf::PoolBuf;
use crate::ring::RingDriver;
use crate::ring::owner::Connection;
use crate::ring::piece::Piece;
use crate::ring::slab::OpKey;
use crate::sim_net::{Shutdown, SimStream};
use crate::sync::Semaphore;
use crate::sys;
use crate::time::Instant;

pub use progress::PeerProgress;
use simulated::SimSocket;

/// Receive buffers of the pool that one connection may own.
pub(crate) const BUFFERS_MAX: usize = 2;

/// A TCP connection. Clones share it. It is closed when the last clone is dropped. One task may receive while others
/// send. Messages from several tasks are sent one after another.
#[derive(Clone)]
pub struct Socket {
    handle: Rc<Handle>,
}

/// The state that all clones share. Dropping it closes the connection, though the kernel may keep the state a little
/// longer.
enum Handle {
    Ring(Rc<SocketState>),
    Sim(Box<SimSocket>),
}

/// The part of a connection that the ring uses. The operations in flight keep it alive.
pub(crate) struct SocketState {
    fd: OwnedFd,
    driver: Rc<RingDriver>,
    peer: SocketAddr,
    receive: RefCell<ReceiveState>,
    /// Number of `PoolBuf`s of this connection that tasks hold.
    lent: Cell<usize>,
    /// The send in progress holds the permit.
    send_turn: Semaphore,
    /// A send was dropped or failed half-way. The peer may have part of the message, so nothing more may be sent.
    send_broken: Cell<bool>,
}

#[derive(Default)]
struct ReceiveState {
    /// Received bytes that nobody has read yet, in order.
    unread: VecDeque<Piece>,
    /// Set if the next receive should not be multishot. After a large piece, that would take more buffers than the
    /// connection may hold, and after a pause, it would soon have to be cancelled for the next one.
    is_streaming: bool,
    /// See [`Socket::pause_receiving`].
    paused_until: Option<Instant>,
    /// The receive into the pool that is in flight.
    armed: Option<OpKey>,
    cancelling: bool,
    /// Set while the connection is in the driver's list of crowded connections.
    crowded: bool,
    /// Set during a `recv` or `recv_exact`.
    busy: bool,
    /// Set during a `recv_exact`, which does not need the pool.
    exact: bool,
    /// The peer has ended its stream.
    eof: bool,
    /// The OS error that ended receiving.
    error: Option<i32>,
    /// A direct receive was dropped half-way, so bytes are missing.
    broken: bool,
    /// The last handle was dropped. Bytes that still arrive are dropped.
    closed: bool,
    waker: Option<Waker>,
}

impl Socket {
    /// Takes over a connected TCP socket. On io_uring, the socket must be blocking.
    pub(crate) fn adopt(driver: &Rc<RingDriver>, fd: OwnedFd) -> io::Result<Self> {
        let stream = TcpStream::from(fd);
        let peer = stream.peer_addr()?;
        stream.set_nodelay(true)?;
        let state = Rc::new(SocketState {
            fd: OwnedFd::from(stream),
            driver: Rc::clone(driver),
            peer,
            receive: RefCell::default(),
            lent: Cell::new(0),
            send_turn: Semaphore::new(1),
            send_broken: Cell::new(false),
        });
        let connection: Rc<dyn Connection> = state.clone();
        driver.add_socket(Rc::downgrade(&connection));
        Ok(Self { handle: Rc::new(Handle::Ring(state)) })
    }

    /// Takes over a connected stream of the simulated network.
    pub(crate) fn in_sim(stream: Box<dyn SimStream>) -> Self {
        Self { handle: Rc::new(Handle::Sim(Box::new(SimSocket::new(stream)))) }
    }

    /// Waits for bytes. Returns `None` once the peer has ended its stream. Dropping the buffer returns it to the pool.
    /// While a task holds two buffers of a connection, that connection receives nothing. Cancel-safe: no byte is lost.
    ///
    /// # Errors
    /// The connection's error (peer), which every later call returns again. `ResourceBusy` if another task is receiving
    /// (caller). `NotConnected` if the shard's run is over.
    pub async fn recv(&self) -> io::Result<Option<PoolBuf>> {
        match &*self.handle {
            Handle::Ring(state) => state.recv().await,
            Handle::Sim(sim) => Ok(sim.recv().await?.map(PoolBuf::without_owner)),
        }
    }

    /// Makes the next [`recv`](Self::recv) that needs new bytes wait for `until` first. Bytes that arrive meanwhile stay
    /// in the kernel, where they don't wake the shard, and are then received together. `None` cancels an earlier call.
    /// The simulated network ignores this, because it already delays bytes at random.
    pub fn pause_receiving(&self, until: Option<Instant>) {
        if let Handle::Ring(state) = &*self.handle {
            state.receive.borrow_mut().paused_until = until;
        }
    }

    /// Receives exactly `bytes` bytes to the end of `buf`. Bytes that have already arrived are copied. If 16 KiB or
    /// more are missing, multishot ends and they are received directly into `buf`. Not cancel-safe: if the future is
    /// dropped, the connection can no longer receive.
    ///
    /// # Errors
    /// As for [`recv`](Self::recv). `UnexpectedEof` if the peer ends its stream too early.
    pub async fn recv_exact(&self, buf: BytesMut, bytes: usize) -> io::Result<BytesMut> {
        match &*self.handle {
            Handle::Ring(state) => state.recv_exact(buf, bytes).await,
            Handle::Sim(sim) => sim.recv_exact(buf, bytes).await,
        }
    }

    /// Receives like [`recv_exact`](Self::recv_exact), with two differences. If the peer ends its stream early, returns
    /// the bytes that arrived. Multishot ends even if few bytes are missing: use this for a header whose body must not
    /// go through the pool.
    ///
    /// # Errors
    /// As for [`recv`](Self::recv).
    pub async fn recv_direct(&self, buf: BytesMut, bytes: usize) -> io::Result<BytesMut> {
        match &*self.handle {
            Handle::Ring(state) => state.recv_up_to(buf, (bytes, bytes), 0).await,
            Handle::Sim(sim) => sim.recv_up_to(buf, (bytes, bytes)).await,
        }
    }

    /// Receives like [`recv_direct`](Self::recv_direct), but returns as soon as any of the `bytes_max` bytes are there.
    ///
    /// # Errors
    /// As for [`recv_exact`](Self::recv_exact).
    pub async fn recv_some(&self, buf: BytesMut, bytes_max: usize) -> io::Result<BytesMut> {
        let before = buf.len();
        let buf = match &*self.handle {
            Handle::Ring(state) => state.recv_up_to(buf, (1, bytes_max), 0).await?,
            Handle::Sim(sim) => sim.recv_up_to(buf, (1, bytes_max)).await?,
        };
        if buf.len() == before { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(buf) }
    }

    /// Sends all of `bytes`. Not cancel-safe: if the future is dropped after the send has begun, the connection can no
    /// longer send.
    ///
    /// # Errors
    /// The connection's error (peer). `NotConnected` if the shard's run is over.
    pub async fn send(&self, bytes: Bytes) -> io::Result<()> {
        self.send_outgoing(bytes.into()).await.0
    }

    /// Sends all of `outgoing` and returns it unchanged, so that it can be cleared and filled again. As for
    /// [`send`](Self::send), not cancel-safe.
    ///
    /// # Errors
    /// As for [`send`](Self::send).
    pub async fn send_outgoing(&self, outgoing: Outgoing) -> (io::Result<()>, Outgoing) {
        match &*self.handle {
            Handle::Ring(state) => state.send_outgoing(outgoing).await,
            Handle::Sim(sim) => sim.send_outgoing(outgoing).await,
        }
    }

    /// Ends both directions. Receives return the end of the stream, and sends fail.
    pub fn shutdown(&self) {
        match &*self.handle {
            Handle::Ring(state) => sys::shutdown(&state.fd, libc::SHUT_RDWR),
            Handle::Sim(sim) => sim.stream.shutdown(Shutdown::Both),
        }
    }

    /// Ends both directions like [`shutdown`](Self::shutdown), and lets the kernel drop unsent bytes. Otherwise those
    /// bytes would stay in memory as long as the peer's host responds.
    pub fn abort(&self) {
        match &*self.handle {
            Handle::Ring(state) => sys::drop_unsent_at_close(&state.fd),
            Handle::Sim(sim) => sim.stream.shutdown(Shutdown::Abort),
        }
        self.shutdown();
    }

    /// Ends the sending direction. The peer sees the end of the stream after the bytes that were sent.
    pub fn shutdown_send(&self) {
        match &*self.handle {
            Handle::Ring(state) => sys::shutdown(&state.fd, libc::SHUT_WR),
            Handle::Sim(sim) => sim.stream.shutdown(Shutdown::Send),
        }
    }

    /// Returns the peer's progress in both directions, as the kernel counts it. It distinguishes a slow peer from one
    /// that does nothing, even while an operation is in flight.
    ///
    /// # Errors
    /// If the connection is gone (peer).
    pub fn peer_progress(&self) -> io::Result<PeerProgress> {
        match &*self.handle {
            Handle::Ring(state) => progress::of(&state.fd),
            Handle::Sim(sim) => sim.stream.progress(),
        }
    }

    /// Returns the peer's address.
    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        match &*self.handle {
            Handle::Ring(state) => state.peer,
            Handle::Sim(sim) => sim.stream.peer(),
        }
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Socket").field("peer", &self.peer()).finish_non_exhaustive()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if let Self::Ring(state) = self {
            state.close();
        }
    }
}

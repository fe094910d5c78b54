//! The interface between sockets and the simulated network, which takes the place of the kernel. Decides nothing.
//! Everything except [`SimPort`] stays on the thread of the simulation.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;

use crate::socket::PeerProgress;

/// The id of a listening socket. The socket refuses connections after the last clone was dropped.
pub(crate) type SimPort = Arc<u64>;

/// The network as one machine sees it.
pub(crate) trait SimNetwork {
    /// Starts to connect. The stream has capacity once it is connected.
    fn connect(&self, address: SocketAddr) -> Box<dyn SimStream>;
    /// Takes the next connection. Returns `None` if the listening socket is closed.
    fn poll_accept(&self, port: &SimPort, cx: &mut Context<'_>) -> Poll<Option<Box<dyn SimStream>>>;
    /// Closes a listening socket and resets the connections in its backlog.
    fn close(&self, port: &SimPort);
}

/// One end of a connection. Dropping it closes the connection.
pub(crate) trait SimStream {
    /// Takes up to `bytes_max` received bytes. Returns none at the end of the stream.
    fn poll_read(&self, bytes_max: usize, cx: &mut Context<'_>) -> Poll<io::Result<Vec<u8>>>;
    /// Returns the free bytes of the send buffer, once there are any.
    fn poll_capacity(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>>;
    /// Appends to the send buffer. Call it right after `poll_capacity`.
    fn write(&self, bytes: Bytes);
    /// Ends one direction or both.
    fn shutdown(&self, how: Shutdown);
    /// Returns the counts of the connection.
    fn progress(&self) -> io::Result<PeerProgress>;
    /// Returns the address of the other end.
    fn peer(&self) -> SocketAddr;
}

/// The ways to end a stream. `Abort` ends both directions, and resets the connection when the stream is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Shutdown {
    Send,
    Both,
    Abort,
}

//! [`BoundListener`]: a listening socket on its way to a shard. Any thread.

use std::io;
use std::net::{SocketAddr, TcpListener};

use crate::sim_net::SimPort;

/// A bound, listening socket of the kernel or of a simulated world. Connections wait in its backlog until a shard
/// adopts the socket.
#[derive(Debug)]
pub struct BoundListener(pub(crate) BoundSocket);

#[derive(Debug)]
pub(crate) enum BoundSocket {
    Kernel(TcpListener),
    Sim { port: SimPort, address: SocketAddr },
}

impl BoundListener {
    /// Returns the address of the socket.
    ///
    /// # Errors
    /// Those of the kernel.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.0 {
            BoundSocket::Kernel(listener) => listener.local_addr(),
            BoundSocket::Sim { address, .. } => Ok(*address),
        }
    }
}

impl From<TcpListener> for BoundListener {
    fn from(listener: TcpListener) -> Self {
        Self(BoundSocket::Kernel(listener))
    }
}

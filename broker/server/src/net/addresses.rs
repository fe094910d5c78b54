//! Describes a node's listeners after they have been bound: their addresses, and the sockets that each shard accepts
//! on.

use std::net::{SocketAddr, TcpListener};

use ouzel_broker_core::{Endpoint, ListenerProtocol, Registration};
use ouzel_protocol::DirectoryId;
use ouzel_runtime::BoundListener as Listening;

use crate::requests::wire_protocol::WireProtocol;

/// The addresses that the broker listens on, with the ports that were bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    /// Public address of the first native listener.
    pub native: SocketAddr,
    /// Address of each shard, by index.
    pub shards: Vec<SocketAddr>,
    /// Public address of the first Kafka listener.
    pub kafka: Option<SocketAddr>,
    /// Address of the admin HTTP server.
    pub admin: Option<SocketAddr>,
    /// Address of the HTTP listener for applications.
    pub http: Option<SocketAddr>,
    /// Every listener, including the ones above.
    pub listeners: Vec<BoundListener>,
}

impl Addresses {
    /// Returns the address at which other nodes join; `None` for a single node.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.listeners
            .iter()
            .find(|listener| listener.endpoint.protocol == ListenerProtocol::Peer)
            .map(|peer| peer.bound)
    }

    /// Returns the entry of this node in the metadata of its cluster.
    pub fn registration(&self, directory_id: DirectoryId, rack: Option<String>) -> Registration {
        let endpoints = self.listeners.iter().map(|listener| &listener.endpoint);
        let endpoints = endpoints.filter(|endpoint| endpoint.protocol.is_registered()).cloned().collect();
        Registration { directory_id, rack, endpoints }
    }
}

/// A listener of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundListener {
    /// Address that is bound.
    pub bound: SocketAddr,
    /// Address that clients are told.
    pub endpoint: Endpoint,
}

/// The listening sockets that the admin server takes over. A listener has one for each of its addresses.
#[derive(Debug, Default)]
pub struct HttpSockets {
    /// The sockets of the admin port.
    pub admin: Vec<TcpListener>,
    /// The sockets of the listener for applications.
    pub http: Vec<TcpListener>,
}

/// A listening socket of one shard.
#[derive(Debug)]
pub(crate) struct ShardListener {
    /// The listening socket.
    pub(crate) socket: Listening,
    /// The listener that the socket belongs to, as an index of [`Addresses::listeners`].
    pub(crate) listener: usize,
    /// `None` for the listener of peers.
    pub(crate) protocol: Option<WireProtocol>,
}

impl ShardListener {
    /// Takes the socket for peers out of the listeners of a shard.
    pub(crate) fn take_peer(listeners: &mut Vec<Self>) -> Option<Listening> {
        listeners.extract_if(.., |listener| listener.protocol.is_none()).next().map(|peer| peer.socket)
    }
}

/// Returns an IPv4 address in its own form. A socket for both families reports it as `::ffff:a.b.c.d`.
pub fn unmapped(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

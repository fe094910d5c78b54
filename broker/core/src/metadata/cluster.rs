//! The members of a cluster and its replica sets, with their encodings. A single node has neither.
//!
//! The metadata says which nodes have the replicas of a set. It never says who leads: each set elects by itself.

use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::{DirectoryId, NodeId, ReplicaId, ShardIndex, structures};

use crate::endpoint::{Endpoint, ListenerProtocol};

/// The facts that a node tells its cluster at every start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The id of its data directory.
    pub directory_id: DirectoryId,
    /// Nodes of one rack may fail together.
    pub rack: Option<String>,
    /// Its listeners. That of [`ListenerProtocol::Peer`] has a host, and a port for each shard.
    pub endpoints: Vec<Endpoint>,
}

/// A node of a cluster, with one data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The id of all replicas in that directory (rule G2).
    pub id: ReplicaId,
    /// The facts of its last start.
    pub registration: Registration,
}

/// A replicated log on one shard of each of its nodes. Many partitions share it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSet {
    /// The nodes, in the order in which they should lead.
    pub nodes: Vec<NodeId>,
    /// Selects the shard on each node.
    pub slot: u16,
    /// The first voters.
    pub bootstrap_nodes: Vec<ReplicaId>,
}

impl Registration {
    /// Returns the host at which peers reach the node, and the port of each shard.
    pub fn peer_address(&self) -> (&str, &[u16]) {
        let peer = self.endpoints.iter().find(|endpoint| endpoint.protocol == ListenerProtocol::Peer);
        peer.map_or(("", &[]), |peer| (peer.host.as_deref().unwrap_or_default(), &peer.shard_ports))
    }

    /// Returns the host and the port at which peers reach shard 0. The port is 0 if the node has named none.
    pub fn first_peer_address(&self) -> (&str, u16) {
        let (host, ports) = self.peer_address();
        (host, ports.first().copied().unwrap_or(0))
    }

    /// Returns the number of the node's shards.
    pub fn shards(&self) -> u16 {
        self.peer_address().1.len() as u16
    }

    pub(super) fn is_valid(&self) -> bool {
        (1..=crate::limits::SHARD_COUNT_MAX).contains(&self.shards())
    }
}

impl ReplicaSet {
    /// Returns the shard that has the replica on a node with this many shards.
    pub fn shard(&self, shards: u16) -> ShardIndex {
        ShardIndex(self.slot % shards)
    }
}

structures! {
    impl Endpoint { listener, protocol, host, port, shard_ports }
    impl Registration { directory_id, rack, endpoints }
    impl Member { id, registration }
    impl ReplicaSet { nodes, slot, bootstrap_nodes }
}

impl Field for ListenerProtocol {
    const BYTES_MIN: usize = 1;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let got: u8 = reader.read(what)?;
        match Self::from_repr(got.into()) {
            Some(protocol) if protocol.is_registered() => Ok(protocol),
            _ => Err(reader.unknown(what, "0 to 3", got)),
        }
    }

    fn write(&self, out: &mut Vec<u8>) {
        assert!(self.is_registered(), "older nodes cannot decode the protocol {self:?}");
        out.push(*self as u8);
    }
}

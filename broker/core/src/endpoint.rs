//! The addresses at which clients reach a node: plain data, one entry for each listener. A client is told the addresses
//! of the listener that it connected to, on every node.

/// The protocol that the clients of a listener speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::FromRepr)]
pub enum ListenerProtocol {
    /// Kafka's wire protocol.
    Kafka,
    /// The native protocol. It has one more port for each shard.
    Native,
    /// HTTP: console, metrics and JSON.
    Admin,
    /// The protocol between nodes. Shard `i` has the port + `i`.
    Peer,
    /// HTTP for applications: the schema registry.
    Http,
}

impl ListenerProtocol {
    /// Returns the name of the protocol. The first listener of each protocol has this name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Native => "native",
            Self::Admin => "admin",
            Self::Peer => "peer",
            Self::Http => "http",
        }
    }

    /// Returns whether such a listener is part of a node's registration. Nodes of version 0.1.0 cannot decode any other
    /// protocol, so it must never appear in the metadata or in a message.
    pub fn is_registered(self) -> bool {
        matches!(self, Self::Kafka | Self::Native | Self::Admin | Self::Peer)
    }
}

/// The address of one listener as clients see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Name of the listener, the same on every node.
    pub listener: String,
    /// Protocol of its clients.
    pub protocol: ListenerProtocol,
    /// Advertised host. `None` if none is set: the node then tells each client the address that
    /// the client connected to. Only this node knows that address.
    pub host: Option<String>,
    /// Advertised port.
    pub port: u16,
    /// Port of each shard, by shard index. Empty unless the protocol is native or that of peers.
    pub shard_ports: Vec<u16>,
}

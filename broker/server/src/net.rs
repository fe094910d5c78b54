//! Networking below the level of frames: addresses, the plain or TLS transport, and the tables of open connections.

pub(crate) mod addresses;
pub(crate) mod connection_error;
pub(crate) mod connection_table;
pub(crate) mod join_list;
pub(crate) mod loopback;
pub(crate) mod tls_stream;
pub(crate) mod transport;
pub(crate) mod unauthenticated_connections;

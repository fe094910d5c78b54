//! Connections between the shards of different nodes, and the definitions of the calls that they carry. The handlers of
//! those calls belong to the layers above.

mod backlog;
pub(crate) mod buffers;
pub(crate) mod call;
pub(crate) mod callers;
pub(crate) mod calls;
pub(crate) mod encoded;
pub(crate) mod lane;
pub(crate) mod link;
pub(crate) mod links;
pub(crate) mod proof;
pub(crate) mod reports;
pub(crate) mod routes;
pub(crate) mod session;
mod window;
pub(crate) mod wire;

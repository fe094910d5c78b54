//! Connections between the shards of different nodes. Knows frames and the types of calls, but handles none.

mod backlog;
pub(crate) mod buffers;
pub(crate) mod callers;
pub(crate) mod calls;
pub(crate) mod lane;
pub(crate) mod link;
pub(crate) mod proof;
pub(crate) mod session;
mod window;
pub(crate) mod wire;

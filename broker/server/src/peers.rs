//! Connections between the shards of different nodes. Knows frames and their urgency, but not their meaning.

mod backlog;
pub(crate) mod buffers;
pub(crate) mod callers;
pub(crate) mod lane;
pub(crate) mod link;
pub(crate) mod proof;
pub(crate) mod session;
mod window;
pub(crate) mod wire;

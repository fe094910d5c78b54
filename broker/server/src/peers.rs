//! Connections between the shards of different nodes. Knows frames, but not the meaning of messages.

pub(crate) mod buffers;
pub(crate) mod link;
pub(crate) mod wire;

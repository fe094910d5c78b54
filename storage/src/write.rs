//! The write path: from an append, over its commit in the journal, into a segment, until the journal file is reused.
//! Lives on the owner shard.

pub(crate) mod ack;
pub(crate) mod append;
pub(crate) mod checkpoint;
pub(crate) mod commit;
pub(crate) mod direct;
pub(crate) mod memory;
pub(crate) mod output;
pub(crate) mod recycle;
pub(crate) mod removal;
pub(crate) mod settle;
pub(crate) mod sync;
pub(crate) mod witness;
pub(crate) mod write_back;

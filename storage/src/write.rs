//! The write path, which lives on the owner shard. A record passes through these files in order:
//!
//! 1. `append` copies its batch into the partition's in-memory tail, and queues a journal entry.
//! 2. `commit` writes and syncs the queued entries, which resolves the producer's `ack`. Large batches go straight into
//!    their segment (`direct`), and the journal only gets a reference.
//! 3. `write_back` later copies the tail into a segment, and `sync` makes that durable.
//! 4. `recycle` writes a `checkpoint`, after which the journal file can be reused.

pub(crate) mod ack;
pub(crate) mod append;
pub(crate) mod checkpoint;
pub(crate) mod commit;
pub(crate) mod direct;
pub(crate) mod memory;
pub(crate) mod recycle;
pub(crate) mod removal;
pub(crate) mod segment_writer;
pub(crate) mod settle;
pub(crate) mod sync;
pub(crate) mod witness;
pub(crate) mod write_back;

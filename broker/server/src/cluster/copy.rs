//! Copies committed records from another node without going through a Raft log. `pull.rs` requests ranges of partitions
//! and `source.rs` serves them. `changes.rs` tells a replica which ranges to request, and `producers.rs` copies the
//! producer state, which cannot be rebuilt from batches that have been removed.
//!
//! On a busy shard, a request for records takes as long as one commit of the producers' writes, so a response has to be
//! larger than such a commit or the follower never catches up. Large responses hold up the link and the disk, though.
//! The source therefore sends only as much as its load requires, and the follower asks only for as much as it can
//! receive in a fixed time.

pub(crate) mod changes;
pub(crate) mod producers;
pub(crate) mod pull;
pub(crate) mod source;

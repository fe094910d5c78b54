//! The copy of committed records from another node, outside of any Raft log. `pull.rs` asks for ranges of partitions,
//! and `source.rs` responds. `changes.rs` tells a replica which ranges to ask for. `producers.rs` copies the state that
//! removed batches cannot give.
//!
//! On a busy shard, a request for records takes as long as a commit of the producers. A response must therefore be
//! larger than such a commit, or the follower never gains. But a large response holds up the link and the disk. So the
//! source sends only as much as its load demands, and the follower asks only for as much as arrives in a set time.

pub(crate) mod changes;
pub(crate) mod producers;
pub(crate) mod pull;
pub(crate) mod source;

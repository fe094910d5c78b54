//! Limits of the native protocol: the number of elements in a list, and the length of a string. Owns the numbers and
//! the relations between them. Never enforces them: the reader does. Any core.
//!
//! A count is refused if it exceeds its limit, or if the elements cannot fit in the remaining bytes. Both happen before
//! memory is allocated. The limits are therefore generous: they bound the work that a peer can request, not the memory.

/// Longest string on the wire, in bytes. Its length is a `u16`.
pub const STRING_BYTES_MAX: usize = u16::MAX as usize;
/// Longest text for people, in bytes. The sender cuts a longer one at a character boundary.
pub const TEXT_BYTES_MAX: usize = 4096;
/// Longest text of a mirror's problem, in bytes. It is short because the metadata stores it.
pub const MIRROR_PROBLEM_BYTES_MAX: usize = 400;
/// Topics named in one request or response.
pub const TOPICS_MAX: usize = 262_144;
/// Partitions named in one request, one response, or one topic of a metadata response.
pub const PARTITIONS_MAX: usize = 278_528;
/// Nodes of a cluster in a metadata response.
pub const NODES_MAX: usize = 4096;
/// Shards of one node.
pub const SHARDS_MAX: usize = 4096;
/// Configurations of one topic.
pub const CONFIGS_MAX: usize = 1024;
/// Bytes of record batches after which a broker adds no more batches to a fetch response. One whole batch may exceed
/// the limit, since the first batch of a fetch is always sent.
pub const FETCH_BYTES_MAX: usize = 48 * 1024 * 1024;

const _: () = assert!(TEXT_BYTES_MAX <= STRING_BYTES_MAX);

//! The division of a shard's memory among its connections. Values only: `shard/memory.rs` grants the memory.

use ouzel_protocol::native::FRAME_BYTES_MAX;

use crate::limits;

/// Memory for request bodies up to a certain size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyBudget {
    /// Bytes of all grants together.
    pub(crate) total_bytes: usize,
    /// Bytes of the largest grant.
    pub(crate) grant_bytes_max: usize,
}

/// Memory of one shard's connections, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionBudget {
    /// Memory for everything below and the log's chunks together.
    pub(crate) shared_bytes: usize,
    /// Bodies of requests without a response yet, by the size of a grant, the smallest first.
    pub(crate) bodies: [BodyBudget; 4],
    /// Records that were read from disk or are held from the tail, for responses that are not sent yet.
    pub(crate) record_bytes: usize,
    /// The same for small responses, while `record_bytes` is used up.
    pub(crate) small_record_bytes: usize,
    /// The same for clients that have taken few bytes so far.
    pub(crate) new_reader_record_bytes: usize,
    /// Responses without records that are not sent yet.
    pub(crate) response_bytes: usize,
    /// Fetch sessions. If this is used up, clients get no session.
    pub(crate) session_bytes: usize,
    /// Chunks that the cache has dropped and unsent responses still hold. Beyond this limit, clients that take no
    /// responses are closed.
    pub(crate) held_bytes: usize,
    /// Largest frame that is accepted. It must fit into the budget, or it would wait for ever.
    pub(crate) frame_bytes_max: usize,
}

impl ConnectionBudget {
    /// Divides a shard's memory, in 64ths:
    /// - 9 are reserved for fixed uses: receive buffers, journal images, indexes, connections.
    /// - Requests, responses and fetch sessions use at most 28 of the other 55, and only as many as they need.
    /// - The log's chunks use the rest.
    pub(crate) fn new(shard_bytes: usize) -> Self {
        let part = shard_bytes / 64;
        let [small, medium, large] = limits::BODY_GRANTS_BYTES;
        let of = |parts: usize, grant_bytes_max: usize| {
            let total_bytes = parts * part;
            BodyBudget { total_bytes, grant_bytes_max: grant_bytes_max.min(total_bytes / 2) }
        };
        let largest = BodyBudget { total_bytes: 17 * part, grant_bytes_max: 17 * part };
        Self {
            shared_bytes: 55 * part,
            bodies: [of(1, small), of(1, medium), of(2, large), largest],
            record_bytes: 3 * part - part / 2,
            small_record_bytes: part / 2,
            new_reader_record_bytes: part,
            response_bytes: part,
            session_bytes: 2 * part,
            held_bytes: 4 * part,
            frame_bytes_max: largest.grant_bytes_max.min(FRAME_BYTES_MAX),
        }
    }
}

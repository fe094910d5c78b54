//! Computes how much of a shard's memory its connections may use for request bodies, responses and fetch sessions.
//! `shard/connection_memory.rs` and `shard/record_memory.rs` enforce these sizes.

use ouzel_protocol::kafka::limits::FRAME_BYTES_MAX;
use ouzel_protocol::limits::BATCH_BYTES_MAX;

use crate::limits;

/// Memory for request bodies up to a certain size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyBudget {
    /// Bytes of all grants of one principal.
    pub(crate) total_bytes: usize,
    /// Further bytes for the other principals.
    pub(crate) reserve_bytes: usize,
    /// Bytes of the largest grant.
    pub(crate) grant_bytes_max: usize,
}

/// Memory of one shard's connections, in bytes. Records, responses and sessions have the sizes for one principal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectionBudget {
    /// A 64th of the shard's memory.
    pub(crate) part_bytes: usize,
    /// Memory for everything below and the log's chunks together.
    pub(crate) shared_bytes: usize,
    /// Bodies of requests without a response yet, by the size of a grant, the smallest first.
    pub(crate) bodies: [BodyBudget; 4],
    /// Records that were read from disk or are held from the tail, for responses that are not sent yet.
    pub(crate) record_bytes: usize,
    /// Each of two reserves for records that slow readers cannot use: one for fast readers, and one for new ones.
    pub(crate) reserved_record_bytes: usize,
    /// The reserve for small responses.
    pub(crate) small_record_bytes: usize,
    /// Responses without records that are not sent yet.
    pub(crate) response_bytes: usize,
    /// Fetch sessions. If this is used up, clients get no session.
    pub(crate) session_bytes: usize,
    /// Memory that the node lends to all shards together, for bodies beyond their largest grant (`node_pools.rs`).
    pub(crate) pool_bytes: usize,
    /// Memory that the node lends for large batches that are read from disk (`shard/large_reads.rs`). A batch that is
    /// even larger takes all of it.
    pub(crate) read_pool_bytes: usize,
    /// Largest frame that is accepted. It must fit into the largest grant and the pool, or it would wait for ever.
    pub(crate) frame_bytes_max: usize,
}

impl ConnectionBudget {
    /// Memory with which a node of any number of shards accepts the largest frame of Kafka.
    pub(crate) const NODE_BYTES_FOR_ALL_FRAMES: usize = 384 * 1024 * 1024;

    /// Divides a shard's memory, in 64ths:
    /// - 9 are reserved for fixed uses: receive buffers, journal images, indexes, connections.
    /// - Requests, responses and fetch sessions use at most 44.5 of the other 55, and only as many as they need. While
    ///   one principal holds those, the others have a reserve of about 15.
    /// - The log's chunks use the rest.
    pub(crate) fn new(shard_bytes: usize) -> Self {
        let part = shard_bytes / 64;
        let [small, medium, large] = limits::BODY_GRANTS_BYTES;
        let of = |parts: usize, grant_bytes_max: usize| {
            let total_bytes = parts * part;
            BodyBudget {
                total_bytes,
                reserve_bytes: total_bytes / 2,
                grant_bytes_max: grant_bytes_max.min(total_bytes / 2),
            }
        };
        let largest = BodyBudget { total_bytes: 17 * part, reserve_bytes: 2 * part, grant_bytes_max: 17 * part };
        Self {
            part_bytes: part,
            shared_bytes: 55 * part,
            bodies: [of(1, small), of(1, medium), of(2, large), largest],
            record_bytes: 14 * part,
            reserved_record_bytes: 3 * part,
            small_record_bytes: part / 2,
            response_bytes: part,
            session_bytes: 2 * part,
            pool_bytes: 0,
            read_pool_bytes: 8 * part,
            frame_bytes_max: largest.grant_bytes_max.min(FRAME_BYTES_MAX),
        }
    }

    /// Returns the budget as one of this many equal shards. A frame may be as large as their largest grants together.
    pub(crate) fn among(self, shards: u16) -> Self {
        let own_bytes = self.grant_bytes_max();
        // The pool has room for the largest batch and for the same batch in another codec. On a large node, it grows
        // with the shards.
        let wanted_bytes = (2 * BATCH_BYTES_MAX).max(own_bytes / 4 * usize::from(shards));
        let pool_bytes = wanted_bytes.min(own_bytes * usize::from(shards - 1));
        let read_pool_bytes = self.read_pool_bytes * usize::from(shards);
        Self { pool_bytes, read_pool_bytes, frame_bytes_max: (own_bytes + pool_bytes).min(FRAME_BYTES_MAX), ..self }
    }

    /// Returns the size of the largest body that needs no loan from the pool.
    pub(crate) fn grant_bytes_max(&self) -> usize {
        let [.., largest] = self.bodies;
        largest.grant_bytes_max
    }

    /// Returns the memory for several large bodies of one principal. This shard's part of the node's state takes
    /// memory from them, down to 4 parts.
    pub(crate) fn concurrent_body_bytes(&self, state_bytes: usize) -> usize {
        self.grant_bytes_max().saturating_sub(state_bytes).max(4 * self.part_bytes)
    }

    /// Returns whether an idle node has memory for a body and for a batch that replaces one of its batches.
    pub(crate) fn can_hold_both(&self, body_bytes: usize, batch_bytes: usize) -> bool {
        let loan_bytes = (body_bytes + batch_bytes).saturating_sub(self.grant_bytes_max());
        loan_bytes == 0 || loan_bytes.max(batch_bytes) <= self.pool_bytes
    }

    /// Returns the memory for a produce request above the limit, which is kept without its batches.
    pub(crate) fn outline_bytes_max(&self) -> usize {
        let [.., large, _] = self.bodies;
        large.grant_bytes_max
    }
}

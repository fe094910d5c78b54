//! Counts a new connection against its holder's limits, and evicts another connection if `net/connection_table.rs`
//! decides to make room for it.
//!
//! On a node with a token, the holder is only known after authentication. Until then, the connection only counts
//! against the limit for unauthenticated connections.

use std::cell::Cell;
use std::net::IpAddr;

use ouzel_protocol::holders::Holder;
use ouzel_runtime::Socket;

use crate::net::connection_table::{ConnectionId, TooManyConnections};
use crate::net::unauthenticated_connections::HandshakePermit;
use crate::shard::state::ShardState;

/// The admission of a connection whose holder follows from its authentication.
pub(crate) struct Admission {
    pub(super) id: ConnectionId,
    pub(super) socket: Socket,
    pub(super) handshake_permit: Cell<Option<HandshakePermit>>,
}

impl Admission {
    /// Takes the connection out of the unauthenticated ones, and charges it to a holder. Closes it if that holder has
    /// too many.
    pub(super) fn complete(&self, state: &ShardState, holder: &Holder) {
        self.handshake_permit.take();
        if !admit(state, self.id, holder) {
            self.socket.shutdown();
            evict(state, self.id);
        }
    }
}

/// Charges a connection to a holder. Returns false if the caller has to close it.
pub(super) fn admit(state: &ShardState, id: ConnectionId, holder: &Holder) -> bool {
    let limits = &state.connection_limits;
    let node_max = limits.count_max();
    let admitted = limits.table().admit(id, holder, node_max, limits.settings.count_per_source_max);
    match admitted {
        Ok(None) => {}
        Ok(Some(evicted)) => {
            state.metrics.connection_refused();
            evict(state, evicted);
        }
        Err(limit) => note_refusal(state, id.source, holder, limit),
    }
    admitted.is_ok()
}

/// Counts a refused connection, and logs it unless there were many.
pub(super) fn note_refusal(state: &ShardState, source: IpAddr, holder: &Holder, limit: TooManyConnections) {
    state.metrics.connection_refused();
    if state.lines.refused.admits(state.shard.now()) {
        let of_node = state.connection_limits.table().holdings().total();
        let descriptors = state.connection_limits.client_descriptors();
        tracing::warn!(
            shard = state.index.0, %source, %holder, node_connections = of_node, fd_budget = descriptors,
            "a connection was refused: too many connections; {limit}"
        );
    }
}

/// Asks the shard that serves a connection to close it.
fn evict(state: &ShardState, id: ConnectionId) {
    let queue = state.connection_limits.table().eviction_queue(id);
    drop(state.shard.spawn(async move {
        // A shard that has ended has no connections.
        let _ = queue.send_wait(id).await;
    }));
}

//! Charges a connection to its holder, and closes the connection that `connection_table.rs` chooses. A node with a
//! token does so after the authentication. Until then, only the limit of unauthenticated connections applies. Lives on
//! its shard.

use std::cell::Cell;
use std::net::IpAddr;
use std::rc::Rc;

use ouzel_protocol::MetadataVersion;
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
    pub(super) fn complete(&self, state: &Rc<ShardState>, holder: &Holder) {
        self.handshake_permit.take();
        if !admit(state, self.id, holder) {
            self.socket.shutdown();
            evict(state, self.id);
        }
    }
}

/// Charges a connection to a holder. Returns false if the caller has to close it.
pub(super) fn admit(state: &Rc<ShardState>, id: ConnectionId, holder: &Holder) -> bool {
    let node_max = state.connection_count_max();
    let admitted = state.connection_table().admit(id, holder, node_max, state.limits.count_per_source_max);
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
        let of_node = state.connection_table().holdings().total();
        let descriptors = state.descriptors.get().client_connections;
        tracing::warn!(
            shard = state.index.0, %source, %holder, node_connections = of_node, fd_budget = descriptors,
            "a connection was refused: too many connections; {limit}"
        );
    }
}

/// Closes a connection of any shard soon.
fn evict(state: &Rc<ShardState>, id: ConnectionId) {
    let here = Rc::clone(state);
    drop(state.shard.spawn(async move {
        let close = async move |there: Rc<ShardState>| {
            if let Some(evict) = there.evict_connection.get() {
                evict(id);
            }
        };
        // A shard that has ended has no connections.
        let _ = here.link(id.shard).requests.call(MetadataVersion(0), close).await;
    }));
}

//! The connections of one shard: refuses those beyond the limits, and closes those whose clients are too slow
//! (`watch.rs`) or have no valid login (`gate.rs`). Lives on every shard.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use ouzel_runtime::Socket;
use ouzel_runtime::sync::Notify;

use crate::connection::Connection;
use crate::connection::count::{ConnectionCount, TooManyConnections};
use crate::limits;
use crate::lobby::{Lobby, Seat};
use crate::security::node_security::SecurityMode;
use crate::shard::state::ShardState;
use crate::wire_protocol::WireProtocol;

/// The open connections of one shard, with their limits.
pub(crate) struct Connections {
    state: Rc<ShardState>,
    count: ConnectionCount,
    /// Connections by an id of this shard. `None` until a connection is served.
    open: RefCell<BTreeMap<u64, Option<Rc<Connection>>>>,
    next_id: Cell<u64>,
    changed: Notify,
    lobby: Rc<Lobby>,
}

impl Connections {
    /// Creates an empty list.
    pub(crate) fn new(state: &Rc<ShardState>) -> Self {
        Self {
            state: Rc::clone(state),
            count: ConnectionCount::new(Arc::clone(&state.node_connection_count), state.limits),
            open: RefCell::default(),
            next_id: Cell::new(0),
            changed: Notify::new(),
            lobby: Rc::default(),
        }
    }

    /// Counts a connection until the guard is dropped. Returns `None` if there are too many.
    pub(crate) fn open(self: &Rc<Self>, source: IpAddr, protocol: WireProtocol) -> Option<ConnectionGuard> {
        let state = &self.state;
        let descriptors = state.descriptors.get().client_connections;
        if let Err(TooManyConnections { of_node, of_source }) = self.count.enter(source, descriptors) {
            state.metrics.connection_refused();
            if state.lines.refused.admits(state.shard.now()) {
                let shard = state.index.0;
                tracing::warn!(
                    shard, %source, of_node, of_source, descriptors,
                    "a connection was refused: there are too many. If of_node has reached descriptors, raise the \
                     limit of open files; otherwise connections.max or connections.per.source.max"
                );
            }
            return None;
        }
        state.metrics.connection_opened(protocol);
        let id = self.next_id.replace(self.next_id.get() + 1);
        self.open.borrow_mut().insert(id, None);
        Some(ConnectionGuard { connections: Rc::clone(self), id, source, protocol })
    }

    /// Seats a new connection in the lobby, if the node has logins. Strangers get at most half of all connections.
    pub(crate) fn seat(&self, socket: &Socket) -> Option<Seat> {
        let state = &self.state;
        let of_node = state.limits.count_max.min(state.descriptors.get().client_connections) / 2;
        let count_max = (of_node / state.links.len()).min(limits::LOBBY_COUNT_MAX);
        (state.security.mode() != SecurityMode::Open).then(|| self.lobby.enter(socket, count_max))
    }

    /// Returns the connections that are served now.
    pub(crate) fn all(&self) -> Vec<Rc<Connection>> {
        self.open.borrow().values().flatten().cloned().collect()
    }

    /// Waits until every connection is closed.
    pub(crate) async fn until_none(&self) {
        while !self.open.borrow().is_empty() {
            self.changed.notified().await;
        }
    }
}

/// Counts one connection as open until it is dropped.
pub(crate) struct ConnectionGuard {
    connections: Rc<Connections>,
    id: u64,
    source: IpAddr,
    protocol: WireProtocol,
}

impl ConnectionGuard {
    /// Adds the connection to [`Connections::all`], and counts it for its protocol.
    pub(crate) fn serves(&mut self, connection: &Rc<Connection>) {
        if connection.protocol != self.protocol {
            let metrics = &self.connections.state.metrics;
            metrics.connection_closed(std::mem::replace(&mut self.protocol, connection.protocol));
            metrics.connection_opened(self.protocol);
        }
        self.connections.open.borrow_mut().insert(self.id, Some(Rc::clone(connection)));
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let connection = self.connections.open.borrow_mut().remove(&self.id);
        drop(connection);
        self.connections.count.leave(self.source);
        self.connections.state.metrics.connection_closed(self.protocol);
        self.connections.changed.notify_all();
    }
}

/// Checks all connections periodically until the broker stops.
pub(crate) async fn watchman(connections: Rc<Connections>) {
    let state = &connections.state;
    let limits = state.limits;
    while !state.stopping.is_set() {
        let shortage = state.shortage();
        let pause = if shortage.is_any() { limits.shortage_ms / limits::LOOKS_PER_WAIT } else { limits.look_ms() };
        let due = state.shard.now() + Duration::from_millis(pause.max(1));
        let mut waking: Vec<Pin<Box<dyn Future<Output = ()> + '_>>> = vec![
            Box::pin(state.shard.sleep_until(due)),
            Box::pin(state.stopping.wait()),
            Box::pin(state.access_changed.notified()),
        ];
        if !shortage.is_any() {
            waking.push(Box::pin(state.memory.short.notified()));
            waking.push(Box::pin(state.work.changed.notified()));
        }
        select_all(waking).await;
        state.memory_changed();
        look(&connections).await;
        state.lines.report_left_out(state.index.0, state.shard.now());
    }
}

/// Checks every connection once and closes those that are too slow. Asking the kernel about thousands of connections
/// takes milliseconds, and closing them takes ten times as long. So there is a pause after each slice, unless a
/// connection was just closed: other requests may be waiting for the memory that the next one frees.
async fn look(connections: &Connections) {
    let state = &connections.state;
    let shortage = state.shortage();
    let now = state.shard.now();
    let all = connections.all();
    let pause = limits::looking_pause(all.len());
    let mut slice_ends = now + limits::LOOKING_SLICE;
    let mut has_closed = false;
    for connection in all {
        if state.shard.now() >= slice_ends {
            if std::mem::take(&mut has_closed) || pause.is_zero() {
                state.shard.yield_now().await;
            } else {
                state.shard.sleep(pause).await;
            }
            slice_ends = state.shard.now() + limits::LOOKING_SLICE;
        }
        let progress = || connection.peer_progress();
        let is_asking = connection.is_asking();
        let is_slow = || connection.watch().judge(now, is_asking, &state.limits, shortage, progress);
        if let Some(error) = connection.gate.judge(now, is_asking || connection.is_handling.get()).or_else(is_slow) {
            connection.fail(&error);
            has_closed = true;
        }
    }
}

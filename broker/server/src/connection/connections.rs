//! Tracks the open connections of one shard. It rejects new ones that exceed the limits, and periodically closes those
//! whose clients are too slow (`watch.rs`) or are not validly authenticated (`gate.rs`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{select, select_all};
use ouzel_protocol::holders::Holder;
use ouzel_runtime::sync::Notify;
use ouzel_runtime::{Instant, Socket, pace};

use crate::connection::Connection;
use crate::connection::admission::{self, Admission};
use crate::connection::handler_permits::HandlerPermits;
use crate::connection::transfer::{Direction, Laggard};
use crate::connection::watch::Check;
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::net::connection_table::{ConnectionId, TooManyConnections};
use crate::net::unauthenticated_connections::UnauthenticatedConnections;
use crate::requests::wire_protocol::WireProtocol;
use crate::security::node_security::SecurityMode;
use crate::shard::connection_memory::Shortage;
use crate::shard::state::ShardState;

/// The open connections of one shard, with their limits.
pub(crate) struct Connections {
    state: Rc<ShardState>,
    /// The connections. `None` until a connection is served.
    open: RefCell<BTreeMap<ConnectionId, Option<Rc<Connection>>>>,
    changed: Notify,
    access_changed: Notify,
    unauthenticated: Rc<UnauthenticatedConnections>,
    pub(crate) permits: Rc<HandlerPermits>,
}

impl Connections {
    /// Creates an empty list.
    pub(crate) fn new(state: &Rc<ShardState>) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            open: RefCell::default(),
            changed: Notify::new(),
            access_changed: Notify::new(),
            unauthenticated: Rc::default(),
            permits: Rc::new(HandlerPermits::new()),
        })
    }

    /// Makes the shard check all logins now, because users, ACLs or quotas have changed.
    pub(crate) fn on_access_changed(&self) {
        self.access_changed.notify_one();
    }

    /// Counts a connection until the guard is dropped. Returns `None` if there are too many.
    pub(crate) fn open(self: &Rc<Self>, source: IpAddr, protocol: WireProtocol) -> Option<ConnectionGuard> {
        let state = &self.state;
        let open_max =
            state.connection_limits.client_descriptors().saturating_add(limits::EVICTED_CONNECTION_COUNT_MAX);
        let opened = state.connection_limits.table().open(state.index, source, open_max);
        let Some(id) = opened else {
            admission::note_refusal(state, source, &Holder::address(source), TooManyConnections::OfNode);
            return None;
        };
        if state.security.mode() == SecurityMode::Open && !admission::admit(state, id, &Holder::address(source)) {
            state.connection_limits.table().close(id);
            return None;
        }

        state.metrics.connection_opened(protocol);
        self.open.borrow_mut().insert(id, None);
        Some(ConnectionGuard { connections: Rc::clone(self), id, protocol })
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

    /// Closes a connection. One that is not served yet leaves the list instead, and closes when it is served.
    fn evict(&self, id: ConnectionId) {
        let served = self.open.borrow().get(&id).cloned().flatten();
        match served {
            Some(connection) => connection.fail(&ConnectionError::Evicted(connection.gate.holder())),
            None => drop(self.open.borrow_mut().remove(&id)),
        }
    }
}

/// Counts one connection as open until it is dropped.
pub(crate) struct ConnectionGuard {
    connections: Rc<Connections>,
    id: ConnectionId,
    protocol: WireProtocol,
}

impl ConnectionGuard {
    /// Counts the connection as unauthenticated, if the node requires authentication. Such connections get half of the
    /// free descriptors, because a connection that loses its entry needs a moment to close.
    pub(crate) fn handshake_permit(&self, socket: &Socket) -> Option<Admission> {
        let Connections { state, unauthenticated, .. } = &*self.connections;
        if state.security.mode() == SecurityMode::Open {
            return None;
        }

        let admitted = state.connection_limits.table().holdings().total() as usize;
        let free = state.connection_limits.client_descriptors().saturating_sub(admitted);
        unauthenticated.limit_source(self.id.source, state.connection_limits.settings.count_per_source_max);
        let handshake_permit =
            unauthenticated.enter(socket, (free / 2 / state.links.len()).min(limits::UNAUTHENTICATED_COUNT_MAX));
        Some(Admission { id: self.id, socket: socket.clone(), handshake_permit: Cell::new(Some(handshake_permit)) })
    }

    /// Adds the connection to [`Connections::all`], and counts it for its protocol.
    pub(crate) fn serves(&mut self, connection: &Rc<Connection>) {
        if connection.protocol != self.protocol {
            let metrics = &self.connections.state.metrics;
            metrics.connection_closed(std::mem::replace(&mut self.protocol, connection.protocol));
            metrics.connection_opened(self.protocol);
        }
        if self.connections.open.borrow_mut().insert(self.id, Some(Rc::clone(connection))).is_none() {
            // The connection was evicted before it was served.
            self.connections.evict(self.id);
        }
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let connection = self.connections.open.borrow_mut().remove(&self.id);
        drop(connection);
        self.connections.state.connection_limits.table().close(self.id);
        self.connections.state.metrics.connection_closed(self.protocol);
        self.connections.changed.notify_all();
    }
}

/// Opens this shard's queue for evictions, and returns the task that closes the connections in it. Any shard may evict
/// a connection, so call this before the node accepts clients.
pub(crate) fn serve_evictions(connections: Rc<Connections>) -> impl Future<Output = ()> {
    let state = &connections.state;
    let (queue, mut inbox) = state.shard.mailbox(limits::EVICTION_QUEUE_COUNT_MAX);
    state.connection_limits.table().set_eviction_queue(state.index, queue);

    async move {
        while let Some(id) = inbox.recv().await {
            connections.evict(id);
            pace().await;
        }
    }
}

/// Checks all connections periodically until the broker stops.
pub(crate) async fn watchman(connections: Rc<Connections>) {
    let state = &connections.state;
    let limits = state.connection_limits.settings;
    state.shard.spawn(follow_codecs(Rc::clone(state)));
    let mut were_fetches_waiting = false;
    while !state.stopping.is_set() {
        let shortage = state.memory.shortage();
        let pause = if shortage.is_any() { limits.shortage_ms / limits::LOOKS_PER_WAIT } else { limits.look_ms() };
        let due = state.shard.now() + Duration::from_millis(pause.max(1));
        let mut waking: Vec<Pin<Box<dyn Future<Output = ()> + '_>>> = vec![
            Box::pin(state.shard.sleep_until(due)),
            Box::pin(state.stopping.wait()),
            Box::pin(connections.access_changed.notified()),
        ];
        if !shortage.is_any() {
            waking.push(Box::pin(state.memory.connections.short.notified()));
            waking.push(Box::pin(state.memory.records.short.notified()));
            waking.push(Box::pin(state.memory.work.changed.notified()));
        }
        select_all(waking).await;
        state.codecs().trim();
        state.memory_changed();
        look(&connections).await;
        state.lines.report_left_out(state.index.0, state.shard.now());

        let are_fetches_waiting = state.memory.records.waits.is_sustained();
        if are_fetches_waiting != were_fetches_waiting {
            log_fetch_waits(state, are_fetches_waiting);
        }
        were_fetches_waiting = are_fetches_waiting;
    }
}

fn log_fetch_waits(state: &ShardState, are_waiting: bool) {
    let shard = state.index.0;
    if are_waiting {
        tracing::warn!(
            shard,
            held_bytes = state.memory.records.used_bytes(None),
            "fetches are waiting for memory, because slow consumers have not read their responses yet; raise \
             memory.bytes.max if this persists"
        );
    } else {
        tracing::info!(shard, "fetches are no longer waiting for memory");
    }
}

/// Shrinks the cache of records as soon as a codec of any shard takes much memory, until the broker stops.
async fn follow_codecs(state: Rc<ShardState>) {
    while !state.stopping.is_set() {
        let growth = state.codecs().memory().growth();
        state.memory_changed();
        select(growth, Box::pin(state.stopping.wait())).await;
    }
}

/// Checks every connection once and closes those that are too slow. Asking the kernel about thousands of connections
/// takes milliseconds, and closing them takes ten times as long. So there is a pause after each slice, unless a
/// connection was just closed: other requests may be waiting for the memory that the next one frees.
async fn look(connections: &Connections) {
    let state = &connections.state;
    // The shortage of an account is read once, so that all of its slow clients are ranked together.
    let mut shortages = BTreeMap::new();
    let now = state.shard.now();
    let all = connections.all();
    let mut laggards = Vec::new();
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
        let account = connection.gate.account();
        let shortage = *shortages.entry(account).or_insert_with(|| state.memory.shortage_of(Some(account)));
        match check(&connection, now, shortage) {
            Ok(None) => {}
            Ok(Some(laggard)) => laggards.push((laggard, connection)),
            Err(error) => {
                connection.fail(&error);
                has_closed = true;
            }
        }
    }
    close_laggards(state, laggards).await;
}

/// Checks one connection's authentication and progress, as [`Watch::check`](super::watch::Watch::check) describes.
fn check(connection: &Connection, now: Instant, shortage: Shortage) -> Result<Option<Laggard>, ConnectionError> {
    let is_asking = connection.is_asking();
    if let Some(error) = connection.gate.judge(now, is_asking || connection.is_handling.get()) {
        return Err(error);
    }

    let limits = &connection.state.connection_limits.settings;
    let check = Check { now, limits, shortage, is_asking, queued_bytes: connection.responses.waiting_bytes() };
    connection.watch().check(check, || connection.peer_progress())
}

/// Closes the clients that hold the most memory and move the slowest, until nobody waits for that memory any more.
/// We cannot tell in advance how much that takes, so each round frees a quarter of what the laggards hold.
async fn close_laggards(state: &ShardState, mut laggards: Vec<(Laggard, Rc<Connection>)>) {
    laggards.sort_unstable_by_key(|(laggard, _)| *laggard);
    while !laggards.is_empty() {
        let wanted_bytes = laggards.iter().map(|(laggard, _)| laggard.held_bytes).sum::<u64>() / 4;
        let mut freed_bytes = 0;
        while freed_bytes <= wanted_bytes
            && let Some((_, connection)) = laggards.pop()
        {
            // The shortage may be over by now, or the client may have caught up.
            let shortage = state.memory.shortage_of(Some(connection.gate.account()));
            if let Ok(Some(laggard)) = check(&connection, state.shard.now(), shortage) {
                close_laggard(&connection, laggard.direction);
                freed_bytes += laggard.held_bytes;
            }
            pace().await;
        }
        state.shard.sleep(limits::CLOSING_PAUSE).await;
    }
}

fn close_laggard(connection: &Connection, direction: Direction) {
    let reason = match direction {
        Direction::Request => "the client is sending a request too slowly while other connections wait for memory",
        Direction::Response => {
            connection.state.memory.records.waits.note_closed_reader();
            "the client is reading responses too slowly while other connections wait for memory"
        }
    };
    connection.state.metrics.slow_connection_closed();
    connection.fail(&ConnectionError::Slow(reason));
}

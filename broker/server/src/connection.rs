//! The parts of a client connection that both protocols share: reading request bodies, limiting the requests in flight,
//! and sending responses. The request loops themselves are in `api/native.rs` and `api/kafka.rs`. A connection stays on
//! the shard that accepted it.
//!
//! Memory is reserved before a body is read, which gives us backpressure: a connection stops reading while it has too
//! many requests or bytes in flight, or while the shard has no memory for the next body. An error closes only that
//! connection, and is logged at most once.

pub(crate) mod admission;
pub(crate) mod advertised_host;
pub(crate) mod advertised_nodes;
mod backlog;
pub(crate) mod connections;
pub(crate) mod frame_reader;
pub(crate) mod gate;
pub(crate) mod handler_permits;
pub(crate) mod opening;
mod read_coalescing;
pub(crate) mod records_permit;
pub(crate) mod request;
pub(crate) mod response_queue;
mod response_window;
pub(crate) mod throttle;
pub(crate) mod transactional_ids;
mod transfer;
pub(crate) mod watch;
pub(crate) mod work_queue;

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{Either, select};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::{FrameHeader, error_frame};
use ouzel_runtime::sync::{Event, Permit, Semaphore};
use ouzel_runtime::{Instant, PeerProgress, TaskHandle, counting, interruptible, pace};

use crate::connection::frame_reader::FrameReader;
use crate::connection::gate::Gate;
use crate::connection::handler_permits::HandlerPermits;
use crate::connection::read_coalescing::{Arrival, ReadCoalescing};
use crate::connection::request::{BodyPermits, ReceivedRequest, RequestResources};
use crate::connection::response_queue::ResponseQueue;
use crate::connection::throttle::Throttle;
use crate::connection::transactional_ids::TransactionalIds;
use crate::connection::watch::{ReceiveState, Watch};
use crate::limits;
use crate::net::addresses::{BoundListener, unmapped};
use crate::net::connection_error::ConnectionError;
use crate::net::transport::Transport;
use crate::requests::paced::pace_bytes;
use crate::requests::partition_requests::ResumePoint;
use crate::requests::wire_protocol::WireProtocol;
use crate::shard::connection_memory::BodyGrant;
use crate::shard::meter::Meter;
use crate::shard::state::ShardState;
use crate::shard::work_memory::{OverBudget, WorkGrant};

/// State that the tasks of one connection share.
pub(crate) struct Connection {
    /// The shard that serves the connection.
    pub(crate) state: Rc<ShardState>,
    /// The permits that this connection shares with the others on its shard.
    pub(crate) permits: Rc<HandlerPermits>,
    /// Address of the client.
    pub(crate) peer: SocketAddr,
    /// The listener that accepted the connection, as an index of the node's listeners.
    came_by: usize,
    /// The protocol that the client speaks.
    pub(crate) protocol: WireProtocol,
    /// Time at which the connection was accepted.
    pub(crate) opened: Instant,
    /// Name that a native client gave in its Hello. Empty before that.
    pub(crate) client: OnceCell<String>,
    /// Bytes of requests.
    pub(crate) received: Cell<Meter>,
    pub(crate) responses: ResponseQueue,
    /// Set when no client waits for responses any more. Long polls end then.
    pub(crate) ended: Event,
    /// Set when no response can be sent any more.
    closed: Event,
    /// Bytes of records in responses that are not sent yet.
    response_bytes: Semaphore,
    /// One permit. The only fetch of this connection that waits in the shard's queue for memory holds it.
    response_turn: Semaphore,
    /// Set while the reader handles a request itself, in its own slot.
    pub(crate) is_handling: Cell<bool>,
    /// Whether the last fetch read from disk.
    pub(crate) reads_disk: Cell<bool>,
    /// The bytes of records that the next fetch will probably return, which is as many as the last one did. `None` if
    /// there has been no fetch, or this guess has just proved too low.
    pub(crate) expected_fetch_bytes: Cell<Option<usize>>,
    /// Where the next fetches start, if one of our limits has cut responses short (`partitions/read_order.rs`). A
    /// client may fetch several sets of partitions on one connection, so there is one for each set, the newest last.
    pub(crate) resume_points: RefCell<Vec<ResumePoint>>,
    /// The client's authentication, permissions and quotas.
    pub(crate) gate: Rc<Gate>,
    pub(crate) transactional_ids: TransactionalIds,
    transport: Transport,
    watch: Watch,
    throttle: Throttle,
    coalescing: RefCell<ReadCoalescing>,
    slots: Semaphore,
    bulk_slots: Semaphore,
    body_bytes: Semaphore,
    /// Work of the protocol when the connection ends.
    at_end: OnceCell<Box<dyn Fn()>>,
}

impl Connection {
    /// Creates the state of a connection. `came_by` is the index of its listener.
    pub(crate) fn new(
        state: &Rc<ShardState>,
        permits: Rc<HandlerPermits>,
        transport: &Transport,
        gate: Rc<Gate>,
        came_by: usize,
        protocol: WireProtocol,
    ) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            permits,
            peer: unmapped(transport.socket.peer()),
            came_by,
            protocol,
            opened: state.shard.now(),
            client: OnceCell::new(),
            received: Cell::default(),
            responses: ResponseQueue::default(),
            ended: Event::new(),
            closed: Event::new(),
            response_bytes: Semaphore::new(limits::CONNECTION_RESPONSE_BYTES_MAX),
            response_turn: Semaphore::new(1),
            is_handling: Cell::new(false),
            reads_disk: Cell::new(false),
            expected_fetch_bytes: Cell::new(None),
            resume_points: RefCell::default(),
            gate,
            transactional_ids: TransactionalIds::default(),
            transport: transport.clone(),
            watch: Watch::new(),
            throttle: Throttle::new(),
            coalescing: RefCell::default(),
            slots: Semaphore::new(limits::CONNECTION_REQUEST_COUNT_MAX),
            bulk_slots: Semaphore::new(limits::CONNECTION_BULK_COUNT_MAX),
            body_bytes: Semaphore::new(limits::CONNECTION_REQUEST_BYTES_MAX),
            at_end: OnceCell::new(),
        })
    }

    /// Returns the state for a native client on the same socket. Call it before the first request is read.
    pub(crate) fn to_native(&self) -> Rc<Self> {
        let permits = Rc::clone(&self.permits);
        Self::new(&self.state, permits, &self.transport, Rc::clone(&self.gate), self.came_by, WireProtocol::Native)
    }

    /// Counts the bytes of a request.
    pub(crate) fn count_received(&self, bytes: usize, now: Instant) {
        self.state.metrics.received(self.protocol, bytes);
        self.received.update(|meter| meter.plus(bytes as u64, now));
    }

    /// Starts the task that sends responses. [`Connection::finish`] waits for its end.
    pub(crate) fn start_sending(self: &Rc<Self>) -> TaskHandle {
        let connection = Rc::clone(self);
        self.state.shard.spawn(async move {
            let Self { state, responses, transport, watch, protocol, gate, .. } = &*connection;
            if let Err(error) = responses.send(state, *protocol, transport, watch, gate).await {
                connection.fail(&error);
            }
        })
    }

    /// Ends the connection once its client sends nothing more, or `read` says why it has to end.
    pub(crate) async fn finish(&self, read: Result<(), ConnectionError>, sender: TaskHandle) {
        self.refund_unused();
        match read {
            Ok(()) => {
                // The client may still be reading, so its requests get their responses. Long polls return immediately.
                self.ended.set();
                drop(self.slots.acquire(limits::CONNECTION_REQUEST_COUNT_MAX).await);
                drop(self.bulk_slots.acquire(limits::CONNECTION_BULK_COUNT_MAX).await);
                self.end();
            }
            Err(error @ ConnectionError::QuotaTimeout) => {
                // Earlier requests are stored. Without their responses, the client would repeat them.
                let shard = &self.state.shard;
                let deadline = shard.now() + limits::QUOTA_CLOSE_WAIT_MAX;
                while self.has_taken_slots() && shard.now() < deadline {
                    shard.sleep(limits::QUOTA_CHECK_PAUSE).await;
                }
                self.fail(&error);
            }
            Err(error) => self.fail(&error),
        }
        sender.join().await;
    }

    /// Calls `work` when the connection ends. Only its protocol may do this, once.
    pub(crate) fn at_end(&self, work: impl Fn() + 'static) {
        assert!(self.at_end.set(Box::new(work)).is_ok(), "a connection has one protocol");
    }

    /// Returns the listener that accepted the connection. The client is told the addresses of this listener.
    pub(crate) fn listener(&self) -> &BoundListener {
        &self.state.addresses.listeners[self.came_by]
    }

    pub(crate) fn respond(&self, frame: Vec<u8>, resources: RequestResources) {
        let resources = resources.with_response(&self.state, frame.len());
        self.responses.push(|out| {
            out.push(Bytes::from(frame));
            resources
        });
    }

    /// Queues a response without records. `write` appends it to the bytes that are sent together.
    pub(crate) fn respond_with(&self, resources: RequestResources, write: impl FnOnce(&mut Vec<u8>)) {
        self.responses.push(|out| {
            let before = out.len();
            out.write(write);
            resources.with_response(&self.state, out.len() - before)
        });
    }

    pub(crate) fn refuse(&self, header: &FrameHeader, error: ErrorCode, message: &str, resources: RequestResources) {
        self.respond(error_frame(header.api, header.correlation, error, message), resources);
    }

    /// Refuses a native request that needs too much memory.
    pub(crate) fn refuse_over_budget(&self, header: &FrameHeader, error: OverBudget, resources: RequestResources) {
        self.log_over_budget(&header.api, error);
        self.refuse(header, ErrorCode::PolicyViolation, &error.to_string(), resources);
    }

    /// Logs that a request of `api` is refused, within the limits of [`LogLimit`](crate::log_limit::LogLimit).
    pub(crate) fn log_over_budget(&self, api: &dyn fmt::Debug, error: OverBudget) {
        if self.state.lines.over_budget.admits(self.state.shard.now()) {
            tracing::warn!(shard = self.state.index.0, peer = %self.peer, ?api, %error, "a request was refused");
        }
    }

    /// Charges the calling task to the client's account, and ranks it as [`ResponseQueue::rank_task`] says.
    pub(crate) fn rank_task(&self) {
        self.state.shard.charge_to(self.gate.account());
        self.responses.rank_task(&self.state.shard);
    }

    /// Waits until another request may be in flight. Fails once the connection is closed, so that requests that still
    /// arrive are not handled.
    pub(crate) async fn acquire_slot(&self) -> Result<Permit, ConnectionError> {
        self.refund_unused();
        self.rank_task();
        pace().await;
        let slot = self.slots.acquire(1).await;
        if self.closed.is_set() { Err(ConnectionError::Closed) } else { Ok(slot) }
    }

    /// Frees the slot of a dispatched produce request with `bytes` of batches, if it can have a bulk slot instead.
    pub(crate) fn move_to_bulk(&self, resources: &mut RequestResources, bytes: usize) {
        if bytes >= limits::BULK_BYTES_MIN
            && let Some(slot) = self.bulk_slots.try_acquire(1)
        {
            resources._slot = slot;
        }
    }

    /// Delays the next read from the socket if this producer's requests are worth coalescing (`read_coalescing.rs`).
    /// Call it for each produce request, with the size of its batches and the number of earlier ones in flight.
    pub(crate) fn coalesce_reads(&self, received: Instant, bytes: usize, in_flight_count: u32) {
        let next_read = self.coalescing.borrow_mut().on_request(Arrival { at: received, bytes, in_flight_count });
        self.transport.socket.pause_receiving(next_read);
        if next_read.is_some() {
            self.state.metrics.coalesced();
        }
    }

    pub(crate) fn watch(&self) -> &Watch {
        &self.watch
    }

    /// Returns the number of requests without a response yet. The reader itself holds one more slot.
    pub(crate) fn request_in_flight_count(&self) -> usize {
        let bulk_count = limits::CONNECTION_BULK_COUNT_MAX - self.bulk_slots.available();
        limits::CONNECTION_REQUEST_COUNT_MAX.saturating_sub(self.slots.available() + 1) + bulk_count
    }

    /// Returns whether any request of this connection has no response yet.
    pub(crate) fn is_asking(&self) -> bool {
        self.request_in_flight_count() > 0
    }

    /// Returns how much the client has sent and acknowledged, as the kernel counts it. All zero if the connection is
    /// gone.
    pub(crate) fn peer_progress(&self) -> PeerProgress {
        self.transport.peer_progress().unwrap_or_default()
    }

    /// Closes the connection immediately, because the broker is stopping.
    pub(crate) fn shut(&self) {
        self.transport.socket.shutdown();
    }

    /// Waits for a resource of the shard, such as memory, unless the connection is closed meanwhile. The request of a
    /// client that is gone must not wait in line before others.
    pub(crate) async fn unless_closed<T>(&self, waiting: impl Future<Output = T>) -> Result<T, ConnectionError> {
        match select(pin!(waiting), pin!(self.closed.wait())).await {
            Either::Left((output, _)) => Ok(output),
            Either::Right(_) => Err(ConnectionError::Closed),
        }
    }

    /// Runs the work of a request, and interrupts its computations once the connection is closed, its authentication is
    /// revoked or its client has left (rule T6). The work must be cancel-safe where it paces or offloads, and nowhere
    /// else.
    pub(crate) async fn while_open<F: Future>(&self, work: Pin<&mut F>) -> Result<F::Output, ConnectionError> {
        interruptible(work, pin!(self.abandoned(true))).await
    }

    /// Dispatches a produce request as [`while_open`](Self::while_open) does. A producer with `acks` 0 may leave.
    pub(crate) async fn while_producing(
        &self,
        acks: i8,
        dispatch: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<(), ConnectionError> {
        interruptible(dispatch, pin!(self.abandoned(acks != 0))).await
    }

    /// Waits until a request has lost its client. The reader is busy meanwhile, so only the kernel sees the client
    /// leave.
    async fn abandoned(&self, has_response: bool) -> ConnectionError {
        let shard = &self.state.shard;
        let patient_until = shard.now() + limits::HALF_CLOSED_WORK_MAX;
        while !self.closed.is_set() {
            shard.sleep(limits::ABANDONED_CHECK_PAUSE).await;
            if let Err(error) = self.gate.check_login() {
                return error;
            }
            if has_response && shard.now() >= patient_until && self.peer_progress().is_closing {
                break;
            }
        }
        ConnectionError::Closed
    }

    /// Takes the memory for a copy of `bytes` that have already arrived, unless that would mean waiting.
    pub(crate) fn try_reserve_body(&self, bytes: usize) -> Option<BodyPermits> {
        Some(BodyPermits {
            _of_connection: self.body_bytes.try_acquire(bytes)?,
            _of_shard: self.state.memory.connections.try_reserve_body(bytes, bytes)?,
        })
    }

    /// Takes the memory for the next part of a body. `taken` bytes of the body are in memory already.
    async fn body_memory(
        &self,
        frames: &FrameReader,
        taken: usize,
        body_bytes: usize,
    ) -> Result<BodyGrant, ConnectionError> {
        let shard = &self.state.shard;
        let memory = &self.state.memory.connections;
        if let Some(permit) = memory.try_reserve_body(taken + frames.here(), body_bytes) {
            return Ok(permit);
        }
        self.watch.waits_for_memory();
        // All bytes that have arrived count. Most of them may still be in the kernel's buffer.
        let arrived_bytes = || {
            let unread = self.peer_progress().received.saturating_sub(frames.position());
            usize::try_from(unread).unwrap_or(usize::MAX).saturating_add(taken).min(body_bytes)
        };
        let with_more = async {
            let mut pause = Duration::from_millis(limits::ARRIVED_MORE_MS);
            loop {
                if let Some(permit) = memory.try_reserve_body(arrived_bytes(), body_bytes) {
                    return permit;
                }
                shard.sleep(pause).await;
                pause = (4 * pause).min(limits::ARRIVED_MORE_PAUSE_MAX);
            }
        };
        // On the heap, because each connection would otherwise have memory for this rare case.
        let ways = select(Box::pin(with_more), Box::pin(memory.body(arrived_bytes(), body_bytes)));
        let (permit, _) = self.unless_closed(ways).await?.factor_first();
        self.watch.has_memory(shard.now(), frames.position());
        self.state.memory_changed();
        Ok(permit)
    }

    /// Closes the connection immediately, and logs the reason, rate-limited by
    /// [`LogLimit`](crate::log_limit::LogLimit).
    pub(crate) fn fail(&self, error: &ConnectionError) {
        if !self.ended.is_set() {
            self.ended.set();
            let shard = self.state.index.0;
            // It is not an error for a client to disconnect.
            let is_lost =
                matches!(error, ConnectionError::Socket(_) | ConnectionError::Cut { .. } | ConnectionError::Closed);
            if matches!(error, ConnectionError::NoTls | ConnectionError::NoLogin) {
                self.state.security.login_failed(self.peer, &self.gate.authorizer().client_id, "none", None, error);
            } else if is_lost || !self.state.lines.closed.admits(self.state.shard.now()) {
                tracing::debug!(shard, peer = %self.peer, reason = %error, "connection closed");
            } else if matches!(
                error,
                ConnectionError::Idle
                    | ConnectionError::Superseded
                    | ConnectionError::SessionExpired
                    | ConnectionError::CertificateExpired
                    | ConnectionError::Revoked
                    | ConnectionError::CaChanged
            ) {
                tracing::info!(shard, peer = %self.peer, reason = %error, "connection closed");
            } else {
                let client_id = self.client.get().cloned().unwrap_or_else(|| self.gate.authorizer().client_id.clone());
                tracing::warn!(shard, peer = %self.peer, ?client_id, reason = %error, "connection closed");
            }
        }
        if matches!(error, ConnectionError::Slow(_)) {
            self.transport.socket.abort();
        }
        self.end();
    }

    fn has_taken_slots(&self) -> bool {
        self.slots.available() < limits::CONNECTION_REQUEST_COUNT_MAX || self.is_asking()
    }

    /// Stops sending responses and closes the socket.
    fn end(&self) {
        self.closed.set();
        if let Some(work) = self.at_end.get() {
            work();
        }
        self.responses.close();
        self.transport.socket.shutdown();
    }
}

/// Reads the body of a frame. Offers it to `try_handle` first, which handles simple requests without a task, if
/// possible where the body is in the receive buffer. That takes no memory, and the body leaves the buffer before the
/// next frame is read. Returns the request with its body if it needs more than that.
pub(crate) async fn read_request<H>(
    connection: &Connection,
    frames: &mut FrameReader,
    mut request: ReceivedRequest<H>,
    body_bytes: usize,
    try_handle: impl Fn(ReceivedRequest<H>, &[u8]) -> Result<Option<ReceivedRequest<H>>, ConnectionError>,
) -> Result<Option<(ReceivedRequest<H>, Bytes)>, ConnectionError> {
    let mut is_offered = false;
    if let Some(body) = frames.whole(body_bytes) {
        let Some(left) = try_handle(request, body)? else {
            frames.consume(body_bytes);
            return Ok(None);
        };
        (request, is_offered) = (left, true);
        // A request must not hold work memory while it waits for other memory.
        request.resources.work = WorkGrant::default();
    }
    let (body, permits) = read_body(connection, frames, body_bytes).await?;
    request.resources.body = Some(permits);
    request.received = connection.state.shard.now();
    if !is_offered {
        let Some(left) = try_handle(request, &body)? else {
            connection.state.memory.spare_bodies.give_back(body);
            return Ok(None);
        };
        request = left;
        request.resources.work = WorkGrant::default();
        pace_bytes(body_bytes).await;
    }
    Ok(Some((request, body.freeze())))
}

/// Reads the body of a frame into memory that is granted as the body arrives (`shard/connection_memory.rs`), so that a
/// header alone costs nothing. If plenty of memory is free, a client that has just sent a large frame gets all the
/// memory for its next one up front, which saves copying that frame as it grows.
pub(crate) async fn read_body(
    connection: &Connection,
    frames: &mut FrameReader,
    body_bytes: usize,
) -> Result<(BytesMut, BodyPermits), ConnectionError> {
    let state = &connection.state;
    let watch = &connection.watch;
    let of_connection_bytes = body_bytes.min(limits::CONNECTION_REQUEST_BYTES_MAX);
    watch.frame(state.shard.now(), frames.position(), body_bytes);
    if frames.is_steady()
        && let Some(of_shard) = state.memory.connections.whole_body(body_bytes)
        && let Some(of_connection) = connection.body_bytes.try_acquire(of_connection_bytes)
    {
        let body = frames.body(state.memory.spare_bodies.take(body_bytes), body_bytes).await?;
        watch.receiving(ReceiveState::Nothing);
        return Ok((body, BodyPermits { _of_connection: of_connection, _of_shard: of_shard }));
    }
    if body_bytes > 0 && frames.here() == 0 && !frames.begins().await? {
        return Err(ConnectionError::Cut { expected: body_bytes, got: 0 });
    }
    let of_connection = match connection.body_bytes.try_acquire(of_connection_bytes) {
        Some(permit) => permit,
        None => {
            // Earlier requests of this connection must be finished first. That is not the client's fault.
            watch.receiving(ReceiveState::Nothing);
            let permit = connection.unless_closed(connection.body_bytes.acquire(of_connection_bytes)).await?;
            watch.frame(state.shard.now(), frames.position(), body_bytes);
            permit
        }
    };
    let mut of_shard = connection.body_memory(frames, 0, body_bytes).await?;
    let mut body = frames.body(state.memory.spare_bodies.take(of_shard.count()), of_shard.count()).await?;
    while body.len() < body_bytes {
        let granted = connection.body_memory(frames, body.len(), body_bytes).await?;
        let mut larger = state.memory.spare_bodies.take(granted.count());
        larger.extend_from_slice(&body);
        counting::copied(body.len());
        state.memory.spare_bodies.give_back(body);
        of_shard = granted;
        body = frames.body(larger, of_shard.count()).await?;
    }
    watch.receiving(ReceiveState::Nothing);
    Ok((body, BodyPermits { _of_connection: of_connection, _of_shard: of_shard }))
}

//! The resources that a request holds from its arrival until its response is sent, and the timestamps for its metrics.
//! The resources are permits from the connection and from the shard, so dropping a request releases everything that it
//! held.

use std::rc::Rc;

use bytes::Bytes;
use ouzel_protocol::native::FrameHeader;
use ouzel_runtime::sync::Permit;
use ouzel_runtime::{Account, Instant};

use crate::connection::records_permit::RecordsPermit;
use crate::requests::wire_protocol::RequestKind;
use crate::shard::connection_memory::BodyGrant;
use crate::shard::state::ShardState;
use crate::shard::work_memory::WorkGrant;

/// The resources of a request until its response is sent. Dropping this releases all of them.
pub(crate) struct RequestResources {
    /// The request's slot on its connection.
    pub(crate) _slot: Permit,
    in_flight: RequestInFlight,
    /// Permits for the bytes of the body, from the connection and from the shard. Released early if the body is.
    pub(crate) body: Option<BodyPermits>,
    /// The memory for the records of the response.
    pub(crate) records: Option<RecordsPermit>,
    /// The memory in which the request is handled. Later it covers the response without its records.
    pub(crate) work: WorkGrant,
    /// Counts the bytes of a response that are neither records nor covered by `work`.
    _response: Option<ResponseBytes>,
    /// The API of the request, once it is known.
    pub(crate) kind: Option<RequestKind>,
    /// Time at which the first bytes were read.
    pub(crate) started: Instant,
    /// Time at which the last of the request's batches reached its durability level.
    pub(crate) committed: Option<Instant>,
}

impl RequestResources {
    pub(crate) fn new(slot: Permit, state: &Rc<ShardState>, started: Instant) -> Self {
        Self {
            _slot: slot,
            in_flight: RequestInFlight::new(state),
            body: None,
            records: None,
            work: WorkGrant::default(),
            _response: None,
            kind: None,
            started,
            committed: None,
        }
    }

    /// Sets the API of the request. Counts the request the first time.
    pub(crate) fn asks(&mut self, kind: RequestKind) {
        self.in_flight.state.shard.name_turn(kind.name());
        if self.kind.replace(kind).is_none() {
            self.in_flight.state.metrics.taken(kind);
        }
    }

    /// Returns the resources that an encoded response needs until it is sent. It has `bytes` without its records.
    pub(crate) fn with_response(mut self, state: &Rc<ShardState>, bytes: usize) -> Self {
        self._response = Some(ResponseBytes::of(state, self.work.keep(bytes)));
        self
    }

    /// Measures the request. Call it when the kernel has accepted the response at `now`.
    pub(crate) fn responded(&self, now: Instant) {
        if let Some(kind) = self.kind {
            self.in_flight.state.metrics.responded(kind, self.started, self.committed, now);
        }
    }
}

/// Counts one request among the shard's requests in flight until it is dropped.
struct RequestInFlight {
    state: Rc<ShardState>,
    is_counted: bool,
}

impl RequestInFlight {
    /// Counts a request, unless the broker is already stopping: a client that keeps retrying must not delay the stop.
    fn new(state: &Rc<ShardState>) -> Self {
        let is_counted = !state.stopping.is_set();
        if is_counted {
            state.requests_in_flight.begin();
        }
        Self { state: Rc::clone(state), is_counted }
    }
}

impl Drop for RequestInFlight {
    fn drop(&mut self) {
        if self.is_counted {
            self.state.requests_in_flight.end();
        }
    }
}

/// Permits for the memory of a body, from the connection's budget and from the shard's.
pub(crate) struct BodyPermits {
    pub(crate) _of_connection: Permit,
    pub(crate) _of_shard: BodyGrant,
}

/// Bytes of a response without records, counted until it is sent.
struct ResponseBytes {
    state: Rc<ShardState>,
    account: Account,
    bytes: usize,
}

impl ResponseBytes {
    fn of(state: &Rc<ShardState>, bytes: usize) -> Self {
        let account = Account::current();
        state.memory.connections.response_changed(account, 0, bytes);
        Self { state: Rc::clone(state), account, bytes }
    }
}

impl Drop for ResponseBytes {
    fn drop(&mut self) {
        self.state.memory.connections.response_changed(self.account, self.bytes, 0);
    }
}

/// A request whose body is still in the receive buffer, with the header of its protocol.
pub(crate) struct ReceivedRequest<H> {
    pub(crate) header: H,
    /// Time at which the last byte was read.
    pub(crate) received: Instant,
    pub(crate) resources: RequestResources,
}

/// A complete request of the native protocol.
pub(crate) struct Request {
    pub(crate) header: FrameHeader,
    pub(crate) body: Bytes,
    /// Time at which the last byte was read.
    pub(crate) received: Instant,
    pub(crate) resources: RequestResources,
}

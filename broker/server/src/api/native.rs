//! The request loop of a native connection, with one submodule for each API. The native protocol has no requests of its
//! own for managing topics, groups and offsets: it wraps Kafka's, which go to the Kafka handlers.
//!
//! A connection must begin with a Hello. After that, requests are pipelined: the next frame is parsed as soon as the
//! previous one has been *dispatched*, without waiting for it to be *produced*.

pub(crate) mod connection;
mod control;
mod describe_topic;
mod fetch;
mod health;
mod hello;
mod metadata;
mod mirror;
mod produce;
mod purge;
mod restore;

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::access::Resource;
use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::{Api, FRAME_BYTES_MAX, FrameHeader, PROTOCOL_VERSION};
use ouzel_runtime::sync::Permit;
use ouzel_runtime::timeout_at;

use crate::api::native::connection::NativeConnection;
use crate::connection::advertised_nodes::await_elections;
use crate::connection::frame_reader::FrameReader;
use crate::connection::read_request;
use crate::connection::request::{ReceivedRequest, Request, RequestResources};
use crate::connection::watch::ReceiveState;
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::requests::api_table::{self, RequiredPermission};
use crate::requests::wire_protocol::RequestKind;

/// Handles or dispatches a request if that takes no waiting. Its body is read in the receive buffer. Otherwise returns
/// the request, and nothing has happened.
pub(crate) fn try_handle(
    connection: &Rc<NativeConnection>,
    request: ReceivedRequest<FrameHeader>,
    body: &[u8],
) -> Result<Option<ReceivedRequest<FrameHeader>>, ConnectionError> {
    match request.header.api {
        _ if request.header.version != PROTOCOL_VERSION => Ok(Some(request)),
        Api::Produce => produce::try_dispatch(connection, request, body),
        Api::Fetch => fetch::try_handle(connection, request, body),
        _ => Ok(Some(request)),
    }
}

/// Handles every request except Hello and Produce. The responses of one connection leave in the order in which they
/// become ready.
pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    if let RequiredPermission::Cluster(operation) = api_table::of_native(request.header.api) {
        let checked = connection.gate.authorizer().check(operation, Resource::CLUSTER);
        if let Err(denial) = checked {
            connection.refuse(&request.header, denial.code, &denial.message, request.resources);
            return Ok(());
        }
    }

    match request.header.api {
        Api::Fetch => return connection.while_open(pin!(fetch::handle(connection, request))).await?,
        Api::Control => return control::handle(connection, request).await,
        Api::Health => return health::handle(connection, request).await,
        Api::Purge => return Box::pin(purge::handle(connection, request)).await,
        Api::BeginRestore | Api::Import | Api::RestoreGroup | Api::FinishRestore => {
            return Box::pin(restore::handle(connection, request)).await;
        }
        Api::DescribeMirrors | Api::AlterMirrors | Api::MirrorGroup | Api::ImportMany => {
            return Box::pin(mirror::handle(connection, request)).await;
        }
        Api::Metadata => await_elections(&connection.state).await,
        _ => {}
    }

    // We only know the size of these responses once they are built, so only a few are built at a time, and none while
    // many are waiting to be sent.
    let state = &connection.state;
    let _one_of_few = connection.permits.describing.acquire(1).await;
    state.memory.connections.responses_allowed().await;

    match request.header.api {
        Api::Metadata => connection.while_open(pin!(metadata::handle(connection, request))).await?,
        Api::DescribeTopic => describe_topic::handle(connection, request).await,
        other => unreachable!("{other:?} is handled above, or where frames are read"),
    }
}

/// Handles requests until the client ends the connection.
pub(crate) async fn read_requests(
    connection: &Rc<NativeConnection>,
    frames: &mut FrameReader,
) -> Result<(), ConnectionError> {
    let shard = &connection.state.shard;
    let deadline = shard.now() + Duration::from_millis(connection.state.connection_limits.settings.hello_ms);
    let greeted = timeout_at(shard, deadline, read_hello(connection, frames)).await;
    let Some(request) = greeted.map_err(|_| ConnectionError::Slow("the client did not send a hello"))?? else {
        return Ok(());
    };

    if request.header.api != Api::Hello {
        return Err(ConnectionError::Protocol("the first request must be a hello"));
    }
    if !hello::handle(connection, request)? {
        return Ok(());
    }

    while let Some(request) = next_request(connection, frames).await? {
        let header = request.header;
        match header.api {
            _ if header.version != PROTOCOL_VERSION => {
                let message =
                    format!("this connection uses protocol version {PROTOCOL_VERSION}, not {}", header.version);
                connection.refuse(&header, ErrorCode::UnsupportedVersion, &message, request.resources);
            }
            Api::Hello => return Err(ConnectionError::Protocol("a second hello")),
            // Awaited, so that the order of produce requests is fixed before the next frame is read.
            Api::Produce => produce::dispatch(connection, request).await?,
            // The steps of an authentication follow each other, and a stranger gets no task.
            Api::Control if connection.gate.awaits_authentication() || control::is_of_login(&request) => {
                control::handle(connection, request).await?;
                if connection.kafka().login.has_failed() {
                    return Ok(());
                }
            }
            _ => {
                let task = admit_task(connection).await;
                let connection = Rc::clone(connection);
                shard.spawn_for(connection.gate.account(), async move {
                    let _task = task;
                    connection.state.shard.name_turn(header.api.name());
                    if let Err(error) = handle(&connection, request).await {
                        connection.fail(&error);
                    }
                });
            }
        }
    }
    Ok(())
}

/// Waits until the connection may start another task. Returns the permit for the task's memory, unless the connection
/// has only a few requests in flight.
async fn admit_task(connection: &NativeConnection) -> Option<Permit> {
    let state = &connection.state;
    while connection.request_in_flight_count() > limits::TASK_FREE_COUNT {
        let deadline = state.shard.now() + limits::WORK_CHECK_PAUSE;
        if let Ok(permit) = timeout_at(&state.shard, deadline, state.memory.work.tasks.acquire(1)).await {
            return Some(permit);
        }
    }
    None
}

/// Returns the next request that needs a task of its own; `None` if the client ended the connection. Simpler requests
/// are handled here.
async fn next_request(
    connection: &Rc<NativeConnection>,
    frames: &mut FrameReader,
) -> Result<Option<Request>, ConnectionError> {
    let handler = |request: ReceivedRequest<FrameHeader>, body: &[u8]| try_handle(connection, request, body);
    while let Some((request, body_bytes)) = read_header(connection, frames, FRAME_BYTES_MAX).await? {
        if request.header.frame_bytes() > connection.state.memory.budget.frame_bytes_max {
            // On the heap, because each connection would otherwise have memory for this rare case.
            Box::pin(refuse_oversized(connection, frames, request)).await?;
        } else if let Some((request, body)) = read_request(connection, frames, request, body_bytes, handler).await? {
            let ReceivedRequest { header, received, resources } = request;
            return Ok(Some(Request { header, body, received, resources }));
        }
    }
    Ok(None)
}

/// Discards the body of a request that exceeds this node's limit, and refuses the request.
async fn refuse_oversized(
    connection: &NativeConnection,
    frames: &mut FrameReader,
    request: ReceivedRequest<FrameHeader>,
) -> Result<(), ConnectionError> {
    let ReceivedRequest { header, received, resources } = request;
    connection.watch().frame(received, frames.position(), header.body_bytes());
    frames.pass(header.body_bytes(), |_| {}).await?;
    connection.watch().receiving(ReceiveState::Nothing);

    let reason =
        ConnectionError::TooLarge { got: header.frame_bytes(), max: connection.state.memory.budget.frame_bytes_max };
    connection.refuse(&header, ErrorCode::MessageTooLarge, &format!("{reason}; send smaller requests"), resources);
    Ok(())
}

/// Returns the first request; `None` if the client ended the connection.
async fn read_hello(
    connection: &Rc<NativeConnection>,
    frames: &mut FrameReader,
) -> Result<Option<Request>, ConnectionError> {
    let Some((incoming, body_bytes)) = read_header(connection, frames, limits::HELLO_FRAME_BYTES_MAX).await? else {
        return Ok(None);
    };

    let request = read_request(connection, frames, incoming, body_bytes, |incoming, _| Ok(Some(incoming))).await?;
    Ok(request.map(|(ReceivedRequest { header, received, resources }, body)| Request {
        header,
        body,
        received,
        resources,
    }))
}

/// Returns the next request without its body, and the size of that body; `None` if the client ended the connection.
async fn read_header(
    connection: &Rc<NativeConnection>,
    frames: &mut FrameReader,
    frame_bytes_max: usize,
) -> Result<Option<(ReceivedRequest<FrameHeader>, usize)>, ConnectionError> {
    let shard = &connection.state.shard;
    let slot = connection.acquire_slot().await?;
    let Some(header) = frames.header(shard, connection.watch()).await? else { return Ok(None) };
    if header.is_response() {
        return Err(ConnectionError::Protocol("a response was sent as a request"));
    }

    connection.gate.count_request()?;
    // A Hello is let through, so that its response can tell the client what it is missing.
    if header.api != Api::Hello {
        connection.gate.admit(api_table::of_native(header.api))?;
    }

    let frame_bytes_max = if connection.gate.awaits_authentication() {
        frame_bytes_max.min(limits::HELLO_FRAME_BYTES_MAX)
    } else {
        frame_bytes_max
    };
    if header.frame_bytes() > frame_bytes_max {
        return Err(ConnectionError::TooLarge { got: header.frame_bytes(), max: frame_bytes_max });
    }

    connection.begin_body(frames.position(), header.body_bytes());
    let is_charged =
        header.api == Api::Produce && header.frame_bytes() <= connection.state.memory.budget.frame_bytes_max;
    if is_charged && !connection.try_pay_for_produce(header.frame_bytes()) {
        Box::pin(connection.pay_for_produce(header.frame_bytes())).await?;
    }

    let started = shard.now();
    let mut resources = RequestResources::new(slot, &connection.state, started);
    if header.api != Api::Control {
        // A Control request is counted as the request of Kafka that it carries.
        resources.asks(RequestKind::Native(header.api));
    }
    connection.count_received(header.frame_bytes(), started);
    Ok(Some((ReceivedRequest { header, received: started, resources }, header.body_bytes())))
}

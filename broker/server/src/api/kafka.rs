//! The request loop of a Kafka connection. It handles Produce and Fetch itself and passes every other API to
//! `handlers.rs`. Below this layer, Kafka and native clients share the same queues and partition owners.
//!
//! Kafka clients expect their requests to take effect in order, so few requests may overlap: a Produce may overlap
//! earlier Produce requests or a ShareFetch, and a Fetch may overlap earlier Fetch and Produce requests. Every other
//! API waits until all earlier requests on its connection have finished (rule Q2). Responses are always sent in request
//! order.

mod acls;
mod alter_configs;
mod api_versions;
mod authentication_state;
mod broker_loggers;
mod cluster;
mod config_keys;
mod config_resources;
pub(crate) mod connection;
mod convert;
mod cost;
mod create_partitions;
mod create_topics;
mod delete_records;
mod delete_topics;
mod describe_configs;
mod describe_producers;
mod elect_leaders;
mod features;
pub(crate) mod fetch;
mod fetch_session;
mod groups;
pub(crate) mod handlers;
mod init_producer_id;
mod leader_epoch;
mod leader_hint;
mod list_offsets;
mod log_dirs;
mod metadata;
pub(crate) mod names;
mod oversized;
mod produce;
mod produce_quota;
mod quorum;
mod quotas;
mod reassignments;
mod refusal;
mod refused_response;
mod replicas;
pub(crate) mod request;
mod response_order;
mod row_response;
mod sasl;
mod share_fetch;
mod share_session;
mod topic_partitions;
mod transactions;
mod users;

use std::rc::Rc;

use ouzel_protocol::ErrorCode;
use ouzel_protocol::kafka::limits::FRAME_BYTES_MAX;
use ouzel_protocol::kafka::{ApiKey, ApiVersionsResponse, FRAME_LENGTH_BYTES, HeaderError, append_response};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::fetch::PendingFetch;
use crate::api::kafka::request::{Header, KafkaRequest, ResponsePermit};
use crate::connection::frame_reader::FrameReader;
use crate::connection::read_request;
use crate::connection::request::{ReceivedRequest, RequestResources};
use crate::limits::LOGIN_FRAME_BYTES_MAX;
use crate::net::connection_error::ConnectionError;
use crate::requests::api_table;
use crate::requests::wire_protocol::RequestKind;

/// Handles requests until the client ends the connection.
pub(crate) async fn read_requests(
    connection: &Rc<KafkaConnection>,
    frames: &mut FrameReader,
) -> Result<(), ConnectionError> {
    let state = &connection.state;
    connection.close_at_end();

    loop {
        let slot = connection.acquire_slot().await?;
        let Some(bytes) = frames.kafka_frame(&state.shard, connection.watch()).await? else { return Ok(()) };
        connection.gate.count_request()?;

        // Kafka closes the connection too. Such a length is usually the beginning of another protocol.
        let max = if connection.gate.awaits_authentication() { LOGIN_FRAME_BYTES_MAX } else { FRAME_BYTES_MAX };
        if bytes > max {
            return Err(if connection.gate.lacks_tls() {
                ConnectionError::NoTls
            } else {
                ConnectionError::TooLarge { got: bytes, max }
            });
        }
        if bytes <= state.memory.budget.frame_bytes_max {
            produce_quota::pay(connection, frames, bytes).await?;
        }

        let started = state.shard.now();
        connection.count_received(FRAME_LENGTH_BYTES + bytes, started);
        let incoming =
            ReceivedRequest { header: None, received: started, resources: RequestResources::new(slot, state, started) };
        if bytes > state.memory.budget.frame_bytes_max {
            // On the heap, because each connection would otherwise have memory for this rare case.
            Box::pin(refuse_oversized(connection, frames, bytes, incoming.resources)).await?;
            continue;
        }

        let handler = |incoming: ReceivedRequest<Option<Header>>, frame: &[u8]| try_handle(connection, incoming, frame);
        let Some((incoming, frame)) = read_request(connection, frames, incoming, bytes, handler).await? else {
            continue;
        };

        let ReceivedRequest { header, received, mut resources } = incoming;
        let header = match header.map_or_else(|| Header::parse(connection, &frame), Ok) {
            Ok(header) => header,
            Err(HeaderError::UnknownVersion { api: ApiKey::ApiVersions, correlation_id, .. }) => {
                resources.asks(RequestKind::Kafka(ApiKey::ApiVersions));
                // At any unknown version, the response lists the versions that this broker supports (KIP-511).
                refuse_unknown_version(connection, correlation_id, resources);
                continue;
            }
            Err(error) => return Err(error.into()),
        };

        let request = KafkaRequest { header, frame, received };
        if header.api == ApiKey::Produce {
            // Awaited, so that the order of produce requests is fixed before the next frame is read.
            produce::dispatch(connection, request, resources, None).await?;
            continue;
        }

        let permit = ResponsePermit::new(header, resources);
        if header.api == ApiKey::Fetch {
            fetch::queue(connection, PendingFetch::Request(request, permit));
            continue;
        }

        connection.response_order.turn_of(request.slot).await;
        if header.api == ApiKey::ShareFetch {
            spawn_share_fetch(connection, request, permit);
            continue;
        }

        connection.is_handling.set(true);
        handlers::handle(connection, &request, permit).await?;
        connection.is_handling.set(false);

        if connection.login.is_bare() {
            Box::pin(sasl::exchange_bare(connection, frames)).await?;
        }
        if connection.login.has_failed() {
            Box::pin(sasl::linger(connection, frames)).await;
            return Ok(());
        }
    }
}

/// Handles a ShareFetch in a task of its own. The reader then notices if the client leaves during the long poll, and no
/// record is locked for a dead worker.
fn spawn_share_fetch(connection: &Rc<KafkaConnection>, request: KafkaRequest, permit: ResponsePermit) {
    let connection = Rc::clone(connection);
    connection.state.shard.clone().spawn_for(connection.gate.account(), async move {
        connection.state.shard.name_turn("ShareFetch");
        if let Err(error) = handlers::handle(&connection, &request, permit).await {
            connection.fail(&error);
        }
    });
}

/// Handles or dispatches a request if that takes no waiting. Otherwise returns the request, and nothing has happened.
fn try_handle(
    connection: &Rc<KafkaConnection>,
    request: ReceivedRequest<Option<Header>>,
    frame: &[u8],
) -> Result<Option<ReceivedRequest<Option<Header>>>, ConnectionError> {
    // The loop reports an invalid header.
    let Ok(header) = Header::parse(connection, frame) else { return Ok(Some(request)) };
    let mut request = ReceivedRequest { header: Some(header), ..request };

    connection.gate.admit(api_table::of_kafka(header.api).0)?;
    request.resources.asks(RequestKind::Kafka(header.api));

    match header.api {
        ApiKey::Produce => produce::try_dispatch(connection, header, request, frame),
        ApiKey::Fetch => fetch::try_handle(connection, header, request, frame),
        _ => Ok(Some(request)),
    }
}

/// Reads a produce request that exceeds this node's limit, and refuses all of its batches.
async fn refuse_oversized(
    connection: &Rc<KafkaConnection>,
    frames: &mut FrameReader,
    frame_bytes: usize,
    mut resources: RequestResources,
) -> Result<(), ConnectionError> {
    let (frame, permits) = oversized::read_without_batches(connection, frames, frame_bytes).await?;
    resources.body = Some(permits);
    resources.asks(RequestKind::Kafka(ApiKey::Produce));

    let header = Header::parse(connection, &frame)?;
    connection.gate.admit(api_table::of_kafka(header.api).0)?;

    let request = KafkaRequest { header, frame, received: connection.state.shard.now() };
    produce::dispatch(connection, request, resources, Some(ErrorCode::MessageTooLarge)).await
}

/// Responds to a request in a version that this broker does not know.
fn refuse_unknown_version(connection: &Rc<KafkaConnection>, correlation_id: i32, resources: RequestResources) {
    let response = ApiVersionsResponse::unsupported_version();
    connection.response_order.fill(&connection.responses, connection.response_order.take(), |out| {
        out.write(|out| {
            append_response(out, 0, correlation_id, &response).expect("version 0 carries versions and an error");
        });
        resources
    });
}

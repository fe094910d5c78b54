//! Handles ApiVersions, which tells a client the APIs, versions and features that this broker supports.

use ouzel_protocol::kafka::{ApiVersionsRequest, ApiVersionsResponse, KafkaError, is_software_name};

use super::{features, metadata};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::shard::state::ShardState;

/// First version in which a client sends its name and version.
const NAMED_FROM: i16 = 3;
/// Node id in the request of a client that does not know the node.
const NO_NODE: i32 = -1;

pub(super) fn handle(connection: &KafkaConnection, request: &KafkaRequest, permit: ResponsePermit) -> HandlerResult {
    let body: ApiVersionsRequest<'_> = request.message()?;
    let response = match refusal(&connection.state, &body, request.version) {
        Some(error_code) => ApiVersionsResponse { error_code, ..ApiVersionsResponse::default() },
        None => features::listed(ApiVersionsResponse::offered()),
    };
    permit.respond(connection, &response)
}

/// Returns the error for a client without a legal name, or for one that wants to reach another node (KIP-1242). Such a
/// client has an old address, and goes back to its bootstrap list.
fn refusal(state: &ShardState, body: &ApiVersionsRequest<'_>, version: i16) -> Option<KafkaError> {
    let is_nameless = version >= NAMED_FROM
        && !(is_software_name(body.client_software_name) && is_software_name(body.client_software_version));
    if is_nameless || body.cluster_id.is_none() != (body.node_id == NO_NODE) {
        return Some(KafkaError::INVALID_REQUEST);
    }
    let is_here = body.cluster_id? == state.cluster_id().to_string() && body.node_id == metadata::node(state.node);
    (!is_here).then_some(KafkaError::REBOOTSTRAP_REQUIRED)
}

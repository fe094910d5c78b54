//! ApiVersions: the APIs, versions and features that this broker offers.

use ouzel_protocol::kafka::{ApiVersionsRequest, ApiVersionsResponse, KafkaError, is_software_name};

use super::features;
use crate::kafka::connection::KafkaConnection;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};

/// First version in which a client sends its name and version.
const NAMED_FROM: i16 = 3;

pub(super) fn handle(connection: &KafkaConnection, request: &KafkaRequest, ticket: Ticket) -> HandlerResult {
    let body: ApiVersionsRequest<'_> = request.message()?;
    let is_nameless = request.version >= NAMED_FROM
        && !(is_software_name(body.client_software_name) && is_software_name(body.client_software_version));
    let response = if is_nameless {
        ApiVersionsResponse { error_code: KafkaError::INVALID_REQUEST, ..ApiVersionsResponse::default() }
    } else {
        features::listed(ApiVersionsResponse::offered())
    };
    ticket.respond(connection, &response)
}

//! ApiVersions: the APIs, versions and features that this broker offers.

use std::rc::Rc;

use ouzel_protocol::kafka::{ApiVersionsRequest, ApiVersionsResponse, KafkaError, append_response, is_software_name};

use super::features;
use super::request::{Handled, KafkaRequest, Ticket};
use crate::connection::request::RequestResources;
use crate::kafka::connection::KafkaConnection;

/// First version in which a client sends its name and version.
const NAMED_FROM: i16 = 3;

pub(crate) fn handle(connection: &Rc<KafkaConnection>, request: &KafkaRequest, ticket: Ticket) -> Handled {
    let asked: ApiVersionsRequest<'_> = request.message()?;
    let is_nameless = request.version >= NAMED_FROM
        && !(is_software_name(asked.client_software_name) && is_software_name(asked.client_software_version));
    let response = if is_nameless {
        ApiVersionsResponse { error_code: KafkaError::INVALID_REQUEST, ..ApiVersionsResponse::default() }
    } else {
        features::listed(ApiVersionsResponse::offered())
    };
    ticket.respond(connection, &response)
}

/// Responds to a request in a version that this broker does not know.
pub(crate) fn handle_unknown(connection: &Rc<KafkaConnection>, correlation_id: i32, held: RequestResources) {
    let response = ApiVersionsResponse::unsupported_version();
    connection.in_order.fill(&connection.responses, connection.in_order.take(), |out| {
        out.write(|out| {
            append_response(out, 0, correlation_id, &response).expect("version 0 carries versions and an error");
        });
        held
    });
}

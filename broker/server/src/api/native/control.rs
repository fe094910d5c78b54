//! Handles Control, which wraps a Kafka request about topics, groups or offsets in a native frame. The request is
//! handled as on a Kafka connection, except that its response is sent as soon as it is ready rather than in request
//! order.

use std::rc::Rc;

use ouzel_protocol::ErrorCode;
use ouzel_protocol::kafka::{ApiKey, HeaderError};

use crate::api::kafka::handlers;
use crate::api::kafka::request::{Header, KafkaRequest, ResponsePermit};
use crate::api::native::connection::NativeConnection;
use crate::connection::request::Request;
use crate::net::connection_error::ConnectionError;
use crate::requests::api_table;

/// Returns whether a request is a step of an authentication.
pub(super) fn is_of_login(request: &Request) -> bool {
    let parsed = Header::in_frame(request.header.correlation, &request.body);
    parsed.is_ok_and(|parsed| matches!(parsed.api, ApiKey::SaslHandshake | ApiKey::SaslAuthenticate))
}

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    let Request { header, body, received, resources } = request;
    let parsed = match Header::in_frame(header.correlation, &body) {
        Ok(parsed) if !matches!(parsed.api, ApiKey::Produce | ApiKey::Fetch) => parsed,
        Ok(parsed) => {
            let message = format!("{:?} must be sent as its native request", parsed.api);
            connection.refuse(&header, ErrorCode::InvalidRequest, &message, resources);
            return Ok(());
        }
        Err(HeaderError::Malformed(error)) => return Err(HeaderError::Malformed(error).into()),
        Err(error) => {
            connection.refuse(&header, ErrorCode::UnsupportedVersion, &error.to_string(), resources);
            return Ok(());
        }
    };
    connection.gate.admit(api_table::of_kafka(parsed.api).0)?;
    let request = KafkaRequest { header: parsed, frame: body, received };
    handlers::handle(connection.kafka(), &request, ResponsePermit::new(parsed, resources)).await
}

//! Handles Import, with which `ouzel backup restore --topic NAME` appends batches at their original offsets.

use std::rc::Rc;

use ouzel_protocol::native::{Api, ImportRequest, response_frame};

use crate::api::native::connection::NativeConnection;
use crate::connection::request::Request;
use crate::net::connection_error::ConnectionError;
use crate::partitions::import::import;

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    match import(&connection.state, ImportRequest::decode(&request.body)?).await {
        Ok(()) => {
            connection.respond(response_frame(Api::Import, request.header.correlation, |_| {}), request.resources)
        }
        Err(error) => connection.refuse(&request.header, error.code, &error.message, request.resources),
    }
    Ok(())
}

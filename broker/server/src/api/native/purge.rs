//! Handles Purge, which finds the groups and transactional ids that one holder has on this node and deletes the idle
//! ones.

use std::rc::Rc;

use ouzel_protocol::ErrorCode;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{Api, PurgeRequest, PurgeResponse, response_frame};

use crate::api::native::connection::NativeConnection;
use crate::connection::request::Request;
use crate::net::connection_error::ConnectionError;
use crate::requests::change_log::Requester;
use crate::services::coordinators::CoordinatorError;

const INCOMPLETE: &str = "a coordinator is not available, so the purge is incomplete; see `ouzel cluster status`";

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    let body = PurgeRequest::decode(&request.body)?;
    let requester = {
        let authorizer = connection.gate.authorizer();
        Requester::new(connection.peer, connection.protocol.into(), &authorizer.client_id).authorized_by(&authorizer)
    };

    let purged = purge(connection, &body).await;
    if body.deletes {
        let change = format!("delete the idle groups and transactional ids of {}", Holder::named(&body.holder));
        // A purge that has failed may have deleted a part.
        requester.log_outcome(change, purged.is_err().then_some(ErrorCode::RequestTimedOut));
    }
    match purged {
        Ok(response) => {
            let frame = response_frame(Api::Purge, request.header.correlation, |out| response.encode(out));
            connection.respond(frame, request.resources);
        }
        Err(error) => connection.refuse(&request.header, error.into(), INCOMPLETE, request.resources),
    }
    Ok(())
}

async fn purge(connection: &NativeConnection, request: &PurgeRequest) -> Result<PurgeResponse, CoordinatorError> {
    let groups = connection.services.groups.purge(request).await?;
    Ok(PurgeResponse { groups, transactional_ids: connection.services.transactions.purge(request).await? })
}

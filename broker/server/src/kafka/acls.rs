//! DescribeAcls, CreateAcls and DeleteAcls. This broker has no access control, and returns the same error as Kafka
//! without an authorizer. MirrorMaker copies ACLs by default. After this error it still copies the rest.

use ouzel_protocol::kafka::{
    AclFilterResult, CreateAclsRequest, CreateAclsResponse, CreatedAcl, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, KafkaError,
};

use crate::kafka::connection::KafkaConnection;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};

const ERROR: KafkaError = KafkaError::SECURITY_DISABLED;
const MESSAGE: Option<&str> = Some("This broker has no access control: every client may do everything.");

pub(super) fn describe(connection: &KafkaConnection, request: &KafkaRequest, ticket: Ticket) -> HandlerResult {
    let _: DescribeAclsRequest<'_> = request.message()?;
    let response =
        DescribeAclsResponse { error_code: ERROR, error_message: MESSAGE, ..DescribeAclsResponse::default() };
    ticket.respond(connection, &response)
}

pub(super) fn create(connection: &KafkaConnection, request: &KafkaRequest, ticket: Ticket) -> HandlerResult {
    let body: CreateAclsRequest<'_> = request.message()?;
    let results = body.creations.iter().map(|_| CreatedAcl { error_code: ERROR, error_message: MESSAGE });
    ticket.respond(connection, &CreateAclsResponse { results: results.collect(), ..CreateAclsResponse::default() })
}

pub(super) fn delete(connection: &KafkaConnection, request: &KafkaRequest, ticket: Ticket) -> HandlerResult {
    let body: DeleteAclsRequest<'_> = request.message()?;
    let refused = AclFilterResult { error_code: ERROR, error_message: MESSAGE, ..AclFilterResult::default() };
    let filter_results = body.filters.iter().map(|_| refused.clone()).collect();
    ticket.respond(connection, &DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() })
}

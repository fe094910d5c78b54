//! InitProducerId: an id for an idempotent producer. A producer that already has an id gets a new one, which has the
//! effect of a higher epoch: its sequences begin again.

use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::{Operation, ResourceType};
use ouzel_protocol::kafka::{InitProducerIdRequest, InitProducerIdResponse, KafkaError};

use crate::error_map;
use crate::kafka::connection::KafkaConnection;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket};
use crate::shard::metadata_changes::new_producer_id;

pub(super) async fn handle(connection: &KafkaConnection, request: &KafkaRequest, ticket: Ticket) -> HandlerResult {
    let body: InitProducerIdRequest<'_> = request.message()?;
    let state = &connection.state;
    let checked = match body.transactional_id {
        Some(id) => connection.gate.authorizer().check(Operation::Write, Resource(ResourceType::TransactionalId, id)),
        None => connection.gate.authorizer().check_idempotence(),
    };
    let taken = if let Err(denial) = checked {
        Err(error_map::kafka(denial.code))
    } else if body.transactional_id.is_some() {
        Err(error_map::WITHOUT_TRANSACTIONS)
    } else if state.stopping.is_set() {
        Err(KafkaError::COORDINATOR_NOT_AVAILABLE)
    } else {
        new_producer_id(state).await.map_err(|(error, _)| error_map::without_producer_id(error))
    };
    let response = match taken {
        Ok(id) => InitProducerIdResponse {
            producer_id: i64::try_from(id.0).unwrap_or(i64::MAX),
            ..InitProducerIdResponse::default()
        },
        Err(error_code) => InitProducerIdResponse { error_code, ..InitProducerIdResponse::default() },
    };
    ticket.respond(connection, &response)
}

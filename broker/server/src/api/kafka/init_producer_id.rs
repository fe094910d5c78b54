//! Handles InitProducerId for idempotent producers, and passes transactional ones on to `transactions.rs`. A producer
//! that already has an id simply gets a new one, which restarts its sequence numbers just as an epoch bump would.

use ouzel_protocol::kafka::{InitProducerIdRequest, InitProducerIdResponse, KafkaError};
use ouzel_protocol::{ProducerEpoch, ProducerIdentity};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::api::kafka::transactions;
use crate::requests::error_map;

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: InitProducerIdRequest<'_> = request.message()?;
    let taken = match body.transactional_id {
        Some(id) => transactions::init(connection, &permit, id, &body).await?,
        None => idempotent(connection),
    };
    let response = match taken.map(ProducerIdentity::to_wire) {
        Ok((producer_id, producer_epoch)) => {
            InitProducerIdResponse { producer_id, producer_epoch, ..Default::default() }
        }
        Err(error_code) => InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() },
    };
    permit.respond(connection, &response)
}

fn idempotent(connection: &KafkaConnection) -> Result<ProducerIdentity, KafkaError> {
    let state = &connection.state;
    connection.gate.authorizer().check_idempotence().map_err(|denial| error_map::kafka(denial.code))?;
    if state.stopping.is_set() {
        return Err(KafkaError::COORDINATOR_NOT_AVAILABLE);
    }
    Ok(ProducerIdentity { id: connection.transactions.new_producer_id(), epoch: ProducerEpoch(0) })
}

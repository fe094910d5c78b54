//! The requests of a producer to its transaction coordinator. They are retried until the operation timeout. This module
//! turns the broker's error codes into errors that name the transactional id.

use std::sync::Arc;
use std::time::Duration;

use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{EndTxnRequest, EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, KafkaError};
use ouzel_protocol::{ErrorCode, Outcome, ProducerIdentity};

use crate::cluster::Cluster;
use crate::config::invalid;
use crate::control::{ControlResponse, code_of, version};
use crate::error::ClientError;

/// The name of one transaction in requests. Each transaction has an epoch of its own.
#[derive(Debug, Clone)]
pub(crate) struct TransactionStamp {
    pub(crate) id: Arc<str>,
    pub(crate) producer: ProducerIdentity,
}

/// Checks the length of a transactional id.
pub(crate) fn check_transactional_id(id: &str) -> Result<(), ClientError> {
    if id.is_empty() || id.len() > 1024 {
        return Err(invalid("transactional id", "expected 1 to 1,024 bytes"));
    }
    Ok(())
}

/// Returns an error if the broker refused a request about a transactional id.
pub(crate) fn check_transaction(id: &str, error: KafkaError, message: Option<&str>) -> Result<(), ClientError> {
    if error.is_none() {
        return Ok(());
    }
    let message = match (message, error) {
        (None, KafkaError::CLUSTER_AUTHORIZATION_FAILED) => "an ACL is missing, or transactions are not enabled yet",
        _ => message.unwrap_or_default(),
    };
    Err(ClientError::Transaction { id: id.to_owned(), code: code_of(error), message: message.to_owned() })
}

/// Names the missing operation if an error is a denial on a transactional id. Kafka's responses have only a code.
pub(crate) fn name_denial(error: ClientError, id: &str, operation: Operation) -> ClientError {
    let Some(code @ ErrorCode::TransactionalIdAuthorizationFailed) = error.code() else { return error };
    ClientError::Transaction { id: id.to_owned(), code, message: format!("no ACL allows {operation} on this id") }
}

impl Cluster {
    /// Aborts the open transaction of an id and fences its producer. Returns the identity of the new producer.
    pub(super) async fn init_transactions(&self, id: &str, timeout: Duration) -> Result<ProducerIdentity, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id),
            transaction_timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            ..InitProducerIdRequest::default()
        };
        self.retried(|| async {
            let response = self.ask_coordinator(id, version::INIT_PRODUCER_ID, &request).await?;
            let InitProducerIdResponse { error_code, producer_id, producer_epoch, .. } = response.decode()?;
            check_transaction(id, error_code, None)?;
            response.identity(producer_id, producer_epoch)
        })
        .await
        .map_err(|error| name_denial(error, id, Operation::Write))
    }

    /// Ends a transaction, or repeats its end. Returns the identity for the next transaction. The commit of an aborted
    /// transaction fails with `InvalidTransactionState`, unless its producer is fenced for good.
    pub(super) async fn end_transaction(
        &self,
        stamp: &TransactionStamp,
        outcome: Outcome,
    ) -> Result<ProducerIdentity, ClientError> {
        let ended = self.ask_to_end(stamp, outcome).await;
        match (outcome, ended.as_ref().err().and_then(ClientError::code)) {
            // A timeout has the same code as a new producer. Only after a timeout does an abort succeed.
            (Outcome::Commit, Some(ErrorCode::ProducerFenced)) => _ = self.ask_to_end(stamp, Outcome::Abort).await?,
            (Outcome::Commit, Some(ErrorCode::InvalidTransactionState)) => {}
            _ => return ended,
        }
        let message = "the transaction was aborted before it could commit; its timeout may be too short".to_owned();
        Err(ClientError::Transaction { id: stamp.id.to_string(), code: ErrorCode::InvalidTransactionState, message })
    }

    async fn ask_to_end(&self, stamp: &TransactionStamp, outcome: Outcome) -> Result<ProducerIdentity, ClientError> {
        let (producer_id, producer_epoch) = stamp.producer.to_wire();
        let committed = outcome == Outcome::Commit;
        let request = EndTxnRequest { transactional_id: &stamp.id, producer_id, producer_epoch, committed };
        self.retried(|| async {
            let response = self.ask_coordinator(&stamp.id, version::END_TXN, &request).await?;
            let ended: EndTxnResponse = response.decode()?;
            check_transaction(&stamp.id, ended.error_code, None)?;
            response.identity(ended.producer_id, ended.producer_epoch)
        })
        .await
    }
}

impl ControlResponse {
    /// Returns the identity that two fields of this response name.
    pub(crate) fn identity(&self, id: i64, epoch: i16) -> Result<ProducerIdentity, ClientError> {
        ProducerIdentity::from_wire(id, epoch)
            .ok_or_else(|| self.bad(format!("invalid producer id {id} or epoch {epoch}")))
    }
}

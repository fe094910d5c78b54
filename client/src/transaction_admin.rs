//! Requests of operators to list, describe and abort transactions.

use std::time::Duration;

use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, KafkaError, ListTransactionsRequest,
    ListTransactionsResponse, TransactionTopic, WritableMarker, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ouzel_protocol::{NodeId, PartitionIndex, ProducerEpoch, ProducerId, ProducerIdentity, TransactionPhase};

use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::control::{index_of, version};
use crate::error::ClientError;
use crate::group_calls::partition_at;
use crate::listing::{Listing, NodeList};
use crate::transaction::{check_transaction, check_transactional_id, name_denial};

/// A transactional id, as returned by [`Admin::transactions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionListing {
    /// The transactional id.
    pub id: String,
    /// Its current producer id.
    pub producer_id: ProducerId,
    /// The phase of its last transaction.
    pub phase: TransactionPhase,
    /// The node that coordinates it.
    pub node: NodeId,
}

/// The state of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The transactional id.
    pub id: String,
    /// Its current producer id.
    pub producer_id: ProducerId,
    /// The epoch of that producer id.
    pub epoch: ProducerEpoch,
    /// The phase of its last transaction.
    pub phase: TransactionPhase,
    /// How long a transaction may stay open before the coordinator aborts it.
    pub timeout: Duration,
    /// When the transaction started, in milliseconds since the Unix epoch, or `None` if none is in progress.
    pub started_ms: Option<i64>,
    /// The topics and partitions of the transaction in progress, sorted.
    pub partitions: Vec<(String, PartitionIndex)>,
}

impl Admin {
    /// Returns all transactional ids in the cluster, sorted.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout, or with [`ClientError::Incomplete`] if some
    /// coordinators are unavailable for that long.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn transactions(&self) -> Result<Vec<TransactionListing>, ClientError> {
        self.transactions_in(&[]).await
    }

    /// Returns the transactional ids that are in one of `phases`, sorted, or all of them if `phases` is empty. The
    /// brokers do the filtering, which is much faster when there are many idle ids.
    ///
    /// # Errors
    /// Same as [`transactions`](Self::transactions).
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn transactions_in(&self, phases: &[TransactionPhase]) -> Result<Vec<TransactionListing>, ClientError> {
        self.cluster().retried(|| async { self.available_transactions(phases).await?.complete() }).await
    }

    /// Lists transactional ids like [`transactions_in`](Self::transactions_in), but tolerates an outage. The result has
    /// the ids whose coordinators are available, and says which part is missing.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn available_transactions(
        &self,
        phases: &[TransactionPhase],
    ) -> Result<Listing<TransactionListing>, ClientError> {
        let ask = |connection| self.transactions_of_node(connection, phases);
        let mut listing = self.list_at_all_nodes("__transaction_state", ask).await?;

        listing.items.sort_by(|a, b| a.id.cmp(&b.id));
        // An id whose coordinator has just moved may be in two lists.
        listing.items.dedup_by(|a, b| a.id == b.id);
        Ok(listing)
    }

    async fn transactions_of_node(
        &self,
        connection: Connection,
        phases: &[TransactionPhase],
    ) -> Result<NodeList<TransactionListing>, ClientError> {
        let state_filters = phases.iter().map(|phase| <&str>::from(*phase)).collect();
        let request = ListTransactionsRequest { state_filters, ..ListTransactionsRequest::default() };
        let response = self.cluster().ask_at(&connection, version::LIST_TRANSACTIONS, &request).await?;
        let listed: ListTransactionsResponse<'_> = response.decode()?;

        let mut items = Vec::new();
        for transaction in &listed.transactions {
            items.push(TransactionListing {
                id: transaction.transactional_id.to_owned(),
                producer_id: ProducerId(transaction.producer_id.cast_unsigned()),
                phase: phase_of(transaction.state),
                node: connection.hello().node,
            });
        }
        Ok(NodeList { items, outcome: response.check(listed.error_code, None) })
    }

    /// Returns the state of a transactional id.
    ///
    /// # Errors
    /// Fails if the id does not exist ([`TransactionalIdNotFound`](crate::ErrorCode::TransactionalIdNotFound)), or its
    /// coordinator does not respond within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription, ClientError> {
        check_transactional_id(id)?;
        self.cluster().describe_transaction(id).await.map_err(|error| name_denial(error, id, Operation::Describe))
    }

    /// Aborts a transactional id's open transaction, and fences its producer. Returns `true` once the abort is decided,
    /// even if a leaderless partition is still missing its marker. Returns `false` if no transaction is open, or if it
    /// ends first. The abort request itself is only sent once.
    ///
    /// # Errors
    /// Same as [`describe_transaction`](Self::describe_transaction). Also fails if you may not alter the cluster, or if
    /// the transaction is in an [unknown](TransactionPhase::Unknown) phase.
    ///
    /// # Cancel safety
    /// If you drop the future, the transaction may or may not be aborted.
    pub async fn abort_transaction(&self, id: &str) -> Result<bool, ClientError> {
        let described = self.describe_transaction(id).await?;
        if described.phase == TransactionPhase::Unknown {
            // Returning `false` would claim that no transaction is open, which we cannot tell.
            let message = "the transaction is in a state that this client does not know; upgrade the client".to_owned();
            let code = ouzel_protocol::ErrorCode::InvalidTransactionState;
            return Err(ClientError::Transaction { id: id.to_owned(), code, message });
        }
        if described.phase != TransactionPhase::Ongoing {
            return Ok(false);
        }
        let error = match self.ask_to_abort(&described).await {
            Err(error) if !error.is_denied() => error,
            result => return result,
        };
        // The request also fails if the abort is decided, and a marker cannot be written yet.
        match self.describe_transaction(id).await.map(|described| described.phase) {
            Ok(TransactionPhase::PrepareAbort | TransactionPhase::CompleteAbort) => Ok(true),
            Ok(TransactionPhase::PrepareCommit | TransactionPhase::CompleteCommit) => Ok(false),
            _ => Err(error),
        }
    }

    async fn ask_to_abort(&self, described: &TransactionDescription) -> Result<bool, ClientError> {
        let topics = described.partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| TransactionTopic {
            name: &of_topic[0].0,
            partitions: of_topic.iter().map(|(_, partition)| index_of(*partition)).collect(),
        });
        // Only the rows of partitions carry the outcome, and the caller may see none of them.
        let placeholder = TransactionTopic { name: "__transaction_state", partitions: [0].into() };
        let topics = topics.chain(described.partitions.is_empty().then_some(placeholder)).collect();
        let producer = ProducerIdentity { id: described.producer_id, epoch: described.epoch };
        let (producer_id, producer_epoch) = producer.to_wire();
        let marker = WritableMarker { producer_id, producer_epoch, topics, ..Default::default() };
        let request = WriteTxnMarkersRequest { markers: [marker].into() };
        let response = self.cluster().ask(version::WRITE_TXN_MARKERS, &request).await?;
        let result = response.only(&response.decode::<WriteTxnMarkersResponse<'_>>()?.markers)?;
        let error = result.topics.iter().find_map(|topic| {
            topic.partitions.iter().map(|partition| partition.error_code).find(|error| !error.is_none())
        });
        match error {
            None => Ok(true),
            Some(KafkaError::INVALID_TXN_STATE | KafkaError::INVALID_PRODUCER_EPOCH | KafkaError::PRODUCER_FENCED) => {
                Ok(false)
            }
            Some(error) => {
                let is_denied = error == KafkaError::CLUSTER_AUTHORIZATION_FAILED;
                let message =
                    is_denied.then_some("aborting a transaction requires an ACL that allows alter on the cluster");
                check_transaction(&described.id, error, message).map(|()| false)
            }
        }
    }
}

impl Cluster {
    /// Returns the state of a transactional id. Retries until the operation timeout.
    pub(crate) async fn describe_transaction(&self, id: &str) -> Result<TransactionDescription, ClientError> {
        self.retried(|| self.ask_for_transaction(id)).await
    }

    async fn ask_for_transaction(&self, id: &str) -> Result<TransactionDescription, ClientError> {
        let request = DescribeTransactionsRequest { transactional_ids: [id].into() };
        let response = self.ask_coordinator(id, version::DESCRIBE_TRANSACTIONS, &request).await?;
        let found = response.only(&response.decode::<DescribeTransactionsResponse<'_>>()?.transactions)?;
        check_transaction(id, found.error_code, None)?;
        let producer = response.identity(found.producer_id, found.producer_epoch)?;
        let mut partitions = Vec::new();
        for topic in &found.topics {
            partitions.extend(topic.partitions.iter().map(|index| (topic.name.to_owned(), partition_at(index))));
        }
        partitions.sort_unstable();
        Ok(TransactionDescription {
            id: id.to_owned(),
            producer_id: producer.id,
            epoch: producer.epoch,
            phase: phase_of(found.state),
            timeout: Duration::from_millis(found.timeout_ms.cast_unsigned().into()),
            started_ms: Some(found.start_time_ms).filter(|started_ms| *started_ms >= 0),
            partitions,
        })
    }
}

/// Parses the state in a response. A newer broker may report states that we don't know.
fn phase_of(state: &str) -> TransactionPhase {
    state.parse().unwrap_or(TransactionPhase::Unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_phase_from_a_later_version_is_unknown() {
        for name in ["Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"] {
            assert_eq!(<&str>::from(phase_of(name)), name);
        }
        assert_eq!(phase_of("PrepareEpochFence"), TransactionPhase::Unknown);
        assert!("Unknown".parse::<TransactionPhase>().is_err(), "brokers must not accept it as a filter");
    }
}

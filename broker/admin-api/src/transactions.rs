//! Listing and aborting unfinished transactions.

use ouzel_client::TransactionDescription;
use schemars::JsonSchema;
use serde::Serialize;

use crate::missing::Missing;
use crate::states::TransactionState;

/// The cluster's unfinished transactions, oldest first.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Transactions {
    pub transactions: Vec<OpenTransaction>,
    pub left_out: usize,
    pub missing: Option<Missing>,
}

/// A transaction with its age.
#[derive(Debug, Serialize, JsonSchema)]
pub struct OpenTransaction {
    #[serde(flatten)]
    pub transaction: Transaction,
    pub open_for_ms: Option<u64>,
}

/// The latest transaction of a transactional id.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Transaction {
    pub transactional_id: String,
    pub state: TransactionState,
    pub producer_id: u64,
    pub epoch: u16,
    pub timeout_ms: u64,
    pub started_ms: Option<i64>,
    pub partitions: Vec<TopicPartition>,
}

impl From<&TransactionDescription> for Transaction {
    fn from(described: &TransactionDescription) -> Self {
        let partitions = described.partitions.iter().cloned();
        Self {
            transactional_id: described.id.clone(),
            state: <&str>::from(described.phase).into(),
            producer_id: described.producer_id.0,
            epoch: described.epoch.0,
            timeout_ms: described.timeout.as_millis() as u64,
            started_ms: described.started_ms,
            partitions: partitions.map(|(topic, index)| TopicPartition { topic, partition: index.0 }).collect(),
        }
    }
}

/// A partition that is part of a transaction.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TopicPartition {
    pub topic: String,
    pub partition: u32,
}

/// The result of an abort. `aborted` is false if no transaction was open.
#[derive(Debug, Serialize, JsonSchema)]
pub struct TransactionAborted {
    pub transactional_id: String,
    pub aborted: bool,
    pub state: Option<TransactionState>,
}

//! The token of a prepared transaction: its text, and its commit.

use std::sync::Arc;

use ouzel_protocol::{ErrorCode, Outcome, ProducerIdentity};

use super::calls::{TransactionStamp, check_transactional_id};
use super::commit_error::{CommitError, PendingCommit};
use crate::cluster::Cluster;
use crate::config::invalid;
use crate::error::ClientError;

/// The numbers in the text of a transaction without records and offsets.
const EMPTY: (i64, i16) = (-1, -1);

/// A transaction whose records and offsets are durable, and that is waiting to be committed.
///
/// You can store it with `to_string`, which gives `PRODUCER_ID:EPOCH:TRANSACTIONAL_ID`, and read it back with `parse`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreparedTransaction {
    pub(super) id: Arc<str>,
    /// `None` if the transaction has nothing to commit.
    pub(super) producer: Option<ProducerIdentity>,
}

impl PreparedTransaction {
    pub(crate) async fn commit(&self, cluster: &Arc<Cluster>) -> Result<(), CommitError> {
        let Some(producer) = self.producer else { return Ok(()) };
        let stamp = TransactionStamp { id: Arc::clone(&self.id), producer };
        match cluster.end_transaction(&stamp, Outcome::Commit).await {
            Ok(_) => Ok(()),
            Err(error) if error.is_fenced() => Err(CommitError::Fenced),
            Err(error) if error.code() == Some(ErrorCode::InvalidTransactionState) => Err(CommitError::Aborted(error)),
            Err(error) => Err(CommitError::Unknown(PendingCommit::of_prepared(cluster, self, error))),
        }
    }
}

impl std::fmt::Display for PreparedTransaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (producer_id, epoch) = self.producer.map_or(EMPTY, ProducerIdentity::to_wire);
        write!(f, "{producer_id}:{epoch}:{}", self.id)
    }
}

impl std::str::FromStr for PreparedTransaction {
    type Err = ClientError;

    fn from_str(text: &str) -> Result<PreparedTransaction, ClientError> {
        let parse = || {
            let mut parts = text.splitn(3, ':');
            let numbers = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
            let producer = ProducerIdentity::from_wire(numbers.0, numbers.1);
            let id = parts.next().filter(|id| check_transactional_id(id).is_ok())?;
            (producer.is_some() || numbers == EMPTY).then(|| PreparedTransaction { id: id.into(), producer })
        };
        parse().ok_or_else(|| invalid("prepared transaction", "expected PRODUCER_ID:EPOCH:TRANSACTIONAL_ID"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_reads_back_from_its_text_and_other_texts_are_refused() {
        for text in ["4503599627370561:7:billing:0", "-1:-1:empty"] {
            assert_eq!(text.parse::<PreparedTransaction>().unwrap().to_string(), text);
        }
        for text in ["", "1:2", "1:2:", "x:2:id", "1:40000:id", "-1:2:id", "1:-1:id"] {
            assert!(text.parse::<PreparedTransaction>().is_err(), "{text}");
        }
    }
}

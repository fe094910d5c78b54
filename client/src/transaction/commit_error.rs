//! The results of a commit that is not confirmed, and the repetition of such a commit.

use std::sync::Arc;

use super::prepared::PreparedTransaction;
use super::session::{Session, Verdict};
use crate::cluster::Cluster;
use crate::error::ClientError;

/// The reason why a commit failed, or could not be confirmed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommitError {
    /// The transaction is not committed, and never will be. The producer can begin the next one.
    #[error("the transaction was aborted: {0}")]
    Aborted(ClientError),
    /// The coordinator has not confirmed the commit. The transaction may or may not be committed.
    #[error("the outcome of the transaction is unknown: {}", .0.error())]
    Unknown(PendingCommit),
    /// The producer can never write again, and the program should stop. The transaction is aborted, unless the
    /// coordinator had committed it and the response was lost.
    #[error("the producer was fenced: a newer one took its transactional id, or an operator aborted its transaction")]
    Fenced,
}

/// A commit whose outcome is unknown. You can no longer abort the transaction, but you can [`retry`](Self::retry) the
/// commit to find out what happened.
///
/// If you drop this value after [`Transaction::commit`](crate::Transaction::commit), the producer retries before its
/// next transaction, but won't tell you if that ends in an abort. A program that also consumes must therefore either
/// retry or rewind its consumer before it continues.
pub struct PendingCommit(Box<(Subject, ClientError)>);

enum Subject {
    Own(Arc<Session>, Verdict),
    Prepared(Arc<Cluster>, PreparedTransaction),
}

impl std::fmt::Debug for PendingCommit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PendingCommit").field("error", self.error()).finish_non_exhaustive()
    }
}

impl PendingCommit {
    pub(super) fn of_session(session: &Arc<Session>, verdict: Verdict, error: ClientError) -> PendingCommit {
        PendingCommit(Box::new((Subject::Own(Arc::clone(session), verdict), error)))
    }

    pub(super) fn of_prepared(cluster: &Arc<Cluster>, prepared: &PreparedTransaction, error: ClientError) -> Self {
        PendingCommit(Box::new((Subject::Prepared(Arc::clone(cluster), prepared.clone()), error)))
    }

    /// Returns the error of the last attempt.
    #[must_use]
    pub fn error(&self) -> &ClientError {
        &self.0.1
    }

    /// Retries the commit for up to the operation timeout.
    ///
    /// # Errors
    /// Returns a [`CommitError`], which has a new `PendingCommit` if the outcome is still unknown.
    ///
    /// # Cancel safety
    /// Not cancel-safe: dropping the future is like dropping the `PendingCommit`, so you won't learn the outcome.
    pub async fn retry(self) -> Result<(), CommitError> {
        match self.0.0 {
            Subject::Own(session, verdict) => session.resolve(verdict).await,
            Subject::Prepared(cluster, prepared) => prepared.commit(&cluster).await,
        }
    }
}

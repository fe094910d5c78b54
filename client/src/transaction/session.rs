//! The state of a transactional producer across its transactions, and the requests that end one.
//!
//! Each end raises the epoch, and only the coordinator's response names the next one. So a transaction opens only after
//! the end of the last one is confirmed. The intended end is stored before its request is sent. Any task can therefore
//! repeat that request, and none can ask for the opposite outcome.

use std::sync::{Arc, OnceLock};

use ouzel_protocol::{ErrorCode, Outcome, ProducerIdentity};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::calls::TransactionStamp;
use super::commit_error::{CommitError, PendingCommit};
use crate::cluster::Cluster;
use crate::config::ProducerConfig;
use crate::error::ClientError;
use crate::producer::Producer;

/// The outcome of one commit, once the coordinator has told it. An error is the reason for an abort.
pub(super) type Verdict = Arc<OnceLock<Result<(), ClientError>>>;

/// The state that a transactional producer shares with its transactions and with their background tasks.
pub(super) struct Session {
    pub(super) id: Arc<str>,
    pub(super) producer: Producer,
    cluster: Arc<Cluster>,
    state: Mutex<State>,
    /// Held while a task ends the last transaction.
    ending: tokio::sync::Mutex<()>,
    runtime: Handle,
}

#[derive(Clone)]
struct State {
    producer: ProducerIdentity,
    phase: Phase,
}

/// The phase of the transaction of the present epoch.
#[derive(Clone)]
enum Phase {
    /// Nothing was written in this epoch.
    Unused,
    Open,
    /// All writes are durable, and another process may commit them.
    Prepared,
    Committing(Verdict),
    Aborting,
    Fenced(ClientError),
}

impl Session {
    /// Takes the transactional id from the producer that had it before.
    pub(super) async fn start(cluster: Arc<Cluster>, id: &str, config: ProducerConfig) -> Result<Session, ClientError> {
        let identity = cluster.init_transactions(id, config.transaction_timeout).await?;
        let producer = Producer::start(Arc::clone(&cluster), config);
        producer.begin_epoch(identity);
        Ok(Session {
            id: id.into(),
            producer,
            cluster,
            state: Mutex::new(State { producer: identity, phase: Phase::Unused }),
            ending: tokio::sync::Mutex::default(),
            runtime: Handle::current(),
        })
    }

    /// Returns an error if the producer is known to be fenced.
    pub(super) fn check(&self) -> Result<(), ClientError> {
        if let Phase::Fenced(error) = &self.state.lock().phase { Err(error.clone()) } else { Ok(()) }
    }

    /// Waits for the end of the last transaction, and opens the next one.
    pub(super) async fn open(&self) -> Result<TransactionStamp, ClientError> {
        if matches!(self.state.lock().phase, Phase::Prepared) {
            self.follow_prepared().await?;
        }
        self.finish().await?;
        let mut state = self.state.lock();
        assert!(matches!(state.phase, Phase::Unused), "a producer has one transaction at a time");
        state.phase = Phase::Open;
        Ok(self.stamp(state.producer))
    }

    /// Leaves the open transaction to another process. Returns its producer id and epoch.
    pub(super) fn prepare(&self) -> ProducerIdentity {
        let mut state = self.state.lock();
        state.phase = Phase::Prepared;
        state.producer
    }

    /// Commits the open transaction. All of its writes must be acknowledged.
    pub(super) async fn commit(self: &Arc<Self>) -> Result<(), CommitError> {
        let verdict = Verdict::default();
        self.state.lock().phase = Phase::Committing(Arc::clone(&verdict));
        self.resolve(verdict).await
    }

    /// Returns the outcome of a commit. Repeats its request if the outcome is not known yet.
    pub(super) async fn resolve(self: &Arc<Self>, verdict: Verdict) -> Result<(), CommitError> {
        let finished = if verdict.get().is_some() { Ok(()) } else { self.finish().await };
        match (verdict.get().cloned(), finished) {
            (Some(Ok(())), _) => Ok(()),
            (_, Err(error)) if error.is_fenced() => Err(CommitError::Fenced),
            (Some(Err(error)), _) => Err(CommitError::Aborted(error)),
            (None, Err(error)) => Err(CommitError::Unknown(PendingCommit::of_session(self, verdict, error))),
            (None, Ok(())) => unreachable!("a commit ends with a verdict"),
        }
    }

    /// Decides to abort the open transaction, if there is one. Its records that were not sent yet fail.
    pub(super) fn abandon(&self) {
        let mut state = self.state.lock();
        if matches!(state.phase, Phase::Open) {
            state.phase = Phase::Aborting;
            self.producer.discard(self.misuse("the transaction was aborted"));
        }
    }

    /// Calls [`finish`](Self::finish) in a task of its own, if a transaction is ending.
    pub(super) fn finish_in_background(self: &Arc<Self>) {
        if !matches!(self.state.lock().phase, Phase::Committing(_) | Phase::Aborting) {
            return;
        }
        let session = Arc::clone(self);
        self.runtime.spawn(async move {
            if let Err(error) = session.finish().await {
                tracing::warn!(transactional_id = %session.id, %error, "could not confirm that the transaction ended");
            }
        });
    }

    /// Completes a commit or an abort that was decided, and moves to the next epoch. Cancel-safe.
    pub(super) async fn finish(&self) -> Result<(), ClientError> {
        let _ending = self.ending.lock().await;
        let State { producer, phase } = self.state.lock().clone();
        let stamp = self.stamp(producer);
        let ended = match phase {
            Phase::Unused | Phase::Open | Phase::Prepared => return Ok(()),
            Phase::Fenced(error) => return Err(error),
            Phase::Aborting => self.end_aborted(&stamp).await,
            Phase::Committing(verdict) => match self.cluster.end_transaction(&stamp, Outcome::Commit).await {
                Ok(next) => {
                    verdict.get_or_init(|| Ok(()));
                    Ok(next)
                }
                // The coordinator has aborted the transaction at its timeout. An abort returns the next epoch.
                Err(error) if error.code() == Some(ErrorCode::InvalidTransactionState) => {
                    verdict.get_or_init(|| Err(error));
                    self.state.lock().phase = Phase::Aborting;
                    self.end_aborted(&stamp).await
                }
                Err(error) => Err(error),
            },
        };
        self.advance(ended)
    }

    async fn end_aborted(&self, stamp: &TransactionStamp) -> Result<ProducerIdentity, ClientError> {
        let next = self.cluster.end_transaction(stamp, Outcome::Abort).await?;
        // Batches may still be in flight. Their failures must not count for the next transaction.
        let _ = self.producer.flush().await;
        Ok(next)
    }

    /// Learns the epoch after a prepared transaction, without deciding its outcome.
    async fn follow_prepared(&self) -> Result<(), ClientError> {
        let stamp = self.stamp(self.state.lock().producer);
        let described = match self.cluster.describe_transaction(&self.id).await {
            Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => None,
            described => Some(described?),
        };
        if described.is_some_and(|now| now.producer_id == stamp.producer.id && now.epoch <= stamp.producer.epoch) {
            return Err(self.misuse("the prepared transaction is still open; commit it first"));
        }
        // The transaction has ended, so these requests only repeat its outcome.
        let ended = match self.cluster.end_transaction(&stamp, Outcome::Commit).await {
            Err(error) if error.code() == Some(ErrorCode::InvalidTransactionState) => self.end_aborted(&stamp).await,
            ended => ended,
        };
        self.advance(ended)
    }

    /// Applies the coordinator's response to the end of a transaction.
    fn advance(&self, ended: Result<ProducerIdentity, ClientError>) -> Result<(), ClientError> {
        let mut state = self.state.lock();
        match &ended {
            Ok(next) => {
                self.producer.begin_epoch(*next);
                *state = State { producer: *next, phase: Phase::Unused };
            }
            Err(error) if error.is_fenced() => state.phase = Phase::Fenced(error.clone()),
            Err(_) => {}
        }
        ended.map(drop)
    }

    fn stamp(&self, producer: ProducerIdentity) -> TransactionStamp {
        TransactionStamp { id: Arc::clone(&self.id), producer }
    }

    fn misuse(&self, message: &str) -> ClientError {
        let code = ErrorCode::InvalidTransactionState;
        ClientError::Transaction { id: self.id.to_string(), code, message: message.to_owned() }
    }
}

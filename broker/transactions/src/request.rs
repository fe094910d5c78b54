//! The requests of producers to their coordinator, and the responses. Plain values, any core.

use ouzel_broker_core::coordination::{self, Now};
use ouzel_protocol::{ErrorCode, Outcome, PartitionId, ProducerId, ProducerIdentity};

use crate::state::{Ending, TransactionRecord, TransactionalId};

/// The records and responses that follow from an event.
pub type Effects = coordination::Effects<TransactionRecord, Response>;

/// The time at which a connection was accepted, in microseconds of the coordinator's monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionTime(pub u64);

impl ConnectionTime {
    /// Returns a time that no connection from now on is older than.
    pub(crate) fn of(now: Now) -> Self {
        Self(now.monotonic.0.saturating_mul(1_000))
    }
}

/// A request of a producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The wish of the producer.
    pub action: Action,
    /// The connection that has brought the request (rule X8).
    pub connection: ConnectionTime,
    /// An id that no producer has had. The caller adds it after [`Response::NeedsProducerId`].
    pub fresh_id: Option<ProducerId>,
}

/// The wish of a producer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comments of the variants name the fields")]
pub enum Action {
    /// Fences all earlier producers of the id. A producer that is `known` wants a higher epoch for itself (KIP-360).
    Init { timeout_ms: i32, known: Option<ProducerIdentity> },
    /// Adds partitions to the open transaction, or opens one.
    Add { producer: ProducerIdentity, partitions: Vec<PartitionId> },
    /// Decides the open transaction. EndTxn 5 `raises` the epoch (KIP-890).
    End { producer: ProducerIdentity, outcome: Outcome, raises: bool },
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The request has succeeded, and the producer continues with this id and epoch.
    Done(ProducerIdentity),
    /// The request has changed nothing. `ConcurrentTransactions` is the exception: it says that markers are still due.
    Refused(ErrorCode),
    /// The request must be repeated with [`Request::fresh_id`].
    NeedsProducerId,
    /// The producer may have abandoned this connection, so it must close (rule X8).
    OldConnection,
    /// For the shard itself: a decision is durable, and its markers are due (rule X3).
    MarkersDue(TransactionalId, Ending),
    /// For the shard itself: a transaction was aborted after this timeout, in milliseconds.
    TimedOut(TransactionalId, u32),
}

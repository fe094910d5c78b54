//! Transactions as pure state machines: the coordinator of transactional ids, and the partition leader's side.
//! `docs/rules/transactions.md` has their rules, which are X1 to X8, X12 and X13.
//!
//! An event and its time go in. Records and responses come out. Never does I/O, awaits or reads a clock.
//!
//! | Module | Job |
//! |---|---|
//! | `coordinator` | Holds the ids of one partition of `__transaction_state`, and decides their transactions. |
//! | `participation` | Tells the leader of a partition what to do with a producer's batch or marker. |
//! | `state` | Defines the state of one id, which is also its record in the log. |
//! | `request` | Defines the requests of producers, and the responses. |
//! | `limits` | Lists the limits and the settings. |
#![forbid(unsafe_code)]

mod coordinator;
pub mod limits;
mod participation;
mod request;
mod state;

pub use coordinator::{IdCursor, MemoryHeadroom, TransactionCoordinator, TransactionCounts};
pub use limits::TransactionConfig;
pub use participation::{BatchStep, MarkerStep, Participation, ProducerView};
pub use request::{Action, ConnectionTime, Effects, Request, Response};
pub use state::{Ending, EpochEndReason, Transaction, TransactionRecord, TransactionState, TransactionalId};

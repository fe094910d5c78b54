//! The leader's side of a share group (KIP-932), with the rules of `docs/rules/queues.md`.
//!
//! A [`SharePartition`] decides about the records of one partition for one group. A [`ShareSession`] has the partitions
//! that one member fetches from one node. The members and the stored state belong to the group's coordinator.

mod acknowledgements;
mod changes;
mod lock_owner;
mod partition;
mod retries;
mod runs;
mod session;
mod stores;

pub use acknowledgements::{AcknowledgeError, Acknowledgements};
pub use lock_owner::LockOwner;
pub use partition::{
    AcquireRequest, Acquired, AcquiredRange, BatchRecords, Company, DeadRange, ListedRecord, LogBatch, SessionEnd,
    ShareFigures, SharePartition, ShareStore,
};
pub use session::{SessionError, ShareSession};
pub use stores::Receipt;

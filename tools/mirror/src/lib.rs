//! `ouzel mirror`: copies topics from any Kafka-compatible cluster into ouzel at the same offsets, and promotes them.
//!
//! The copier is a client of both clusters and keeps no state of its own, so it can be killed at any time or run twice.
//! Everything runs as concurrent futures of one task. `docs/design/mirroring.md` explains the design.
//!
//! | Module | Job |
//! |---|---|
//! | `follow`, `promotion` | Implement `ouzel mirror run` and `ouzel mirror promote`. |
//! | `topics`, `settings`, `adoption` | Create or adopt the mirrors, and keep their partitions and settings up to date. |
//! | `groups`, `access` | Copy committed offsets, and ACLs and quotas. |
//! | `records`, `proof`, `transfer` | Schedule the partitions, prove their history, and fetch and import their records. |
//! | `history`, `batches` | Compare two logs, and turn fetched batches into ones that can be imported. |
//! | `copier`, `partition`, `reports` | Hold what the copier knows, and store it in the broker for `ouzel mirror status`. |
//! | `endpoint`, `catalog` | Connect to a cluster, and list its topics and offsets. |
#![forbid(unsafe_code)]

mod access;
mod adoption;
mod batches;
mod catalog;
mod copier;
mod endpoint;
mod error;
mod follow;
mod groups;
mod history;
mod metrics;
mod partition;
mod promotion;
mod proof;
mod records;
mod reports;
mod selection;
mod settings;
mod topics;
mod transfer;

pub use copier::{Copier, Event, Progress, SchemaCopy};
pub use error::MirrorError;
pub use follow::{FollowOptions, follow};
pub use promotion::{Plan, PromoteOptions, promote, promote_unchecked};
pub use selection::Selection;

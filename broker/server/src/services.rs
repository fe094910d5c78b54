//! The features of the broker, one folder for each.
//!
//! A service is a plain struct that owns the state of its feature on one shard. Its `start` function registers its call
//! handlers and starts its background tasks, and `node/services.rs` starts all of them in order. A service imports only
//! from the services below it, which `ci/deps` checks.

pub(crate) mod backups;
pub(crate) mod comparisons;
pub(crate) mod coordinators;
pub(crate) mod groups;
pub(crate) mod moves;
pub(crate) mod queues;
pub(crate) mod repair;
pub(crate) mod reports;
pub(crate) mod tiers;
pub(crate) mod transactions;

//! Runs the replicas of a shard by connecting each `Replica` from `broker/core` to the journal and the links. This
//! layer treats entries as opaque bytes, and a [`machine::Machine`] gives them their meaning.

mod early_acks;
mod links;
pub(crate) mod local;
pub(crate) mod machine;
pub(crate) mod pool;
pub(crate) mod proposals;
mod readers;
pub(crate) mod tasks;

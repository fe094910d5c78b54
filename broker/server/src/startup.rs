//! The resources that a node acquires before its shards start, and the errors with which starting or stopping can fail.

pub(crate) mod data_dir;
pub(crate) mod error;
pub(crate) mod listeners;
pub mod privacy;

//! The resources that a node takes before its shards start, and the reasons why a start or a stop fails.

pub(crate) mod data_dir;
pub(crate) mod error;
pub(crate) mod listeners;
pub mod privacy;

//! A small client in Kafka's protocol, for any broker that has it.

mod cluster;
mod connection;
mod error;

pub use cluster::{BACKOFF, Cluster, Layout, Target, node_id, retried};
pub use connection::{
    Connection, DiscardedFetch, PATIENCE, REQUEST_TIMEOUT_MS, Requests, Response, Responses, SentRequest,
};
pub use error::RunError;

/// The topic config for the durability level.
pub const DURABILITY_KEY: &str = "ouzel.durability";

//! Tests with clients that try to harm the broker, which must keep serving a well-behaved client at the same time.

#[path = "../support/mod.rs"]
mod support;

mod kafka;
mod kafka_batches;
mod kafka_mutations;
mod kafka_sliced;
mod kafka_wide;
mod native;
mod over_budget;

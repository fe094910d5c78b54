//! Tests with clients that try to harm the broker. The honest client beside them must still be served.

#[path = "../support/mod.rs"]
mod support;

mod kafka;
mod kafka_batches;
mod kafka_mutations;
mod kafka_sliced;
mod kafka_wide;
mod native;
mod over_budget;

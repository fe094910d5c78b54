//! Generates the seeds of the corpus: for every target, valid encodings of the values that its format can hold.
//!
//! This module chooses the values, and the formats' own encoders write them. Every parser accepts its seeds, so
//! mutations get past the first check. `cargo run -p ouzel-fuzz --bin seeds` writes the missing ones. Runs on any
//! thread.

mod batches;
mod chunks;
mod groups;
mod http;
mod kafka;
mod logins;
mod messages;
mod metadata;
mod peers;
mod request_memory;
mod schemas;
mod shares;
mod store;
mod transactions;

pub(crate) use schemas::example_schema;

use crate::corpus::Input;

/// Returns the seeds of a target, named `seed-0`, `seed-1` and so on. Returns none if there is no such target.
pub fn of(target: &str) -> Vec<Input> {
    let seeds = messages::of(target)
        .or_else(|| batches::of(target))
        .or_else(|| chunks::of(target))
        .or_else(|| groups::of(target))
        .or_else(|| kafka::of(target))
        .or_else(|| request_memory::of(target))
        .or_else(|| logins::of(target))
        .or_else(|| peers::of(target))
        .or_else(|| schemas::of(target))
        .or_else(|| http::of(target))
        .or_else(|| store::of(target))
        .or_else(|| transactions::of(target))
        .or_else(|| metadata::of(target))
        .unwrap_or_default();
    let named = |(index, bytes)| Input { name: format!("seed-{index}"), bytes };
    seeds.into_iter().enumerate().map(named).collect()
}

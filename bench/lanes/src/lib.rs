//! The inner loops of the load generator: one *lane* for each connection, which sends or receives every batch.
//! `ouzel_bench` has everything around them. The default build optimizes this crate but not that one, so each load has
//! a plain function here that returns its loop: see `templates`, `counter` and `stamped`.
#![forbid(unsafe_code)]

pub mod counter;
pub mod fetch;
pub mod latencies;
pub mod load;
pub mod payload;
pub mod progress;
pub mod skew;
pub mod stamped;
pub mod templates;
mod timer;
pub mod wire;

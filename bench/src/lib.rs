//! ouzel-bench: the load generator, with its load loops, histograms and reports, and the broker that `--embedded`
//! starts. It judges no figures, touches no files of a broker and prints nothing. It runs on its callers' threads, on
//! tokio, in its own process: no shard ever executes this code.
//!
//! Start in [`produce`], [`consume`] or [`e2e`]. Each opens a `session` on a `topic`, runs the loops of `load` or
//! `fetch` over a `wire`, and ends with a [`report`]. [`verify`] kills brokers and checks their records against a
//! ledger.
#![forbid(unsafe_code)]

pub mod admin_port;
pub mod args;
pub mod consume;
pub mod e2e;
pub mod embedded;
mod fetch;
pub mod hold;
mod load;
mod meter;
mod payload;
pub mod process;
pub mod produce;
pub mod progress;
pub mod report;
mod session;
mod skew;
mod timer;
mod topic;
pub mod verify;
mod wire;

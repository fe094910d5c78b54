//! ouzel-bench: the load generator, with its flags, measurements and reports, and the broker that `--embedded`
//! starts. It judges no figures, touches no files of a broker and prints nothing. It runs on its callers' threads, on
//! tokio, in its own process: no shard ever executes this code.
//!
//! Start in [`produce`], [`consume`] or [`e2e`]. Each opens a `session` on a `topic`, runs the loops of
//! `load` and `fetch`, and ends with a [`report`]. [`verify`] kills brokers and checks their records against a
//! ledger.
#![forbid(unsafe_code)]

pub mod admin_port;
pub mod args;
pub mod consume;
pub mod counter;
pub mod e2e;
pub mod embedded;
pub mod fetch;
pub mod hold;
pub mod latencies;
pub mod load;
mod meter;
pub mod payload;
pub mod process;
pub mod produce;
pub mod progress;
pub mod report;
mod session;
pub mod skew;
pub mod stamped;
pub mod templates;
mod timer;
mod topic;
pub mod verify;
pub mod wire;

//! ouzel-bench: the load generator, with its flags, measurements and reports, and the broker that `--embedded`
//! starts. It judges no figures, touches no files of a broker and prints nothing. It runs on its callers' threads, on
//! tokio, in its own process: no shard ever executes this code.
//!
//! Start in [`produce`], [`consume`] or [`e2e`]. Each opens a `session` on a `topic`, runs the loops of
//! `ouzel_lanes`, and ends with a [`report`]. [`verify`] kills brokers and checks their records against a
//! ledger.
#![forbid(unsafe_code)]

pub mod admin_port;
pub mod args;
pub mod consume;
pub mod e2e;
pub mod embedded;
pub mod hold;
mod meter;
pub mod process;
pub mod produce;
pub mod report;
mod session;
mod topic;
pub mod verify;

pub use ouzel_lanes::progress;

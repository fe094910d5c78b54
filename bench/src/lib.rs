//! ouzel-bench: the load generator, with its flags, measurements and reports, and the broker that `--embedded`
//! starts. It judges no figures, touches no files of a broker and prints nothing. It runs on its callers' threads, on
//! tokio, in its own process: no shard ever executes this code.
//!
//! Start in [`produce`], [`consume`] or [`e2e`]. Each opens a `session` on a `topic`, runs one *worker* for each
//! connection, and ends with a [`report`]. The loops of a worker are in `load` and `fetch`. [`verify`] kills brokers
//! and checks their records against a ledger. These subcommands use the native protocol. [`kafka`] is `ouzel bench`
//! itself, which runs the standard suite and other workloads against any broker with Kafka's protocol.
#![forbid(unsafe_code)]

pub mod args;
pub mod consume;
mod counter;
pub mod e2e;
pub mod embedded;
mod fetch;
pub mod hold;
mod host;
pub mod kafka;
mod latencies;
mod load;
mod measurement;
mod orders;
mod payload;
pub mod process;
pub mod produce;
pub mod progress;
pub mod report;
mod session;
mod stamped;
mod stamps;
mod templates;
mod timer;
mod topic;
mod transactions;
pub mod verify;

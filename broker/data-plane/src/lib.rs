//! The data plane of the broker: the path of a record through a shard, from a socket to storage and to other nodes.
//!
//! One shard is one thread with one ring. Shards share no partition and send each other messages. `ouzel_broker` starts
//! the shards and handles all other requests, behind [`kafka::control::ControlPlane`]. Nothing else uses this crate.
//!
//! The default build optimizes this crate, but not `ouzel_broker`. The compiler may build a generic or `async` function
//! in the crate that calls it. So start each task that handles records from a plain function here, as `serving` does.
//!
//! The folders are layers. Each imports only from those below it; `ci/deps` checks this.
//!
//! | Folder | Job |
//! |---|---|
//! | `serving` | Accepts connections, and makes the tasks that handle records. |
//! | `kafka`, `native` | Read the requests of the two protocols, and handle produce and fetch requests. |
//! | `partitions` | Appends and reads, here or at the owner of a partition. Runs storage's background work. |
//! | `connection` | Reads frames and sends responses; closes clients that are too slow. |
//! | `cluster` | Joins a cluster, starts replicas and links, applies their entries, and spreads who leads. |
//! | `shard` | Holds the state of one shard, and carries calls between shards. Changes the metadata on shard 0. |
//! | `replication` | Connects a replica to the journal and to the links. |
//! | `peers` | Carries messages to the shards of other nodes. |
//!
//! Files outside of folders are below all of them: settings (`setup`, `budget`, `limits`), `addresses`, errors
//! (`fault`, `error_map`), data that shards exchange (`rows`), and small helpers.
#![forbid(unsafe_code)]

pub mod addresses;
pub mod budget;
pub mod cluster;
pub mod connection;
pub mod error_map;
pub mod fault;
pub mod kafka;
pub mod limits;
pub mod log_limit;
mod native;
pub mod partitions;
mod peers;
mod replication;
pub mod rows;
pub mod serving;
pub mod setup;
pub mod shard;
pub mod wire_protocol;

//! The broker: threads, connections, handlers, and the lanes between shards.
//!
//! One shard is one thread with one ring. Shards share no partition and send each other messages. Rules that need no
//! I/O belong to `ouzel_broker_core`, and files belong to `ouzel_storage`.
//!
//! The folders are layers. Each imports only from those below it; `ci/deps` checks this.
//!
//! | Folder | Job |
//! |---|---|
//! | `node` | Starts and stops the broker and its shards. |
//! | `admin` | Serves metrics, health, JSON and the web console on a thread of its own. |
//! | `serving` | Accepts connections, and makes the tasks that handle records. |
//! | `kafka`, `native` | Handle the requests of the two protocols. |
//! | `groups` | Runs the coordinators of consumer groups. |
//! | `partitions` | Appends to and reads from the partitions of this shard, asks the owners of others, and runs storage's background work. |
//! | `connection` | Reads frames and sends responses; closes clients that are too slow. |
//! | `cluster` | Joins a cluster, starts replicas and links, applies their entries, and spreads who leads. |
//! | `shard` | Holds the state of one shard, and carries calls between shards. Changes the metadata on shard 0. |
//! | `replication` | Connects a replica to the journal and to the links. |
//! | `peers` | Carries messages to the shards of other nodes. |
//!
//! Files outside of folders are below all of them: settings (`settings`, `config`, `setup`, `limits`), addresses
//! (`listeners`, `advertise`), errors (`error`, `fault`, `error_map`), data that shards exchange (`rows`), and small
//! helpers.
#![forbid(unsafe_code)]

mod addresses;
mod admin;
mod advertise;
mod budget;
mod cluster;
pub mod cluster_client;
mod config;
mod connection;
mod data_dir;
mod error;
mod error_map;
mod fault;
mod groups;
mod kafka;
mod limits;
mod listeners;
mod log_limit;
mod native;
mod node;
mod partitions;
mod peers;
mod process;
mod replication;
mod rows;
mod serving;
mod settings;
mod setup;
mod shard;
mod wire_protocol;

pub use addresses::{Addresses, BoundListener};
pub use advertise::{Advertised, ListenerConfig};
pub use config::{BrokerConfig, ImpossibleSetting, ShownSetting};
pub use error::{MetadataMismatch, StartError, StopError};
pub use node::pulse::{NoPulse, Pulse};
pub use node::recovery::{RecoverySummary, StartedAfter};
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use node::simulated::{SimulatedNode, SimulatedShard};
pub use node::{Broker, RunningBroker, ServeError, serve};
pub use ouzel_broker_core::{Endpoint, ListenerProtocol};
pub use ouzel_storage::RecoveryProgress;
pub use settings::{Kind, SETTINGS, Scope, Setting};
pub use setup::{ClientLimits, ClusterConfig, TopicDefaults};

//! The broker: its start and stop, the control plane, and the admin server.
//!
//! Produce and fetch requests do not pass through this crate, and the default build does not optimize it.
//! `ouzel_data_plane` has the connections, partitions and replicas of a shard.
//! Rules that need no I/O belong to `ouzel_broker_core` and `ouzel_groups`, and files belong to `ouzel_storage`.
//!
//! The folders are layers. Each imports only from those below it; `ci/deps` checks this.
//!
//! | Folder | Job |
//! |---|---|
//! | `node` | Starts and stops the broker and its shards. |
//! | `admin` | Serves metrics, health, JSON and the web console on a thread of its own. |
//! | `kafka` | Handles the requests of both protocols about topics, settings, groups and offsets. |
//! | `groups` | Runs the coordinators of consumer groups. |
//!
//! Files outside of folders are below all of them: settings (`settings`, `config`, `limits`), addresses (`listeners`,
//! `advertise`), errors (`error`), and small helpers.
#![forbid(unsafe_code)]

mod addresses;
mod advertise;
mod budget;
mod cluster;
mod config;
mod connection;
mod data_dir;
mod error;
mod error_map;
mod fault;
mod groups;
pub mod handle;
mod kafka;
mod limits;
mod listeners;
mod log_limit;
mod native;
mod node;
mod partition_requests;
mod partitions;
mod peers;
mod replication;
mod settings;
mod setup;
mod shard;
mod wire_protocol;

pub use addresses::{Addresses, BoundListener};
pub use advertise::{Advertised, ListenerConfig};
pub use config::{BrokerConfig, ImpossibleSetting, ShownSetting};
pub use error::{MetadataMismatch, StartError, StopError};
pub use log_limit::LogLimit;
pub use node::pulse::{NoPulse, Pulse};
pub use node::recovery::{RecoverySummary, StartedAfter};
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use node::simulated::{SimulatedNode, SimulatedShard};
pub use node::{Broker, RunningBroker, ServeError, StartAdmin, serve};
pub use ouzel_broker_core::{Endpoint, ListenerProtocol};
pub use ouzel_storage::RecoveryProgress;
pub use settings::{Kind, SETTINGS, Scope, Setting};
pub use setup::{ClientLimits, ClusterConfig, TopicDefaults};

//! The broker: its shards, and the path of a request from a socket to storage and to other nodes.
//!
//! A shard is one thread with its own io_uring. Each partition belongs to a single shard, so shards send each other
//! messages instead of taking locks. Logic that needs no I/O lives in `ouzel_broker_core`, `ouzel_groups` and
//! `ouzel_transactions`, while `ouzel_storage` owns the files and `ouzel_admin` serves HTTP.
//!
//! The folders are layers. Each imports only from those below it; `ci/deps` checks this.
//!
//! | Folder | Job |
//! |---|---|
//! | `node` | Starts and stops the broker and its shards, and accepts connections. |
//! | `api` | Handles requests: Kafka's protocol, the native protocol, and the calls of the admin server. |
//! | `services` | Holds one folder for each feature, such as groups, queues, backups or moves. |
//! | `partitions` | Appends and reads, here or at the owner of a partition. Runs retention and compaction. |
//! | `connection` | Reads frames and sends responses, checks each request, and closes clients that are too slow. |
//! | `cluster` | Joins a cluster, starts replicas and links, applies their entries, and spreads who leads. |
//! | `shard` | Holds the state that most code needs, and carries calls to other shards and nodes. |
//! | `replication` | Connects a replica to the journal and to the links. |
//! | `peers` | Carries messages to the shards of other nodes, and defines the calls between them. |
//! | `startup` | Locks the data directory and binds the listeners. Defines the errors of a failed start. |
//! | `config` | Holds the settings, and derives the configuration of each shard. |
//! | `net` | Holds addresses, the transport with TLS, and the tables of open connections. |
//! | `memory` | Divides memory among shards, connections, requests and principals. |
//! | `requests` | Lists the APIs, maps errors to their codes, and defines the data that shards exchange. |
//! | `security` | Holds keys and quotas, checks authentications and permissions, and writes the audit log. |
//!
//! `limits.rs`, `log_level.rs` and `log_limit.rs` are below all folders but `security`.
#![forbid(unsafe_code)]
// rustc generates code for everything that a crate exports, even in its unit test program. No unit test starts a node,
// so that build leaves out the entry points. The library build still reports dead code.
#![cfg_attr(test, allow(dead_code, unreachable_pub, unfulfilled_lint_expectations))]

mod api;
mod cluster;
mod config;
mod connection;
mod limits;
mod log_level;
mod log_limit;
mod memory;
mod net;
mod node;
mod partitions;
mod peers;
mod replication;
mod requests;
mod security;
mod services;
mod shard;
mod startup;

pub use api::admin;
pub use config::advertise::{AdvertisedAddress, ListenerConfig};
pub use config::broker::{BrokerConfig, ImpossibleSetting, ShownSetting};
pub use config::declared_topics::DeclaredTopic;
pub use config::descriptors::{ADMIN_CONNECTION_COUNT_MIN, DescriptorBudget, DescriptorNeeds, TooFewDescriptors};
pub use config::host_size::HostSize;
pub use config::remote::{BucketSource, RemoteConfig};
pub use config::settings::{Kind, SETTINGS, Scope, Setting};
pub use config::setup::{ClientLimits, ClusterConfig};
pub use log_level::{LogLevel, log_level, offer_log_level};
pub use log_limit::LogLimit;
pub use memory::size_limits::SizeLimits;
pub use net::addresses::{Addresses, BoundListener, HttpSockets, unmapped};
pub use net::loopback::is_loopback;
pub use node::identity::IN_RESTORE;
pub use node::liveness::{LivenessError, LivenessProbe};
pub use node::recovery::{PreviousShutdown, RecoverySummary};
#[cfg(not(test))]
pub use node::restore::{Restore, RestoreError, RestoredCluster};
#[cfg(all(feature = "sim", not(test)))]
#[doc(hidden)]
pub use node::simulated::{SimulatedNode, SimulatedShard};
#[cfg(not(test))]
pub use node::survivor::{RecoverError, Survivors};
#[cfg(not(test))]
pub use node::{Broker, RunningBroker, ServeError, StartAdmin, serve};
pub use ouzel_broker_core::{Endpoint, ListenerProtocol};
pub use ouzel_storage::RecoveryProgress;
pub use ouzel_transactions::TransactionConfig;
pub use security::audit::AUDIT_TARGET;
pub use security::concessions::{Concessions, ListenerRules, WithoutTls};
pub use security::config::{BearerConfig, SecurityConfig, TokenSource, token_link};
pub use security::keys::write_token_file;
pub use shard::bucket::status::{BucketStatus, Outage, RequestCounts, WriteAccess};
pub use shard::set_aside::is_set_aside;
pub use startup::error::{MetadataMismatch, StartError, StopError};
pub use startup::privacy;

//! The broker: its shards, and the path of a request from a socket to storage and to other nodes.
//!
//! One shard is one thread with one ring. Shards share no partition and send each other messages. Rules that need no
//! I/O belong to `ouzel_broker_core`, `ouzel_groups` and `ouzel_transactions`, files to `ouzel_storage`, and HTTP to
//! `ouzel_admin`.
//!
//! The folders are layers. Each imports only from those below it; `ci/deps` checks this.
//!
//! | Folder | Job |
//! |---|---|
//! | `node` | Starts and stops the broker and its shards, and accepts connections. |
//! | `handle` | Gives the admin server copies of each shard's state. |
//! | `native` | Handles the requests of the native protocol. Passes those that it shares with Kafka to `kafka`. |
//! | `kafka` | Handles the requests of Kafka's protocol. |
//! | `transactions` | Makes transactions a kind of coordinator; sends their markers, and watches open ranges. |
//! | `groups` | Makes consumer groups a kind of coordinator; lists and describes them. |
//! | `coordinators` | Runs state machines whose records are a partition: loads them, appends, takes snapshots. |
//! | `partitions` | Appends and reads, here or at the owner of a partition. Runs storage's background work. |
//! | `connection` | Reads frames and sends responses; checks each request; closes clients that are too slow. |
//! | `cluster` | Joins a cluster, starts replicas and links, applies their entries, and spreads who leads. |
//! | `health` | Finds the faults of this node, and gathers the reports of all nodes for a verdict. |
//! | `shard` | Holds the state of one shard, and carries calls between shards. Runs the controller on shard 0. |
//! | `replication` | Connects a replica to the journal and to the links. |
//! | `peers` | Carries messages to the shards of other nodes. |
//! | `security` | Holds keys and quotas, checks logins and permissions, and writes the audit log. |
//!
//! Files outside of folders are below all of them but `security`: settings and limits, addresses, errors, the
//! transport, data that shards exchange, and small helpers.
#![forbid(unsafe_code)]

mod addresses;
mod advertise;
mod api_table;
mod batch_walk;
mod budget;
mod change_log;
mod cluster;
mod cluster_values;
mod config;
mod connection;
mod connection_error;
mod connection_table;
mod coordinators;
mod data_dir;
mod declared_topics;
mod descriptors;
mod error;
mod error_map;
mod fair_semaphore;
mod groups;
pub mod handle;
mod health;
mod host_size;
mod join_list;
mod kafka;
mod limits;
mod listeners;
mod lobby;
mod log_limit;
mod loopback;
mod native;
mod node;
mod node_pools;
mod paced;
mod partition_requests;
mod partitions;
mod peers;
pub mod privacy;
mod replication;
mod security;
mod settings;
mod setup;
mod shard;
mod size_limits;
mod state_memory;
mod tls_stream;
mod transactions;
mod transport;
mod wire_protocol;
mod work_budget;

pub use addresses::{Addresses, BoundListener};
pub use advertise::{AdvertisedAddress, ListenerConfig};
pub use config::{BrokerConfig, ImpossibleSetting, ShownSetting};
pub use declared_topics::DeclaredTopic;
pub use descriptors::{ADMIN_CONNECTION_COUNT_MIN, DescriptorBudget, DescriptorNeeds, TooFewDescriptors};
pub use error::{MetadataMismatch, StartError, StopError};
pub use host_size::HostSize;
pub use log_limit::LogLimit;
pub use loopback::is_loopback;
pub use node::older_data::refuse_older_data;
pub use node::pulse::{NoPulse, Pulse};
pub use node::recovery::{PreviousShutdown, RecoverySummary};
#[cfg(feature = "sim")]
#[doc(hidden)]
pub use node::simulated::{SimulatedNode, SimulatedShard};
pub use node::survivor::{RecoverError, Survivors};
pub use node::{Broker, RunningBroker, ServeError, StartAdmin, serve};
pub use ouzel_broker_core::{Endpoint, ListenerProtocol};
pub use ouzel_storage::RecoveryProgress;
pub use ouzel_transactions::TransactionConfig;
pub use security::audit::AUDIT_TARGET;
pub use security::config::{BearerConfig, SecurityConfig, TokenSource, token_link};
pub use security::keys::write_token_file;
pub use settings::{Kind, SETTINGS, Scope, Setting};
pub use setup::{ClientLimits, ClusterConfig, TopicDefaults};
pub use shard::set_aside::is_set_aside;
pub use size_limits::SizeLimits;

//! [`ShardSetup`], which is what a shard's thread is given at startup: its share of the node's resources, and handles
//! to the few things that all shards share, such as the connection table. The settings for joining a cluster and the
//! limits on clients are defined here too.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};

use ouzel_broker_core::ClusterSettings;
use ouzel_broker_core::history::History;
use ouzel_protocol::{NodeId, ProducerEpoch, ShardIndex};
use ouzel_runtime::sync::RemoteLock;
use ouzel_storage::{ExcessLines, StoreConfig};

use crate::config::declared_topics::DeclaredTopic;
use crate::config::descriptors::DescriptorNeeds;
use crate::config::remote::RemoteConfig;
use crate::limits;
use crate::memory::connection_budget::ConnectionBudget;
use crate::memory::node_pools::NodePools;
use crate::memory::size_limits::SizeLimits;
use crate::memory::state_memory::StateMemory;
use crate::memory::work_budget::WorkBudget;
use crate::net::connection_table::ConnectionTable;
use crate::security::node_security::Security;

/// The configuration of one shard. `BrokerConfig` explains the settings.
#[derive(Clone, Debug)]
pub(crate) struct ShardSetup {
    pub(crate) index: ShardIndex,
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterConfig,
    pub(crate) remote: RemoteConfig,
    pub(crate) shards: u16,
    pub(crate) data_dir: PathBuf,
    pub(crate) journal_bytes_max: u64,
    pub(crate) accept_loss: bool,
    pub(crate) store: StoreConfig,
    /// [`COORDINATOR_TAIL_BYTES`](crate::limits::COORDINATOR_TAIL_BYTES), except for a simulated node.
    pub(crate) coordinator_tail_bytes: u64,
    pub(crate) budget: ConnectionBudget,
    pub(crate) size_limits: SizeLimits,
    pub(crate) work_budget: WorkBudget,
    pub(crate) limits: ClientLimits,
    pub(crate) security: Arc<Security>,
    pub(crate) history: SharedHistory,
    /// This node's values of the settings that a cluster shares.
    pub(crate) settings: ClusterSettings,
    pub(crate) producer_epoch_max: ProducerEpoch,
    pub(crate) declared_topics: Arc<[DeclaredTopic]>,
    /// Connections of the whole node, over all shards.
    pub(crate) connections: Arc<Mutex<ConnectionTable>>,
    pub(crate) pools: NodePools,
    /// The lines in which the stores of all shards take turns for large batches.
    pub(crate) excess_lines: ExcessLines,
    /// Held while one request exceeds the work memory of its shard.
    pub(crate) work_excess: RemoteLock,
    pub(crate) state_memory: Arc<StateMemory>,
    /// The time until which the moves to this node have used up their rate.
    pub(crate) throttled_until_ns: Arc<AtomicU64>,
    /// `None` for a simulated node.
    pub(crate) descriptors: Option<DescriptorNeeds>,
    /// Reaches the thread that stops the broker. `None` for a simulated node.
    pub(crate) exits: Option<mpsc::Sender<Exit>>,
}

impl ShardSetup {
    /// Returns the size of the largest batch that this shard's log accepts.
    pub(crate) fn log_batch_bytes_max(&self) -> usize {
        self.store.batch_bytes_max()
    }
}

/// The history of the data directory, for all shards. They use it when a connection to a peer begins.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedHistory(Arc<Mutex<History>>);

impl SharedHistory {
    pub(crate) fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().expect("a panic ends the process")
    }
}

/// A reason of a shard to stop the broker.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exit {
    /// The shard with this index has ended.
    ShardEnded(u16),
    /// The cluster has removed this node, which is not a failure.
    Removed,
}

/// The settings that make a node part of a cluster. The default is a single node.
#[derive(Clone, Debug, Default)]
pub struct ClusterConfig {
    /// Address for other nodes. Further shards take the next ports. Without `join`, the first start bootstraps a
    /// cluster.
    pub peer: Option<SocketAddr>,
    /// Hosts and peer ports of all nodes. An empty data directory joins through them, and the first one bootstraps the
    /// cluster.
    pub join: Vec<(String, u16)>,
    /// The replicas of a set are placed in different racks if possible.
    pub rack: Option<String>,
    /// Set if the data directory was moved with all its writes, and its original never starts again.
    pub is_moved: bool,
    /// Set if the data directory counts as a copy, although its files do not show that.
    pub is_restored: bool,
}

/// Limits after which connections are refused or closed.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// Maximum number of open connections on the node. At the limit, the holder with the most connections loses one or
    /// is refused.
    pub count_max: usize,
    /// Connections from one address at each shard.
    pub count_per_source_max: usize,
    /// Time in which a native client must send its Hello, and any client must authenticate, in milliseconds.
    pub hello_ms: u64,
    /// Time after which a connection without a request is closed, in milliseconds.
    pub idle_ms: u64,
    /// Time after which a client is closed if it has stopped in the middle of a frame, in milliseconds. A client that
    /// has stopped reading a response gets 20 times as long, up to `idle_ms`.
    pub wait_ms: u64,
    /// Time in which a client must show progress while others wait for the memory that it holds, in milliseconds.
    pub shortage_ms: u64,
}

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            count_max: limits::CONNECTION_COUNT_MAX,
            count_per_source_max: usize::MAX,
            hello_ms: limits::HELLO_WAIT_MS_MAX,
            idle_ms: limits::IDLE_MS_MAX,
            wait_ms: limits::PEER_WAIT_MS_MAX,
            shortage_ms: limits::SHORTAGE_MS_MAX,
        }
    }
}

impl ClientLimits {
    /// Returns the pause between two checks of all connections, in milliseconds.
    pub(crate) fn look_ms(&self) -> u64 {
        (self.idle_ms.min(self.wait_ms) / limits::LOOKS_PER_WAIT).min(limits::LOOK_MS_MAX)
    }
}

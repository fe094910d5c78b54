//! [`BrokerConfig`], which holds all settings of a broker process. The caller fills it in from flags, files and the
//! environment. At startup, this module checks that the settings work together, and divides the node's memory and
//! journal space among the shards.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;

use ouzel_broker_core::{ClusterKey, ClusterSettings, ListenerProtocol};
use ouzel_protocol::units::counted;
use ouzel_protocol::{NodeId, ProducerEpoch, ShardIndex};
use ouzel_runtime::ExecutorKind;
use ouzel_runtime::sync::RemoteLock;
use ouzel_storage::{CodecMemory, ExcessLines, StoreConfig};
use ouzel_transactions::TransactionConfig;

use crate::config::advertise::{AdvertisedAddress, ListenerConfig, ListenerPlan, is_on_one_host};
use crate::config::declared_topics::DeclaredTopic;
use crate::config::descriptors::{DescriptorNeeds, http_connections_max};
use crate::config::host_size::HostSize;
use crate::config::remote::RemoteConfig;
use crate::config::setup::{ClientLimits, ClusterConfig, ShardSetup};
use crate::limits::{RECV_BUFFER_BYTES_MIN, SHARD_JOURNAL_BYTES_MIN, SHARD_MEMORY_BYTES_MIN};
use crate::memory::connection_budget::ConnectionBudget;
use crate::memory::node_pools::NodePools;
use crate::memory::size_limits::SizeLimits;
use crate::memory::state_memory::StateMemory;
use crate::memory::work_budget::WorkBudget;
use crate::security::config::SecurityConfig;

const MIB: u64 = 1024 * 1024;
/// Larger receive buffers take the queued requests of a busy connection with fewer system calls.
const RECV_BUFFER_BYTES_MAX: u32 = 256 * 1024;
const RECV_BUFFERS_MIN: usize = 8;
const RECV_BUFFERS_MAX: usize = 128;

/// A setting that cannot work, by itself or together with the others.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}`: {reason}")]
pub struct ImpossibleSetting {
    /// Key of the setting in the configuration file.
    pub key: &'static str,
    /// The fault, and the values that are possible.
    pub reason: String,
}

/// Settings of one broker process.
#[derive(Clone, Debug)]
pub struct BrokerConfig {
    /// Directory of all durable data. Created if missing.
    pub data_dir: PathBuf,
    /// This node's number in the cluster.
    pub node: NodeId,
    /// The way to the other nodes.
    pub cluster: ClusterConfig,
    /// Public address of the native protocol. Port 0 asks for ephemeral ports. Shard `i` also listens on port + 1 + i.
    pub native: SocketAddr,
    /// Public address of the Kafka protocol; `None` for no such listener.
    pub kafka: Option<SocketAddr>,
    /// Address of the admin HTTP server; `None` for no such server.
    pub admin: Option<SocketAddr>,
    /// Address of the HTTP listener for applications; `None` for no such listener.
    pub http: Option<SocketAddr>,
    /// Additional listeners.
    pub listeners: Vec<ListenerConfig>,
    /// Further addresses on which the listener with this name accepts connections, on the same ports.
    pub extra_hosts: Vec<(String, IpAddr)>,
    /// Addresses that clients are told instead of the bound ones.
    pub advertised: Vec<AdvertisedAddress>,
    /// Number of shards. Each is one thread with one ring.
    pub shards: u16,
    /// Memory of all shards together, in bytes.
    pub memory_bytes_max: u64,
    /// Size of the journals of all shards together, in bytes.
    pub journal_bytes_max: u64,
    /// Set if the operator has not chosen that size. A journal then grows for a batch that does not fit into it.
    pub is_journal_auto: bool,
    /// Budget of all shards together for disk operations that can wait; `None` for no limit.
    pub background_bytes_per_second_max: Option<u64>,
    /// Core of each shard, by index. If it is empty, the kernel places the shards.
    pub cpus: Vec<usize>,
    /// Time that an idle shard polls before it sleeps, in microseconds. 0 never polls.
    pub spin_us: u32,
    /// The executor that runs the tasks of the shards.
    pub executor: ExecutorKind,
    /// Limits after which connections are refused or closed.
    pub clients: ClientLimits,
    /// TLS, logins and ACLs.
    pub security: SecurityConfig,
    /// This node's values for the cluster settings and topic defaults. A cluster uses those of its bootstrap node.
    pub cluster_settings: ClusterSettings,
    /// Topics that the start creates if they are missing.
    pub topics: Vec<DeclaredTopic>,
    /// The last epoch that a transactional producer gets before it needs a new id. Only the simulator lowers it.
    pub producer_epoch_max: ProducerEpoch,
    /// The bucket for tiers and backups.
    pub remote: RemoteConfig,
    /// Starts without acknowledged records that are damaged in the journal, instead of refusing to start. In a
    /// cluster, only partitions with one replica need that. Also lets an empty data directory replace a node that has
    /// the only replica of a partition.
    pub accept_loss: bool,
    /// Further host names under which the admin server shows its API, such as that of an ingress.
    pub admin_hosts: Vec<String>,
    /// URL of the schema registry with which the console decodes records.
    pub schema_registry: Option<String>,
    /// All settings as the operator gave them. They are only displayed.
    pub settings: Vec<ShownSetting>,
}

/// A setting as it is displayed.
#[derive(Clone, Debug)]
pub struct ShownSetting {
    /// Key in the configuration file.
    pub key: String,
    /// Value as the operator gave it.
    pub value: String,
    /// Value that is in use on this host. It differs from `value` if that is `auto`, for example.
    pub effective: String,
    /// Source of the value, such as a flag or a file.
    pub source: String,
    /// Value that applies without any source.
    pub default: String,
    /// Values that are allowed.
    pub range: String,
    /// Effect of the setting.
    pub explain: String,
    /// Reason for the default.
    pub why: String,
    /// A sentence that says why the value is not obeyed as written; `None` if it is obeyed.
    pub warning: Option<String>,
}

impl BrokerConfig {
    /// Smallest journal of one shard, in bytes: four files that each hold two commits.
    pub const JOURNAL_BYTES_MIN: u64 = SHARD_JOURNAL_BYTES_MIN;
    /// Smallest memory of one shard, in bytes.
    pub const MEMORY_BYTES_MIN: u64 = SHARD_MEMORY_BYTES_MIN;
    /// Smallest background budget of one shard.
    pub const BACKGROUND_BYTES_PER_SECOND_MIN: u64 = MIB;

    /// Returns the defaults for a data directory: loopback addresses, the usual ports, one shard for each core, and
    /// the sizes for a host with enough memory and disk space.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let shards = u16::try_from(cores).unwrap_or(u16::MAX).min(ouzel_broker_core::limits::SHARD_COUNT_MAX);
        Self {
            data_dir: data_dir.into(),
            node: NodeId(0),
            cluster: ClusterConfig::default(),
            native: SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9192),
            kafka: None,
            admin: None,
            http: None,
            listeners: Vec::new(),
            extra_hosts: Vec::new(),
            advertised: Vec::new(),
            shards,
            memory_bytes_max: HostSize::UNLIMITED.memory_bytes_auto(shards),
            journal_bytes_max: HostSize::UNLIMITED.journal_bytes_auto(shards),
            is_journal_auto: false,
            background_bytes_per_second_max: None,
            cpus: Vec::new(),
            spin_us: 0,
            executor: ExecutorKind::default(),
            clients: ClientLimits::default(),
            security: SecurityConfig::default(),
            cluster_settings: ClusterSettings::default(),
            topics: Vec::new(),
            producer_epoch_max: TransactionConfig::default().epoch_max,
            remote: RemoteConfig::default(),
            accept_loss: false,
            admin_hosts: Vec::new(),
            schema_registry: None,
            settings: Vec::new(),
        }
    }

    /// Checks everything that can be checked without access to the host.
    pub fn check(&self) -> Result<(), ImpossibleSetting> {
        self.check_shards()?;
        self.check_clients()?;
        self.check_listeners()?;
        self.check_cluster()?;
        self.check_topics()?;
        self.check_admin_hosts()?;
        self.check_schema_registry()?;
        self.check_ports()
    }

    /// Returns the cluster settings in the form that the metadata image takes as this node's configuration.
    pub fn node_settings(&self) -> ClusterSettings {
        self.cluster_settings.for_node(self.remote.bucket.is_some())
    }

    fn check_admin_hosts(&self) -> Result<(), ImpossibleSetting> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(is_legal);
        let Some(name) = self.admin_hosts.iter().find(|name| !is_name(name)) else { return Ok(()) };
        let reason = format!("`{name}` is not a host name; list names like ouzel.example, without scheme, port or `*`");
        impossible("admin.hosts", reason)
    }

    fn check_topics(&self) -> Result<(), ImpossibleSetting> {
        let replicated = self.topics.iter().find(|topic| topic.replication_factor > 1);
        let Some(topic) = replicated.filter(|_| self.cluster.peer.is_none()) else { return Ok(()) };
        let (name, factor) = (&topic.name, topic.replication_factor);
        impossible(
            "topics",
            format!("{name} asks for {factor} replicas, but this is a single node; omit the replication factor"),
        )
    }

    fn check_schema_registry(&self) -> Result<(), ImpossibleSetting> {
        let Some(url) = &self.schema_registry else { return Ok(()) };
        if url.starts_with("http://") && !url.contains(['@', '?', '#', ',']) && url.parse::<http::Uri>().is_ok() {
            return Ok(());
        }
        let reason = "expected one URL like http://HOST:8081; for TLS or a password, use a proxy on this host";
        impossible("schema.registry.url", reason.to_owned())
    }

    fn check_cluster(&self) -> Result<(), ImpossibleSetting> {
        if i32::try_from(self.node.0).is_err() {
            return impossible("node.id", format!("{} is invalid: expected 0 to {}", self.node, i32::MAX));
        }
        if self.cluster.rack.as_ref().is_some_and(|rack| rack.len() > 255) {
            return impossible("rack", "the name is longer than 255 bytes".to_owned());
        }
        match self.planned_listeners().iter().find(|listener| listener.protocol == ListenerProtocol::Peer) {
            None if !self.cluster.join.is_empty() => {
                impossible("join", "a node in a cluster needs a `peer` address".to_owned())
            }
            Some(peer) if peer.host.is_none() && peer.bind.ip().is_unspecified() => impossible(
                "peer",
                format!(
                    "no node can connect to {}: specify one of this host's addresses, or set `advertise`",
                    peer.bind
                ),
            ),
            _ => Ok(()),
        }
    }

    fn check_shards(&self) -> Result<(), ImpossibleSetting> {
        let shards = u64::from(self.shards);
        let shards_max = ouzel_broker_core::limits::SHARD_COUNT_MAX;
        if self.shards == 0 || self.shards > shards_max {
            return impossible("shards", format!("invalid shard count {shards}: expected 1 to {shards_max}"));
        }
        if let Err(error) = self.executor.require() {
            return impossible("executor", error.to_string());
        }
        if self.journal_bytes_max / shards < Self::JOURNAL_BYTES_MIN {
            let bytes = self.journal_bytes_max;
            let needed = shards * Self::JOURNAL_BYTES_MIN;
            let reason = format!(
                "a journal of {bytes} bytes is too small for {}: {needed} are needed",
                counted(shards, "shard")
            );
            return impossible("journal.bytes.max", reason);
        }
        if self.memory_bytes_max / shards < Self::MEMORY_BYTES_MIN {
            let bytes = self.memory_bytes_max;
            let needed = shards * Self::MEMORY_BYTES_MIN;
            let reason =
                format!("{bytes} bytes of memory is not enough for {}: {needed} are needed", counted(shards, "shard"));
            return impossible("memory.bytes.max", reason);
        }
        let needed = shards * Self::BACKGROUND_BYTES_PER_SECOND_MIN;
        if let Some(bytes) = self.background_bytes_per_second_max.filter(|bytes| *bytes < needed) {
            let reason =
                format!("{bytes} bytes per second is not enough for {}: {needed} are needed", counted(shards, "shard"));
            return impossible("background.bytes.per.second.max", reason);
        }
        if !self.cpus.is_empty() && self.cpus.len() != usize::from(self.shards) {
            return impossible(
                "cpus",
                format!("it lists {} for {}", counted(self.cpus.len(), "core"), counted(shards, "shard")),
            );
        }
        let mut named = BTreeSet::new();
        if let Some(twice) = self.cpus.iter().find(|cpu| !named.insert(**cpu)) {
            return impossible("cpus", format!("core {twice} is listed twice: two shards would share it"));
        }
        Ok(())
    }

    fn check_clients(&self) -> Result<(), ImpossibleSetting> {
        let clients = [
            ("connections.max", self.clients.count_max == 0),
            ("connections.per.source.max", self.clients.count_per_source_max == 0),
            ("connections.max.idle.ms", self.clients.idle_ms == 0),
        ];
        if let Some((key, _)) = clients.into_iter().find(|(_, is_zero)| *is_zero) {
            return impossible(key, "0 is invalid: the minimum is 1".to_owned());
        }

        let shortest_ms = self.cluster_settings.value(ClusterKey::SessionMsMin);
        let longest_ms = self.cluster_settings.value(ClusterKey::SessionMsMax);
        if shortest_ms > longest_ms {
            let reason = format!("{shortest_ms} must not exceed `group.max.session.timeout.ms`, which is {longest_ms}");
            return impossible("group.min.session.timeout.ms", reason);
        }

        for (heartbeat, session) in [
            (ClusterKey::ConsumerHeartbeatMs, ClusterKey::ConsumerSessionMs),
            (ClusterKey::ShareHeartbeatMs, ClusterKey::ShareSessionMs),
        ] {
            let heartbeat_ms = self.cluster_settings.value(heartbeat);
            let session_ms = self.cluster_settings.value(session);
            if heartbeat_ms >= session_ms {
                let reason = format!("{heartbeat_ms} must be less than `{}`, which is {session_ms}", session.name());
                return impossible(heartbeat.name(), reason);
            }
        }
        Ok(())
    }

    /// Refuses two listeners on the same port. A native listener also has a port for each shard, above its own. The
    /// further ports for peers avoid all others.
    fn check_ports(&self) -> Result<(), ImpossibleSetting> {
        let mut taken: Vec<(ListenerPlan, u32)> = Vec::new();
        for listener in self.planned_listeners() {
            let first = u32::from(listener.bind.port());
            let is_peer = listener.protocol == ListenerProtocol::Peer;
            let highest = first + self.ports_above(&listener);
            let last = if is_peer { first } else { highest };
            let key = listener.protocol.name();
            if highest > u32::from(u16::MAX) {
                let reason = format!("port {first} leaves no room for {} shard ports above it", self.shards);
                return impossible(key, reason);
            }
            if first == 0 {
                continue;
            }
            let meets = |(other, other_last): &&(ListenerPlan, u32)| {
                is_on_one_host(other.bind, listener.bind)
                    && first <= *other_last
                    && u32::from(other.bind.port()) <= last
            };
            if let Some((other, other_last)) = taken.iter().find(meets) {
                let name = &other.name;
                let other_first = other.bind.port();
                let reason = match other.protocol {
                    ListenerProtocol::Native => {
                        format!(
                            "port {first} is used by the listener `{name}` and its shards, {other_first} to \
                             {other_last}"
                        )
                    }
                    _ => format!("port {other_first} is used by the listener `{name}`"),
                };
                return impossible(key, reason);
            }
            taken.push((listener, last));
        }
        Ok(())
    }

    /// Returns the configuration of one shard's storage.
    pub(crate) fn store_config(&self) -> StoreConfig {
        let shards = u64::from(self.shards);
        let memory_bytes = usize::try_from(self.memory_bytes_max / shards).unwrap_or(usize::MAX);
        let background = self.background_bytes_per_second_max.and_then(|bytes| NonZeroU64::new(bytes / shards));
        StoreConfig {
            background_bytes_per_second_max: background,
            codec_memory: CodecMemory::new(memory_bytes.saturating_mul(self.shards.into())),
            ..StoreConfig::for_shard(self.journal_bytes_max / shards, memory_bytes)
        }
    }

    /// Returns the file descriptors that a node with these settings needs.
    pub fn descriptor_needs(&self) -> DescriptorNeeds {
        let of_executor = match self.executor {
            ExecutorKind::Own | ExecutorKind::IoUring => 2,
            ExecutorKind::Epoll => 3,
            ExecutorKind::Glommio => 10,
        };
        // A native listener has a second port on each shard, and one for Kafka may have a second address family.
        let sockets = |listener: &ListenerPlan| match listener.protocol {
            ListenerProtocol::Native | ListenerProtocol::Kafka => 2,
            ListenerProtocol::Peer => 1,
            ListenerProtocol::Admin | ListenerProtocol::Http => 0,
        };
        let listening: usize = self.planned_listeners().iter().map(sockets).sum();
        let store = self.store_config();
        DescriptorNeeds {
            shards: self.shards.into(),
            // One more is for a connection that is being refused.
            of_shard: of_executor + listening + store.descriptors_fixed() + 1,
            segments_max: store.segment_descriptors_max(),
            has_peers: self.cluster.peer.is_some(),
            has_bucket: self.remote.url.is_some(),
            http_connections_max: if self.http.is_some() { http_connections_max(self.memory_bytes_max) } else { 0 },
        }
    }

    /// Returns the number of receive buffers of a shard. They take a thirty-second of its memory, within the limits
    /// above.
    pub(crate) fn recv_buffer_count(&self) -> u16 {
        let buffers = self.shard_bytes() / 32 / self.recv_buffer_bytes() as usize;
        u16::try_from(buffers.clamp(RECV_BUFFERS_MIN, RECV_BUFFERS_MAX)).expect("at most the constant above")
    }

    /// Returns the size of a receive buffer. It grows only while a shard keeps half of the largest number.
    pub(crate) fn recv_buffer_bytes(&self) -> u32 {
        let bytes = self.shard_bytes() / 32 / (RECV_BUFFERS_MAX / 2);
        1 << bytes.clamp(RECV_BUFFER_BYTES_MIN as usize, RECV_BUFFER_BYTES_MAX as usize).ilog2()
    }

    fn shard_bytes(&self) -> usize {
        usize::try_from(self.memory_bytes_max / u64::from(self.shards)).unwrap_or(usize::MAX)
    }

    fn connection_budget(&self) -> ConnectionBudget {
        ConnectionBudget::new(self.shard_bytes()).among(self.shards)
    }

    /// Returns the largest request and the largest batch. The settings must have passed [`Self::check`].
    #[must_use]
    pub fn size_limits(&self) -> SizeLimits {
        let journal_bytes = (!self.is_journal_auto).then(|| self.journal_bytes_max / u64::from(self.shards));
        SizeLimits::new(&self.connection_budget(), journal_bytes, self.shards)
    }

    /// Returns the configuration of each shard, by index.
    pub(crate) fn shard_setups(&self) -> Vec<ShardSetup> {
        let budget = self.connection_budget();
        let first = ShardSetup {
            coordinator_tail_bytes: crate::limits::COORDINATOR_TAIL_BYTES,
            index: ShardIndex(0),
            node: self.node,
            cluster: self.cluster.clone(),
            remote: self.remote.clone(),
            shards: self.shards,
            data_dir: self.data_dir.clone(),
            journal_bytes_max: self.journal_bytes_max,
            accept_loss: self.accept_loss,
            store: self.store_config(),
            budget,
            work_budget: WorkBudget::new(self.shard_bytes(), self.shards),
            size_limits: self.size_limits(),
            limits: self.clients,
            security: Arc::default(),
            history: crate::config::setup::SharedHistory::default(),
            settings: self.node_settings(),
            producer_epoch_max: self.producer_epoch_max,
            declared_topics: self.topics.as_slice().into(),
            connections: Arc::default(),
            work_excess: RemoteLock::default(),
            throttled_until_ns: Arc::default(),
            exits: None,
            pools: NodePools::new(&budget, self.shards),
            excess_lines: ExcessLines::default(),
            state_memory: Arc::new(StateMemory::new(self.memory_bytes_max)),
            descriptors: None,
        };
        (0..self.shards).map(|index| ShardSetup { index: ShardIndex(index), ..first.clone() }).collect()
    }
}

pub(crate) fn impossible(key: &'static str, reason: String) -> Result<(), ImpossibleSetting> {
    Err(ImpossibleSetting { key, reason })
}

#[cfg(test)]
mod size_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receive_buffers_grow_with_the_memory_of_a_shard() {
        for (mib, expected) in [(16, (8, 64)), (128, (64, 64)), (256, (64, 128)), (512, (64, 256)), (8192, (128, 256))]
        {
            let config = BrokerConfig { shards: 1, memory_bytes_max: mib << 20, ..BrokerConfig::new("d") };
            assert_eq!((config.recv_buffer_count(), config.recv_buffer_bytes() / 1024), expected, "{mib} MiB");
        }
    }

    #[test]
    fn admin_hosts_are_plain_names() {
        let check = |name: &str| BrokerConfig { admin_hosts: vec![name.into()], ..BrokerConfig::new("d") }.check();
        assert!(check("ouzel-1.example").is_ok());
        for name in ["", "*", "*.example", "ouzel.example:443", "https://ouzel.example"] {
            assert_eq!(check(name).expect_err(name).key, "admin.hosts");
        }
    }

    #[test]
    fn only_a_plain_http_url_names_a_schema_registry() {
        let check = |url: &str| BrokerConfig { schema_registry: Some(url.into()), ..BrokerConfig::new("d") }.check();
        assert!(check("http://[::1]:8081/apis/ccompat/v7/").is_ok());
        for url in ["a:8081", "https://a", "http://me:secret@a", "http://", "http://a,http://b"] {
            assert_eq!(check(url).expect_err(url).key, "schema.registry.url");
        }
    }

    #[test]
    fn settings_that_cannot_work_are_refused_with_the_bound() {
        let good = BrokerConfig { shards: 2, ..BrokerConfig::new("d") };
        assert!(good.check().is_ok());
        let cases = [
            (BrokerConfig { shards: 0, ..good.clone() }, "expected 1 to"),
            (BrokerConfig { journal_bytes_max: 1, ..good.clone() }, "16777216 are needed"),
            (BrokerConfig { memory_bytes_max: 1, ..good.clone() }, "33554432 are needed"),
            (BrokerConfig { cpus: vec![0], ..good.clone() }, "it lists 1 core for 2 shards"),
            (BrokerConfig { cpus: vec![3, 3], ..good.clone() }, "core 3 is listed twice"),
            (BrokerConfig { native: SocketAddr::from(([127, 0, 0, 1], 65_534)), ..good.clone() }, "leaves no room"),
            (
                BrokerConfig { kafka: Some(SocketAddr::from(([127, 0, 0, 1], 9194))), ..good.clone() },
                "`kafka`: port 9194",
            ),
            (
                BrokerConfig { admin: Some(SocketAddr::from(([0, 0, 0, 0], 9192))), ..good.clone() },
                "`admin`: port 9192",
            ),
            (BrokerConfig { http: Some(SocketAddr::from(([0, 0, 0, 0], 9193))), ..good.clone() }, "`http`: port 9193"),
            (
                BrokerConfig {
                    kafka: Some(SocketAddr::from(([127, 0, 0, 1], 9092))),
                    admin: Some(SocketAddr::from(([127, 0, 0, 1], 9092))),
                    ..good.clone()
                },
                "`admin`: port 9092",
            ),
        ];
        let mut slow = good.clone();
        slow.cluster_settings
            .set_number(ClusterKey::ConsumerHeartbeatMs, ClusterKey::ConsumerSessionMs.default_value());
        let mut brief = good.clone();
        brief.cluster_settings.set_number(ClusterKey::ShareSessionMs, ClusterKey::ShareHeartbeatMs.default_value());
        let mut narrow = good.clone();
        narrow.cluster_settings.set_number(ClusterKey::SessionMsMin, ClusterKey::SessionMsMax.default_value() + 1);
        let cases = cases.into_iter().chain([
            (slow, "must be less than `group.consumer.session.timeout.ms`"),
            (brief, "must be less than `group.share.session.timeout.ms`"),
            (narrow, "must not exceed `group.max.session.timeout.ms`"),
        ]);
        for (config, expected) in cases {
            let refusal = config.check().expect_err(expected).to_string();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}

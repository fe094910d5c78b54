//! The fixture for the cluster tests, which runs three brokers in this process. Each has its own loopback address, so
//! that nothing else can take its peer ports while it restarts.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use ouzel_broker::{BrokerConfig, ClusterConfig, RunningBroker, StartError};
use ouzel_broker_core::ClusterKey;
use ouzel_protocol::{ErrorCode, NodeId, TopicId};
use tempfile::TempDir;

use crate::support::kafka::KafkaClient;
use crate::support::{self, Client, http};

/// Time limit for a step of a test. Only a failed test reaches it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
const PEER_PORT: u16 = 19_292;

/// The nodes 0, 1 and 2.
pub(crate) struct Nodes {
    brokers: [Option<RunningBroker>; 3],
    pub(crate) configs: [BrokerConfig; 3],
    _directory: TempDir,
}

/// Polls until there is a value.
#[track_caller]
pub(crate) fn until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(Instant::now() < deadline, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

impl Nodes {
    pub(crate) fn new(shards: [u16; 3]) -> Self {
        let mut nodes = Self::unstarted(shards);
        nodes.start_all();
        nodes
    }

    pub(crate) fn unstarted(shards: [u16; 3]) -> Self {
        // Each cluster gets three addresses of its own, and the last byte has room for 84 clusters.
        static CLUSTER_COUNT: AtomicU8 = AtomicU8::new(0);
        let first = 2 + 3 * (CLUSTER_COUNT.fetch_add(1, Ordering::Relaxed) % 84);
        let [.., high, low] = std::process::id().to_be_bytes();
        let address = |node: u8, port| SocketAddr::from(([127, high, low, first + node], port));
        let directory = support::directory();
        let configs = [0, 1, 2].map(|node: u8| {
            let mut config = support::config(&directory.path().join(node.to_string()), 2);
            (config.node, config.shards) = (NodeId(node.into()), shards[usize::from(node)]);
            (config.native, config.kafka) = (address(node, 0), Some(address(node, 0)));
            config.cluster_settings.set_number(ClusterKey::RetentionCheckMs, 100);
            config.cluster = ClusterConfig {
                peer: Some(address(node, PEER_PORT)),
                join: (0..3).map(|other| (address(other, 0).ip().to_string(), PEER_PORT)).collect(),
                rack: Some(format!("rack-{node}")),
                ..ClusterConfig::default()
            };
            config
        });
        Self { brokers: Default::default(), configs, _directory: directory }
    }

    /// Starts all nodes together. The first one of `join` bootstraps the cluster when the others wait.
    pub(crate) fn start_all(&mut self) {
        let starting = self.configs.clone().map(|config| std::thread::spawn(|| support::try_start(config)));
        until("all nodes have started", || starting.iter().all(|thread| thread.is_finished()).then_some(()));
        self.brokers = starting.map(|thread| Some(thread.join().expect("no panic").expect("the node starts")));
        self.settle();
    }

    pub(crate) fn start(&mut self, node: usize) {
        self.try_start(node).expect("the node starts");
    }

    pub(crate) fn try_start(&mut self, node: usize) -> Result<(), StartError> {
        self.brokers[node] = Some(until("a start", || match support::try_start(self.configs[node].clone()) {
            // The threads of a dropped broker have not released the lock or the port yet.
            Err(StartError::Locked { .. } | StartError::PortInUse { .. }) => None,
            started => Some(started),
        })?);
        Ok(())
    }

    pub(crate) fn stop(&mut self, node: usize) {
        self.brokers[node].take().expect("the node runs").stop().expect("a clean stop");
    }

    /// Ends a node without a hand-over, and without closing its log.
    pub(crate) fn kill(&mut self, node: usize) {
        self.brokers[node] = None;
    }

    pub(crate) fn broker(&self, node: usize) -> &RunningBroker {
        self.brokers[node].as_ref().expect("the node runs")
    }

    pub(crate) fn native(&self, node: usize) -> Client {
        Client::connect(self.broker(node).addresses().native)
    }

    pub(crate) fn kafka(&self, node: usize) -> KafkaClient {
        KafkaClient::connect(self.broker(node))
    }

    fn running(&self) -> Vec<usize> {
        (0..3).filter(|node| self.brokers[*node].is_some()).collect()
    }

    /// Waits until every node knows that each set has a leader, and that exactly the running nodes are in sync.
    #[track_caller]
    pub(crate) fn settle(&self) {
        let running = self.running();
        let is_settled = |set: &serde_json::Value| {
            let in_sync = set["in_sync"].as_array().expect("nodes");
            let has = |node: &usize| in_sync.iter().any(|id| id == node);
            in_sync.len() == running.len() && running.iter().all(has) && in_sync.contains(&set["leader"])
        };
        for node in &running {
            let admin = self.broker(*node).addresses().admin.expect("an admin port");
            until("all sets in sync", || {
                http::json(admin, "/api/v1/cluster")["replica_sets"].as_array()?.iter().all(is_settled).then_some(())
            });
        }
    }

    #[track_caller]
    pub(crate) fn create(&self, name: &str, partitions: u32, configs: &[(&str, &str)]) -> TopicId {
        // The records of the tests have timestamps from 1970.
        let topic = self.native(1).created(name, partitions, &[configs, &[("retention.ms", "-1")]].concat());
        self.settle();
        topic
    }

    /// Returns whether a node serves reads of a partition.
    pub(crate) fn leads(&self, node: usize, topic: TopicId, partition: u32) -> bool {
        let error = self.native(node).fetch(&support::fetch_one(topic, partition, 0, 0, 0)).partitions[0].error;
        matches!(error, ErrorCode::None | ErrorCode::OffsetOutOfRange)
    }

    #[track_caller]
    pub(crate) fn leader(&self, topic: TopicId, partition: u32) -> usize {
        until("a leader", || self.running().into_iter().find(|node| self.leads(*node, topic, partition)))
    }

    /// Restarts leaders until `node` leads a partition.
    pub(crate) fn make_leader(&mut self, node: usize, topic: TopicId, partition: u32) {
        until("the node leads", || {
            self.settle();
            let leader = self.leader(topic, partition);
            if leader != node {
                self.stop(leader);
                self.start(leader);
            }
            (leader == node).then_some(())
        });
    }
}

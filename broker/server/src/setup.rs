//! The configuration of a shard, which its thread gets at the start. Data alone.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use ouzel_broker_core::TopicConfig;
use ouzel_groups::GroupConfig;
use ouzel_protocol::{NodeId, ShardIndex};
use ouzel_storage::StoreConfig;

use crate::config::{BrokerConfig, ClientLimits, ClusterConfig, ConnectionBudget, TopicDefaults};

/// The configuration of one shard.
#[derive(Clone, Debug)]
pub(crate) struct ShardSetup {
    pub(crate) index: ShardIndex,
    pub(crate) node: NodeId,
    pub(crate) cluster: ClusterConfig,
    pub(crate) shards: u16,
    pub(crate) data_dir: PathBuf,
    pub(crate) journal_bytes_max: u64,
    pub(crate) accept_loss: bool,
    pub(crate) store: StoreConfig,
    pub(crate) budget: ConnectionBudget,
    pub(crate) limits: ClientLimits,
    pub(crate) topic_defaults: TopicDefaults,
    pub(crate) topic_config: TopicConfig,
    pub(crate) groups: GroupConfig,
    /// Connections of the whole node, over all shards.
    pub(crate) connections: Arc<AtomicUsize>,
}

impl ShardSetup {
    pub(crate) fn new(config: &BrokerConfig, index: ShardIndex, connections: &Arc<AtomicUsize>) -> Self {
        Self {
            index,
            node: config.node,
            cluster: config.cluster.clone(),
            shards: config.shards,
            data_dir: config.data_dir.clone(),
            journal_bytes_max: config.journal_bytes_max,
            accept_loss: config.accept_loss,
            store: config.store_config(),
            budget: config.connection_budget(),
            limits: config.clients,
            topic_defaults: config.topic_defaults,
            topic_config: config.topic_config.clone(),
            groups: config.groups,
            connections: Arc::clone(connections),
        }
    }
}

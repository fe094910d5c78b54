//! A shard's view of the metadata: holds the newest image that the shard has applied, and opens, configures and drops
//! partitions to apply the next one.
//!
//! Owns the published image of this shard. Never changes metadata and never decides placement. Lives on every shard.
//! The controller on shard 0 sends it one version after another through the publish queue.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use ouzel_broker_core::{ClusterKey, LargestBatch, MetadataImage, Partition, Topic, TopicConfig};
use ouzel_protocol::{ErrorCode, Incarnation, MetadataVersion, NodeId, PartitionId, ShardIndex, TopicId};
use ouzel_runtime::sync::Notify;
use ouzel_storage::{PartitionConfig, Store};

use crate::limits;
use crate::partition_requests::PartitionRef;
use crate::setup::ShardSetup;
use crate::shard::controller_messages::Shortfall;
use crate::shard::leaders::Leaders;

/// The image that this shard serves from.
#[derive(Debug)]
pub(crate) struct TopicTable {
    node: NodeId,
    shard: ShardIndex,
    image: RefCell<Arc<MetadataImage>>,
    shards: u16,
    /// This start of the node.
    pub(crate) incarnation: Incarnation,
    leaders: RefCell<Arc<Leaders>>,
    /// Signals a new image or new leaders.
    pub(crate) changed: Notify,
    /// Signals that this node has lost a leadership.
    pub(crate) resigned: Notify,
}

/// The owner of a partition, and its topic.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    /// The owner.
    pub(crate) shard: ShardIndex,
    pub(crate) topic: Arc<Topic>,
}

impl TopicTable {
    pub(crate) fn new(setup: &ShardSetup, incarnation: Incarnation, image: Arc<MetadataImage>) -> Self {
        let ShardSetup { node, index: shard, shards, .. } = *setup;
        let leaders = RefCell::new(Arc::new(Leaders::new(node, shards, has_start(&image, node, incarnation))));
        let changed = Default::default();
        let resigned = Default::default();
        Self { node, shard, shards, incarnation, image: RefCell::new(image), leaders, changed, resigned }
    }

    /// Returns the leaders that this shard has heard of. The pointer changes only with the content.
    pub(crate) fn leaders(&self) -> Arc<Leaders> {
        Arc::clone(&self.leaders.borrow())
    }

    /// Notes news of leaders or links.
    pub(crate) fn hear(&self, change: impl FnOnce(&mut Leaders)) {
        let old = self.leaders();
        let mut new = Leaders::clone(&self.leaders());
        change(&mut new);
        if old.statuses.keys().any(|set| old.leader(*set) == Some(self.node) && new.leader(*set) != Some(self.node)) {
            self.resigned.notify_all();
        }
        if new != *old {
            self.leaders.replace(Arc::new(new));
            self.changed.notify_all();
        }
    }

    /// Waits until a condition on the image or the leaders holds. Cancel-safe.
    pub(crate) async fn until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            self.changed.notified().await;
        }
    }

    /// Returns a partition of the metadata with its present leader, the leader's shard, and the leader epoch.
    pub(crate) fn resolve(&self, partition: &Partition) -> Partition {
        self.leaders.borrow().resolve(&self.image.borrow(), partition)
    }

    /// Returns whether this shard stores a partition of the metadata, as its leader or as a follower.
    pub(crate) fn stores(&self, partition: &Partition) -> bool {
        self.image.borrow().shard_on(partition, self.node, self.shards) == Some(self.shard)
    }

    /// Returns the newest image that this shard has applied.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    /// Returns the value of a setting of the cluster.
    pub(crate) fn setting(&self, key: ClusterKey) -> u64 {
        self.image.borrow().setting(key)
    }

    /// Returns the largest batch of the cluster.
    pub(crate) fn largest_batch(&self) -> Option<LargestBatch> {
        self.image.borrow().largest_batch()
    }

    /// Returns the nodes of the cluster that this node does not reach.
    pub(crate) fn nodes_down(&self) -> BTreeSet<NodeId> {
        self.image.borrow().members().keys().copied().filter(|node| !self.leaders.borrow().is_live(*node)).collect()
    }

    /// Returns the version of the metadata that this shard has applied.
    pub(crate) fn version(&self) -> MetadataVersion {
        self.image.borrow().version()
    }

    /// Waits until this shard has applied `version`. That version is already on its way: the controller sends it to
    /// every shard.
    pub(crate) async fn reached(&self, version: MetadataVersion) {
        self.until(|| self.version() >= version).await;
    }

    /// Returns the owner of a partition. Any shard can ask.
    pub(crate) fn route(&self, at: PartitionRef) -> Result<Route, ErrorCode> {
        let image = self.image.borrow();
        let topic = image.topic(at.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let partition = self.resolve(topic.partition(at.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?);
        match partition.leader {
            None => Err(ErrorCode::LeaderNotAvailable),
            Some(leader) if leader != self.node => Err(ErrorCode::NotLeader),
            Some(_) => Ok(Route { shard: partition.shard, topic: Arc::clone(topic) }),
        }
    }

    /// Returns the partition if this shard owns it.
    pub(crate) fn owned(&self, at: PartitionRef) -> Result<Partition, ErrorCode> {
        let image = self.image.borrow();
        let topic = image.topic(at.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        self.owned_of(topic, at)
    }

    /// Returns the partition as [`owned`](Self::owned) does, with its topic.
    pub(crate) fn owned_with_topic(&self, at: PartitionRef) -> Result<(Partition, Arc<Topic>), ErrorCode> {
        let image = self.image.borrow();
        let topic = image.topic(at.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        Ok((self.owned_of(topic, at)?, Arc::clone(topic)))
    }

    fn owned_of(&self, topic: &Topic, at: PartitionRef) -> Result<Partition, ErrorCode> {
        let partition = self.resolve(topic.partition(at.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?);
        let is_ours = partition.leader == Some(self.node) && partition.shard == self.shard;
        if is_ours { Ok(partition) } else { Err(ErrorCode::NotLeader) }
    }

    /// Applies the next image, in which the topics `changed`: opens the partitions that this shard now owns, publishes
    /// the image, then drops deleted partitions. A partition is open before a request can name it, and refuses requests
    /// before it is dropped.
    ///
    /// Returns the partitions that could not be dropped. The image is published all the same, because it is committed.
    /// The next start removes the rest.
    pub(crate) async fn act_on(&self, image: Arc<MetadataImage>, changed: &[TopicId], store: &Store) -> Vec<Shortfall> {
        if image.node(self.node) != self.image.borrow().node(self.node) {
            // An earlier start with other shards may be committed late. The next start finds it in the metadata log.
            let old = self.image();
            let stays = |(topic, index, new): (&Arc<Topic>, _, _)| {
                old.partition(topic.topic_id, index).is_none_or(|old| self.stores(old) == self.stores(new))
            };
            assert!(image.partitions().all(stays), "partitions have moved to other shards: start this node again");
        }
        let plan = Plan::between(&self.image(), &image, changed, (self.node, self.shards), self.shard);
        for (partition_id, config) in plan.opened {
            store.open_partition(partition_id, config);
        }
        for (partition_id, config) in plan.configured {
            store.set_config(partition_id, config).expect("a partition that this shard owns is open");
        }
        self.hear(|leaders| leaders.is_started = has_start(&image, self.node, self.incarnation));
        *self.image.borrow_mut() = image;
        self.changed.notify_all();
        let mut shortfalls = Vec::new();
        for some in plan.dropped.chunks(limits::DROP_COUNT_MAX) {
            let outcomes = join_all(some.iter().map(|(_, id)| store.drop_partition(*id))).await;
            for ((topic_id, partition_id), outcome) in some.iter().zip(outcomes) {
                let Err(error) = outcome else { continue };
                tracing::error!(shard = self.shard.0, partition = partition_id.0, %error, "a partition was not dropped");
                let detail = format!("partition {partition_id} was not dropped: {error}");
                shortfalls.push(Shortfall { topic_id: Some(*topic_id), detail });
            }
        }
        shortfalls
    }
}

fn has_start(image: &MetadataImage, node: NodeId, incarnation: Incarnation) -> bool {
    image.node(node).is_some_and(|started| started.incarnation == incarnation)
}

/// The steps of a shard from one image to the next.
#[derive(Debug, Default)]
struct Plan {
    opened: Vec<(PartitionId, PartitionConfig)>,
    configured: Vec<(PartitionId, PartitionConfig)>,
    dropped: Vec<(TopicId, PartitionId)>,
}

impl Plan {
    fn between(
        old: &MetadataImage,
        new: &MetadataImage,
        changed: &[TopicId],
        (node, shards): (NodeId, u16),
        shard: ShardIndex,
    ) -> Self {
        let mut plan = Self::default();
        let is_ours = |partition: &&Partition| new.shard_on(partition, node, shards) == Some(shard);
        let ours = |topic: Option<&Arc<Topic>>| -> BTreeSet<PartitionId> {
            let partitions = topic.map_or(&[][..], |topic| &topic.partitions);
            partitions.iter().filter(is_ours).map(|partition| partition.partition_id).collect()
        };
        // A topic may have changed more than once.
        for topic_id in changed.iter().copied().collect::<BTreeSet<_>>() {
            let before = old.topic(topic_id);
            let now = new.topic(topic_id);
            let known = ours(before);
            let Some(topic) = now else {
                plan.dropped.extend(known.into_iter().map(|partition_id| (topic_id, partition_id)));
                continue;
            };
            let config_changed = before.is_some_and(|before| before.config != topic.config);
            for partition in topic.partitions.iter().filter(is_ours) {
                let partition_id = partition.partition_id;
                let config = partition_config(&topic.config, partition);
                if !known.contains(&partition_id) {
                    plan.opened.push((partition_id, config));
                } else if config_changed {
                    plan.configured.push((partition_id, config));
                }
            }
        }
        plan
    }
}

/// Returns the settings of a partition in the form that storage takes.
pub(crate) fn partition_config(config: &TopicConfig, partition: &Partition) -> PartitionConfig {
    let rules = config.rules();
    PartitionConfig {
        durability: rules.durability,
        flush_interval_ms: rules.flush_interval_ms,
        segment_bytes: rules.segment_bytes,
        batch_bytes_max: rules.message_bytes_max,
        is_replicated: partition.set.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ouzel_broker_core::Command;

    fn after(image: &MetadataImage, command: Command) -> MetadataImage {
        let mut image = image.clone();
        let record = image.propose(command).expect("legal");
        image.apply(&record).expect("fits");
        image
    }

    #[test]
    fn a_shard_opens_configures_and_drops_only_its_own_partitions() {
        let name = || "orders".to_owned();
        let node = NodeId(0);
        let start = Command::NodeStarted { node, incarnation: Incarnation(1), shards: 2 };
        let empty = after(&MetadataImage::new(), start);
        let create = Command::CreateTopic {
            name: name(),
            topic_id: TopicId(1),
            partitions: 3,
            replication_factor: 0,
            configs: Vec::new(),
        };
        let created = after(&empty, create);
        let configs = vec![("ouzel.durability".to_owned(), Some("written".to_owned()))];
        let altered = after(&created, Command::AlterTopic { name: name(), partitions: Some(4), configs });
        let deleted = after(&altered, Command::DeleteTopic { name: name() });
        let ids = |entries: &[(PartitionId, PartitionConfig)]| entries.iter().map(|(id, _)| id.0).collect::<Vec<_>>();

        let changed = [TopicId(1), TopicId(1)];
        let plan = |old, new, shard| Plan::between(old, new, &changed, (node, 2), ShardIndex(shard));
        assert_eq!(ids(&plan(&empty, &created, 0).opened), [0, 2]);
        assert_eq!(ids(&plan(&empty, &created, 1).opened), [1]);
        let second = plan(&created, &altered, 1);
        assert_eq!((ids(&second.opened), ids(&second.configured)), (vec![3], vec![1]));
        assert_eq!(plan(&altered, &deleted, 0).dropped, [(TopicId(1), PartitionId(0)), (TopicId(1), PartitionId(2))]);
        let nothing = plan(&empty, &deleted, 0);
        assert!(nothing.opened.is_empty() && nothing.configured.is_empty() && nothing.dropped.is_empty());
    }
}

//! A shard's view of the metadata, which request handlers use to look up topics and to find out who leads a partition.
//!
//! The controller on shard 0 sends each new image through the publish queue. The table compares it with the previous
//! one, and opens, reconfigures or drops this shard's partitions to match. It only follows the metadata, and never
//! changes it or decides where a partition goes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use ouzel_broker_core::{ClusterKey, LargestBatch, MetadataImage, Partition, ReplicaDisposition, Tier, Topic};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{SetStatus, write_barrier};
use ouzel_protocol::{Durability, ErrorCode, Incarnation, MetadataVersion, NodeId, PartitionId, ShardIndex, TopicId};
use ouzel_runtime::Shard;
use ouzel_runtime::sync::Notify;
use ouzel_storage::producers::MISSING_BATCH_WAIT_MS;
use ouzel_storage::{AssignmentEpoch, PartitionConfig, Proof, Store};

use crate::config::setup::ShardSetup;
use crate::limits;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::confirmations::Confirmations;
use crate::shard::controller_messages::Shortfall;
use crate::shard::leaders::Leaders;
use crate::shard::leaving::LeavingReplicas;
use crate::shard::remains;
use crate::shard::set_aside::{SetAside, SetAsideList};
use crate::shard::short_logs::ShortLogs;

/// The image that this shard serves from.
#[derive(Debug)]
pub(crate) struct TopicTable {
    node: NodeId,
    shard: ShardIndex,
    image: RefCell<Arc<MetadataImage>>,
    /// The version that all shards of this node have applied. Only shard 0 of a cluster keeps it up to date.
    pub(crate) published: Cell<MetadataVersion>,
    shards: u16,
    /// This start of the node.
    pub(crate) incarnation: Incarnation,
    leaders: RefCell<Arc<Leaders>>,
    /// The time at which each partition here has lost its freeze, as long as that can matter for a batch.
    unfrozen: RefCell<BTreeMap<PartitionId, i64>>,
    pub(crate) leaving: LeavingReplicas,
    pub(crate) set_aside: SetAsideList,
    pub(crate) short_logs: ShortLogs,
    pub(crate) confirmations: Confirmations,
    /// Signals a new image or new leaders.
    pub(crate) changed: Notify,
    /// Signals that this node has lost a leadership, or that a partition was frozen.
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
        Self {
            node,
            shard,
            shards,
            incarnation,
            published: Cell::new(image.version()),
            image: RefCell::new(image),
            leaders,
            unfrozen: RefCell::default(),
            leaving: LeavingReplicas::default(),
            set_aside: SetAsideList::default(),
            short_logs: ShortLogs::default(),
            confirmations: Confirmations::default(),
            changed,
            resigned,
        }
    }

    /// Returns the leaders as this shard knows them. The pointer only changes when the content does.
    pub(crate) fn leaders(&self) -> Arc<Leaders> {
        Arc::clone(&self.leaders.borrow())
    }

    /// Applies a change to the known leaders or links.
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

    /// Applies new statuses of replica sets.
    pub(crate) fn hear_of(&self, statuses: impl IntoIterator<Item = SetStatus>) {
        self.hear(|leaders| leaders.merge(&self.image(), statuses));
    }

    /// Returns whether a partition is frozen.
    pub(crate) fn is_frozen(&self, at: PartitionRef) -> bool {
        let image = self.image.borrow();
        image.move_count() > 0
            && image.partition(at.topic_id, at.partition).is_some_and(|one| image.freeze(one.partition_id).is_some())
    }

    /// Returns the time at which a partition has lost its freeze, in milliseconds since 1970, unless that is long ago.
    pub(crate) fn unfrozen_ms(&self, id: PartitionId) -> Option<i64> {
        self.unfrozen.borrow().get(&id).copied()
    }

    /// Waits until a condition on the image or the leaders holds. Cancel-safe.
    pub(crate) async fn until(&self, holds: impl Fn() -> bool) {
        while !holds() {
            self.changed.notified().await;
        }
    }

    /// Returns a partition from the metadata with its current leader, the leader's shard, and the leader epoch.
    pub(crate) fn resolve(&self, partition: &Partition) -> Partition {
        let present = self.leaders.borrow().resolve(&self.image.borrow(), partition);
        if self.short_logs.contains(partition.partition_id) { Partition { leader: None, ..present } } else { present }
    }

    /// Looks up a partition by its id, and returns it with its current leader.
    pub(crate) fn locate(&self, id: PartitionId) -> Result<(PartitionRef, Partition), ErrorCode> {
        let image = self.image();
        let (topic, index, partition) = image.locate(id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok((PartitionRef { topic_id: topic.topic_id, partition: index }, self.resolve(partition)))
    }

    /// Returns whether this shard leads a partition of the metadata.
    pub(crate) fn leads(&self, partition: &Partition) -> bool {
        self.stores(partition) && self.resolve(partition).leader == Some(self.node)
    }

    /// Returns whether this shard stores a partition of the metadata, as its leader or as a follower. The replica of
    /// a move does not count.
    pub(crate) fn stores(&self, partition: &Partition) -> bool {
        self.image.borrow().shard_on(partition, self.node, self.shards) == Some(self.shard)
    }

    /// Returns the newest image that this shard has applied.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    /// Returns the value of a cluster setting.
    pub(crate) fn setting(&self, key: ClusterKey) -> u64 {
        self.image.borrow().setting(key)
    }

    /// Returns the tier of a partition; `None` if it has never had one.
    pub(crate) fn tier(&self, id: PartitionId) -> Option<Tier> {
        self.image.borrow().tier(id).copied()
    }

    /// Writes the operation that must precede a new log start for a partition with a tier. It makes the receiver wait
    /// for this metadata version first (rule B5).
    pub(crate) fn write_tier_barrier(&self, id: PartitionId, out: &mut Vec<u8>) {
        if self.tier(id).is_some() && !Mutation::LogStartBeforeTier.is_active() {
            write_barrier(id, self.version(), out);
        }
    }

    /// Returns the largest batch of the cluster.
    pub(crate) fn largest_batch(&self) -> Option<LargestBatch> {
        self.image.borrow().largest_batch()
    }

    /// Returns the nodes of the cluster that this node does not reach.
    pub(crate) fn nodes_down(&self) -> BTreeSet<NodeId> {
        self.image.borrow().members().keys().copied().filter(|node| !self.leaders.borrow().is_live(*node)).collect()
    }

    /// Returns the metadata version that this shard has applied.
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
        self.led_by_node(at).map(|(partition, topic)| Route { shard: partition.shard, topic })
    }

    /// Returns a partition with its topic if any shard of this node leads it.
    pub(crate) fn led_by_node(&self, at: PartitionRef) -> Result<(Partition, Arc<Topic>), ErrorCode> {
        let image = self.image.borrow();
        let topic = image.topic(at.topic_id).ok_or(at.unknown_topic())?;
        let partition = self.resolve(topic.partition(at.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?);
        match partition.leader {
            None => Err(ErrorCode::LeaderNotAvailable),
            Some(leader) if leader != self.node => Err(ErrorCode::NotLeader),
            Some(_) => Ok((partition, Arc::clone(topic))),
        }
    }

    /// Returns the owner of a partition for a client's request, which must not reach a topic that is being restored.
    pub(crate) fn route_for_client(&self, at: PartitionRef) -> Result<Route, ErrorCode> {
        let route = self.route(at)?;
        if route.topic.is_restoring() { Err(ErrorCode::TopicRestoring) } else { Ok(route) }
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

    /// Returns the partition as [`owned`](Self::owned) does, for a producer's batch. The topic may have been adopted as
    /// a mirror since the batch was checked, but this shard may also be the last to hear of a promotion. So the error
    /// is retriable, and it is the retry that gets rejected, with confirmed metadata (rule C1).
    pub(crate) fn owned_for_producer(&self, at: PartitionRef) -> Result<Partition, ErrorCode> {
        let image = self.image.borrow();
        let topic = image.topic(at.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let partition = self.owned_of(topic, at)?;
        if topic.is_mirror() { Err(ErrorCode::LeaderNotAvailable) } else { Ok(partition) }
    }

    /// Checks after a wait that this shard still owns a partition, in the same leader epoch (rule Q3).
    pub(crate) fn check_still_owned(&self, at: PartitionRef, before: Partition) -> Result<(), ErrorCode> {
        if self.owned(at)? == before { Ok(()) } else { Err(ErrorCode::NotLeader) }
    }

    fn owned_of(&self, topic: &Topic, at: PartitionRef) -> Result<Partition, ErrorCode> {
        let partition = self.resolve(topic.partition(at.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?);
        let is_ours = partition.leader == Some(self.node) && partition.shard == self.shard;
        if is_ours { Ok(partition) } else { Err(ErrorCode::NotLeader) }
    }

    /// Applies the next image, in which the topics `changed`: opens the partitions that this shard now holds, publishes
    /// the image, then drops those that are deleted or have moved. A partition is open before a request can name it,
    /// and refuses requests before it is dropped. No other task runs between `before_publishing` and the publication.
    ///
    /// Returns the partitions that could not be dropped. The image is published all the same, because it is committed.
    /// The next start removes the rest.
    pub(crate) async fn act_on(
        &self,
        image: Arc<MetadataImage>,
        changed: &[TopicId],
        (shard, store): (&Shard, &Store),
        before_publishing: impl FnOnce(&MetadataImage),
    ) -> Vec<Shortfall> {
        let old = self.image();
        let plan = Plan::between(&old, &image, changed, (self.node, self.shards), self.shard);
        let assignment_epoch = next_assignment_epoch(&image);
        let mut arrivals = Vec::new();
        // A partition that another shard has handed over is open already.
        for (id, config) in plan.opened.into_iter().filter(|(id, _)| !store.has_partition(*id)) {
            if assignment_epoch == AssignmentEpoch::FIRST || old.locate(id).is_none() {
                store.open_partition(id, config);
            } else {
                arrivals.push(store.begin_assignment(id, assignment_epoch, config));
            }
        }
        if let Some(error) = join_all(arrivals).await.into_iter().find_map(Result::err) {
            tracing::warn!(
                shard = self.shard.0, %error,
                "new replicas cannot accept records until the node is restarted"
            );
        }
        for (partition_id, config) in plan.configured {
            store.set_config(partition_id, config).expect("a partition that this shard owns is open");
        }
        if !plan.rescued.is_empty() {
            self.complete_elected(&old, &plan.rescued, (shard, store)).await;
        }
        // The metadata that this node started with may have been missing the newest chunks.
        let has_started = |image: &MetadataImage| has_start(image, self.node, self.incarnation);
        if !plan.rescued.is_empty() || (has_started(&image) && !has_started(&old)) {
            self.short_logs.find(&image, self.node, store).await;
        }
        let now_ms = shard.wall_ms();
        let unfrozen =
            old.begun_moves().map(|(id, _)| id).filter(|id| old.freeze(*id).is_some() && store.has_partition(*id));
        self.unfrozen.borrow_mut().retain(|_, at_ms| now_ms < *at_ms + MISSING_BATCH_WAIT_MS);
        self.unfrozen.borrow_mut().extend(unfrozen.map(|id| (id, now_ms)));
        if image.begun_moves().any(|(id, _)| image.freeze(id) > old.freeze(id) && store.has_partition(id)) {
            self.resigned.notify_all();
        }
        // A cluster member also has the metadata changes in its journal (rule G18).
        if image.members().is_empty() {
            store.note_metadata_version(image.version());
        }
        let verified = self.leaving.follow(&image, shard.now());
        before_publishing(&image);
        *self.image.borrow_mut() = Arc::clone(&image);
        self.hear(|leaders| {
            leaders.is_started = has_start(&image, self.node, self.incarnation);
            leaders.merge(&image, []);
        });
        self.changed.notify_all();
        self.short_logs.skip_tiered_offsets(store).await;
        self.give_up(&old, plan.dropped, &verified, (shard, store)).await
    }

    /// Deletes the replicas of deleted topics, and those that have moved to `verified` replicas which are still up.
    /// Sets all others aside (rule V10).
    async fn give_up(
        &self,
        old: &Arc<MetadataImage>,
        copies: Vec<(TopicId, PartitionId)>,
        verified: &BTreeSet<PartitionId>,
        (shard, store): (&Shard, &Store),
    ) -> Vec<Shortfall> {
        let image = self.image();
        let mut proven = Vec::new();
        let mut duplicates = Vec::new();
        let mut kept = Vec::new();
        for (topic_id, id) in copies {
            match image.disposition(Some(old), self.node, id) {
                ReplicaDisposition::Deleted => proven.push((topic_id, id, Proof::Deleted)),
                ReplicaDisposition::Moved if verified.contains(&id) && self.are_replicas_live(&image, id) => {
                    proven.push((topic_id, id, Proof::Moved));
                }
                ReplicaDisposition::Moved | ReplicaDisposition::AlsoIn(_) => duplicates.push(id),
                ReplicaDisposition::Unknown => kept.push(id),
            }
        }

        let mut shortfalls = Vec::new();
        for some in proven.chunks(limits::DROP_COUNT_MAX) {
            let outcomes = join_all(some.iter().map(|(_, id, proof)| store.drop_partition(*id, *proof))).await;
            for ((topic_id, partition_id, _), outcome) in some.iter().zip(outcomes) {
                let Err(error) = outcome else { continue };
                tracing::error!(
                    shard = self.shard.0, partition = partition_id.0, %error,
                    "failed to delete a partition"
                );
                let detail = format!("failed to delete partition {partition_id}: {error}");
                shortfalls.push(Shortfall { topic_id: Some(*topic_id), detail });
            }
        }

        // A node that was down may have acknowledged its last entries without learning that they were committed.
        if !duplicates.is_empty() {
            let is_duplicate = |id| duplicates.binary_search(&id).is_ok();
            if let Err(error) = remains::apply_stored(store, &store.stored_sets(), old, is_duplicate).await {
                tracing::warn!(shard = self.shard.0, %error, "setting replicas aside without their latest records");
            }
        }
        for (prefix, ids) in
            [(SetAside::kept(self.incarnation), kept), (SetAside::until_copied(self.incarnation), duplicates)]
        {
            match prefix.take_open(shard, store, &ids).await {
                Ok(paths) => paths.into_iter().for_each(|path| self.set_aside.add(path, Some(old))),
                Err(error) => {
                    tracing::error!(shard = self.shard.0, %error, "failed to set replicas aside; restart the node")
                }
            }
        }
        shortfalls
    }

    fn are_replicas_live(&self, image: &MetadataImage, id: PartitionId) -> bool {
        let leaders = self.leaders();
        image
            .locate(id)
            .is_some_and(|(.., partition)| image.replicas(partition).iter().all(|node| leaders.is_live(*node)))
    }

    /// Completes the replicas of uncleanly elected partitions, whether they are chosen or set aside. Nobody serves them
    /// now.
    async fn complete_elected(
        &self,
        old: &MetadataImage,
        ids: &BTreeSet<PartitionId>,
        (shard, store): (&Shard, &Store),
    ) {
        if let Err(error) = remains::apply_stored(store, &store.stored_sets(), old, |id| ids.contains(&id)).await {
            tracing::error!(
                shard = self.shard.0, %error,
                "unclean election: partitions may be missing their latest records"
            );
        }
        let is_new =
            |id: &PartitionId| old.locate(*id).is_some_and(|(.., one)| !old.replicas(one).contains(&self.node));
        let new = ids.iter().copied().filter(is_new);
        if let Err(error) = remains::remove_group_snapshots(&shard.fs(), store, old, new).await {
            tracing::error!(shard = self.shard.0, %error, "unclean election: group state may be out of date");
        }
    }
}

/// Returns the assignment epoch of a replica that comes to this node with `image`.
pub(crate) fn next_assignment_epoch(image: &MetadataImage) -> AssignmentEpoch {
    AssignmentEpoch::arriving_at(image.version())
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
    /// The partitions that an unclean election has given to this shard, or taken from it.
    rescued: BTreeSet<PartitionId>,
}

impl Plan {
    fn between(
        old: &MetadataImage,
        new: &MetadataImage,
        changed: &[TopicId],
        (node, shards): (NodeId, u16),
        shard: ShardIndex,
    ) -> Self {
        let here = |image: &MetadataImage, id| {
            let (topic, _, partition) = image.locate(id)?;
            let is_held = image.holding_shard(partition, node, shards) == Some(shard);
            is_held.then(|| (topic.topic_id, partition_config(image, topic, partition, node)))
        };
        // A topic may have changed more than once.
        let changed: BTreeSet<_> = changed.iter().collect();
        let concerned = [old, new].into_iter().flat_map(|image| {
            let topics = changed.iter().filter_map(|topic_id| image.topic(**topic_id));
            let held = topics
                .flat_map(|topic| &topic.partitions)
                .filter(move |one| image.shard_on(one, node, shards) == Some(shard));
            held.map(|partition| partition.partition_id).chain(image.begun_moves().map(|(id, _)| id))
        });
        let mut plan = Self::default();
        let partition = |image: &MetadataImage, id| image.locate(id).map(|(.., partition)| *partition);
        // A partition that stays on the node was handed over to another shard.
        let stays = |id| partition(new, id).is_some_and(|now| new.holding_shard(&now, node, shards).is_some());
        for id in concerned.collect::<BTreeSet<_>>() {
            let is_led_here = |image| partition(image, id).map(|partition| partition.leader == Some(node));
            let is_cutover =
                || old.freeze(id).is_some() && new.disposition(Some(old), node, id) != ReplicaDisposition::Unknown;
            if (is_led_here(old), is_led_here(new)) == (Some(false), Some(true)) && !is_cutover() {
                plan.rescued.extend(here(new, id).map(|_| id));
            }
            match (here(old, id), here(new, id)) {
                (None, Some((_, config))) => plan.opened.push((id, config)),
                (Some(before), Some(now)) if before != now => plan.configured.push((id, now.1)),
                (Some((topic_id, _)), None) if !stays(id) => {
                    plan.dropped.push((topic_id, id));
                    plan.rescued
                        .extend((new.disposition(Some(old), node, id) == ReplicaDisposition::Unknown).then_some(id));
                }
                _ => {}
            }
        }
        plan
    }
}

/// Returns the settings of a node's replica of a partition in the form that storage takes.
pub(crate) fn partition_config(
    image: &MetadataImage,
    topic: &Topic,
    partition: &Partition,
    node: NodeId,
) -> PartitionConfig {
    let rules = topic.config.rules();
    PartitionConfig {
        // The store only acknowledges partitions with a single replica, where there is no other memory to rely on.
        durability: if rules.durability == Durability::Replicated { Durability::Disk } else { rules.durability },
        flush_interval_ms: rules.flush_interval_ms,
        segment_bytes: rules.segment_bytes_max(),
        // The limit may have been lowered after the imported batches were produced.
        batch_bytes_max: if topic.accepts_imports() { u32::MAX } else { rules.message_bytes_max },
        is_repairable: partition.set.is_some() || image.is_arriving(partition, node) || rules.accepts_loss,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ouzel_broker_core::Command;
    use ouzel_protocol::holders::Holder;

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
            holder: Holder::UNKNOWN,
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

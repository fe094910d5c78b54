//! Applies a committed record to the image. Decides nothing: the same records, applied to the same image, always lead
//! to the same result. A record that does not fit is refused, and the image stays as it was. If the record came from
//! the disk, the disk is damaged. If it is new, it is our bug.

use std::collections::BTreeMap;
use std::sync::Arc;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{
    FeatureLevel, Incarnation, LeaderEpoch, MetadataVersion, NodeId, PartitionId, ShardIndex, TopicId,
};

use super::cluster::{Member, ReplicaSet};
use super::record::{Placement, Record, ShardMove};
use super::{MetadataImage, NodeState, Partition, Restore, Topic, internal, mirrors};
use crate::error::MetadataError;
use crate::limits;
use crate::topic_config::TopicConfig;

impl MetadataImage {
    /// Returns `false` for a record that only sets settings to the values that they have. MirrorMaker sends many such
    /// changes.
    pub fn is_changed_by(&self, record: &Record) -> bool {
        match record {
            Record::TopicAltered { topic_id, config, added, .. } => {
                let topic = self.topics.get(topic_id);
                !added.is_empty() || topic.is_none_or(|topic| !topic.config.overrides().eq(config.overrides()))
            }
            Record::ClusterConfigured { settings, overrides } => {
                *settings != self.settings.changed || **overrides != self.settings.overrides
            }
            Record::SettingsBootstrapped { settings } => self.settings.bootstrapped.as_ref() != Some(settings),
            Record::BatchLimitsSet { node, limits } => self.batch_limits(*node) != Some(*limits),
            Record::NodeRegistered { member } => self.members.get(&member.id.node()) != Some(member),
            // Every log must begin with its level, even if that is the level of an empty image.
            Record::LevelRaised { level } => *level > self.level() || self.version.0 == 0,
            Record::NodeAltered { node, traits } => self.traits(*node) != *traits,
            Record::Moved(step) => step.count() > 0,
            Record::PredecessorsForgotten => !self.predecessors.is_empty(),
            Record::BucketOwnerSet { owner } => self.bucket_owner != Some(*owner),
            Record::GroupConfigured { group } => self.group_settings(&group.id).values().ne(group.settings.values()),
            Record::RestoreChanged { topic_id, restore } => {
                self.topic(*topic_id).is_none_or(|topic| topic.restore.as_ref() != Some(restore))
            }
            Record::MirrorsChanged { states } => !states.is_empty(),
            Record::MirrorsReported { reports } => !reports.is_empty(),
            Record::TiersChanged { tiers } => !tiers.is_empty(),
            Record::AccessAltered { change } => self.access.is_changed_by(change),
            _ => true,
        }
    }

    /// Applies one committed record and moves to the next version. A record that was not proposed for this version
    /// changes nothing.
    pub fn apply(&mut self, record: &Record) -> Result<(), MetadataError> {
        let Some(next_version) = self.version.0.checked_add(1).map(MetadataVersion) else {
            return Err(self.does_not_fit("versions are exhausted".to_owned()));
        };
        match record {
            Record::NodeStarted { node, incarnation, shards, moves } => {
                self.apply_start(*node, *incarnation, *shards, moves)?;
                self.distrust_moves(*node, next_version);
            }
            Record::TopicCreated { name, restore: Some(start), .. } => {
                // The swap must be all or nothing.
                let mut next = self.clone();
                next.make_way(name, start).map_err(|refusal| self.does_not_fit(refusal.to_string()))?;
                next.apply_create(record)?;
                *self = next;
            }
            Record::TopicCreated { restore: None, .. } | Record::MirrorCreated { .. } => self.apply_create(record)?,
            Record::MirrorsChanged { states } => self.apply_mirror_states(states)?,
            Record::MirrorsReported { reports } => self.apply_mirror_reports(reports)?,
            Record::RestoreChanged { topic_id, restore } => self.apply_restore(*topic_id, restore)?,
            Record::FinalOffsetsReported { offsets } => self.apply_final_offsets(offsets),
            Record::TopicDeleted { topic_id } => self.apply_delete(*topic_id)?,
            Record::TopicAltered { topic_id, config, leader_epoch, added } => {
                let added = self.new_partitions(added, *leader_epoch)?;
                self.apply_alter(*topic_id, config, added)?;
            }
            Record::ClusterNamed { cluster_id } => match self.cluster_id {
                None => self.cluster_id = Some(*cluster_id),
                Some(known) => return Err(self.does_not_fit(format!("the cluster already has the id {known}"))),
            },
            Record::ClusterConfigured { settings, .. }
                if !settings.numbers.keys().all(|key| self.is_changeable(*key)) =>
            {
                return Err(self.does_not_fit(
                    "a cluster setting was changed before the bootstrap node's settings were recorded".to_owned(),
                ));
            }
            Record::ClusterConfigured { settings, overrides } => self.change_settings(|known| {
                known.changed = settings.clone();
                known.overrides = (**overrides).clone();
            }),
            Record::SettingsBootstrapped { .. } if self.members.is_empty() => {
                return Err(self.does_not_fit("a single node has no bootstrap node".to_owned()));
            }
            Record::SettingsBootstrapped { settings } => {
                self.change_settings(|known| known.bootstrapped = Some(settings.clone()));
            }
            Record::NodeRegistered { member } => self.apply_register(member, next_version)?,
            // A bootstrap node of the oldest level begins its log with this record.
            Record::LevelRaised { level: FeatureLevel::OLDEST } if self.version.0 == 0 => {}
            Record::LevelRaised { level } if *level <= self.level() => {
                return Err(self.does_not_fit(format!("the feature level cannot change to {level}")));
            }
            Record::LevelRaised { level } => self.raised_level = Some(*level),
            Record::AccessAltered { change } => {
                let applied = Arc::make_mut(&mut self.access).apply(change);
                applied.map_err(|refusal| self.does_not_fit(refusal.to_string()))?;
            }
            Record::FactorSet { topic_id, factor } => self.apply_factor(*topic_id, *factor)?,
            Record::NodeAltered { node, traits } => self.apply_traits(*node, *traits)?,
            Record::NodeRemoved { node } => self.apply_removal(*node)?,
            Record::Moved(step) => self.apply_moves(step, next_version)?,
            Record::PredecessorsForgotten => self.predecessors = Arc::default(),
            Record::BucketOwnerSet { owner } => self.bucket_owner = Some(*owner),
            Record::GroupConfigured { group } => self.apply_group(group)?,
            Record::TiersChanged { tiers } => self.apply_tiers(tiers)?,
            Record::BatchLimitsSet { node, .. } if !self.members.contains_key(node) => {
                return Err(self.does_not_fit(format!("node {node} is not a member")));
            }
            Record::BatchLimitsSet { node, limits } => Arc::make_mut(&mut self.batch_limits).set(*node, *limits),
            Record::SetsCreated { sets } => {
                if !sets.iter().all(|set| self.is_valid(set)) {
                    return Err(self.does_not_fit("a replica set includes nodes that are not members".to_owned()));
                }
                Arc::make_mut(&mut self.sets).extend_from_slice(sets);
            }
            Record::ProducerIdBlock { first, count } => {
                let next = first.0.checked_add(u64::from(*count)).filter(|next| *next <= limits::PRODUCER_ID_MAX);
                let next = next.filter(|_| first.0 == self.next_producer_id && *count > 0);
                let Some(next) = next else {
                    return Err(self.does_not_fit(format!("cannot allocate {count} producer ids starting at {first}")));
                };
                self.next_producer_id = next;
            }
        }
        self.version = next_version;
        Ok(())
    }

    pub(super) fn does_not_fit(&self, detail: String) -> MetadataError {
        MetadataError::DoesNotFit { version: self.version.0, detail }
    }

    pub(super) fn unknown(&self, topic_id: TopicId) -> MetadataError {
        self.does_not_fit(format!("topic {topic_id} does not exist"))
    }

    /// Adds or replaces a member. Every node has a replica of the metadata, and the first one creates that set.
    fn apply_register(&mut self, member: &Member, version: MetadataVersion) -> Result<(), MetadataError> {
        let node = member.id.node();
        let known = self.members.get(&node).map(|known| known.id);
        if !member.registration.is_valid() || known > Some(member.id) || self.removed(node) >= Some(member.id) {
            return Err(self.does_not_fit(format!("node {node} cannot register as {}", member.id)));
        }
        if known != Some(member.id) {
            self.distrust_moves(node, version);
        }
        if Arc::make_mut(&mut self.members).insert(node, member.clone()).is_none() {
            let sets = Arc::make_mut(&mut self.sets);
            match sets.first_mut() {
                Some(metadata) => metadata.nodes.push(node),
                None => sets.push(ReplicaSet { nodes: vec![node], slot: 0, bootstrap_nodes: vec![member.id] }),
            }
        }
        Ok(())
    }

    fn apply_start(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        shards: u16,
        moves: &[ShardMove],
    ) -> Result<(), MetadataError> {
        let known = self.node(node).map_or(Incarnation(0), |state| state.incarnation);
        let node_is_new = !self.nodes.contains_key(&node);
        if incarnation <= known || shards == 0 || (node_is_new && self.nodes.len() >= limits::NODE_COUNT_MAX) {
            return Err(self.does_not_fit(format!("node {node} cannot start as {incarnation} with {shards} shards")));
        }
        let mut targets: BTreeMap<PartitionId, ShardIndex> = BTreeMap::new();
        for entry in moves {
            if entry.shard.0 >= shards || targets.insert(entry.partition_id, entry.shard).is_some() {
                return Err(self.does_not_fit(format!("partition {} cannot move there", entry.partition_id)));
            }
        }
        let mut topics = self.topics.clone();
        for topic in self.topics.values() {
            let mut topic = Arc::clone(topic);
            if topic.partitions.iter().any(|partition| partition.leader == Some(node)) {
                for partition in &mut Arc::make_mut(&mut topic).partitions {
                    if partition.leader == Some(node) {
                        self.restart_partition(partition, targets.remove(&partition.partition_id), shards)?;
                    }
                }
            }
            topics.insert_mut(topic.topic_id, topic);
        }
        if let Some(stranger) = targets.keys().next() {
            return Err(self.does_not_fit(format!("partition {stranger} is not led by node {node}")));
        }
        self.topics = topics;
        if let Some(before) = self.nodes.insert(node, NodeState { incarnation, shards }) {
            self.skip_after_restore(node, before);
        }
        (self.shard_sizes, self.set_sizes) = Default::default();
        for topic in self.topics.clone().values() {
            self.count_in(&topic.partitions);
        }
        Ok(())
    }

    fn restart_partition(
        &self,
        partition: &mut Partition,
        target: Option<ShardIndex>,
        shards: u16,
    ) -> Result<(), MetadataError> {
        let exhausted = || self.does_not_fit(format!("epochs of partition {} are exhausted", partition.partition_id));
        let leader_epoch = partition.leader_epoch.0 + 1;
        if leader_epoch > limits::LEADER_EPOCH_MAX {
            return Err(exhausted());
        }
        if let Some(shard) = target {
            partition.ownership_epoch = partition.ownership_epoch.checked_add(1).ok_or_else(exhausted)?;
            partition.shard = shard;
        }
        if partition.shard.0 >= shards && self.members.is_empty() {
            return Err(self.does_not_fit(format!("partition {} would have no shard", partition.partition_id)));
        }
        if Mutation::EpochNotRaised.is_active() {
            return Ok(());
        }
        partition.leader_epoch = LeaderEpoch(leader_epoch);
        Ok(())
    }

    fn apply_create(&mut self, record: &Record) -> Result<(), MetadataError> {
        let (Record::TopicCreated { topic_id, name, replication_factor, leader_epoch, partitions, holder, .. }
        | Record::MirrorCreated { topic_id, name, replication_factor, leader_epoch, partitions, holder, .. }) = record
        else {
            unreachable!("the caller has matched the record");
        };
        let partitions = self.new_partitions(partitions, *leader_epoch)?;
        let is_new = !self.topics.contains_key(topic_id) && !self.names.contains_key(name.as_str());
        let Some(first) = partitions.first().filter(|_| is_new) else {
            return Err(self.does_not_fit(format!("topic {name} cannot be created")));
        };

        let is_named = *replication_factor > 0;
        let mut topic = Topic {
            topic_id: *topic_id,
            name: name.clone(),
            replication_factor: if is_named { *replication_factor } else { self.replicas(first).len() as u16 },
            has_default_factor: !is_named || internal::is_internal(name),
            holder: self.shares.interned(holder),
            config: TopicConfig::default(),
            partitions,
            restore: None,
            mirror: None,
        };
        if let Record::TopicCreated { config, restore, .. } = record {
            topic.config = config.clone();
            topic.restore = restore.as_ref().map(|start| Arc::new(Restore::begun(&start.plan)));
        } else if let Record::MirrorCreated { source, .. } = record {
            if topic.is_internal() {
                return Err(self.does_not_fit(format!("topic {name} cannot be a mirror")));
            }
            topic.mirror = Some(Arc::new(mirrors::following(source.clone())));
        }
        topic.config = topic.config.following(&self.topic_defaults);

        self.add_partitions(&topic.partitions);
        self.insert_topic(topic);
        Ok(())
    }

    fn apply_delete(&mut self, topic_id: TopicId) -> Result<(), MetadataError> {
        let Some(topic) = self.topics.get(&topic_id).cloned() else { return Err(self.unknown(topic_id)) };
        self.remove_topic(&topic);
        for partition in &topic.partitions {
            self.moves.remove(partition.partition_id);
            self.tiers.remove_mut(&partition.partition_id);
        }
        self.count_out(&topic.partitions);
        Ok(())
    }

    /// Adds a topic under its name and id. The caller counts its partitions.
    pub(super) fn insert_topic(&mut self, topic: Topic) {
        self.shares.add(&topic.holder, topic.share());
        self.index.add(topic.topic_id, topic.partition_ids());
        self.names.insert_mut(Arc::from(&*topic.name), topic.topic_id);
        self.topics.insert_mut(topic.topic_id, Arc::new(topic));
    }

    /// Undoes [`Self::insert_topic`], and keeps what a later topic with the same name has to know.
    pub(super) fn remove_topic(&mut self, topic: &Topic) {
        self.topics.remove_mut(&topic.topic_id);
        self.names.remove_mut(&*topic.name);
        self.mirror_reports.remove_mut(&topic.topic_id);
        self.index.remove(topic.partition_ids());
        self.shares.remove(&topic.holder, topic.share());

        for partition in &topic.partitions {
            let above = LeaderEpoch(partition.leader_epoch.0 + 1).min(limits::FIRST_LEADER_EPOCH_MAX);
            self.first_leader_epoch = self.first_leader_epoch.max(above);
        }
        self.remember_deleted(topic);
    }

    fn apply_alter(
        &mut self,
        topic_id: TopicId,
        config: &TopicConfig,
        added: Vec<Partition>,
    ) -> Result<(), MetadataError> {
        let missing = self.unknown(topic_id);
        let config = config.clone().following(&self.topic_defaults);
        if let Some(topic) = self.topics.get(&topic_id).cloned() {
            self.apply_tiering(&topic, &config);
        }
        let Some(topic) = self.topics.get_mut(&topic_id) else { return Err(missing) };
        let topic = Arc::make_mut(topic);
        self.shares.remove(&topic.holder, topic.share());
        topic.config = config;
        topic.partitions.extend(&added);
        self.shares.add(&topic.holder, topic.share());
        if !added.is_empty() {
            self.index.add(topic_id, topic.partition_ids());
        }
        self.add_partitions(&added);
        Ok(())
    }

    /// Counts new partitions from [`Self::new_partitions`] and marks their ids as used.
    fn add_partitions(&mut self, added: &[Partition]) {
        self.next_partition_id += added.len() as u64;
        self.count_in(added);
    }

    /// Counts partitions by leader and shard, or by replica set.
    pub(super) fn count_in(&mut self, partitions: &[Partition]) {
        for partition in partitions {
            if let Some(set) = partition.set {
                self.set_sizes.raise(set);
            }
            if let Some(shard) = self.shard_of(partition) {
                self.shard_sizes.raise(shard);
            }
        }
    }

    /// Undoes [`Self::count_in`].
    pub(super) fn count_out(&mut self, partitions: &[Partition]) {
        for partition in partitions {
            if let Some(set) = partition.set {
                self.set_sizes.lower(set);
            }
            if let Some(shard) = self.shard_of(partition) {
                self.shard_sizes.lower(shard);
            }
        }
    }

    /// Returns new partitions with the next ids. Does not count them yet.
    fn new_partitions(
        &self,
        placements: &[Placement],
        leader_epoch: LeaderEpoch,
    ) -> Result<Vec<Partition>, MetadataError> {
        if leader_epoch > limits::FIRST_LEADER_EPOCH_MAX {
            return Err(self.does_not_fit(format!("a partition cannot start at leader epoch {leader_epoch}")));
        }
        let mut partitions = Vec::with_capacity(placements.len());
        for (placement, next_partition_id) in placements.iter().zip(self.next_partition_id..) {
            let Placement { partition_id, shard, leader, set, pin } = *placement;
            let is_placed = self.has_shard(leader, shard) && self.admits(set, leader, shard);
            if partition_id.0 != next_partition_id || !is_placed || next_partition_id >= limits::PARTITION_ID_MAX {
                return Err(self.does_not_fit(format!("partition {partition_id} cannot be placed on shard {shard}")));
            }
            partitions.push(Partition { partition_id, shard, leader, leader_epoch, ownership_epoch: 0, set, pin });
        }
        Ok(partitions)
    }
}

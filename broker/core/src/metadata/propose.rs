//! Checks a command against the image and turns it into a record, or refuses it with a reason. Changes nothing. Makes
//! every decision, so that a record always has the same effect when it is replayed.

use std::collections::BTreeSet;

use ouzel_protocol::holders::Holder;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{MirrorChange, MirrorPhase};
use ouzel_protocol::{FeatureLevel, Incarnation, NodeId, PartitionId, ReplicaId, TopicId, check_topic_name};

use super::cluster::{Member, Registration};
use super::record::{Placement, Record, ShardMove};
use super::sets::Groups;
use super::{Command, MetadataImage, Topic, internal, placement, replica_count};
use crate::cluster_settings::ClusterKey;
use crate::error::MetadataError;
use crate::limits;
use crate::topic_config::TopicConfig;

/// The way in which new partitions get their nodes.
#[derive(Clone, Copy)]
struct Choice<'a> {
    /// The nodes of each partition, if the caller has named them.
    named: Option<&'a [Vec<NodeId>]>,
    /// The nodes that the cluster avoids wherever it has the choice.
    down: &'a BTreeSet<NodeId>,
}

impl MetadataImage {
    /// Returns the record that carries out `command` while all nodes are up.
    pub fn propose(&self, command: Command) -> Result<Record, MetadataError> {
        self.propose_without(command, &BTreeSet::new())
    }

    /// Returns the record that carries out `command`. New partitions avoid the nodes in `down`. The caller makes the
    /// record durable and then applies it to this same version, or to the next one if the command has a
    /// [`prerequisite`](Self::prerequisite).
    pub fn propose_without(&self, command: Command, down: &BTreeSet<NodeId>) -> Result<Record, MetadataError> {
        let Some(prerequisite) = self.prerequisite(&command, down) else {
            return self.decide(command, down);
        };
        let mut next = self.clone();
        next.apply(&prerequisite)?;
        next.decide(command, down)
    }

    /// Returns a record that must be applied before that of `command`: the replica sets that its partitions lack.
    pub fn prerequisite(&self, command: &Command, down: &BTreeSet<NodeId>) -> Option<Record> {
        let factor = match command {
            Command::AlterTopic { name, partitions: Some(_), .. } => {
                self.replication_factor(name, self.topic_named(name)?.replication_factor)
            }
            Command::CreateAssigned { name, replicas, .. } | Command::AddAssigned { name, replicas, .. } => {
                return self.sets_of_assigned(self.topic_named(name).map(|topic| &**topic), replicas, down);
            }
            Command::BeginMoves { seen, partitions } => return self.sets_for(*seen, partitions),
            _ => {
                let (name, requested) = command.new_topic()?;
                self.replication_factor(name, requested)
            }
        };
        Groups::of(self, replica_count(factor.ok().filter(|factor| *factor > 1)?).into(), down).missing()
    }

    /// Checks that a command is enabled at all, by the cluster's feature level and by `delete.topic.enable`. Both the
    /// node that receives the command and the metadata leader check this, each with its own configuration.
    pub fn check_enabled(&self, command: &Command) -> Result<(), MetadataError> {
        let deletes_topic = matches!(command, Command::DeleteTopic { .. } | Command::DeleteTopicById { .. });
        if deletes_topic && self.setting(ClusterKey::DeleteTopics) == 0 {
            return Err(MetadataError::DeletionDisabled);
        }

        let needed = command.level();
        if needed <= self.level() { Ok(()) } else { Err(MetadataError::LevelTooLow { needed, level: self.level() }) }
    }

    fn decide(&self, command: Command, down: &BTreeSet<NodeId>) -> Result<Record, MetadataError> {
        if self.version.0 == u64::MAX {
            return Err(MetadataError::LimitReached { what: "metadata versions", limit: usize::MAX });
        }
        self.check_enabled(&command)?;
        if command.move_count() > limits::MOVE_COUNT_MAX {
            return Err(MetadataError::LimitReached { what: "moves in one change", limit: limits::MOVE_COUNT_MAX });
        }
        match command {
            Command::RegisterNode { node, registration, replaces, may_lose } => {
                self.propose_member(node, registration, replaces, may_lose)
            }
            Command::CreateTopic { name, topic_id, partitions, replication_factor, configs, holder } => {
                let counts = (partitions, replication_factor);
                self.propose_create(name, topic_id, holder, counts, &configs, Choice { named: None, down })
            }
            Command::BeginRestore { name, topic_id, partitions, replication_factor, configs, holder, start } => {
                let counts = (partitions, replication_factor);
                self.propose_restore(&name, start, |image| {
                    image.propose_create(name.clone(), topic_id, holder, counts, &configs, Choice { named: None, down })
                })
            }
            Command::FinishRestore { topic_id, gaps } => self.propose_restored(topic_id, gaps),
            Command::ReportFinalOffsets { offsets } => Ok(Record::FinalOffsetsReported { offsets }),
            Command::CreateAssigned { name, topic_id, replicas, configs, holder } => {
                let counts = (replicas.len() as u32, replicas.first().map_or(1, Vec::len) as u16);
                self.propose_create(name, topic_id, holder, counts, &configs, Choice { named: Some(&replicas), down })
            }
            Command::AddAssigned { name, partitions, replicas } => {
                self.propose_alter(&name, Some(partitions), &[], Choice { named: Some(&replicas), down })
            }
            Command::DeleteTopic { name } => internal::deletion(self.existing(&name)?),
            Command::DeleteTopicById { topic_id } => match self.topic(topic_id) {
                Some(topic) => internal::deletion(topic),
                None => Err(MetadataError::UnknownTopicId { topic_id }),
            },
            Command::AlterTopic { name, partitions, configs } => {
                self.propose_alter(&name, partitions, &configs, Choice { named: None, down })
            }
            Command::AlterCluster { configs } => {
                check_config_count(configs.len())?;
                self.propose_settings(None, &configs)
            }
            Command::AlterNode { node, configs } => {
                check_config_count(configs.len())?;
                self.propose_settings(Some(node), &configs)
            }
            Command::AlterGroupSettings { group, changes, holder } => {
                self.propose_group_settings(&group, &changes, holder)
            }
            Command::SetBatchLimits { node, .. } if !self.members.contains_key(&node) => Err(MetadataError::NoNode),
            Command::SetBatchLimits { node, limits } => Ok(Record::BatchLimitsSet { node, limits }),
            Command::FoundSettings { node, configs } => self.propose_bootstrapped(node, &configs),
            Command::NodeStarted { node, incarnation, shards } => self.propose_start(node, incarnation, shards),
            Command::NameCluster { cluster_id } => match self.cluster_id {
                None => Ok(Record::ClusterNamed { cluster_id }),
                Some(cluster_id) => Err(MetadataError::ClusterNamed { cluster_id }),
            },
            Command::AllocateProducerIds { count } => self.propose_producer_ids(count),
            Command::RaiseLevel { level } if level > FeatureLevel::newest() => {
                Err(MetadataError::LevelTooHigh { level })
            }
            Command::RaiseLevel { level } => Ok(Record::LevelRaised { level }),
            Command::SetFactor { name, factor } => {
                let topic_id = self.existing(&name)?.topic_id;
                Ok(Record::FactorSet { topic_id, factor: self.replication_factor(&name, factor)? })
            }
            Command::SetMaintenance { node, is_on } => self.propose_traits(node, |to| to.is_in_maintenance = is_on),
            Command::SetDecommission { node, departure } => self.propose_traits(node, |to| to.departure = departure),
            Command::SetDiskSize { node, bytes } => self.propose_traits(node, |to| to.disk_bytes = Some(bytes)),
            Command::RemoveNode { node } => self.propose_removal(node),
            Command::QueueMoves { cause, targets } => self.propose_targets(cause, targets).map(Record::Moved),
            Command::CancelMoves { seen, partitions } => {
                Ok(Record::Moved(self.propose_cancellation(seen, &partitions)))
            }
            Command::BeginMoves { seen, partitions } => Ok(Record::Moved(self.propose_begin(seen, &partitions))),
            Command::FreezeMoves { seen, partitions } => Ok(Record::Moved(self.propose_freeze(seen, &partitions))),
            Command::ReopenMoves { freeze, partitions } => {
                Ok(Record::Moved(self.propose_reopening(freeze, &partitions)))
            }
            Command::EndMoves { freeze, epochs } => Ok(Record::Moved(self.propose_cutover(freeze, &epochs))),
            Command::RetireSets { sets, term_max } => Ok(Record::Moved(self.propose_retirement(&sets, term_max))),
            Command::UncleanElection { from, assignments, term_max } => {
                Ok(Record::Moved(self.propose_unclean_election(from, assignments, term_max)))
            }
            Command::ForgetPredecessors => Ok(Record::PredecessorsForgotten),
            Command::SetBucketOwner { before, owner } => Ok(self.propose_bucket_owner(before, owner)),
            Command::ChangeTiers { changes } => self.propose_tiers(&changes),
            Command::AlterAccess { change } => self.access.check(&change).map(|()| Record::AccessAltered { change }),
            Command::AlterMirrors { change, drawn, holder } => self.propose_mirror_change(change, drawn, holder, down),
        }
    }

    fn propose_mirror_change(
        &self,
        change: MirrorChange,
        drawn: u128,
        holder: Holder,
        down: &BTreeSet<NodeId>,
    ) -> Result<Record, MetadataError> {
        match change {
            MirrorChange::Create { name, partitions, source } => self.propose_mirror(&name, source, || {
                let choice = Choice { named: None, down };
                self.propose_create(name.clone(), TopicId(drawn.max(1)), holder, (partitions, 0), &[], choice)
            }),
            MirrorChange::Adopt { topic_id, source, promotion } => self.propose_adoption(topic_id, source, promotion),
            MirrorChange::FinishAdoption { topic_id } => {
                self.propose_mirror_states(&[topic_id], |state| state.phase = MirrorPhase::Following)
            }
            MirrorChange::Report { reports } => Ok(self.propose_mirror_reports(reports)),
            MirrorChange::FenceGroups { topic_ids } => {
                self.propose_mirror_states(&topic_ids, |state| state.group_epoch = state.group_epoch.wrapping_add(1))
            }
            MirrorChange::Promote { topic_ids } => self.propose_mirror_states(&topic_ids, |state| {
                state.phase = MirrorPhase::Promoted;
                state.group_epoch = state.group_epoch.wrapping_add(1);
                state.promotion = (drawn as u64).max(1);
            }),
        }
    }

    /// Proposes a member. Another data directory is another member (rule G2).
    fn propose_member(
        &self,
        node: NodeId,
        registration: Registration,
        replaces: Option<ReplicaId>,
        may_lose: bool,
    ) -> Result<Record, MetadataError> {
        if !registration.is_valid() {
            return Err(MetadataError::InvalidShards { got: registration.shards(), max: limits::SHARD_COUNT_MAX });
        }
        let id = match self.members.get(&node) {
            Some(known) if known.registration.directory_id == registration.directory_id => known.id,
            Some(known) if Mutation::ReplicaIdReused.is_active() => known.id,
            Some(known) if replaces == Some(known.id) => {
                if !may_lose {
                    self.check_replicated(node)?;
                }
                known.id.next()
            }
            Some(_) => return Err(MetadataError::Replaced { node }),
            None if self.members.len() < limits::NODE_COUNT_MAX => {
                self.removed(node).map_or(ReplicaId::first(node), ReplicaId::next)
            }
            None => return Err(MetadataError::LimitReached { what: "nodes", limit: limits::NODE_COUNT_MAX }),
        };
        Ok(Record::NodeRegistered { member: Member { id, registration } })
    }

    /// Returns the names of the topics with a partition whose only replica is on `node`.
    pub fn topics_only_on(&self, node: NodeId) -> BTreeSet<&str> {
        let alone = self.partitions().filter(|(.., partition)| self.replicas(partition) == [node]);
        alone.map(|(topic, ..)| topic.name.as_str()).collect()
    }

    /// Fails if `node` has the only replica of a partition.
    fn check_replicated(&self, node: NodeId) -> Result<(), MetadataError> {
        const NAMED_COUNT_MAX: usize = 10;
        let names = self.topics_only_on(node);
        if names.is_empty() {
            return Ok(());
        }
        let mut topics = names.iter().copied().take(NAMED_COUNT_MAX).collect::<Vec<_>>().join(", ");
        if names.len() > NAMED_COUNT_MAX {
            topics = format!("{topics} and {} more", names.len() - NAMED_COUNT_MAX);
        }
        Err(MetadataError::OnlyReplica { node, topics })
    }

    fn existing(&self, name: &str) -> Result<&Topic, MetadataError> {
        match self.topic_named(name) {
            Some(topic) => Ok(topic),
            None => Err(MetadataError::UnknownTopic { name: name.to_owned() }),
        }
    }

    fn propose_create(
        &self,
        name: String,
        topic_id: TopicId,
        holder: Holder,
        (partitions, requested): (u32, u16),
        configs: &[(String, String)],
        choice: Choice<'_>,
    ) -> Result<Record, MetadataError> {
        if let Err(refusal) = check_topic_name(&name) {
            return Err(MetadataError::IllegalTopicName { name, detail: refusal.to_string() });
        }
        if self.topic_named(&name).is_some() {
            return Err(MetadataError::TopicExists { name });
        }
        internal::check_create(&name, (partitions, requested), configs)?;
        if self.topics.contains_key(&topic_id) {
            return Err(MetadataError::TopicIdTaken { topic_id });
        }
        self.shares.check(&holder, 1, (limits::TOPIC_COUNT_MAX, "topics"), |share| share.topic_count)?;
        check_config_count(configs.len())?;
        let config = TopicConfig::from_entries(configs.iter().map(|(key, value)| (key.as_str(), value.as_str())))?;
        config.check_compaction_lags()?;
        self.check_long_lists(&holder, 0, &config)?;
        if self.nodes.is_empty() {
            return Err(MetadataError::NoNode);
        }
        let factor = if choice.named.is_some() { requested } else { self.replication_factor(&name, requested)? };
        let count = match partitions {
            0 => self.setting(ClusterKey::Partitions) as u32,
            requested => requested,
        };
        let partitions = self.place_partitions(None, &holder, factor, count, choice)?;
        let replication_factor = if self.is_default_factor(&name, requested) { 0 } else { factor };
        let leader_epoch = self.first_leader_epoch;
        Ok(Record::TopicCreated {
            topic_id,
            name,
            replication_factor,
            config,
            leader_epoch,
            partitions,
            holder,
            restore: None,
        })
    }

    fn propose_alter(
        &self,
        name: &str,
        partitions: Option<u32>,
        configs: &[(String, Option<String>)],
        choice: Choice<'_>,
    ) -> Result<Record, MetadataError> {
        let topic = self.existing(name)?;
        check_config_count(configs.len())?;
        let mut config = topic.config.clone();
        for (key, value) in configs {
            config.set(key, value.as_deref())?;
        }
        config.check_compaction_lags()?;
        internal::check_alter(topic, partitions, &config)?;
        self.check_long_lists(&topic.holder, topic.config.long_list_bytes(), &config)?;
        self.check_tiering(topic, &config)?;
        let added = match partitions {
            None => Vec::new(),
            Some(requested) => {
                let factor = self.replication_factor(name, topic.replication_factor)?;
                self.place_partitions(Some(topic), &topic.holder, factor, requested, choice)?
            }
        };
        let leader_epoch = self.first_leader_epoch;
        Ok(Record::TopicAltered { topic_id: topic.topic_id, config, leader_epoch, added })
    }

    /// Checks that the metadata has room for the long lists of a topic, which had `old_bytes` of them so far.
    fn check_long_lists(&self, holder: &Holder, old_bytes: usize, config: &TopicConfig) -> Result<(), MetadataError> {
        let added = config.long_list_bytes().saturating_sub(old_bytes);
        let limit = (limits::LONG_LIST_BYTES_MAX, "bytes in throttled replica lists");
        self.shares.check(holder, added, limit, |share| share.long_list_bytes)
    }

    /// Places new partitions until the topic has `requested` of them.
    fn place_partitions(
        &self,
        topic: Option<&Topic>,
        holder: &Holder,
        factor: u16,
        requested: u32,
        choice: Choice<'_>,
    ) -> Result<Vec<Placement>, MetadataError> {
        let present = topic.map_or(0, |topic| topic.partitions.len() as u32);
        if requested <= present || requested > limits::TOPIC_PARTITION_COUNT_MAX {
            let max = limits::TOPIC_PARTITION_COUNT_MAX;
            return Err(MetadataError::InvalidPartitions { got: requested, min: present + 1, max });
        }
        let missing = requested - present;
        let limit = (limits::PARTITION_COUNT_MAX, "partitions");
        self.shares.check(holder, missing as usize, limit, |share| share.partition_count)?;
        if limits::PARTITION_ID_MAX.saturating_sub(self.next_partition_id) < u64::from(missing) {
            return Err(MetadataError::LimitReached {
                what: "partition ids",
                limit: limits::PARTITION_ID_MAX as usize,
            });
        }
        let Choice { named, down } = choice;
        if let Some(lists) = named {
            let fitting = present + lists.len() as u32;
            if requested != fitting {
                return Err(MetadataError::InvalidPartitions { got: requested, min: fitting, max: fitting });
            }
            return self.place_assigned(topic, lists, down);
        }
        if self.nodes.keys().all(|node| down.contains(node) || self.traits(*node).departure.is_some()) {
            return Err(MetadataError::NoNode);
        }
        Ok(match replica_count(factor) {
            1 => placement::place(self, topic, missing, down),
            size => placement::place_in_sets(self, topic, missing, &Groups::of(self, size.into(), down)),
        })
    }

    fn propose_start(&self, node: NodeId, incarnation: Incarnation, shards: u16) -> Result<Record, MetadataError> {
        if shards == 0 || shards > limits::SHARD_COUNT_MAX {
            return Err(MetadataError::InvalidShards { got: shards, max: limits::SHARD_COUNT_MAX });
        }
        let known = self.node(node).map_or(Incarnation(0), |state| state.incarnation);
        if incarnation <= known {
            return Err(MetadataError::StaleIncarnation { node, got: incarnation, known });
        }
        if self.node(node).is_none() && self.nodes.len() >= limits::NODE_COUNT_MAX {
            return Err(MetadataError::LimitReached { what: "nodes", limit: limits::NODE_COUNT_MAX });
        }
        let moves = placement::rebalance(self, node, shards);
        self.check_epochs(node, &moves)?;
        Ok(Record::NodeStarted { node, incarnation, shards, moves })
    }

    /// Checks that a start can raise the leader epoch of every partition that the node leads, and the ownership epoch
    /// of those that move. A record that could not do so must not become durable: no later start could apply it.
    fn check_epochs(&self, node: NodeId, moves: &[ShardMove]) -> Result<(), MetadataError> {
        let moving: BTreeSet<PartitionId> = moves.iter().map(|entry| entry.partition_id).collect();
        let led = self.partitions().map(|(_, _, partition)| partition).filter(|led| led.leader == Some(node));
        for partition in led {
            if partition.leader_epoch.0 >= limits::LEADER_EPOCH_MAX {
                let limit = limits::LEADER_EPOCH_MAX as usize;
                return Err(MetadataError::LimitReached { what: "leader epochs", limit });
            }
            if partition.ownership_epoch == u32::MAX && moving.contains(&partition.partition_id) {
                return Err(MetadataError::LimitReached { what: "ownership epochs", limit: u32::MAX as usize });
            }
        }
        Ok(())
    }
}

impl MetadataImage {
    fn propose_producer_ids(&self, count: u32) -> Result<Record, MetadataError> {
        let first = self.next_producer_id();
        let left = limits::PRODUCER_ID_MAX - first.0;
        if count == 0 || u64::from(count) > left {
            return Err(MetadataError::LimitReached { what: "producer ids", limit: limits::PRODUCER_ID_MAX as usize });
        }
        Ok(Record::ProducerIdBlock { first, count })
    }
}

fn check_config_count(count: usize) -> Result<(), MetadataError> {
    match count {
        0..=limits::CONFIG_ENTRY_COUNT_MAX => Ok(()),
        _ => Err(MetadataError::LimitReached { what: "config entries", limit: limits::CONFIG_ENTRY_COUNT_MAX }),
    }
}

#[cfg(test)]
mod tests;

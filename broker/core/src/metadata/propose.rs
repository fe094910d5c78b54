//! Checks a command against the image and turns it into a record, or refuses it with a reason. Changes nothing. Makes
//! every decision, so that a record always has the same effect when it is replayed.

use std::collections::BTreeSet;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Incarnation, NodeId, PartitionId, ReplicaId, TopicId, check_topic_name};

use super::cluster::{Member, Registration};
use super::record::{Placement, Record, ShardMove};
use super::sets::Groups;
use super::{Command, MetadataImage, Topic, internal, placement};
use crate::cluster_settings::ClusterKey;
use crate::error::MetadataError;
use crate::limits;
use crate::topic_config::TopicConfig;

impl MetadataImage {
    /// Returns the record that carries out `command` while all nodes are up.
    pub fn propose(&self, command: Command) -> Result<Record, MetadataError> {
        self.propose_without(command, &BTreeSet::new())
    }

    /// Returns the record that carries out `command`. New partitions avoid the nodes in `down`. The caller makes the
    /// record durable and then applies it to this same version, or to the next one if the command has a
    /// [`prerequisite`](Self::prerequisite).
    pub fn propose_without(&self, command: Command, down: &BTreeSet<NodeId>) -> Result<Record, MetadataError> {
        let Some(prerequisite) = self.prerequisite(&command, down) else { return self.decide(command, down) };
        let mut next = self.clone();
        next.apply(&prerequisite)?;
        next.decide(command, down)
    }

    /// Returns a record that must be applied before that of `command`: the replica sets that new partitions lack.
    pub fn prerequisite(&self, command: &Command, down: &BTreeSet<NodeId>) -> Option<Record> {
        let size = match command {
            Command::CreateTopic { name, replication_factor, .. } => self.replication_factor(name, *replication_factor),
            Command::AlterTopic { name, partitions: Some(_), .. } => {
                self.replication_factor(name, self.topic_named(name)?.replication_factor)
            }
            _ => return None,
        };
        let sets = Groups::of(self, size.ok().filter(|size| *size > 1)?.into(), down).missing();
        (!sets.is_empty()).then_some(Record::SetsFounded { sets })
    }

    fn decide(&self, command: Command, down: &BTreeSet<NodeId>) -> Result<Record, MetadataError> {
        if self.version.0 == u64::MAX {
            return Err(MetadataError::LimitReached { what: "metadata versions", limit: usize::MAX });
        }
        match command {
            Command::RegisterNode { node, registration, replaces, may_lose } => {
                self.propose_member(node, registration, replaces, may_lose)
            }
            Command::CreateTopic { name, topic_id, partitions, replication_factor, configs } => {
                self.propose_create(name, topic_id, partitions, replication_factor, &configs, down)
            }
            Command::DeleteTopic { name } => Ok(Record::TopicDeleted { topic_id: self.existing(&name)?.topic_id }),
            Command::DeleteTopicById { topic_id } => match self.topic(topic_id) {
                Some(_) => Ok(Record::TopicDeleted { topic_id }),
                None => Err(MetadataError::UnknownTopicId { topic_id }),
            },
            Command::AlterTopic { name, partitions, configs } => self.propose_alter(&name, partitions, &configs, down),
            Command::AlterCluster { configs } => {
                check_config_count(configs.len())?;
                self.propose_settings(&configs)
            }
            Command::SetBatchLimits { node, .. } if !self.members.contains_key(&node) => Err(MetadataError::NoNode),
            Command::SetBatchLimits { node, limits } => Ok(Record::BatchLimitsSet { node, limits }),
            Command::FoundSettings { node, configs } => self.propose_founded(node, &configs),
            Command::NodeStarted { node, incarnation, shards } => self.propose_start(node, incarnation, shards),
            Command::NameCluster { cluster_id } => match self.cluster_id {
                None => Ok(Record::ClusterNamed { cluster_id }),
                Some(cluster_id) => Err(MetadataError::ClusterNamed { cluster_id }),
            },
            Command::AllocateProducerIds { count } => self.propose_producer_ids(count),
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
        if !registration.is_sound() {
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
            None if self.members.len() < limits::NODE_COUNT_MAX => ReplicaId::first(node),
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
        partitions: u32,
        replication_factor: u16,
        configs: &[(String, String)],
        down: &BTreeSet<NodeId>,
    ) -> Result<Record, MetadataError> {
        if let Err(refusal) = check_topic_name(&name) {
            return Err(MetadataError::IllegalTopicName { name, detail: refusal.to_string() });
        }
        if self.topic_named(&name).is_some() {
            return Err(MetadataError::TopicExists { name });
        }
        internal::check_create(&name, partitions, configs)?;
        if self.topics.contains_key(&topic_id) {
            return Err(MetadataError::TopicIdTaken { topic_id });
        }
        if self.topics.size() >= limits::TOPIC_COUNT_MAX {
            return Err(MetadataError::LimitReached { what: "topics", limit: limits::TOPIC_COUNT_MAX });
        }
        check_config_count(configs.len())?;
        let config = TopicConfig::from_entries(configs.iter().map(|(key, value)| (key.as_str(), value.as_str())))?;
        self.check_long_lists(0, &config)?;
        if self.nodes.is_empty() {
            return Err(MetadataError::NoNode);
        }
        let replication_factor = self.replication_factor(&name, replication_factor)?;
        let count = match partitions {
            0 => self.setting(ClusterKey::Partitions) as u32,
            requested => requested,
        };
        let partitions = self.place_partitions(None, replication_factor, count, down)?;
        let leader_epoch = self.first_leader_epoch;
        Ok(Record::TopicCreated { topic_id, name, replication_factor, config, leader_epoch, partitions })
    }

    fn propose_alter(
        &self,
        name: &str,
        partitions: Option<u32>,
        configs: &[(String, Option<String>)],
        down: &BTreeSet<NodeId>,
    ) -> Result<Record, MetadataError> {
        let topic = self.existing(name)?;
        internal::check_alter(topic, partitions, configs)?;
        check_config_count(configs.len())?;
        let mut config = topic.config.clone();
        for (key, value) in configs {
            config.set(key, value.as_deref())?;
        }
        self.check_long_lists(topic.config.long_list_bytes(), &config)?;
        let added = match partitions {
            None => Vec::new(),
            Some(requested) => {
                let replicas = self.replication_factor(name, topic.replication_factor)?;
                self.place_partitions(Some(topic), replicas, requested, down)?
            }
        };
        let leader_epoch = self.first_leader_epoch;
        Ok(Record::TopicAltered { topic_id: topic.topic_id, config, leader_epoch, added })
    }

    /// Checks that the metadata has room for the long lists of a topic, which had `old_bytes` of them so far.
    fn check_long_lists(&self, old_bytes: usize, config: &TopicConfig) -> Result<(), MetadataError> {
        let added = config.long_list_bytes().saturating_sub(old_bytes);
        let stored = || self.topics().map(|topic| topic.config.long_list_bytes()).sum::<usize>();
        if added > 0 && stored() + added > limits::LONG_LIST_BYTES_MAX {
            let what = "bytes in lists of throttled replicas";
            return Err(MetadataError::LimitReached { what, limit: limits::LONG_LIST_BYTES_MAX });
        }
        Ok(())
    }

    /// Places new partitions until the topic has `requested` of them.
    fn place_partitions(
        &self,
        topic: Option<&Topic>,
        replicas: u16,
        requested: u32,
        down: &BTreeSet<NodeId>,
    ) -> Result<Vec<Placement>, MetadataError> {
        let present = topic.map_or(0, |topic| topic.partitions.len() as u32);
        if requested <= present || requested > limits::TOPIC_PARTITION_COUNT_MAX {
            let max = limits::TOPIC_PARTITION_COUNT_MAX;
            return Err(MetadataError::InvalidPartitions { got: requested, min: present + 1, max });
        }
        let missing = requested - present;
        if self.partition_count + missing as usize > limits::PARTITION_COUNT_MAX {
            return Err(MetadataError::LimitReached { what: "partitions", limit: limits::PARTITION_COUNT_MAX });
        }
        if limits::PARTITION_ID_MAX.saturating_sub(self.next_partition_id) < u64::from(missing) {
            return Err(MetadataError::LimitReached {
                what: "partition ids",
                limit: limits::PARTITION_ID_MAX as usize,
            });
        }
        if self.nodes.keys().all(|node| down.contains(node)) {
            return Err(MetadataError::NoNode);
        }
        Ok(match replicas {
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
mod tests {
    use ouzel_protocol::{ClusterId, ShardIndex};

    use super::*;

    const NODE: NodeId = NodeId(0);

    fn started(shards: u16) -> MetadataImage {
        let mut image = MetadataImage::new();
        commit(&mut image, Command::NodeStarted { node: NODE, incarnation: Incarnation(1), shards });
        image
    }

    fn commit(image: &mut MetadataImage, command: Command) -> Record {
        let record = image.propose(command).expect("a legal command");
        image.apply(&record).expect("a proposed record applies");
        image.assert_invariants();
        record
    }

    fn create(name: &str, topic_id: u128, partitions: u32) -> Command {
        let name = name.to_owned();
        Command::CreateTopic {
            name,
            topic_id: TopicId(topic_id),
            partitions,
            replication_factor: 0,
            configs: Vec::new(),
        }
    }

    #[test]
    fn a_setting_that_has_its_value_already_changes_nothing() {
        let mut image = started(1);
        let set = |value: &str| vec![("retention.ms".to_owned(), Some(value.to_owned()))];
        commit(&mut image, create("orders", 1, 1));
        let alter = |value| Command::AlterTopic { name: "orders".to_owned(), partitions: None, configs: set(value) };
        let altered = image.propose(alter("1d")).expect("legal");
        assert!(image.is_changed_by(&altered));
        image.apply(&altered).expect("fits");
        assert!(!image.is_changed_by(&image.propose(alter("86400000")).expect("legal")));
        assert!(image.is_changed_by(&image.propose(alter("2d")).expect("legal")));
        let cluster = |value| Command::AlterCluster { configs: vec![("log.retention.ms".to_owned(), value)] };
        assert!(!image.is_changed_by(&image.propose(cluster(None)).expect("legal")));
        assert!(image.is_changed_by(&image.propose(cluster(Some("1".to_owned()))).expect("legal")));
    }

    #[test]
    fn the_longest_lists_fit_into_records_and_snapshots() {
        let mut image = started(1);
        let list = Some("0".repeat(limits::CONFIG_LIST_BYTES_MAX));
        let configs = vec![("leader.replication.throttled.replicas".to_owned(), list)];
        let fitting = limits::LONG_LIST_BYTES_MAX / limits::CONFIG_LIST_BYTES_MAX;
        let alter =
            |id: usize| Command::AlterTopic { name: id.to_string(), partitions: None, configs: configs.clone() };
        commit(&mut image, create("0", 9_999, 1));
        for id in 1..=fitting {
            for command in [create(&id.to_string(), id as u128, 1), alter(id)] {
                let record = image.propose(command).expect("there is room");
                image.apply(&Record::decode(&record.encode()).expect("our own record")).expect("fits");
            }
        }
        assert!(matches!(image.propose(alter(0)), Err(MetadataError::LimitReached { .. })));
        MetadataImage::decode_snapshot(&image.encode_snapshot()).expect("our own snapshot");
    }

    #[test]
    fn partitions_of_a_new_topic_are_spread_over_the_shards_and_get_the_next_ids() {
        let mut image = started(2);
        let record = commit(&mut image, create("orders", 7, 3));
        let place = |id, shard| Placement {
            partition_id: PartitionId(id),
            shard: ShardIndex(shard),
            leader: Some(NODE),
            set: None,
        };
        let Record::TopicCreated { partitions, .. } = record else { panic!("{record:?}") };
        assert_eq!(partitions, [place(0, 0), place(1, 1), place(2, 0)]);
        let record = commit(&mut image, create("bills", 8, 2));
        let Record::TopicCreated { partitions, .. } = record else { panic!("{record:?}") };
        assert_eq!(partitions, [place(3, 1), place(4, 0)], "the emptier shard first, then the topic's own spread");
    }

    #[test]
    fn ids_of_dropped_partitions_are_never_used_again() {
        let mut image = started(1);
        commit(&mut image, create("orders", 7, 3));
        commit(&mut image, Command::DeleteTopic { name: "orders".to_owned() });
        assert_eq!(image.partition_count(), 0);
        commit(&mut image, create("orders", 9, 1));
        assert_eq!(image.topic_named("orders").map(|topic| topic.partitions[0].partition_id), Some(PartitionId(3)));
    }

    #[test]
    fn a_topic_that_is_created_again_starts_above_every_epoch_its_name_had() {
        let mut image = started(1);
        commit(&mut image, create("orders", 7, 3));
        for incarnation in 2..5 {
            commit(&mut image, Command::NodeStarted { node: NODE, incarnation: Incarnation(incarnation), shards: 1 });
        }
        let epochs = |image: &MetadataImage| -> Vec<u32> {
            let orders = image.topic_named("orders").expect("it is there");
            orders.partitions.iter().map(|partition| partition.leader_epoch.0).collect()
        };
        assert_eq!(epochs(&image), [3, 3, 3]);
        commit(&mut image, Command::DeleteTopic { name: "orders".to_owned() });
        // Only the snapshot still knows of the deletion.
        let mut image = MetadataImage::decode_snapshot(&image.encode_snapshot()).expect("our own snapshot");
        commit(&mut image, create("orders", 8, 1));
        assert_eq!(epochs(&image), [4]);
        let more = Command::AlterTopic { name: "orders".to_owned(), partitions: Some(3), configs: Vec::new() };
        commit(&mut image, more);
        assert_eq!(epochs(&image), [4, 4, 4], "partitions 1 and 2 were there under this name too");
        commit(&mut image, Command::DeleteTopic { name: "orders".to_owned() });
        commit(&mut image, create("orders", 9, 1));
        assert_eq!(epochs(&image), [5], "also without a start between");
    }

    #[test]
    fn deletions_leave_leader_epochs_for_starts() {
        let mut image = started(1);
        image.first_leader_epoch = limits::FIRST_LEADER_EPOCH_MAX;
        for topic_id in 1..4 {
            commit(&mut image, create("orders", topic_id, 1));
            commit(&mut image, Command::DeleteTopic { name: "orders".to_owned() });
        }
        commit(&mut image, create("orders", 4, 1));
        commit(&mut image, Command::NodeStarted { node: NODE, incarnation: Incarnation(2), shards: 1 });
    }

    #[test]
    fn deleting_by_id_spares_the_topic_that_took_the_name() {
        let mut image = started(1);
        commit(&mut image, create("orders", 7, 1));
        commit(&mut image, Command::DeleteTopicById { topic_id: TopicId(7) });
        commit(&mut image, create("orders", 8, 1));
        let again = image.propose(Command::DeleteTopicById { topic_id: TopicId(7) });
        assert_eq!(again, Err(MetadataError::UnknownTopicId { topic_id: TopicId(7) }));
        assert_eq!(image.topic_named("orders").map(|topic| topic.topic_id), Some(TopicId(8)));
    }

    #[test]
    fn no_producer_id_is_taken_twice() {
        let mut image = started(1);
        let take = |image: &mut MetadataImage, count| match commit(image, Command::AllocateProducerIds { count }) {
            Record::ProducerIdBlock { first, count } => (first.0, count),
            other => panic!("{other:?}"),
        };
        assert_eq!(take(&mut image, 1000), (0, 1000));
        assert_eq!(take(&mut image, 7), (1000, 7));
        assert_eq!(image.next_producer_id().0, 1007);
        assert!(image.propose(Command::AllocateProducerIds { count: 0 }).is_err());
        let again = Record::ProducerIdBlock { first: ouzel_protocol::ProducerId(1000), count: 7 };
        assert!(image.apply(&again).is_err(), "a block that was taken");
    }

    #[test]
    fn a_cluster_is_named_once() {
        let mut image = started(1);
        let name = |bits| Command::NameCluster { cluster_id: ClusterId::from_random(bits) };
        commit(&mut image, name(7));
        let known = ClusterId::from_random(7);
        assert_eq!(image.cluster_id(), Some(known));
        for again in [7, 8] {
            assert_eq!(image.propose(name(again)), Err(MetadataError::ClusterNamed { cluster_id: known }));
        }
        assert!(image.apply(&Record::ClusterNamed { cluster_id: ClusterId::from_random(8) }).is_err());
        assert_eq!(image.cluster_id(), Some(known));
    }

    #[test]
    fn every_start_raises_the_epoch_of_every_partition_the_node_leads() {
        let mut image = started(2);
        commit(&mut image, create("orders", 7, 4));
        for incarnation in 2..5 {
            let before: Vec<_> = image.partitions().map(|(_, _, partition)| partition.leader_epoch).collect();
            commit(&mut image, Command::NodeStarted { node: NODE, incarnation: Incarnation(incarnation), shards: 2 });
            for ((_, _, partition), before) in image.partitions().zip(before) {
                assert_eq!(partition.leader_epoch.0, before.0 + 1);
            }
        }
    }

    #[test]
    fn another_number_of_shards_moves_partitions_evenly_and_raises_their_ownership() {
        let mut image = started(1);
        commit(&mut image, create("orders", 7, 6));
        for (incarnation, shards) in [(2, 4u16), (3, 3), (4, 1), (5, 2)] {
            let before: Vec<_> = image.partitions().map(|(_, _, partition)| *partition).collect();
            commit(&mut image, Command::NodeStarted { node: NODE, incarnation: Incarnation(incarnation), shards });
            let mut counts = vec![0usize; usize::from(shards)];
            for ((_, _, now), before) in image.partitions().zip(before) {
                counts[usize::from(now.shard.0)] += 1;
                assert_eq!(now.ownership_epoch - before.ownership_epoch, u32::from(now.shard != before.shard));
            }
            let min = counts.iter().min();
            let max = counts.iter().max();
            assert!(max.zip(min).is_some_and(|(max, min)| max - min <= 1), "{counts:?}");
        }
    }

    #[test]
    fn impossible_commands_are_refused_with_the_reason() {
        let mut image = started(1);
        commit(&mut image, create("orders", 7, 3));
        let alter = |partitions, configs| Command::AlterTopic { name: "orders".to_owned(), partitions, configs };
        let with = |replication_factor, configs| Command::CreateTopic {
            name: "new".to_owned(),
            topic_id: TopicId(9),
            partitions: 1,
            replication_factor,
            configs,
        };
        let text = |text: &str| text.to_owned();
        let settings = |key, value| Command::AlterCluster { configs: vec![(text(key), Some(text(value)))] };
        let cases = [
            (create("orders", 8, 1), "topic orders already exists"),
            (create("new", 7, 1), "is taken"),
            (create("a/b", 8, 1), "illegal topic name"),
            (create("..", 8, 1), "illegal topic name"),
            (create("", 8, 1), "illegal topic name"),
            (create("new", 8, 10_001), "invalid partition count 10001"),
            (with(2, Vec::new()), "replication factor 2"),
            (with(0, vec![(text("colour"), text("red"))]), "unknown topic config"),
            (with(0, vec![(text("segment.bytes"), text("12"))]), "illegal value"),
            (Command::DeleteTopic { name: text("bills") }, "topic bills does not exist"),
            (Command::DeleteTopicById { topic_id: TopicId(8) }, "has the id"),
            (alter(Some(3), Vec::new()), "expected 4 to 10000"),
            (alter(Some(0), Vec::new()), "partition count 0"),
            (alter(None, vec![(text("colour"), Some(text("red")))]), "unknown topic config"),
            (settings("log.dirs", "/tmp"), "cannot be set while the cluster runs"),
            (settings("num.partitions", "0"), "from 1 to 10000"),
            (settings("log.retention.ms", "soon"), "a time like"),
            (Command::NodeStarted { node: NODE, incarnation: Incarnation(1), shards: 1 }, "already recorded"),
            (Command::NodeStarted { node: NODE, incarnation: Incarnation(2), shards: 0 }, "shard count 0"),
            (Command::NodeStarted { node: NODE, incarnation: Incarnation(2), shards: 257 }, "shard count 257"),
        ];
        for (command, expected) in cases {
            let refusal = image.propose(command.clone()).expect_err(expected).to_string();
            assert!(refusal.contains(expected), "{command:?}: {refusal:?} does not say {expected:?}");
        }
        let nowhere = MetadataImage::new().propose(create("orders", 7, 1));
        assert_eq!(nowhere, Err(MetadataError::NoNode));
    }

    #[test]
    fn altering_adds_partitions_and_keeps_the_old_ones() {
        let mut image = started(2);
        commit(&mut image, create("orders", 7, 2));
        let before = image.topic_named("orders").expect("it was created").partitions.clone();
        let configs = vec![("ouzel.durability".to_owned(), Some("written".to_owned()))];
        commit(&mut image, Command::AlterTopic { name: "orders".to_owned(), partitions: Some(5), configs });
        let topic = image.topic_named("orders").expect("it is still there");
        assert_eq!(topic.partitions.len(), 5);
        assert_eq!(topic.partitions[..2], before[..]);
        assert_eq!(topic.config.rules().durability, ouzel_protocol::Durability::Written);
    }
}

//! The commands of a single node.

use ouzel_protocol::holders::Holder;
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
        holder: Holder::UNKNOWN,
    }
}

#[test]
fn the_names_of_later_internal_topics_are_reserved() {
    let mut image = started(1);
    let name = "__ouzel_later";
    assert!(crate::metadata::internal::is_internal(name));
    // The second command is the one that auto-creation proposes.
    for command in [create(name, 1, 1), Command::create_internal_topic(name, TopicId(1))] {
        assert!(matches!(image.propose(command), Err(MetadataError::IllegalTopicName { .. })));
    }
    commit(&mut image, create("__ouzel", 1, 1));
}

#[test]
fn the_topic_of_the_schema_registry_needs_its_feature_level_and_cannot_be_deleted() {
    let mut image = started(1);
    let name = crate::metadata::internal::SCHEMAS_TOPIC;
    let creation = || Command::create_internal_topic(name, TopicId(1));
    assert!(matches!(image.propose(creation()), Err(MetadataError::LevelTooLow { .. })));

    commit(&mut image, Command::RaiseLevel { level: ouzel_protocol::FeatureLevel::V0_2 });
    assert!(matches!(image.propose(create(name, 1, 1)), Err(MetadataError::InternalTopic { .. })));
    commit(&mut image, creation());
    for deletion in [Command::DeleteTopic { name: name.to_owned() }, Command::DeleteTopicById { topic_id: TopicId(1) }]
    {
        assert_eq!(image.propose(deletion), Err(MetadataError::SchemasTopicNeeded));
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
    let alter = |id: usize| Command::AlterTopic { name: id.to_string(), partitions: None, configs: configs.clone() };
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
        pin: crate::metadata::Pin::Unpinned,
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
        holder: Holder::UNKNOWN,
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
        (settings("log.dirs", "/tmp"), "cannot be set while the cluster is running"),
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

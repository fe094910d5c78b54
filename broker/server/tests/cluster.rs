//! Tests a cluster of three nodes over real sockets. The tests in this file check that clients find the leaders and
//! follow them through a failover, and that nodes catch up when they come back. The modules cover one subject each.

#[path = "cluster/assignments.rs"]
mod assignments;
#[path = "cluster/compacted.rs"]
mod compacted;
#[path = "cluster/copies.rs"]
mod copies;
#[path = "cluster/idle_ids.rs"]
mod idle_ids;
#[path = "cluster/levels.rs"]
mod levels;
#[path = "cluster/nodes.rs"]
mod nodes;
#[path = "cluster/recovery.rs"]
mod recovery;
#[path = "cluster/refusals.rs"]
mod refusals;
#[path = "cluster/repair.rs"]
mod repair;
#[path = "cluster/settings.rs"]
mod settings;
#[path = "cluster/starting.rs"]
mod starting;
#[path = "cluster/strangers.rs"]
mod strangers;
mod support;
#[path = "cluster/tables.rs"]
mod tables;
#[path = "cluster/verify.rs"]
mod verify;
#[path = "cluster/waits.rs"]
mod waits;

use std::io::Write;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use nodes::{Nodes, PATIENCE, until};
use ouzel_broker_core::coordination::partition_for;
use ouzel_broker_core::metadata::internal::{INTERNAL_PARTITION_COUNT, OFFSETS_TOPIC};
use ouzel_client::{
    Client, ClientConfig, ConsumerConfig, GroupConsumerConfig, NewTopic, OffsetReset, OutOfRange, Partitions,
    ProducerConfig, Record, StartAt, Subscription, TopicPartition,
};
use ouzel_protocol::kafka::*;
use ouzel_protocol::native;
use ouzel_protocol::{
    BatchBuilder, Codec, Dialect, ErrorCode, NodeId, Offset, OffsetSpec, PartitionIndex, ShardIndex, TopicId, peer,
};
use support::kafka::{fetch_request, listed_offset, produce_request, produce_result};
use support::{batch, numbered};

fn first<'a, T: Field<'a>>(elements: &Array<'a, T>) -> T {
    elements.iter().next().expect("an element")
}

fn sorted(ids: impl IntoIterator<Item = i32>) -> Vec<i32> {
    let mut ids: Vec<_> = ids.into_iter().collect();
    ids.sort_unstable();
    ids
}

fn all_topics() -> MetadataRequest<'static> {
    MetadataRequest { topics: None, ..MetadataRequest::default() }
}

async fn connect(nodes: &Nodes, node: usize) -> Client {
    let config = ClientConfig::default().operation_timeout(PATIENCE);
    Client::connect(nodes.broker(node).addresses().native.to_string(), config).await.expect("a client")
}

async fn in_time<T>(step: impl Future<Output = Result<T, ouzel_client::ClientError>>) -> T {
    tokio::time::timeout(PATIENCE, step).await.expect("in time").expect("no error")
}

#[test]
fn every_node_describes_the_whole_cluster() {
    let nodes = Nodes::new([1, 2, 1]);
    let create = |creatable, validate_only| {
        let request = CreateTopicsRequest { topics: [creatable].into(), validate_only, ..Default::default() };
        let response = nodes.kafka(2).ask(7, &request);
        let result = first(&response.decode::<CreateTopicsResponse<'_>>().topics);
        (result.error_code, result.replication_factor)
    };
    let creatable = CreatableTopic { name: "t", num_partitions: -1, replication_factor: -1, ..Default::default() };
    assert_eq!(create(creatable.clone(), true), (KafkaError::NONE, 3));
    let assignments = [CreatableAssignment { partition_index: 0, broker_ids: [1, 2].into() }].into();
    assert_eq!(create(CreatableTopic { assignments, ..creatable }, true), (KafkaError::NONE, 2));
    let topic = nodes.create("t", 6, &[]);
    let expected = [0, 1, 2].map(|node| format!("{node} {} rack-{node}", support::kafka::address(nodes.broker(node))));
    for mut kafka in (0..3).map(|node| nodes.kafka(node)) {
        let response = kafka.ask(12, &all_topics());
        let metadata: MetadataResponse<'_> = response.decode();
        let shown = |b: MetadataBroker<'_>| format!("{} {}:{} {}", b.node_id, b.host, b.port, b.rack.unwrap_or("-"));
        assert_eq!(metadata.brokers.iter().map(shown).collect::<Vec<_>>(), expected);
        for partition in &first(&metadata.topics).partitions {
            assert_eq!(partition.leader_id as usize, nodes.leader(topic, partition.partition_index as u32));
            assert_eq!([sorted(&partition.replica_nodes), sorted(&partition.isr_nodes)], [[0, 1, 2]; 2]);
        }
        let response = kafka.ask(1, &DescribeClusterRequest::default());
        let cluster: DescribeClusterResponse<'_> = response.decode();
        assert_eq!((cluster.brokers.len(), cluster.controller_id), (3, metadata.controller_id));

        let log = QuorumTopic { topic_name: "__cluster_metadata", partitions: [QuorumPartition::default()].into() };
        let response = kafka.ask(2, &DescribeQuorumRequest { topics: [log].into() });
        let voters = response.decode::<DescribeQuorumResponse<'_>>().nodes;
        let listeners: Vec<_> =
            voters.iter().map(|voter| first(&voter.listeners)).map(|at| (at.name, at.port)).collect();
        assert_eq!(listeners, [0, 1, 2].map(|node| ("KAFKA", support::kafka::address(nodes.broker(node)).port())));
        let quorum = first(&first(&response.decode::<DescribeQuorumResponse<'_>>().topics).partitions);
        assert_eq!((quorum.leader_id, quorum.current_voters.len()), (metadata.controller_id, 3));

        let response = kafka.ask(4, &DescribeLogDirsRequest { topics: None });
        let stored = first(&first(&response.decode::<DescribeLogDirsResponse<'_>>().results).topics);
        assert_eq!(stored.partitions.len(), 6, "followers are described too");

        let response = kafka.ask(0, &DescribeTopicPartitionsRequest::default());
        let described = first(&response.decode::<DescribeTopicPartitionsResponse<'_>>().topics);
        assert_eq!(first(&described.partitions).isr_nodes.len(), 3);
    }
}

#[test]
fn followers_describe_the_producers_of_their_replicas() {
    let nodes = Nodes::new([1, 2, 1]);
    let topic = nodes.create("t", 1, &[]);
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.set_producer(7, 0, 0);
    builder.push(1000, None, Some(b"a"), &[]);
    assert!(
        nodes.kafka(nodes.leader(topic, 0)).produce("t", 0, &builder.build().expect("a batch")).error_code.is_none()
    );
    let request =
        DescribeProducersRequest { topics: [ProducersTopic { name: "t", partition_indexes: [0].into() }].into() };
    for mut kafka in (0..3).map(|node| nodes.kafka(node)) {
        let producer = until("the replica has the batch", || {
            let response = kafka.ask(0, &request);
            let partition = first(&first(&response.decode::<DescribeProducersResponse<'_>>().topics).partitions);
            assert_eq!(partition.error_code, KafkaError::NONE);
            partition.active_producers.iter().next()
        });
        assert_eq!(producer.producer_id, 7);
    }
}

#[test]
fn a_leader_hands_over_at_a_clean_stop_and_followers_name_its_successor() {
    let mut nodes = Nodes::new([1; 3]);
    let topic = nodes.create("t", 1, &[]);
    let old = nodes.leader(topic, 0);
    nodes.native(old).produced(topic, 0, &["a", "b"]);
    let old_epoch = nodes.native(old).topic("t").partitions[0].leader_epoch.0 as i32;
    nodes.stop(old);
    assert!(nodes.native((old + 1) % 3).topic("t").partitions[0].leader.is_some_and(|node| node.0 as usize != old));
    nodes.settle();
    let new = nodes.leader(topic, 0);
    let mut leader = nodes.kafka(new);
    let mut follower = nodes.kafka(3 - old - new);
    let port = i32::from(support::kafka::address(nodes.broker(new)).port());

    let response = follower.ask(10, &produce_request("t", 0, &batch(&["c"]), -1));
    let produced: ProduceResponse<'_> = response.decode();
    let ProducePartitionResponse { error_code, current_leader: hint, .. } =
        first(&first(&produced.responses).partition_responses);
    assert_eq!((error_code, hint.leader_id), (KafkaError::NOT_LEADER_OR_FOLLOWER, new as i32));
    assert!(hint.leader_epoch > old_epoch);
    assert_eq!(first(&produced.node_endpoints).port, port);
    for (session_epoch, current_leader_epoch, error) in
        [(-1, hint.leader_epoch, KafkaError::NOT_LEADER_OR_FOLLOWER), (0, old_epoch, KafkaError::FENCED_LEADER_EPOCH)]
    {
        let partitions = [FetchPartition { current_leader_epoch, ..Default::default() }].into();
        let topics = [FetchTopic { topic: "", topic_id: topic, partitions }].into();
        let response = follower.ask(16, &FetchRequest { topics, session_epoch, ..fetch_request("t", 0, 0, 0) });
        let fetched: FetchResponse<'_> = response.decode();
        let result = first(&first(&fetched.responses).partitions);
        assert_eq!(
            (result.error_code, &result.current_leader, first(&fetched.node_endpoints).port),
            (error, &hint, port)
        );
    }

    assert_eq!(leader.produce("t", 0, &batch(&["c"])).base_offset, 2);
    let partition =
        LeaderEpochPartition { partition: 0, current_leader_epoch: hint.leader_epoch, leader_epoch: old_epoch };
    let topics = [LeaderEpochTopic { topic: "t", partitions: [partition].into() }].into();
    let response = leader.ask(4, &OffsetForLeaderEpochRequest { topics, ..Default::default() });
    let end = first(&first(&response.decode::<OffsetForLeaderEpochResponse<'_>>().topics).partitions);
    assert_eq!((end.leader_epoch, end.end_offset), (old_epoch, 2));
    let listed = [-2, 0, -1].map(|timestamp| listed_offset(&mut leader, "t", timestamp));
    assert_eq!(listed, [(0, old_epoch), (0, old_epoch), (3, hint.leader_epoch)]);

    let response = until("the old leader is no longer listed", || {
        let response = follower.ask(12, &all_topics());
        let broker_count = response.decode::<MetadataResponse<'_>>().brokers.len();
        (broker_count < 3).then_some(response)
    });
    let metadata: MetadataResponse<'_> = response.decode();
    let partition = first(&first(&metadata.topics).partitions);
    assert_eq!(
        (metadata.brokers.len(), partition.isr_nodes.len(), sorted(&partition.offline_replicas)),
        (2, 2, vec![old as i32])
    );
    assert_ne!(metadata.controller_id, old as i32);
    let response = follower.ask(2, &DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() });
    let fenced: Vec<_> = response.decode::<DescribeClusterResponse<'_>>().brokers.iter().map(|b| b.is_fenced).collect();
    assert_eq!(fenced, [0, 1, 2].map(|node| node == old));
}

#[test]
fn a_new_leader_counts_only_the_entries_that_an_absent_replica_has_missed() {
    let mut nodes = Nodes::new([1; 3]);
    let topic = nodes.create("t", 1, &[("min.insync.replicas", "3")]);
    let old = nodes.leader(topic, 0);
    let mut leader = nodes.kafka(old);
    for _ in 0..20 {
        let response = leader.ask(8, &produce_request("t", 0, &batch(&["a"]), -1));
        assert_eq!(produce_result(&response).error_code, KafkaError::NONE);
    }
    nodes.kill(old);
    nodes.settle();
    let admin = nodes.broker(nodes.leader(topic, 0)).addresses().admin.expect("an admin port");
    let cluster = support::http::json(admin, "/api/v1/cluster");
    let sets = &cluster["replica_sets"].as_array().expect("sets")[1..];
    let lag = sets.iter().filter_map(|set| set["lag_entries"].as_u64()).max();
    assert!(matches!(lag, Some(1..10)), "{sets:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_native_client_follows_leaders_and_coordinators_when_its_bootstrap_node_ends() {
    let mut nodes = Nodes::new([1; 3]);
    nodes.create("t", 3, &[]);
    let found = nodes.kafka(0).ask(3, &FindCoordinatorRequest { key: "g", ..Default::default() });
    let coordinator = found.decode::<FindCoordinatorResponse<'_>>().node_id as usize;
    let client = connect(&nodes, coordinator).await;
    let admin = client.admin();
    let producer = client.producer(ProducerConfig::default()).expect("a producer");
    in_time(admin.create_topic(NewTopic::named("single").partitions(3).replication_factor(1))).await;
    for partition in (0..3).map(PartitionIndex) {
        in_time(producer.send(Record::to("single").value(b"v").partition(partition))).await;
    }
    let described = in_time(admin.describe_topic("single")).await.partitions;
    assert_eq!(described.iter().map(|partition| partition.end_offset.0).collect::<Vec<_>>(), [1; 3]);
    let reset =
        [OffsetReset { topic_partition: TopicPartition::new("t", PartitionIndex(0)), from: None, to: Offset(0) }];
    for group in ["a", "b", "c"] {
        in_time(admin.reset_offsets(group, &reset)).await;
    }
    let config = GroupConsumerConfig::new("g", Subscription::topics(["t"]));
    let mut member = client.group_consumer(config.offset_reset(OutOfRange::Earliest)).expect("a member");
    for round in 0..2 {
        for partition in (0..3).map(PartitionIndex) {
            let sent = in_time(producer.send(Record::to("t").value(b"v").partition(partition))).await;
            let read = in_time(member.recv()).await;
            assert_eq!((sent.offset.0, read.offset.0, read.partition), (round, round, partition));
        }
        in_time(member.commit()).await;
        assert_eq!(in_time(admin.list_groups(&[], &[])).await.len(), 4);
        if round == 0 {
            nodes.kill(coordinator);
        }
        let committed = in_time(admin.committed_offsets("g")).await;
        assert_eq!(committed.into_values().collect::<Vec<_>>(), [Offset(round + 1); 3]);
        nodes.settle();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_deletion_and_compaction_catches_up_and_leads() {
    let mut nodes = Nodes::new([1; 3]);
    let configs =
        [("cleanup.policy", "compact,delete"), ("segment.bytes", "1MiB"), ("min.cleanable.dirty.ratio", "0.1")];
    let topic = nodes.create("t", 1, &configs);
    let absent = nodes.leader(topic, 0);
    nodes.stop(absent);
    let mut leader = nodes.native(nodes.leader(topic, 0));
    for offset in 0..40u8 {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        // All records but the first four have the same key.
        builder.push(1000, Some(&[offset.min(4)]), Some(&vec![offset; 300_000]), &[]);
        assert_eq!(leader.produce(-1, &[(topic, 0, &builder.build().expect("a batch"))])[0].error, ErrorCode::None);
    }
    let partitions = [DeleteRecordsPartition { partition_index: 0, offset: 2 }].into();
    leader.control(
        2,
        &DeleteRecordsRequest { topics: [DeleteRecordsTopic { name: "t", partitions }].into(), timeout_ms: 1000 },
    );
    until("compaction", || (leader.describe("t").partitions[0].bytes < 4_000_000).then_some(()));
    nodes.start(absent);
    nodes.make_leader(absent, topic, 0);

    let mut consumer = connect(&nodes, absent).await.consumer(ConsumerConfig::default()).expect("a consumer");
    in_time(consumer.assign("t", Partitions::All, StartAt::Earliest)).await;
    let mut offsets = Vec::new();
    while offsets.last() != Some(&39) {
        let record = in_time(consumer.recv()).await;
        assert!(record.value == Some(vec![record.offset.0 as u8; 300_000].into()));
        offsets.push(record.offset.0);
    }
    assert!(offsets.starts_with(&[2, 3]) && offsets.len() < 14, "{offsets:?}");
}

#[test]
fn a_node_returns_with_more_shards_or_with_a_copied_or_emptied_directory() {
    if support::log::ran_in_own_process("a_node_returns_with_more_shards_or_with_a_copied_or_emptied_directory") {
        return;
    }
    support::log::keep();
    let mut nodes = Nodes::new([1, 2, 1]);
    let topic = nodes.create("t", 4, &[]);
    // The set of this partition lives on the second shard of a node that has two.
    let partition = 3;
    let changes = ["more shards", "fewer shards", "copied", "emptied"];
    let node = nodes.leader(topic, partition);
    for (round, change) in changes.into_iter().enumerate() {
        let copy = nodes.configs[node].data_dir.with_file_name(change);
        nodes.stop(node);
        nodes.native(nodes.leader(topic, partition)).produced(topic, partition, &[change]);
        let config = &mut nodes.configs[node];
        match change {
            "more shards" => config.shards = 2,
            "fewer shards" => config.shards = 1,
            "copied" => {
                let copied = std::process::Command::new("cp").arg("-a").args([&config.data_dir, &copy]).status();
                assert!(copied.expect("cp runs").success());
                config.data_dir = copy;
            }
            _ => config.data_dir = copy,
        }
        nodes.start(node);
        nodes.make_leader(node, topic, partition);
        assert_eq!(nodes.native(node).read_all(topic, partition, 0), numbered(0, &changes[..=round]), "{change}");
        let copies = support::log::lines_with("is a copy; assigning it a new id").len();
        assert_eq!(copies, usize::from(round >= 2), "{change}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_directory_replaces_the_only_replica_of_a_partition_only_if_the_loss_is_accepted() {
    let mut nodes = Nodes::new([1; 3]);
    let admin = connect(&nodes, 0).await.admin();
    in_time(admin.create_topic(NewTopic::named("single").partitions(1).replication_factor(1))).await;
    nodes.create("replicated", 3, &[]);
    let topic = nodes.native(0).topic("single").topic_id;
    let node = nodes.leader(topic, 0);
    nodes.stop(node);
    nodes.configs[node].data_dir.set_file_name("emptied");
    let refusal = nodes.try_start(node).expect_err("the start is refused").to_string();
    assert!(refusal.contains("these topics: single;") && refusal.contains("--accept-loss"), "{refusal}");
    support::log::keep();
    nodes.configs[node].accept_loss = true;
    nodes.start(node);
    assert_eq!(support::log::lines_with(r#"so reset the consumer groups' offsets topic="single""#).len(), 1);
    assert_eq!(nodes.leader(topic, 0), node);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offsets_of_a_topic_that_is_deleted_while_their_group_has_no_coordinator_are_removed() {
    let mut nodes = Nodes::new([1; 3]);
    let admin = connect(&nodes, 0).await.admin();
    let at = |topic| TopicPartition::new(topic, PartitionIndex(0));
    for topic in ["deleted", "kept"] {
        nodes.create(topic, 1, &[]);
        in_time(admin.reset_offsets("g", &[OffsetReset { topic_partition: at(topic), from: None, to: Offset(0) }]))
            .await;
    }
    let coordinator = until("node 0 knows the coordinator", || {
        let found = nodes.kafka(0).ask(3, &FindCoordinatorRequest { key: "g", ..Default::default() });
        usize::try_from(found.decode::<FindCoordinatorResponse<'_>>().node_id).ok()
    });
    // With one replica, the group has no coordinator for as long as its node is down.
    let partition = partition_for("g", INTERNAL_PARTITION_COUNT);
    in_time(admin.reassign(OFFSETS_TOPIC, partition, &[NodeId(coordinator as u32)])).await;
    until("the group's partition has one replica", || {
        let response = nodes.kafka(coordinator).ask(12, &all_topics());
        let metadata = response.decode::<MetadataResponse<'_>>();
        let offsets = metadata.topics.iter().find(|topic| topic.name == Some(OFFSETS_TOPIC))?;
        let row = offsets.partitions.iter().find(|row| row.partition_index == partition.0.cast_signed())?;
        (row.replica_nodes.iter().count() == 1).then_some(())
    });
    nodes.stop(coordinator);
    in_time(connect(&nodes, (coordinator + 1) % 3).await.admin().delete_topic("deleted")).await;
    nodes.start(coordinator);
    let mut kafka = nodes.kafka(coordinator);
    until("only the offsets of the other topic are left", || {
        let groups = [OffsetFetchGroup { group_id: "g", topics: None, ..Default::default() }].into();
        let response = kafka.ask(8, &OffsetFetchRequest { groups, ..Default::default() });
        let group = first(&response.decode::<OffsetFetchResponse<'_>>().groups);
        group.topics.iter().map(|topic| topic.name).eq(["kept"]).then_some(())
    });
}

#[test]
fn peer_ports_refuse_strangers_and_client_ports_refuse_peers() {
    let nodes = Nodes::new([1; 3]);
    let hello = peer::Hello { cluster_id: 7, replica: None, shard: ShardIndex(0), level: 2.into() };
    let mut of_peer = Vec::new();
    let mut of_client = Vec::new();
    peer::encode_frame(&mut peer::Message::Hello(hello), &mut of_peer);
    append_request(&mut of_client, 12, 1, Some("test"), &all_topics()).expect("a request");
    let mut damaged = of_peer.clone();
    *damaged.last_mut().expect("bytes") ^= 1;
    let addresses = nodes.broker(0).addresses();
    let peer = addresses.peer().expect("a peer port");
    let kafka = addresses.kafka.expect("a Kafka port");
    for (address, bytes) in [
        (peer, &vec![0xff; 64]),
        (peer, &of_client),
        (peer, &damaged),
        (peer, &of_peer),
        (kafka, &of_peer),
        (addresses.native, &of_peer),
    ] {
        let mut stream = support::raw(address);
        stream.write_all(bytes).expect("the node reads");
        assert!(support::ends(&mut stream), "{address} {bytes:?}");
    }
    let topic = nodes.create("t", 1, &[]);
    assert_eq!(nodes.native(nodes.leader(topic, 0)).produced(topic, 0, &["a"]), 0);
}

#[test]
fn a_follower_with_a_small_journal_stores_the_large_batches_of_its_leader() {
    const MIB: u64 = 1024 * 1024;
    let mut nodes = Nodes::new([1, 1, 1]);
    let topic = nodes.create("t", 1, &[("max.message.bytes", "67108864")]);
    for (node, journal_mib) in [(0, 32), (1, 8), (2, 8)] {
        nodes.stop(node);
        nodes.configs[node].journal_bytes_max = journal_mib * MIB;
        nodes.start(node);
    }
    nodes.make_leader(0, topic, 0);
    let value = "x".repeat(7 * MIB as usize);
    let produce = |nodes: &Nodes| nodes.native(0).produce(-1, &[(topic, 0, &batch(&[&value]))])[0].error;
    // One follower gets the first batch in an entry, and the second one in a copy.
    assert_eq!(produce(&nodes), ErrorCode::None);
    nodes.settle();
    nodes.kill(2);
    assert_eq!(produce(&nodes), ErrorCode::None);
    nodes.start(2);
    nodes.settle();
    nodes.stop(0);
    let records = nodes.native(nodes.leader(topic, 0)).read_all(topic, 0, 0);
    assert!(records == numbered(0, &[&value, &value]));
}

#[test]
fn all_nodes_have_one_largest_batch_and_a_node_without_the_memory_for_it_cannot_join() {
    const MIB: u64 = 1024 * 1024;
    let mut nodes = Nodes::new([1, 1, 1]);
    let topic = nodes.create("t", 3, &[("max.message.bytes", "67108864")]);
    let restart = |nodes: &mut Nodes, node: usize, memory_mib: u64, journal_mib: u64| {
        nodes.stop(node);
        nodes.configs[node].memory_bytes_max = memory_mib * MIB;
        nodes.configs[node].journal_bytes_max = journal_mib * MIB;
        nodes.start(node);
        nodes.settle();
    };
    let large = batch(&[&"x".repeat(5 * MIB as usize)]);
    let error_at = |nodes: &Nodes, node: usize, partition: u32| {
        let mut connection = nodes.native(node);
        connection.send_produce(-1, &[(topic, partition, &large)]);
        match connection.receive() {
            // The node with the smallest memory refuses the whole request.
            (header, _) if header.error != ErrorCode::None => header.error,
            (_, body) => native::ProduceResponse::decode(&body).expect("a produce response").partitions[0].error,
        }
    };
    let expect_everywhere = |nodes: &Nodes, expected: ErrorCode| {
        let mut unseen = vec![0, 1, 2];
        until("each node has judged the batch as a leader", || {
            unseen.retain(|node| {
                let led = (0..3).find(|partition| nodes.leads(*node, topic, *partition));
                led.is_none_or(|led| error_at(nodes, *node, led) != expected)
            });
            unseen.is_empty().then_some(())
        });
    };
    restart(&mut nodes, 0, 64, 32);
    restart(&mut nodes, 2, 16, 8);
    expect_everywhere(&nodes, ErrorCode::MessageTooLarge);
    restart(&mut nodes, 2, 64, 8);
    expect_everywhere(&nodes, ErrorCode::None);

    nodes.stop(2);
    std::fs::remove_dir_all(&nodes.configs[2].data_dir).expect("the directory exists");
    nodes.configs[2].memory_bytes_max = 16 * MIB;
    let refusal = nodes.try_start(2).expect_err("the node cannot hold 8 MiB").to_string();
    assert!(refusal.contains("set memory.bytes.max on that node to "), "{refusal}");
}

/// A response has two seconds.
mod timed {
    use super::*;

    #[test]
    #[ignore = "timed: needs a quiet machine"]
    fn requests_that_need_more_nodes_get_codes_that_clients_retry() {
        let mut nodes = Nodes::new([1; 3]);
        let topic = nodes.create("t", 1, &[("min.insync.replicas", "3")]);
        let leader = nodes.leader(topic, 0);
        let mut kafka = nodes.kafka(leader);
        let mut producer = nodes.kafka(leader);
        let mut produce =
            |acks| produce_result(&producer.ask(8, &produce_request("t", 0, &batch(&["a"]), acks))).error_code;
        let find = FindCoordinatorRequest { key: "g", ..Default::default() };
        assert_eq!(kafka.ask(3, &find).decode::<FindCoordinatorResponse<'_>>().error_code, KafkaError::NONE);
        assert_eq!(produce(-1), KafkaError::NONE);
        nodes.stop((leader + 1) % 3);
        until("a refusal", || (produce(-1) == KafkaError::NOT_ENOUGH_REPLICAS).then_some(()));
        assert_eq!(produce(1), KafkaError::NONE);

        nodes.kill((leader + 2) % 3);
        until("no leader", || (produce(1) == KafkaError::NOT_LEADER_OR_FOLLOWER).then_some(()));
        let response = kafka.ask(4, &InitProducerIdRequest { transactional_id: None, ..Default::default() });
        assert_eq!(response.decode::<InitProducerIdResponse>().error_code, KafkaError::NONE, "ids need no majority");
        // Each replica set notices the loss of its majority at its own time.
        let refusal = until("no coordinator", || {
            let code = kafka.ask(3, &find).decode::<FindCoordinatorResponse<'_>>().error_code;
            (code != KafkaError::NONE).then_some(code)
        });
        assert_eq!(refusal, KafkaError::COORDINATOR_NOT_AVAILABLE);
        assert_eq!(
            nodes.native(leader).offset("t", 0, OffsetSpec::Latest).error_code,
            KafkaError::NOT_LEADER_OR_FOLLOWER
        );
        let response = kafka.ask(12, &all_topics());
        let metadata: MetadataResponse<'_> = response.decode();
        assert_eq!(first(&first(&metadata.topics).partitions).error_code, KafkaError::LEADER_NOT_AVAILABLE);
        assert_eq!(metadata.brokers.len(), 3, "a node without a majority names all nodes");

        // This request waits for as long as the node still believes in a metadata leader.
        let topics = Some([MetadataRequestTopic { name: Some("new"), ..Default::default() }].into());
        let auto_create = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        kafka.ask(12, &auto_create);

        // Each change waits three seconds for a leader. There are more of them than a shard handles at once.
        let mut admins: Vec<_> = (0..40).map(|_| nodes.kafka(leader)).collect();
        let topic = CreatableTopic { name: "new", num_partitions: -1, replication_factor: -1, ..Default::default() };
        let create = CreateTopicsRequest { topics: [topic].into(), timeout_ms: 30_000, ..Default::default() };
        for admin in &mut admins {
            admin.ask(0, &ApiVersionsRequest::default());
            admin.send(7, &create);
        }
        let begun = Instant::now();
        let response = kafka.ask(12, &auto_create);
        assert!(begun.elapsed() < Duration::from_secs(2), "Metadata has waited for changes");
        assert_eq!(
            first(&response.decode::<MetadataResponse<'_>>().topics).error_code,
            KafkaError::LEADER_NOT_AVAILABLE
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "timed: needs a quiet machine"]
    async fn the_native_client_leaves_a_leader_that_does_not_respond() {
        let mut nodes = Nodes::new([1; 3]);
        let leader = nodes.leader(nodes.create("t", 1, &[]), 0);
        let client = connect(&nodes, leader).await;
        in_time(client.admin().partition_count("t")).await;
        let advertised = nodes.native(leader).metadata(None).nodes.remove(leader);
        nodes.stop(leader);
        // The kernel accepts connections and nobody reads them, as with a frozen process.
        let _mute = [advertised.port, advertised.shard_ports[0]]
            .map(|port| until("a free port", || TcpListener::bind((&*advertised.host, port)).ok()));
        let producer = client.producer(ProducerConfig::default()).expect("a producer");
        let sent = tokio::time::timeout(Duration::from_secs(2), producer.send(Record::to("t").value(b"v"))).await;
        assert_eq!(sent.expect("within two seconds").expect("acknowledged").offset, Offset(0));
    }
}

#[test]
fn a_replicated_topic_at_level_written_acknowledges_only_committed_batches() {
    let nodes = Nodes::new([1; 3]);
    let topic = nodes.create("quick", 1, &[("ouzel.durability", "written"), ("ouzel.flush.interval.ms", "10000")]);
    let (result, high_watermark) = until("an append and a read at one leader", || {
        let mut client = nodes.native(nodes.leader(topic, 0));
        let result = client.produce(1, &[(topic, 0, &batch(&["x"]))]).remove(0);
        let read = client.fetch(&support::fetch_one(topic, 0, 0, 0, 0)).partitions.remove(0);
        (result.error.is_none() && read.error.is_none()).then_some((result, read.high_watermark))
    });
    assert_eq!(result.durability, ouzel_protocol::Durability::Disk);
    assert!(high_watermark > result.base_offset);
}

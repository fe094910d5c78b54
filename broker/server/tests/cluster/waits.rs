//! Tests requests that are waiting while a reassignment changes their partition's leader epoch or leader. Whatever they
//! checked before the wait has to be checked again afterwards (rule Q3).

use ouzel_broker_core::ClusterKey;
use ouzel_protocol::kafka::*;

use crate::nodes::{Nodes, until};
use crate::support::kafka::{fetch_request, fetch_result};
use crate::{all_topics, first};

/// Starts a cluster with the topic `t`. Returns the replicas of its partition, of which the first one leads.
fn start() -> (Nodes, [usize; 3]) {
    let mut nodes = Nodes::unstarted([1; 3]);
    nodes.configs.iter_mut().for_each(|config| config.cluster_settings.set_number(ClusterKey::Balance, 0));
    nodes.start_all();
    let topic = nodes.create("t", 1, &[]);
    let response = nodes.kafka(1).ask(12, &all_topics());
    let partition = first(&first(&response.decode::<MetadataResponse<'_>>().topics).partitions);
    let replicas = [0, 1, 2].map(|rank| partition.replica_nodes.iter().nth(rank).expect("three replicas") as usize);
    until("the preferred node leads", || nodes.leads(replicas[0], topic, 0).then_some(()));
    (nodes, replicas)
}

/// Asks the first node of `order` to give the replicas that order.
fn reorder(nodes: &Nodes, order: [usize; 3]) {
    let replicas = Some(order.map(|node| node as i32).into());
    let partitions = [ReassignedPartition { partition_index: 0, replicas }].into();
    let topics = [ReassignedTopic { name: "t", partitions }].into();
    let response = nodes.kafka(order[0]).ask(0, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    let outcomes = first(&response.decode::<AlterPartitionReassignmentsResponse<'_>>().responses);
    assert_eq!(first(&outcomes.partitions).error_code, KafkaError::NONE);
}

#[test]
fn a_waiting_fetch_is_refused_when_its_leader_epoch_ends() {
    let (nodes, [leader, follower, last]) = start();
    let epoch = || nodes.native(leader).topic("t").partitions[0].leader_epoch.0.cast_signed();
    let send = |node: usize, session_epoch, current_leader_epoch| {
        let partition = FetchPartition { current_leader_epoch, partition_max_bytes: 1 << 20, ..Default::default() };
        let topics = [FetchTopic { topic: "t", partitions: [partition].into(), ..Default::default() }].into();
        let rack_id = &format!("rack-{node}");
        let mut client = nodes.kafka(node);
        client.send(11, &FetchRequest { topics, session_epoch, rack_id, ..fetch_request("t", 0, 0, 20_000) });
        client
    };
    let old = epoch();
    let waiting = [send(leader, -1, old), send(leader, 0, old), send(follower, -1, old)];

    reorder(&nodes, [leader, last, follower]);
    for mut client in waiting {
        let error = fetch_result(&client.receive(ApiKey::Fetch, 11)).0.error_code;
        // The second code follows a freeze that takes long.
        assert!(matches!(error, KafkaError::FENCED_LEADER_EPOCH | KafkaError::NOT_LEADER_OR_FOLLOWER), "{error:?}");
    }

    until("the move has ended", || (epoch() > old).then_some(()));
    for (named, error) in [(old, KafkaError::FENCED_LEADER_EPOCH), (i32::MAX, KafkaError::UNKNOWN_LEADER_EPOCH)] {
        let (result, _) = fetch_result(&send(leader, -1, named).receive(ApiKey::Fetch, 11));
        assert_eq!((result.error_code, result.high_watermark), (error, -1));
    }
}

#[test]
fn an_election_waits_for_the_first_node_of_a_new_order() {
    let (nodes, [leader, follower, last]) = start();
    reorder(&nodes, [follower, leader, last]);

    let topic_partitions = Some([ElectionTopic { topic: "t", partitions: [0].into() }].into());
    let response = nodes.kafka(follower).ask(2, &ElectLeadersRequest { topic_partitions, ..Default::default() });
    let results = first(&response.decode::<ElectLeadersResponse<'_>>().replica_election_results);
    let error = first(&results.partition_result).error_code;
    assert!(matches!(error, KafkaError::NONE | KafkaError::ELECTION_NOT_NEEDED), "{error:?}");
    assert_eq!(nodes.native(follower).topic("t").partitions[0].leader.map(|node| node.0 as usize), Some(follower));
}

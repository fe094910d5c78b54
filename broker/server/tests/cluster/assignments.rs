//! Tests that Kafka's clients read back the replicas that they have declared, although the broker keeps a third replica
//! for a replication factor of 2.

use super::*;

#[test]
fn a_list_of_two_replicas_is_read_back_after_every_request() {
    let nodes = Nodes::new([1, 1, 1]);
    let mut client = nodes.kafka(0);
    let assignments = [CreatableAssignment { partition_index: 0, broker_ids: [2, 1].into() }].into();
    let topic =
        CreatableTopic { name: "t", num_partitions: -1, replication_factor: -1, assignments, ..Default::default() };
    let response = client.ask(7, &CreateTopicsRequest { topics: [topic].into(), ..Default::default() });
    assert_eq!(first(&response.decode::<CreateTopicsResponse<'_>>().topics).replication_factor, 2);

    let added = || CreatePartitionsAssignment { broker_ids: [0, 2].into() };
    let topic = CreatePartitionsTopic { name: "t", count: 3, assignments: Some([added(), added()].into()) };
    let response = client.ask(3, &CreatePartitionsRequest { topics: [topic].into(), ..Default::default() });
    assert_eq!(first(&response.decode::<CreatePartitionsResponse<'_>>().results).error_code, KafkaError::NONE);

    let row = |partition_index| ReassignedPartition { partition_index, replicas: Some([1, 0].into()) };
    let topics = [ReassignedTopic { name: "t", partitions: [2, 0, 0].map(row).into() }].into();
    let response = client.ask(0, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    let outcomes = first(&response.decode::<AlterPartitionReassignmentsResponse<'_>>().responses).partitions;
    let errors: Vec<_> = outcomes.iter().map(|outcome| outcome.error_code).collect();
    assert_eq!(errors, [KafkaError::NONE, KafkaError::INVALID_REQUEST, KafkaError::INVALID_REQUEST]);

    // Until the reassignment has moved the leadership too, the list may have the old leader instead.
    let expected = [[2, 1], [0, 2], [1, 0]];
    until("the declared lists", || listed(&mut client).iter().map(|one| &one.replicas).eq(&expected).then_some(()));
}

#[test]
fn a_partition_with_a_factor_of_two_is_under_replicated_whichever_node_is_down() {
    let mut nodes = Nodes::new([1, 1, 1]);
    let mut client = nodes.kafka(0);
    let topic = CreatableTopic { name: "t", num_partitions: 6, replication_factor: 2, ..Default::default() };
    client.ask(7, &CreateTopicsRequest { topics: [topic].into(), ..Default::default() });
    nodes.settle();
    assert!(listed(&mut client).iter().all(|one| one.replicas.len() == 2 && one.isr == one.replicas));

    nodes.stop(2);
    nodes.settle();
    for Listed { leader, replicas, isr, offline } in listed(&mut client) {
        assert!(replicas.len() == 2 && replicas.contains(&leader), "{leader} in {replicas:?}");
        assert_eq!((isr, offline), (vec![leader], Vec::from_iter(replicas.into_iter().filter(|node| *node == 2))));
    }
}

#[test]
fn a_reassignment_that_only_reorders_replicas_finishes_while_a_node_is_down() {
    let mut nodes = Nodes::new([1, 1, 1]);
    nodes.create("t", 1, &[]);
    nodes.stop(2);
    nodes.settle();

    let mut client = nodes.kafka(0);
    let target = Vec::from_iter(listed(&mut client)[0].replicas.iter().copied().rev());
    let row = ReassignedPartition { partition_index: 0, replicas: Some(target.clone().into()) };
    let topics = [ReassignedTopic { name: "t", partitions: [row].into() }].into();
    client.ask(0, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });

    let response = client.ask(0, &ListPartitionReassignmentsRequest { topics: None, ..Default::default() });
    assert!(response.decode::<ListPartitionReassignmentsResponse<'_>>().topics.is_empty());
    assert_eq!(listed(&mut client)[0].replicas, target);
}

/// One partition in a Metadata response.
struct Listed {
    leader: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    offline: Vec<i32>,
}

/// Returns the partitions of the only topic.
fn listed(client: &mut support::kafka::KafkaClient) -> Vec<Listed> {
    let response = client.ask(12, &all_topics());
    let partitions = first(&response.decode::<MetadataResponse<'_>>().topics).partitions;
    let listed = partitions.iter().map(|row| Listed {
        leader: row.leader_id,
        replicas: row.replica_nodes.iter().collect(),
        isr: row.isr_nodes.iter().collect(),
        offline: row.offline_replicas.iter().collect(),
    });
    listed.collect()
}

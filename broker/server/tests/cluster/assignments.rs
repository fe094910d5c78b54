//! Tests manual replica assignments. If a client lists two replicas, the broker adds a third, whether the request
//! creates a topic, adds partitions or reassigns them.

use super::*;

#[test]
fn a_list_of_two_replicas_gets_a_third_in_every_request() {
    let nodes = Nodes::new([1, 1, 1]);
    let mut client = nodes.kafka(0);
    let assignments = [CreatableAssignment { partition_index: 0, broker_ids: [2, 1].into() }].into();
    let topic =
        CreatableTopic { name: "t", num_partitions: -1, replication_factor: -1, assignments, ..Default::default() };
    let response = client.ask(7, &CreateTopicsRequest { topics: [topic].into(), ..Default::default() });
    assert_eq!(first(&response.decode::<CreateTopicsResponse<'_>>().topics).replication_factor, 3);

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

    let response = client.ask(12, &all_topics());
    let partitions = first(&response.decode::<MetadataResponse<'_>>().topics).partitions;
    let replicas: Vec<Vec<i32>> = partitions.iter().map(|row| row.replica_nodes.iter().collect()).collect();
    assert_eq!(replicas, [[2, 1, 0], [0, 2, 1], [1, 0, 2]]);
}

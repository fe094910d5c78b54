//! The replica lists that Kafka's clients see (rule V11).

use super::*;

fn ids(nodes: &[u32]) -> Vec<NodeId> {
    nodes.iter().copied().map(NodeId).collect()
}

/// Returns five nodes and a topic with one partition on the named nodes.
fn assigned(named: &[u32]) -> MetadataImage {
    let mut image = cluster(5);
    let (name, topic_id, holder) = ("t".to_owned(), TopicId(9), Holder::UNKNOWN);
    run(
        &mut image,
        Command::CreateAssigned { name, topic_id, replicas: vec![ids(named)], configs: Vec::new(), holder },
    );
    image
}

fn declared(image: &MetadataImage, leader: Option<u32>) -> DeclaredReplicas<'_> {
    let (topic, _, partition) = image.partitions().next().unwrap();
    image.declared_replicas(topic, partition, leader.map(NodeId))
}

fn listed(image: &MetadataImage) -> Vec<NodeId> {
    declared(image, None).nodes.to_vec()
}

fn queue(image: &mut MetadataImage, cause: Cause, nodes: &[u32]) {
    run(image, Command::QueueMoves { cause, targets: vec![(PartitionId(0), ids(nodes))] });
}

fn finish_move(image: &mut MetadataImage) {
    let partitions = vec![PartitionId(0)];
    run(image, Command::BeginMoves { seen: image.version(), partitions: partitions.clone() });
    run(image, Command::FreezeMoves { seen: image.version(), partitions });
    run(image, Command::EndMoves { freeze: image.version(), epochs: vec![(PartitionId(0), LeaderEpoch(1))] });
    assert_eq!(image.move_count(), 0);
}

#[test]
fn every_factor_is_listed_as_declared_also_in_added_partitions() {
    for factor in 1..=5 {
        let mut image = cluster(5);
        run(&mut image, create(0, 3, factor));
        run(&mut image, Command::AlterTopic { name: "t0".to_owned(), partitions: Some(6), configs: Vec::new() });
        for (topic, _, partition) in image.partitions() {
            let actual = image.replicas(partition);
            assert_eq!((topic.replication_factor, actual.len()), (factor, replica_count(factor).into()));
            assert_eq!(image.replicas_wanted(topic, partition), actual.len());
            for leader in actual {
                let nodes = image.declared_replicas(topic, partition, Some(*leader)).nodes;
                assert!(nodes.len() == usize::from(factor) && nodes.contains(leader) && nodes[0] == actual[0]);
            }
        }
    }
}

#[test]
fn two_listed_replicas_are_in_different_racks_if_the_real_ones_are() {
    let mut image = MetadataImage::new();
    for (node, rack) in (0..).zip(["a", "a", "b", "b"]) {
        join(&mut image, node, Some(rack));
    }
    run(&mut image, create(0, 12, 2));
    for (topic, _, partition) in image.partitions() {
        let nodes = image.declared_replicas(topic, partition, None).nodes;
        assert_ne!(nodes[0].0 / 2, nodes[1].0 / 2, "{nodes:?}");
    }
}

#[test]
fn the_isr_is_a_subset_with_the_leader_and_is_short_while_any_replica_is_out_of_sync() {
    for named in [&[0, 1][..], &[0, 1, 2], &[0, 1, 2, 3]] {
        let image = assigned(named);
        let actual_count = named.len() as u32 | 1;
        for mask in 1..1u32 << actual_count {
            let in_sync: Vec<_> = (0..actual_count).filter(|node| mask >> node & 1 == 1).collect();
            let missing_count = actual_count as usize - in_sync.len();
            for leader in &in_sync {
                let declared = declared(&image, Some(*leader));
                let isr = declared.isr(ids(&in_sync).into_iter());
                assert!(isr.contains(&NodeId(*leader)));
                assert!(isr.iter().all(|node| declared.nodes.contains(node) && in_sync.contains(&node.0)));
                assert_eq!(isr.len(), named.len().saturating_sub(missing_count).max(1), "{named:?} with {in_sync:?}");
            }
        }
    }
}

#[test]
fn a_move_that_nobody_has_asked_for_shows_only_at_its_cutover() {
    let mut image = assigned(&[0, 1]);
    queue(&mut image, Cause::Drain, &[0, 3, 2]);
    assert_eq!((listed(&image), declared(&image, None).is_reassigning()), (ids(&[0, 1]), false));
    finish_move(&mut image);
    assert_eq!(listed(&image), ids(&[0, 3]));
}

#[test]
fn a_reassignment_lists_the_old_and_the_new_nodes_until_it_ends_or_is_cancelled() {
    let mut image = assigned(&[0, 1, 2]);
    queue(&mut image, Cause::RoundedReassignment, &[3, 1, 4]);
    let DeclaredReplicas { nodes, adding, removing, .. } = declared(&image, Some(0));
    assert_eq!([nodes.to_vec(), adding.to_vec(), removing.to_vec()], [ids(&[3, 1, 0, 2]), ids(&[3]), ids(&[0, 2])]);

    let mut cancelled = image.clone();
    run(&mut cancelled, Command::CancelMoves { seen: image.version(), partitions: vec![PartitionId(0)] });
    assert_eq!(listed(&cancelled), ids(&[0, 1, 2]));

    finish_move(&mut image);
    assert_eq!((listed(&image), image.topic_named("t").unwrap().replication_factor), (ids(&[3, 1]), 2));
}

#[test]
fn a_reassignment_that_copies_nothing_is_finished_immediately() {
    let mut image = assigned(&[0, 1, 2]);
    for (cause, nodes, factor) in [
        (Cause::RoundedReassignment, [0, 1, 2], 2),
        (Cause::RoundedReassignment, [2, 0, 1], 2),
        (Cause::Reassignment, [1, 2, 0], 3),
    ] {
        queue(&mut image, cause, &nodes);
        assert_eq!((listed(&image), declared(&image, None).is_reassigning()), (ids(&nodes[..factor]), false));
    }
}

#[test]
fn a_reassignment_is_in_progress_while_the_node_that_it_drops_still_leads() {
    let mut image = assigned(&[0, 1, 2]);
    queue(&mut image, Cause::RoundedReassignment, &[1, 2, 0]);
    let DeclaredReplicas { nodes, removing, .. } = declared(&image, Some(0));
    assert_eq!([nodes.to_vec(), removing.to_vec()], [ids(&[1, 2, 0]), ids(&[0])]);
    assert_eq!(declared(&image, Some(2)).nodes.to_vec(), ids(&[1, 2]));
}

#[test]
fn added_partitions_get_the_factor_of_a_reassignment_in_progress() {
    let added_count = |image: &MetadataImage| {
        let mut image = image.clone();
        run(&mut image, Command::AlterTopic { name: "t".to_owned(), partitions: Some(2), configs: Vec::new() });
        let topic = image.topic_named("t").unwrap();
        image.declared_replicas(topic, &topic.partitions[1], None).nodes.len()
    };
    let mut image = assigned(&[0, 1, 2]);
    queue(&mut image, Cause::RoundedReassignment, &[1, 0, 2]);
    assert_eq!(added_count(&image), 2);

    let seen = image.version();
    run(&mut image, Command::CancelMoves { seen, partitions: vec![PartitionId(0)] });
    assert_eq!(added_count(&image), 3);
}

#[test]
fn setting_the_factor_replaces_what_a_reassignment_has_declared() {
    let mut image = assigned(&[0, 1]);
    for factor in [3, 2] {
        run(&mut image, Command::SetFactor { name: "t".to_owned(), factor });
        assert_eq!(listed(&image).len(), usize::from(factor));
    }
}

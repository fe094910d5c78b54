//! Plans of unclean elections and recoveries, on the clusters of the planner's tests.

use super::*;
use crate::recovery::{Inventory, Recovery, SurvivorMismatch};
use crate::unclean_election::ElectionScope;
use crate::{ReplicaAssignment, follows_loss};

fn nodes(ids: &[u32]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn copy(epoch: u32, end: u64, is_intact: bool) -> SurvivingReplica {
    SurvivingReplica { epoch: LeaderEpoch(epoch), end: Offset(end), is_intact, log_start: Offset::ZERO }
}

/// Returns the inventory of a node that has replicas of the first partitions.
fn inventory(image: &MetadataImage, node: u32, copies: &[SurvivingReplica]) -> Inventory {
    Inventory {
        node: NodeId(node),
        registration: image.members()[&NodeId(node)].registration.clone(),
        drawn: 1 << node,
        term_max: 7,
        committed: image.version(),
        copies: (0..).map(PartitionId).zip(copies.iter().copied()).collect(),
        image: image.clone(),
    }
}

#[test]
fn an_unclean_election_takes_only_assignments_whose_absent_nodes_are_all_named() {
    let image = cluster(5, &[30]);
    let (set, _) = image.sets().find(|(_, set)| set.nodes == [2, 3, 4].map(NodeId)).unwrap();
    let [of_both, of_3, of_4] =
        [ReplicaAssignment::Set(set), ReplicaAssignment::Node(NodeId(3), 0), ReplicaAssignment::Node(NodeId(4), 0)];
    for (lost, assignments, awaited) in
        [(vec![], vec![], vec![3, 4]), (vec![4], vec![of_4], vec![3]), (vec![3, 4], vec![of_both, of_3, of_4], vec![])]
    {
        let scope = ElectionScope::of(&image, &[of_both, of_3, of_4].into(), &nodes(&[3, 4]), &nodes(&lost));
        assert_eq!((scope.assignments, scope.awaited), (BTreeSet::from_iter(assignments), nodes(&awaited)));
    }

    let damaged = |lost| ElectionScope::of(&image, &[of_both].into(), &nodes(&[0]), &nodes(lost)).assignments.len();
    assert_eq!((damaged(&[]), damaged(&[0])), (1, 0));
}

#[test]
fn an_unclean_election_that_keeps_other_records_has_another_id() {
    let image = cluster(3, &[1]);
    let assignments = image.partitions().filter_map(|(.., partition)| image.assignment(partition)).collect();
    let id = |end| {
        let surviving = [((PartitionId(0), NodeId(0)), copy(0, end, true))].into();
        UncleanElection::plan(&image, &assignments, &surviving, &[NodeId(0)]).id
    };
    assert!(id(5) == id(5) && id(5) != id(4));
}

#[test]
fn a_recovery_takes_the_newest_metadata_and_the_best_replica_of_each_partition() {
    let first = inventory(&cluster(5, &[5]), 1, &[copy(1, 9, false), copy(1, 9, true), copy(1, 5, true)]);
    let second = [copy(1, 8, true), copy(2, 6, true), copy(1, 5, false), copy(0, 0, true)];
    let second = inventory(&cluster(5, &[5, 1]), 3, &second);
    let recovery = Recovery::plan(&[first.clone(), second.clone()]).unwrap();
    assert_eq!(Recovery::plan(&[second, first]).unwrap(), recovery);

    let Recovery { mut image, ends, locked_out } = recovery;
    let assignments = ends.iter().map(|(id, end)| (image.locate(*id).unwrap().2.leader.unwrap().0, end.0));
    assert_eq!(Vec::from_iter(assignments), [(1, 9), (3, 6), (1, 5), (3, 0)]);
    assert_eq!((image.partition_count(), locked_out.len()), (6, 3));
    assert!(image.partitions().all(|(.., partition)| follows_loss(partition.leader_epoch, LeaderEpoch(100_007))));
    assert!(image.next_partition_id().0 > 1_000_000);

    [1, 3, 0].into_iter().for_each(|node| join(&mut image, node, 2, None));
    let moves = plan(&image, &BTreeSet::new(), None);
    assert_eq!(carry_out(&mut image, moves), 12);
}

#[test]
fn a_recovery_that_has_ended_for_one_survivor_keeps_its_plan() {
    let old = cluster(5, &[3]);
    let [first, second, third] = [1, 2, 3].map(|node| inventory(&old, node, &[]));
    let image = Recovery::plan(&[first.clone(), second.clone()]).unwrap().image;
    let ended = inventory(&image, 1, &[]);
    assert_eq!(Recovery::plan(&[ended.clone(), second]).unwrap().image, image);
    assert!(matches!(Recovery::plan(&[ended.clone(), third]), Err(SurvivorMismatch::OtherCluster { .. })));
    assert!(matches!(Recovery::plan(&[ended, first]), Err(SurvivorMismatch::SameNode { .. })));
}

#[test]
fn an_inventory_reads_back_unless_it_is_cut_or_damaged() {
    let original = inventory(&cluster(3, &[1]), 1, &[copy(1, 9, true)]);
    let bytes = original.encode();
    assert_eq!(Inventory::decode(&bytes).unwrap(), original);
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert!(Inventory::decode(&damaged).is_err() && Inventory::decode(&bytes[..at]).is_err(), "byte {at}");
    }
}

#[test]
fn the_start_of_a_restored_node_skips_ids_and_the_epochs_of_its_only_replicas() {
    let mut image = cluster(2, &[2]);
    let incarnation = ouzel_protocol::Incarnation(crate::limits::RESTORE_INCARNATION_COUNT);
    run(&mut image, Command::NodeStarted { node: NodeId(0), incarnation, shards: 2 });
    assert!(image.next_partition_id().0 > 1_000_000);
    for (.., partition) in image.partitions() {
        assert_eq!(follows_loss(partition.leader_epoch, LeaderEpoch(0)), partition.leader == Some(NodeId(0)));
    }
}

#[test]
fn the_epochs_of_a_log_tell_a_loss_from_elections_and_moves() {
    use ouzel_protocol::LeaderEpoch;

    use crate::LogEnd::{self, Lost, Recent, Stale};

    let replicated = *cluster(3, &[1]).partitions().next().expect("a partition").2;
    for (name, first, present, of_last_batch, expected) in [
        ("an election", 0, 6, 5, Recent),
        ("many elections", 0, 105, 5, Stale),
        ("a restore", 0, 1_005, 5, Lost),
        ("a move into a set that was restored", 1_006, 2_011, 1_005, Stale),
        ("a rescue and a move", 100_007, 100_008, 5, Lost),
    ] {
        let partition = crate::Partition { leader_epoch: LeaderEpoch(first), ..replicated };
        assert_eq!(LogEnd::of(&partition, LeaderEpoch(present), LeaderEpoch(of_last_batch)), expected, "{name}");
    }
}

//! A replica is deleted only with a proof (rule V10).

use std::path::{Path, PathBuf};
use std::time::Duration;

use ouzel_protocol::{NodeId, check_batch, parse_header};
use ouzel_storage::format::assignment_epoch::parse_prefixed_dir_name;

use super::fixture::{Fixture, shard};
use crate::cluster::nodes::PATIENCE;

/// The node that has the last replica.
pub(super) const KEEPER: usize = 3;

/// A node returns after the unclean election of its only replica, whose batch is only in the journal. The power fails
/// meanwhile.
pub(super) fn return_after_an_unclean_election() {
    for cut_after_us in [0, 300, 1_000, 2_000, 4_000, 8_000] {
        let mut fixture = rescued();
        let version = shard(&fixture.cluster.nodes, 0, 0).image().version();
        fixture.cluster.start(KEEPER);
        fixture.until("the news", |nodes| nodes.of(KEEPER).shards().iter().any(|one| one.image().version() >= version));
        fixture.cluster.world.run_for(Duration::from_micros(cut_after_us));
        fixture.cluster.world.cut_power(fixture.cluster.machines[KEEPER]);
        fixture.cluster.start(KEEPER);
        fixture.cluster.settle();

        assert_kept(&mut fixture);
        fixture.finish();
    }
}

/// Elects uncleanly at node 0, and returns the number of partitions.
pub(super) fn unclean_election(fixture: &mut Fixture, lost: &[u32]) -> usize {
    let mut response =
        shard(&fixture.cluster.nodes, 0, 0).unclean_election(&Vec::from_iter(lost.iter().copied().map(NodeId)));
    let mut count = None;
    fixture.cluster.world.run_until(PATIENCE, || {
        count = count.or_else(|| response.try_recv());
        count.is_some()
    });
    count.expect("a rescue ends").expect("the metadata has a leader")
}

/// Returns a cluster that has given up the only replica of the first partition.
fn rescued() -> Fixture {
    let mut fixture = Fixture::new(4, &[KEEPER]);
    fixture.kill(KEEPER);
    fixture.run_ms(500);
    unclean_election(&mut fixture, &[KEEPER as u32]);
    fixture.first.ledger.borrow_mut().is_void = true;
    fixture
}

/// Checks that the first batch stays in a kept directory.
pub(super) fn assert_kept(fixture: &mut Fixture) {
    fixture.run_ms(3_000);
    let kept = copies(fixture, "kept-").pop().expect("the last copy is kept");
    let disk = fixture.cluster.world.disk(fixture.cluster.machines[KEEPER]);
    let bytes = disk.read_file(&kept.join("0000000000000000.segment")).expect("the copy has a segment");
    let header = parse_header(&bytes).expect("the segment has a batch");
    check_batch(&bytes[..header.total_bytes()]).expect("the batch is whole");
}

/// Returns the keeper's directories of the first partition that have this prefix.
pub(super) fn copies(fixture: &Fixture, prefix: &str) -> Vec<PathBuf> {
    let parent = Path::new("/data/partitions");
    let names =
        fixture.cluster.world.disk(fixture.cluster.machines[KEEPER]).read_dir(parent).expect("the node has started");
    let of_first =
        names.iter().filter(|name| parse_prefixed_dir_name(name).is_some_and(|(id, _)| id == fixture.first.id));
    of_first.filter(|name| name.starts_with(prefix)).map(|name| parent.join(name)).collect()
}

#[cfg(test)]
mod tests {
    use ouzel_broker_core::Command;
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::super::operations::play;
    use super::*;
    use crate::cluster::damaged_start::{self, Damage};
    use crate::cluster::health_scenarios::await_finding;

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn a_kept_replica_is_in_the_status_and_outlives_later_assignments() {
        play(|| {
            let mut fixture = rescued();
            // The node then learns of the unclean election from a snapshot.
            (0..200).for_each(|_| fixture.change(Command::AllocateProducerIds { count: 1 }));
            fixture.cluster.start(KEEPER);
            await_finding(&mut fixture.cluster, "node 3 has set aside");

            fixture.move_and_write(&[KEEPER]);
            fixture.move_and_write(&[1]);
            assert_kept(&mut fixture);
            assert_eq!(copies(&fixture, "").len(), 1, "a move is a proof");
            fixture.finish();
        });
    }

    /// Only a learner has the newest metadata, and only the first backup has the records.
    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn a_restore_keeps_a_copy_that_has_moved_between_the_backups() {
        play(|| {
            let mut fixture = Fixture::new(6, &[KEEPER]);
            let back_up =
                |fixture: &Fixture, node: usize| fixture.cluster.world.disk(fixture.cluster.machines[node]).snapshot();
            let mut backups = Vec::from_iter((0..5).map(|node| back_up(&fixture, node)));
            fixture.move_and_write(&[1]);
            fixture.cluster.settle();
            backups.push(back_up(&fixture, 5));

            (0..6).for_each(|node| fixture.cluster.world.copy_disk(fixture.cluster.machines[node], &backups[node]));
            fixture.first.ledger.borrow_mut().is_void = true;
            crate::cluster::events::expect_damage();
            (0..6).for_each(|node| fixture.cluster.start(node));
            fixture.cluster.settle();
            assert_kept(&mut fixture);
            fixture.finish();
        });
    }

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn a_copied_directory_keeps_the_partitions_that_have_left_its_node() {
        play(|| {
            let mut fixture = Fixture::new(4, &[1, 2, KEEPER]);
            fixture.run_ms(1_000);
            let copy = fixture.cluster.world.disk(fixture.cluster.machines[KEEPER]).snapshot();
            fixture.move_and_write(&[1]);
            fixture.cluster.world.copy_disk(fixture.cluster.machines[KEEPER], &copy);
            fixture.cluster.start(KEEPER);
            fixture.cluster.settle();
            assert_kept(&mut fixture);
            fixture.finish();
        });
    }

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn a_node_that_learns_of_an_unclean_election_before_its_recovery_keeps_its_replica() {
        play(|| {
            let mut fixture = rescued();
            damaged_start::inflict(
                &mut fixture.cluster,
                &mut SmallRng::seed_from_u64(1),
                KEEPER,
                Damage::ZeroedMetadataLog,
            );
            fixture.cluster.start(KEEPER);
            fixture.cluster.settle();
            assert_kept(&mut fixture);
            fixture.finish();
        });
    }

    #[test]
    #[ignore = "slow: the move scenarios take two minutes together"]
    fn the_copy_of_a_cancelled_move_stays_until_its_source_returns_and_for_good_if_that_may_have_lost_records() {
        for (is_killed, is_lost) in [(false, false), (true, false), (true, true)] {
            play(|| {
                let mut fixture = Fixture::new(5, &[1]);
                let first = fixture.first.clone();
                fixture.copy_without_freeze(&[(&first, &[KEEPER])]);
                let source = fixture.cluster.machines[1];
                if is_killed {
                    fixture.kill(1);
                } else {
                    fixture.cluster.world.freeze(source);
                }
                fixture.cluster.world.thaw(fixture.cluster.machines[0]);
                fixture.run_ms(1_000);
                let seen = shard(&fixture.cluster.nodes, 0, 0).image().version();
                fixture.change(Command::CancelMoves { seen, partitions: vec![first.id] });
                fixture.run_ms(3_000);
                assert_eq!(copies(&fixture, "set-aside-").len(), 1);

                if is_lost {
                    unclean_election(&mut fixture, &[1]);
                    first.ledger.borrow_mut().is_void = true;
                    assert_kept(&mut fixture);
                } else if is_killed {
                    fixture.cluster.start(1);
                    assert_kept(&mut fixture);
                } else {
                    fixture.cluster.world.thaw(source);
                    fixture.run_ms(5_000);
                    assert!(copies(&fixture, "").is_empty());
                }
                fixture.finish();
            });
        }
    }
}

//! A copy is deleted only with a proof (rule V10).

use std::path::{Path, PathBuf};
use std::time::Duration;

use ouzel_protocol::{NodeId, check_batch, parse_header};
use ouzel_storage::format::stay::parse_prefixed_dir_name;

use super::stage::{Stage, shard};
use crate::cluster::nodes::PATIENCE;

/// The node that has the last copy.
const KEEPER: usize = 3;

/// A node returns after the rescue of its only copy, whose batch is only in the journal. The power fails meanwhile.
pub(super) fn return_after_a_rescue() {
    for cut_after_us in [0, 300, 1_000, 2_000, 4_000, 8_000] {
        let mut stage = rescued();
        let version = shard(&stage.cluster.nodes, 0, 0).image().version();
        stage.cluster.start(KEEPER);
        stage.until("the news", |nodes| nodes.of(KEEPER).shards().iter().any(|one| one.image().version() >= version));
        stage.cluster.world.run_for(Duration::from_micros(cut_after_us));
        stage.cluster.world.cut_power(stage.cluster.machines[KEEPER]);
        stage.cluster.start(KEEPER);
        stage.cluster.settle();

        assert_kept(&mut stage);
        stage.finish();
    }
}

/// Rescues at node 0, and returns the number of partitions.
pub(super) fn rescue(stage: &mut Stage, lost: &[u32]) -> usize {
    let mut response = shard(&stage.cluster.nodes, 0, 0).rescue(&Vec::from_iter(lost.iter().copied().map(NodeId)));
    let mut count = None;
    stage.cluster.world.run_until(PATIENCE, || {
        count = count.or_else(|| response.try_recv());
        count.is_some()
    });
    count.expect("a rescue ends").expect("the metadata has a leader")
}

/// Returns a cluster that has given up the only copy of the first partition.
fn rescued() -> Stage {
    let mut stage = Stage::new(4, &[KEEPER]);
    stage.kill(KEEPER);
    stage.run_ms(500);
    rescue(&mut stage, &[KEEPER as u32]);
    stage.first.ledger.borrow_mut().is_void = true;
    stage
}

/// Checks that the first batch stays in a kept directory.
fn assert_kept(stage: &mut Stage) {
    stage.run_ms(3_000);
    let kept = copies(stage, "kept-").pop().expect("the last copy is kept");
    let disk = stage.cluster.world.disk(stage.cluster.machines[KEEPER]);
    let bytes = disk.read_file(&kept.join("0000000000000000.segment")).expect("the copy has a segment");
    let header = parse_header(&bytes).expect("the segment has a batch");
    check_batch(&bytes[..header.total_bytes()]).expect("the batch is whole");
}

/// Returns the keeper's directories of the first partition that have this prefix.
fn copies(stage: &Stage, prefix: &str) -> Vec<PathBuf> {
    let parent = Path::new("/data/partitions");
    let names =
        stage.cluster.world.disk(stage.cluster.machines[KEEPER]).read_dir(parent).expect("the node has started");
    let of_first =
        names.iter().filter(|name| parse_prefixed_dir_name(name).is_some_and(|(id, _)| id == stage.first.id));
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
    use crate::cluster::health_scripts::await_finding;

    #[test]
    fn a_kept_copy_is_in_the_status_and_outlives_later_stays() {
        play(|| {
            let mut stage = rescued();
            // The node then learns of the rescue from a snapshot.
            (0..200).for_each(|_| stage.change(Command::AllocateProducerIds { count: 1 }));
            stage.cluster.start(KEEPER);
            await_finding(&mut stage.cluster, "node 3 has set aside");

            stage.move_and_write(&[KEEPER]);
            stage.move_and_write(&[1]);
            assert_kept(&mut stage);
            assert_eq!(copies(&stage, "").len(), 1, "a move is a proof");
            stage.finish();
        });
    }

    /// Only a learner has the newest metadata, and only the first backup has the records.
    #[test]
    fn a_restore_keeps_a_copy_that_has_moved_between_the_backups() {
        play(|| {
            let mut stage = Stage::new(6, &[KEEPER]);
            let back_up =
                |stage: &Stage, node: usize| stage.cluster.world.disk(stage.cluster.machines[node]).snapshot();
            let mut backups = Vec::from_iter((0..5).map(|node| back_up(&stage, node)));
            stage.move_and_write(&[1]);
            stage.cluster.settle();
            backups.push(back_up(&stage, 5));

            (0..6).for_each(|node| stage.cluster.world.copy_disk(stage.cluster.machines[node], &backups[node]));
            stage.first.ledger.borrow_mut().is_void = true;
            crate::cluster::events::expect_damage();
            (0..6).for_each(|node| stage.cluster.start(node));
            stage.cluster.settle();
            assert_kept(&mut stage);
            stage.finish();
        });
    }

    #[test]
    fn a_copied_directory_keeps_the_partitions_that_have_left_its_node() {
        play(|| {
            let mut stage = Stage::new(4, &[1, 2, KEEPER]);
            stage.run_ms(1_000);
            let copy = stage.cluster.world.disk(stage.cluster.machines[KEEPER]).snapshot();
            stage.move_and_write(&[1]);
            stage.cluster.world.copy_disk(stage.cluster.machines[KEEPER], &copy);
            stage.cluster.start(KEEPER);
            stage.cluster.settle();
            assert_kept(&mut stage);
            stage.finish();
        });
    }

    #[test]
    fn a_node_that_learns_of_a_rescue_before_its_recovery_keeps_its_copy() {
        play(|| {
            let mut stage = rescued();
            damaged_start::inflict(
                &mut stage.cluster,
                &mut SmallRng::seed_from_u64(1),
                KEEPER,
                Damage::ZeroedMetadataLog,
            );
            stage.cluster.start(KEEPER);
            stage.cluster.settle();
            assert_kept(&mut stage);
            stage.finish();
        });
    }

    #[test]
    fn the_copy_of_a_cancelled_move_stays_until_its_source_returns_and_for_good_after_a_rescue() {
        for is_lost in [false, true] {
            play(|| {
                let mut stage = Stage::new(5, &[1]);
                let first = stage.first.clone();
                stage.copy_without_seal(&[(&first, &[KEEPER])]);
                stage.kill(1);
                stage.cluster.world.thaw(stage.cluster.machines[0]);
                stage.run_ms(1_000);
                let seen = shard(&stage.cluster.nodes, 0, 0).image().version();
                stage.change(Command::CancelMoves { seen, partitions: vec![first.id] });
                stage.run_ms(3_000);
                assert_eq!(copies(&stage, "set-aside-").len(), 1);

                if is_lost {
                    rescue(&mut stage, &[1]);
                    first.ledger.borrow_mut().is_void = true;
                    assert_kept(&mut stage);
                } else {
                    stage.cluster.start(1);
                    stage.run_ms(3_000);
                    assert!(copies(&stage, "").is_empty());
                }
                stage.finish();
            });
        }
    }
}

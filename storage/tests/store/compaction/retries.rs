//! Tests that a retry removes the files of old segments after a failed unlink, without waiting for a restart.

use std::collections::BTreeSet;

use ouzel_runtime::sim::Fault;
use ouzel_storage::AssignmentEpoch;
use ouzel_storage::format::assignment_epoch::partition_dir;

use super::*;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cleanup {
    RemoveReplaced,
    AdvanceLogStart,
    Compact,
}

impl Cleanup {
    async fn run(self, store: &Store) -> Result<(), StorageError> {
        match self {
            Self::RemoveReplaced => store.remove_replaced().await,
            Self::AdvanceLogStart => store.advance_log_start(PARTITION, store.end_offset(PARTITION)?).await.map(drop),
            Self::Compact => store.compact(PARTITION, ALL).await.map(drop),
        }
    }
}

#[test]
fn replaced_segments_are_removed_by_a_retry_after_a_failed_unlink() {
    fail_each_unlink(Cleanup::RemoveReplaced);
}

#[test]
fn segments_below_the_log_start_are_removed_by_a_retry_after_a_failed_unlink() {
    fail_each_unlink(Cleanup::AdvanceLogStart);
}

#[test]
fn segments_that_compaction_empties_are_removed_by_a_retry_after_a_failed_unlink() {
    fail_each_unlink(Cleanup::Compact);
}

/// Fails each disk operation of a cleanup in turn. If that was an unlink, the retry must remove the same files as a run
/// without a fault, even though some files of the segment may already be gone.
fn fail_each_unlink(cleanup: Cleanup) {
    let expected = old_files_left(&SimDisk::new(1), cleanup, None);
    let mut failed_unlinks = 0;
    for n in 1.. {
        let disk = SimDisk::new(1);
        let left = old_files_left(&disk, cleanup, Some(n));
        if disk.stats().faults == 0 {
            break;
        }
        if left.is_some() {
            assert_eq!(left, expected, "operation {n} failed");
            failed_unlinks += 1;
        }
    }
    assert!(failed_unlinks >= 3, "only {failed_unlinks} unlinks failed");
}

/// Fills a log, runs the cleanup with a failing operation, and retries it. Returns the files from before the cleanup
/// that still exist, or `None` if the fault did not hit an unlink.
fn old_files_left(disk: &SimDisk, cleanup: Cleanup, failing_op: Option<u64>) -> Option<BTreeSet<String>> {
    let outcome = run_sim(1, disk.clone(), async |shard| {
        let node = Node::new(&shard, PathBuf::from("/data"), &World::new(1));
        let store = node.start().await;
        // With enough appends, no record of the first segment is the latest of its key.
        let appends = if cleanup == Cleanup::RemoveReplaced { 40 } else { 100 };
        for _ in 0..appends {
            node.append(&store).await;
        }
        store.prepare_shard_transfer(&[PARTITION]).await.expect("written");
        if cleanup == Cleanup::RemoveReplaced {
            // Compaction only defers the removal if checkpoints are large.
            (2..8_000).for_each(|id| store.open_partition(PartitionId(id), partition_config()));
            store.adopt(Vec::new()).await.expect("a checkpoint is written");
            store.compact(PARTITION, ALL).await.expect("compacted");
        }
        shard.sleep(Duration::from_secs(1)).await;
        let directory = partition_dir(&node.data_dir, PARTITION, AssignmentEpoch::FIRST.arrival());
        let before = disk.read_dir(&directory).expect("listed");

        if let Some(n) = failing_op {
            disk.fail_op(n, Fault::Eio);
            let result = cleanup.run(&store).await;
            disk.heal();
            if !matches!(result, Err(StorageError::Io { stage: "remove segment", .. })) {
                return None;
            }
        }
        cleanup.run(&store).await.expect("cleaned up");
        store.remove_replaced().await.expect("removed");

        let after = disk.read_dir(&directory).expect("listed");
        let bases = store.segment_bases(PARTITION).expect("open");
        for name in &after {
            let is_in_log = bases.iter().any(|base| name.starts_with(&format!("{:016x}", base.0)));
            assert!(is_in_log, "{name} is left after operation {failing_op:?} failed");
        }
        Some(before.into_iter().filter(|name| after.contains(name)).collect::<BTreeSet<_>>())
    });
    let SimOutcome::Done(left) = outcome else { panic!("the cleanup did not end") };
    left
}

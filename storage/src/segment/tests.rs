//! Tests that work on a segment's files is still pending after a full disk has interrupted it.

use std::path::Path;
use std::rc::Rc;

use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sim::{Fault, SimDisk, SimOutcome, run_sim};
use ouzel_runtime::{AlignedBuf, Shard};

use super::side::create_file;
use super::{OpenSegment, SPARE_KIND, SegmentExtent, SegmentFiles, Spare, segment_path};
use crate::config::{BLOCK, INDEX_INTERVAL_BYTES};
use crate::error::StorageError;
use crate::format::assignment_epoch::Arrival;
use crate::format::check::SegmentId;
use crate::format::index::{IndexMap, IndexSlot};

const DATA_DIR: &str = "/data";
const ID: SegmentId = SegmentId { partition: PartitionId(0), arrival: Arrival::FIRST, base: Offset(0), generation: 0 };

#[test]
fn stale_index_slots_are_overwritten_by_the_retry_of_a_failed_sync() {
    for_each_fault(async |shard, disk, n| {
        let (_, segment) = open_with_stale_index(shard).await;
        disk.fail_op(n, Fault::Enospc);
        let result = segment.sync().await;
        disk.heal();

        // A file whose fdatasync has failed refuses everything from then on, so only other failures can be retried.
        if matches!(result, Err(StorageError::Io { stage, .. }) if stage.starts_with("fdatasync")) {
            assert!(segment.sync().await.is_err(), "operation {n} failed");
            return;
        }
        segment.sync().await.expect("synced");
        assert_eq!(durable_slot_count(disk), 0, "operation {n} failed");
    });
}

#[test]
fn stale_index_slots_are_overwritten_by_the_retry_of_a_failed_syncfs() {
    for_each_fault(async |shard, disk, n| {
        let (files, segment) = open_with_stale_index(shard).await;
        let file_system = files.file_system().await.expect("opened");
        disk.fail_op(n, Fault::Enospc);
        if segment.prepare_syncfs().await.is_err() || file_system.sync().await.is_err() {
            segment.mark_dirty();
        }
        disk.heal();

        segment.sync().await.expect("synced");
        assert_eq!(durable_slot_count(disk), 0, "operation {n} failed");
    });
}

#[test]
fn a_damaged_side_file_stays_due_for_any_sync_until_one_succeeds() {
    for_each_fault(async |shard, disk, n| {
        let (files, segment) = open_with_stale_index(shard).await;
        segment.rewrite_check();
        disk.fail_op(n, Fault::Enospc);
        let has_failed = segment.sync().await.is_err();
        assert_eq!(files.dirty(|_| false).len(), usize::from(has_failed), "operation {n} failed");
    });
}

#[test]
fn a_spare_is_not_forgotten_when_its_reuse_fails() {
    for_each_fault(async |shard, disk, n| {
        let files = SegmentFiles::new(shard, Path::new(DATA_DIR), 8);
        let path = segment_path(Path::new(DATA_DIR), ID, SPARE_KIND);
        create_file(&shard.fs(), &path).await.expect("created");
        files.spares.add(Spare { partition: ID.partition, path: path.clone(), bytes: 0 });
        disk.fail_op(n, Fault::Enospc);
        drop(files.create_apart(SegmentId { base: Offset(1), ..ID }).await);

        assert_eq!(files.spares.take(|_| true).is_some(), disk.read_file(&path).is_ok(), "operation {n} failed");
    });
}

/// Runs a scenario with `n` = 1, 2, ... until its `n`th operation is never reached. Uses several seeds, because a
/// failed write or sync may still reach the disk.
fn for_each_fault(scenario: impl AsyncFn(&Shard, &SimDisk, u64)) {
    for seed in 0..8 {
        for n in 1.. {
            let disk = SimDisk::new(seed);
            let outcome = run_sim(seed, disk.clone(), async |shard| scenario(&shard, &disk, n).await);
            assert!(matches!(outcome, SimOutcome::Done(())));
            if disk.stats().faults == 0 {
                assert!(n > 1, "no operation failed");
                break;
            }
        }
    }
}

/// Opens a dirty segment of one block, whose index has a slot beyond that block, as it may after a crash.
async fn open_with_stale_index(shard: &Shard) -> (SegmentFiles, Rc<OpenSegment>) {
    let files = SegmentFiles::new(shard, Path::new(DATA_DIR), 8);
    let created = files.create_apart(ID).await.expect("created");
    created.note_blocks(0, &[0], 0, &[]);
    created.sync().await.expect("synced");

    let mut index = IndexMap::new(ID);
    index.push(IndexSlot { offset: Offset(1), position: INDEX_INTERVAL_BYTES, max_timestamp_before: 0 });
    let bytes = index.to_bytes();
    let mut image = AlignedBuf::zeroed(BLOCK);
    image[..bytes.len()].copy_from_slice(&bytes);
    let file = create_file(&shard.fs(), &segment_path(Path::new(DATA_DIR), ID, "index")).await.expect("created");
    file.write_at(image, 0).await.0.expect("written");
    file.fdatasync().await.expect("synced");

    let extent = SegmentExtent { valid_bytes: BLOCK as u64, max_timestamp: 0, is_repairable: false };
    let segment = files.get(ID, || Ok(extent)).await.expect("opened");
    segment.dirty.set(true);
    (files, segment)
}

fn durable_slot_count(disk: &SimDisk) -> usize {
    let bytes = disk.durable_bytes(&segment_path(Path::new(DATA_DIR), ID, "index")).expect("it exists");
    IndexMap::from_bytes(ID, &bytes, u64::MAX).0.slots().len()
}

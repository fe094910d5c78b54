//! Removal of segment files that no log knows. A power cut may restore names that were removed, and leave files that
//! were created after the last checkpoint. Runs once after each start, in the background. Lives on the owner shard.

use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_protocol::PartitionId;

use crate::core::Core;
use crate::error::StorageError;
use crate::format::assignment_epoch::{Arrival, partition_dir};
use crate::format::check::SegmentId;
use crate::read::scrub::check_files;
use crate::segment::{SEGMENT_FILE_KINDS, SPARE_KIND};

/// Removes the strays of every partition, and logs how many there were. A failure costs disk space only: the next start
/// tries again. Also looks for files that are missing.
pub(crate) async fn remove_strays(core: Rc<Core>) {
    let mut segments = 0u64;
    let mut bytes = 0;
    let mut failure = None;
    for partition in core.partitions.all() {
        let id = partition.borrow().id;
        if core.lifecycle.is_stopping() || core.lifecycle.is_poisoned() {
            return;
        }
        match remove_strays_of(&core, id).await {
            Ok((count, size)) => (segments, bytes) = (segments + count, bytes + size),
            Err(error) => drop(failure.get_or_insert(error)),
        }
        // A directory that cannot be listed has failed above, and a dropped partition needs no check.
        let _ = check_files(&core, id).await;
    }
    let shard = core.shard_index;
    if segments > 0 {
        tracing::info!(shard, segments, bytes, "removed orphaned segment files left by a power loss");
    }
    if let Some(error) = failure {
        tracing::warn!(shard, %error, "cannot remove orphaned segment files; will retry at the next startup");
    }
}

/// Returns how many segments were removed, and the bytes of their files.
async fn remove_strays_of(core: &Rc<Core>, id: PartitionId) -> Result<(u64, u64), StorageError> {
    let Ok(arrival) = core.partitions.find(id).map(|handle| handle.borrow().assignment_epoch.arrival()) else {
        return Ok((0, 0));
    };
    let directory = partition_dir(&core.data_dir, id, arrival);
    let entries = match core.shard.fs().read_dir(&directory).await {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok((0, 0)),
        Err(error) => return Err(StorageError::io("list partition", &directory, error)),
    };
    let is_known = |segment| {
        let handle = core.partitions.find(id);
        // The files of a partition that was closed are deleted or set aside together.
        handle.map_or(true, |partition| partition.borrow().knows_segment(segment))
    };
    let found = entries.iter().filter_map(|entry| Some((segment_of(id, arrival, &entry.name)?, entry.bytes)));
    let found: Vec<(SegmentId, u64)> = found.filter(|(segment, _)| !is_known(*segment)).collect();
    // In a fixed order, so that the simulator can repeat a run.
    let strays: BTreeMap<_, _> = found.iter().map(|(id, _)| ((id.base, id.generation), *id)).collect();
    let mut segments = 0;
    let mut bytes = 0;
    for stray in strays.into_values() {
        if core.segments.remove_stray(stray, || is_known(stray)).await? {
            segments += 1;
            bytes += found.iter().filter(|(other, _)| *other == stray).map(|(_, bytes)| bytes).sum::<u64>();
        }
    }
    Ok((segments, bytes))
}

/// Parses the name of a segment's file.
fn segment_of(partition: PartitionId, arrival: Arrival, name: &str) -> Option<SegmentId> {
    let (stem, kind) = name.split_once('.')?;
    SegmentId::parse_file_stem(partition, arrival, stem)
        .filter(|_| SEGMENT_FILE_KINDS.contains(&kind) || kind == SPARE_KIND)
}

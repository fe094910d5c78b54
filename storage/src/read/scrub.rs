//! The scrub: reads stored records only to check them, and looks for missing files. Owner shard.

use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_protocol::batch::batches;
use ouzel_protocol::{Offset, PartitionId};

use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::format::check::SegmentId;
use crate::read::large::scan_turn_at;
use crate::read::{execute_planned, plan_check};
use crate::state::partition::{Phase, Segment, align_up};

/// Largest read of [`recheck_damage`].
const RECHECK_BYTES_MAX: usize = 256 * 1024;

/// Reads the offsets that an earlier start has found damaged, and forgets the damage that is gone. An operator may have
/// restored the file, or replaced a cable.
pub(crate) async fn recheck_damage(core: Rc<Core>) {
    'segments: for range in core.damaged_ranges().into_iter().filter(|range| range.is_inherited) {
        let mut next = Some(range.offsets.start);
        while let Some(from) = next.filter(|from| *from < range.offsets.end) {
            if core.lifecycle.is_stopping() {
                return;
            }
            let Ok(reached) = scrub(&core, range.partition, from, RECHECK_BYTES_MAX).await else { continue 'segments };
            next = reached;
        }
        core.damage.retain(|known| known.segment != range.segment || !known.is_inherited);
        core.damage.changed.notify_all();
        core.witness.note_change(core.shard.now());
    }
}

/// See [`crate::Store::scrub`].
pub(crate) async fn scrub(
    core: &Rc<Core>,
    id: PartitionId,
    from: Offset,
    bytes_max: usize,
) -> Result<Option<Offset>, StorageError> {
    let start = from.max(core.partitions.find(id)?.borrow().log_start);
    let _place = scan_turn_at(core, id, start).await;
    let turn = core.background.turn().await;
    let bytes_max = turn.bytes(bytes_max);
    let plan = {
        let handle = core.partitions.find(id)?;
        let partition = handle.borrow();
        plan_check(&partition, from.clamp(partition.log_start, partition.high_watermark()), bytes_max)?
    };
    if !plan.needs_disk() {
        return Ok(None);
    }
    match execute_planned(core, plan).await {
        Ok(parts) => {
            let bytes = parts.iter().map(|part| part.len() as u64).sum::<u64>();
            core.metrics.count(|stats| stats.scrubbed_bytes += bytes);
            let last = parts.last().and_then(|part| batches(part).filter_map(Result::ok).last());
            Ok(last.map(|(header, _)| header.end_offset()))
        }
        Err(StorageError::DamagedRecords { end, .. }) => Ok(Some(end)),
        // Retention has deleted the records meanwhile.
        Err(StorageError::OffsetOutOfRange { log_start, .. }) if log_start > from => Ok(Some(log_start)),
        Err(error) => Err(error),
    }
}

/// See [`crate::Store::check_files`].
pub(crate) async fn check_files(core: &Core, id: PartitionId) -> Result<(), StorageError> {
    let handle = core.partitions.find(id)?;
    let expected: Vec<(SegmentId, u64)> = {
        let partition = handle.borrow();
        let synced_bytes = |segment: &Segment| partition.synced.clamp(segment.start, segment.end) - segment.start;
        let segments = partition.segments.iter().map(|segment| (segment.id(id), synced_bytes(segment)));
        segments.filter(|(_, bytes)| *bytes > 0).collect()
    };
    if expected.is_empty() {
        return Ok(());
    }
    let directory = handle.borrow().directory(&core.data_dir);
    let entries = match core.shard.fs().read_dir(&directory).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        listed => listed.during("list partition", &directory)?,
    };
    let sizes: BTreeMap<&str, u64> = entries.iter().map(|entry| (&*entry.name, entry.bytes)).collect();
    for (segment, bytes) in expected {
        let size = |kind| sizes.get(&*format!("{}.{kind}", segment.file_stem())).copied().unwrap_or(0);
        let (is_open, is_repairable) = (handle.borrow().phase == Phase::Open, handle.borrow().config.is_repairable);
        if is_open && size("segment") < bytes {
            // An open descriptor still reads a file that was removed, but the next start would not.
            core.list_segment(segment, "a file is missing or too short");
        } else if is_open && size("check") == 0 {
            core.suspect(segment, "a file is missing or too short");
        } else if is_repairable {
            core.segments.check_sides(segment, align_up(bytes)).await?;
        }
    }
    Ok(())
}

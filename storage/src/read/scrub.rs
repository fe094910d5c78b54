//! The scrub: reads stored records only to check them. Owner shard.

use std::rc::Rc;

use ouzel_protocol::batch::batches;
use ouzel_protocol::{Offset, PartitionId};

use crate::core::Core;
use crate::error::StorageError;
use crate::read::large::scan_turn_at;
use crate::read::{execute_planned, plan};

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
        plan(&partition, from.clamp(partition.log_start, partition.high_watermark()), bytes_max, true)?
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
        Err(error) => {
            core.metrics.log_damage(core.shard_index, &error);
            match error {
                StorageError::DamagedRecords { end, .. } => Ok(Some(end)),
                // Retention has deleted the records meanwhile.
                StorageError::OffsetOutOfRange { log_start, .. } if log_start > from => Ok(Some(log_start)),
                error => Err(error),
            }
        }
    }
}

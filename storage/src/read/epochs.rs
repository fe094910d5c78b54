//! The leader epoch under which an offset was written. There is no table of epochs: each stored batch has its epoch in
//! its header. Owner shard.

use std::rc::Rc;

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, parse_header};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId};

use crate::core::Core;
use crate::error::StorageError;
use crate::read::large::scan_turn_at;
use crate::read::{execute, plan, unless_repairable};

/// See [`crate::Store::epoch_at`].
pub(crate) async fn epoch_at(
    core: &Rc<Core>,
    id: PartitionId,
    offset: Offset,
) -> Result<Option<LeaderEpoch>, StorageError> {
    let handle = core.partitions.find(id)?;
    // Monitors ask for the log start of every partition again and again, and its batch is seldom in memory.
    if let Some((start, epoch)) = handle.borrow().start_epoch
        && start == offset
    {
        return Ok(Some(epoch));
    }
    let Some(header) = header_at(core, id, offset).await? else { return Ok(None) };
    let mut partition = handle.borrow_mut();
    if partition.log_start == offset {
        partition.start_epoch = Some((offset, header.leader_epoch));
    }
    Ok(Some(header.leader_epoch))
}

/// See [`crate::Store::header_at`].
pub(crate) async fn header_at(
    core: &Rc<Core>,
    id: PartitionId,
    offset: Offset,
) -> Result<Option<BatchHeader>, StorageError> {
    let handle = core.partitions.find(id)?;
    let plan_batch = || plan(&core.partitions.find(id)?.borrow(), offset, 1, true);
    let first = plan_batch()?;
    let _place = if first.needs_disk() { scan_turn_at(core, id, offset).await } else { None };
    let pieces = if first.needs_disk() {
        let _turn = core.background.turn().await;
        execute(core, plan_batch()?).await.map_err(|error| unless_repairable(&handle.borrow(), offset, error))?
    } else {
        execute(core, first).await?
    };
    let head: Vec<u8> = pieces.iter().flatten().take(BATCH_HEADER_BYTES).copied().collect();
    Ok(parse_header(&head).ok())
}

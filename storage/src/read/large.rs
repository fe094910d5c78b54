//! Reads of large batches. A read takes at least one whole batch, even beyond its limit. This file finds the size of
//! that batch beforehand, and lets the scans of a node take turns for large ones. Owner shard.
//!
//! There is no deadlock. A scan waits for its place before it takes a turn of the background queue, and the scan in the
//! first place never waits for a client or a peer.

use ouzel_protocol::{Offset, PartitionId};
use ouzel_runtime::sync::RemotePermit;

use crate::core::Core;
use crate::read::plan;

/// A scan of up to this many bytes never waits for other shards.
const SMALL_BYTES_MAX: usize = 2 * 1024 * 1024;

/// See [`crate::Store::first_batch_bytes`].
pub(crate) async fn first_batch_bytes(core: &Core, id: PartitionId, from: Offset) -> usize {
    let planned = core.partitions.find(id).and_then(|handle| plan(&handle.borrow(), from, 0, false));
    let Some(disk) = planned.as_ref().ok().and_then(|plan| plan.disk()) else { return 0 };
    let request = &disk.request;
    let end = request.valid + request.straddle.iter().map(|slice| slice.len() as u64).sum::<u64>();
    if request.valid == 0 {
        return end as usize;
    }
    let Ok(open) = core.open_segment(disk.segment).await else { return 0 };
    let index = open.index.borrow();
    let start = index.floor_by_offset(request.from).map_or(0, |slot| slot.position);
    index.next_start_after(start).unwrap_or(end).saturating_sub(start) as usize
}

/// Does the same as [`scan_turn`] for the batch that holds an offset.
pub(crate) async fn scan_turn_at(core: &Core, id: PartitionId, from: Offset) -> Option<RemotePermit> {
    scan_turn(core, first_batch_bytes(core, id, from).await).await
}

/// Waits until no other scan of the node holds a large batch, if a batch of `bytes` is large. The caller drops the
/// batch before the permit. Cancel-safe.
pub(crate) async fn scan_turn(core: &Core, bytes: usize) -> Option<RemotePermit> {
    if bytes <= SMALL_BYTES_MAX.max(core.config.cache_bytes_max / 16) {
        return None;
    }
    let scans = core.excess.lines.borrow().scans.clone();
    Some(scans.lock().await)
}

//! The partitions that a backup has pinned on this shard. A backup first fixes the end of every partition (its *cut*)
//! and copies the records afterwards, so a pin tells retention, compaction and DeleteRecords to leave those records
//! alone in the meantime (rule K4).

use std::cell::RefCell;
use std::collections::BTreeMap;

use ouzel_protocol::peer::CutId;
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Notify;

/// The limits that keep a partition's records in place until a backup has packed them.
#[derive(Clone, Copy)]
pub(crate) struct Pin {
    /// The cut that the pin belongs to.
    pub(crate) cut: CutId,
    /// The end of the backup's tier. Local retention stops there.
    pub(crate) tier_end: Offset,
    /// Compaction stops there.
    pub(crate) last_stable: Offset,
    /// The leader epoch in the metadata. In another one, this shard may have another copy.
    pub(crate) first_epoch: LeaderEpoch,
    /// The shard's count of repaired segments, if the topic is compacted. Their source may have compacted further.
    pub(crate) repair_count: Option<u64>,
}

/// The pins of a shard, which all belong to the same cut.
#[derive(Default)]
pub(crate) struct Pins {
    current: RefCell<Option<PinnedCut>>,
    released: Notify,
}

/// The partitions that this shard led at the last cut.
struct PinnedCut {
    cut: CutId,
    used_at: Instant,
    partitions: BTreeMap<PartitionId, Pin>,
}

impl Pins {
    /// Pins a partition, and releases the pins of any other cut.
    pub(crate) fn insert(&self, id: PartitionId, pin: Pin, now: Instant) {
        let mut current = self.current.borrow_mut();
        current.take_if(|pinned| pinned.cut != pin.cut);

        let pinned =
            current.get_or_insert_with(|| PinnedCut { cut: pin.cut, used_at: now, partitions: BTreeMap::new() });
        pinned.partitions.insert(id, pin);
    }

    pub(crate) fn get(&self, id: PartitionId) -> Option<Pin> {
        self.current.borrow().as_ref()?.partitions.get(&id).copied()
    }

    /// Records that the backup of a cut is still running.
    pub(crate) fn renew(&self, cut: CutId, now: Instant) {
        if let Some(pinned) = self.current.borrow_mut().as_mut().filter(|pinned| pinned.cut == cut) {
            pinned.used_at = now;
        }
    }

    /// Releases all pins if `is_over` holds for the time of their last use.
    pub(crate) fn release_if(&self, is_over: impl FnOnce(Instant) -> bool) {
        self.current.borrow_mut().take_if(|pinned| is_over(pinned.used_at));
        self.released.notify_all();
    }

    /// Waits until a partition is not pinned. Cancel-safe.
    pub(crate) async fn until_released(&self, id: PartitionId) {
        while self.get(id).is_some() {
            self.released.notified().await;
        }
    }
}

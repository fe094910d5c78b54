//! The state of backups on one shard: the partitions that a cut has pinned, and on shard 0 the results of earlier
//! rounds. `backup.rs` does the work.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use ouzel_protocol::peer::{BackupStatus, CutId};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId};
use ouzel_remote::PartitionPlan;
use ouzel_runtime::Instant;
use ouzel_runtime::sync::{Notify, Semaphore};

/// The state of backups on one shard. Only shard 0 uses the public fields.
pub(crate) struct Backups {
    /// A round holds the one permit from before its cut until its object is written.
    pub(crate) turn: Semaphore,
    /// The plans of the last round of this node.
    pub(crate) plans: RefCell<Plans>,
    /// Set once this node has looked for the newest backup in the bucket.
    pub(crate) is_listed: Cell<bool>,
    /// The reason why this node, as the leader, has not copied all chunks of the predecessors.
    pub(crate) takeover_failure: RefCell<Option<String>>,
    /// The reason why the last sweep of this node, as the leader, has ended early.
    pub(crate) deletion_failure: RefCell<Option<String>>,
    /// The time until which commits may catch up after the last cut (rule K1).
    pub(crate) next_cut_at: Cell<Option<Instant>>,
    /// The number of overtaken partitions in the newest backup (rule K6).
    pub(crate) overtaken_count: Cell<u32>,
    status: RefCell<BackupStatus>,
    pins: RefCell<Option<Pins>>,
    unpinned: Notify,
}

/// The pieces that the next round may use again.
#[derive(Default)]
pub(crate) struct Plans {
    /// The term of the metadata in which they were made. Another leader may delete their packs (rule K14).
    pub(crate) term: Option<u64>,
    /// A time before the oldest of their packs, in milliseconds since 1970.
    pub(crate) since_ms: i64,
    pub(crate) partitions: BTreeMap<PartitionId, PartitionPlan>,
}

/// The partitions that this shard has led at the last cut.
struct Pins {
    cut: CutId,
    used_at: Instant,
    partitions: BTreeMap<PartitionId, Pin>,
}

/// The limits that keep the records of a cut until they are packed (rule K4).
#[derive(Clone, Copy)]
pub(crate) struct Pin {
    /// The end of the backup's tier. Local retention stops there.
    pub(crate) tier_end: Offset,
    /// Compaction stops there.
    pub(crate) last_stable: Offset,
    /// The leader epoch in the metadata. In another one, this shard may have another copy.
    pub(crate) first_epoch: LeaderEpoch,
    /// The shard's count of repaired segments, if the topic is compacted. Their source may have compacted further.
    pub(crate) repair_count: Option<u64>,
}

impl Backups {
    pub(crate) fn new() -> Self {
        Self {
            turn: Semaphore::new(1),
            plans: RefCell::default(),
            is_listed: Cell::new(false),
            takeover_failure: RefCell::default(),
            deletion_failure: RefCell::default(),
            next_cut_at: Cell::default(),
            overtaken_count: Cell::default(),
            status: RefCell::default(),
            pins: RefCell::default(),
            unpinned: Notify::new(),
        }
    }

    /// Returns the status as far as this node has heard of it.
    pub(crate) fn status(&self) -> BackupStatus {
        self.status.borrow().clone()
    }

    /// Takes a later status. The time of the newest backup never falls.
    pub(crate) fn hear(&self, heard: BackupStatus, overtaken_count: u32) {
        if heard.newest_ms >= self.status.borrow().newest_ms {
            self.overtaken_count.set(overtaken_count);
        }
        self.status.replace_with(|known| BackupStatus { newest_ms: known.newest_ms.max(heard.newest_ms), ..heard });
    }

    /// Pins a partition. Ends the pins of any other cut.
    pub(crate) fn pin(&self, cut: CutId, id: PartitionId, pin: Pin, now: Instant) {
        let mut pins = self.pins.borrow_mut();
        pins.take_if(|pins| pins.cut != cut);
        pins.get_or_insert_with(|| Pins { cut, used_at: now, partitions: BTreeMap::new() }).partitions.insert(id, pin);
    }

    pub(crate) fn pin_of(&self, id: PartitionId) -> Option<(CutId, Pin)> {
        self.pins.borrow().as_ref().and_then(|pins| Some((pins.cut, *pins.partitions.get(&id)?)))
    }

    /// Returns the offset from which local retention must leave the records of a partition.
    pub(crate) fn unpacked_from(&self, id: PartitionId) -> Offset {
        self.pin_of(id).map_or(Offset::MAX, |(_, pin)| pin.tier_end)
    }

    /// Notes that the round of a cut still runs.
    pub(crate) fn renew(&self, cut: CutId, now: Instant) {
        if let Some(pins) = self.pins.borrow_mut().as_mut().filter(|pins| pins.cut == cut) {
            pins.used_at = now;
        }
    }

    /// Ends the pins if `is_over` holds for the time of their last use.
    pub(crate) fn unpin_if(&self, is_over: impl FnOnce(Instant) -> bool) {
        self.pins.borrow_mut().take_if(|pins| is_over(pins.used_at));
        self.unpinned.notify_all();
    }

    /// Waits until a partition has no pin. Cancel-safe.
    pub(crate) async fn until_unpinned(&self, id: PartitionId) {
        while self.pin_of(id).is_some() {
            self.unpinned.notified().await;
        }
    }
}

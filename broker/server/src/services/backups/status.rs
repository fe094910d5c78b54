//! The state of backups: the results of earlier rounds, which shard 0 keeps. `services/backups.rs` does the work.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use ouzel_protocol::PartitionId;
use ouzel_protocol::peer::BackupStatus;
use ouzel_remote::PartitionPlan;
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Semaphore;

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
}

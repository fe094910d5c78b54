//! What a node knows about the cluster's backups. It finds the newest one in the bucket when it starts, and after that
//! the metadata leader tells it how each round ended.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use ouzel_protocol::peer::BackupStatus;

use crate::services::tiers::Tiers;

/// The status of backups as far as this node has heard. Only shard 0 hears anything.
pub(super) struct KnownStatus {
    tiers: Rc<Tiers>,
    status: RefCell<BackupStatus>,
    overtaken_count: Cell<u32>,
    /// The time of the newest backup when a failure last triggered an audit of the tiers.
    audited_backup_ms: Cell<Option<i64>>,
}

impl KnownStatus {
    pub(super) fn new(tiers: &Rc<Tiers>) -> Rc<Self> {
        Rc::new(Self {
            tiers: Rc::clone(tiers),
            status: RefCell::default(),
            overtaken_count: Cell::new(0),
            audited_backup_ms: Cell::new(None),
        })
    }

    pub(super) fn get(&self) -> BackupStatus {
        self.status.borrow().clone()
    }

    /// Returns the number of partitions whose records were deleted before the newest backup could pack them (rule K6).
    pub(super) fn overtaken_count(&self) -> u32 {
        self.overtaken_count.get()
    }

    /// Records a later status. The time of the newest backup never goes back.
    pub(super) fn update(&self, update: BackupStatus, overtaken_count: u32) {
        let mut status = self.status.borrow_mut();
        if update.newest_ms >= status.newest_ms {
            status.newest_ms = update.newest_ms;
            self.overtaken_count.set(overtaken_count);
        }
        status.failure = update.failure;

        // The round may have failed because a chunk is missing, which an audit can repair (rule B16). One audit per
        // backup is enough, however often the rounds after it fail.
        if status.failure.is_some() && status.newest_ms != self.audited_backup_ms.get() {
            self.audited_backup_ms.set(status.newest_ms);
            self.tiers.request_audit();
        }
    }
}

//! What a node knows about the cluster's backups. It finds the newest one in the bucket when it starts, and after that
//! the metadata leader tells it how each round ended.

use std::cell::{Cell, RefCell};

use crate::peers::calls::BackupStatus;

/// The status of backups as far as this node has heard. Only shard 0 hears anything.
#[derive(Default)]
pub(super) struct KnownStatus {
    status: RefCell<BackupStatus>,
    /// The bytes that have to be uploaded before the running round goes on, if it is waiting for that.
    pub(super) awaited_bytes: Cell<Option<u64>>,
}

impl KnownStatus {
    pub(super) fn get(&self) -> BackupStatus {
        self.status.borrow().clone()
    }

    pub(super) fn set(&self, status: BackupStatus) {
        self.status.replace(status);
    }
}

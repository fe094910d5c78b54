//! The lifecycle of a shard's storage: from its start until its commit loop ends, or until a failure of the disk
//! poisons the log. Lives on the owner shard.

use std::cell::{Cell, RefCell};

use ouzel_runtime::sync::Event;

use crate::error::StorageError;

/// Failed reads in a row after which background work gives up and poisons the log.
const READ_FAILURES_MAX: u32 = 10;

/// The stages of the lifecycle, in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The start is not committed yet. Appends are refused.
    #[default]
    Starting,
    Open,
    /// Appends are refused. Those from before become durable.
    Stopping,
    /// The commit loop has ended, so nothing becomes durable any more.
    Ended,
}

#[derive(Default)]
pub(crate) struct Lifecycle {
    stage: Cell<Stage>,
    ended: Event,
    poison: RefCell<Option<StorageError>>,
    /// Failed reads of background work since the last successful write-back.
    read_failures: Cell<u32>,
}

impl Lifecycle {
    /// Enters a stage, unless a later one has begun.
    pub(crate) fn enter(&self, stage: Stage) {
        self.stage.set(self.stage.get().max(stage));
        if stage == Stage::Ended {
            self.ended.set();
        }
    }

    /// Waits until the commit loop has ended.
    pub(crate) async fn wait_ended(&self) {
        self.ended.wait().await;
    }

    /// Returns whether the store is to stop, or has stopped.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stage.get() >= Stage::Stopping
    }

    /// Returns whether entries can still become durable, which holds until the commit loop has ended or the log is
    /// poisoned. So it is also true while the store is starting or stopping.
    pub(crate) fn is_running(&self) -> bool {
        self.stage.get() < Stage::Ended && !self.is_poisoned()
    }

    /// Returns an error if no entry becomes durable any more.
    pub(crate) fn check_running(&self) -> Result<(), StorageError> {
        self.check_poison()?;
        if self.stage.get() < Stage::Ended { Ok(()) } else { Err(StorageError::Closing) }
    }

    /// Returns an error if appends are refused at this stage.
    pub(crate) fn check_open(&self) -> Result<(), StorageError> {
        self.check_poison()?;
        if self.stage.get() == Stage::Open { Ok(()) } else { Err(StorageError::Closing) }
    }

    /// Returns an error if the log is poisoned. Nothing may be written then.
    pub(crate) fn check_poison(&self) -> Result<(), StorageError> {
        self.poisoned().map_or(Ok(()), Err)
    }

    /// Returns the error that poisoned the log.
    pub(crate) fn poisoned(&self) -> Option<StorageError> {
        self.poison.borrow().clone()
    }

    pub(crate) fn is_poisoned(&self) -> bool {
        self.poison.borrow().is_some()
    }

    /// Poisons the log. Returns false if it was poisoned before.
    pub(crate) fn poison(&self, error: StorageError) -> bool {
        let is_first = !self.is_poisoned();
        self.poison.borrow_mut().get_or_insert(error);
        is_first
    }

    /// Counts a failed read of background work. Returns whether the work may be tried again.
    pub(crate) fn may_read_again(&self) -> bool {
        self.read_failures.set(self.read_failures.get() + 1);
        self.read_failures.get() <= READ_FAILURES_MAX
    }

    /// Forgets the failed reads, because a write-back succeeded.
    pub(crate) fn forget_failures(&self) {
        self.read_failures.set(0);
    }
}

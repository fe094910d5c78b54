//! Settles set runs: recovery no longer needs their blocks afterwards (`journal/set_runs.rs`). That is rare, because a
//! run is usually applied within milliseconds. Lives on the owner shard.

use std::rc::Rc;

use ouzel_protocol::Durability;
use ouzel_runtime::sync::oneshot;

use crate::core::Core;
use crate::error::StorageError;
use crate::journal::set_runs::{SetRun, Stage};
use crate::write::ack::Ack;
use crate::write::checkpoint::write_checkpoint;

/// Returns whether a wanted run is not settled.
pub(crate) fn is_needed(core: &Core, is_wanted: impl Fn(&SetRun) -> bool) -> bool {
    core.sets.runs.find(|run| run.stage < Stage::Settled && is_wanted(run)).is_some()
}

/// Waits until no wanted run is needed. Takes no capacity in the journal. Cancel-safe.
pub(crate) async fn settle(core: &Rc<Core>, is_wanted: impl Fn(&SetRun) -> bool) -> Result<(), StorageError> {
    while is_needed(core, &is_wanted) {
        // A checkpoint holds only durable entries. The queue may also replace the runs, which is enough.
        let index = core.journal.hurry();
        Ack { core: core.clone(), index, durability: Durability::Disk }.await?;
        let is_durable = |run: &SetRun| run.journal_index <= index && is_wanted(run);
        if is_needed(core, is_durable) {
            tracing::debug!(shard = core.shard_index, "settling the run of a replica set");
            core.sets.runs.raise(Stage::Settling, is_durable);
            // A task of its own, because the write of a checkpoint must not be cancelled.
            let ((sender, written), task_core) = (oneshot::channel(), Rc::clone(core));
            core.shard.spawn(async move {
                drop(sender.send(write_checkpoint(&task_core, task_core.journal.before_oldest()).await));
            });
            written.await.map_err(|_| StorageError::Closing)??;
            core.sets.runs.raise(Stage::Settled, is_durable);
        }
    }
    Ok(())
}

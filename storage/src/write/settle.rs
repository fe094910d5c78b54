//! Makes it safe to overwrite or delete the blocks of a replicated direct write. Lives on the owner shard.
//!
//! Until its Raft entry is applied or replaced, those blocks are this replica's only copy of most of the batch, so
//! recovery depends on them (`journal/replicated_direct_writes.rs`). *Settling* ends that dependence by copying the
//! entry into a checkpoint. It is rarely necessary, because an entry is usually applied within milliseconds.

use std::rc::Rc;

use ouzel_protocol::Durability;

use crate::core::Core;
use crate::error::StorageError;
use crate::journal::replicated_direct_writes::{ReplicatedDirectWrite, Stage};
use crate::write::ack::Ack;
use crate::write::checkpoint::write_checkpoint;

/// Returns whether recovery still depends on any direct write that matches `is_wanted`.
fn is_needed(core: &Core, is_wanted: impl Fn(&ReplicatedDirectWrite) -> bool) -> bool {
    core.sets.direct_writes.find(|direct| direct.stage < Stage::Settled && is_wanted(direct)).is_some()
}

/// Waits until recovery no longer depends on the blocks of the direct writes that match `is_wanted`, so that the caller
/// may overwrite or remove them. If necessary, copies their entries into a checkpoint, which takes no journal space.
/// Cancel-safe.
pub(crate) async fn settle(
    core: &Rc<Core>,
    is_wanted: impl Fn(&ReplicatedDirectWrite) -> bool,
) -> Result<(), StorageError> {
    while is_needed(core, &is_wanted) {
        // Commit the queue first, because a checkpoint can only hold durable entries. The queued writes may also
        // replace the entries in question, and then we need no checkpoint at all.
        let index = core.journal.request_commit();
        Ack { core: core.clone(), index, durability: Durability::Disk }.await?;

        let is_durable = |direct: &ReplicatedDirectWrite| direct.journal_index <= index && is_wanted(direct);
        if is_needed(core, is_durable) {
            tracing::debug!(shard = core.shard_index, "settling a replicated direct write");
            core.sets.direct_writes.raise(Stage::Settling, is_durable);
            core.to_the_end(async |core| write_checkpoint(&core, core.journal.last_released_file()).await).await?;
            core.sets.direct_writes.raise(Stage::Settled, is_durable);
        }
    }
    Ok(())
}

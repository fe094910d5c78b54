//! Erasure: overwrites the journal's copies of records that compaction has removed. A quiet journal would keep them
//! until the next start. Lives on the owner shard.
//!
//! Each file that was written is ended, recycled as usual (rule J5), and then filled with zeros.

use std::rc::Rc;
use std::time::Duration;

use crate::core::Core;
use crate::core::journal_files::fill_with_zeros;
use crate::error::StorageError;
use crate::journal::JournalFile;
use crate::space::capacity::EntryTotals;
use crate::write::checkpoint::erase_old_checkpoints;

/// Pause while the erasure waits for the commit loop, for recycling or for capacity.
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// Time after which an erasure gives up, because producers need all files.
const ERASURE_TIME_MAX: Duration = Duration::from_secs(60);

/// See [`crate::Store::erase_journal`].
pub(crate) async fn erase_journal(core: &Rc<Core>) -> Result<bool, StorageError> {
    let journal = &core.journal;
    let can_spare = |bytes| core.has_journal_capacity(EntryTotals::default(), bytes);
    let deadline = core.shard.now() + ERASURE_TIME_MAX;
    journal.begin_erasure();
    while journal.is_erasing() {
        core.lifecycle.check_running()?;
        if core.space.is_full() || core.shard.now() > deadline {
            return Ok(false);
        }
        if let Some(file) = journal.take_marked_free(&core.config, can_spare) {
            erase_file(core, file).await?;
            continue;
        }
        journal.end_marked_current(&core.config, can_spare);
        core.prepare_file_if_needed();
        journal.recycle_work.notify_all();
        core.shard.sleep(LOOK_PAUSE).await;
    }
    erase_old_checkpoints(core).await.map(|()| true)
}

/// Fills a free file with zeros, and returns it to the journal.
async fn erase_file(core: &Rc<Core>, taken: JournalFile) -> Result<(), StorageError> {
    let filled = fill_with_zeros(core, &taken.file, &taken.path, taken.written_bytes).await;
    core.journal.finish_preparing_file(Some(if filled.is_ok() {
        JournalFile::blank(taken.path, taken.file, taken.bytes)
    } else {
        taken
    }));
    core.admit();
    core.prepare_file_if_needed();
    core.journal.recycle_work.notify_all();
    core.handle_io_result(filled)
}

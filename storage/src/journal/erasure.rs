//! Tracks which journal files may still hold deleted records. An *erasure* marks those files, and `cleanup/erasure.rs`
//! then overwrites each one with zeros once it is free. Lives on the owner shard.

use super::{Journal, JournalFile};
use crate::config::StoreConfig;

impl Journal {
    /// Marks every used or free file for erasure, unless it still has only zeros.
    pub(crate) fn begin_erasure(&self) {
        let state = &mut *self.state.borrow_mut();
        let used = state.used.iter_mut().map(|used| &mut used.journal_file);
        used.chain(&mut state.free).for_each(|file| file.must_be_erased = file.written_bytes > 0);
    }

    /// Returns whether any used or free file is still marked. A file that is being overwritten right now doesn't count.
    pub(crate) fn is_erasing(&self) -> bool {
        let state = self.state.borrow();
        state.used.iter().map(|used| &used.journal_file).chain(&state.free).any(|file| file.must_be_erased)
    }

    /// Returns whether a marked file is full, and has to be recycled before it can be erased.
    pub(crate) fn has_full_file_to_erase(&self) -> bool {
        self.state.borrow().used.iter().rev().skip(1).any(|used| used.journal_file.must_be_erased)
    }

    /// Returns whether the current file takes no more commits, although it is not full.
    pub(crate) fn is_current_ended(&self) -> bool {
        self.state.borrow().used.back().is_some_and(|used| used.is_ended)
    }

    /// Ends the current file, so that the commit loop takes another one. Does nothing unless the file is marked, the
    /// next free one is not, and `can_spare` says that the journal can do without the capacity that is left in it (rule
    /// J8).
    pub(crate) fn end_marked_current(&self, config: &StoreConfig, can_spare: impl Fn(u64) -> bool) {
        let Some(bytes_left) = self.bytes_left_in_endable_file() else { return };
        if can_spare(config.file_capacity(bytes_left))
            && let Some(current) = self.state.borrow_mut().used.back_mut()
        {
            current.is_ended = true;
            self.work.notify_all();
        }
    }

    /// Returns the space left in the current file, if it is marked and the next free file is not. Switching to
    /// another marked file would gain nothing.
    fn bytes_left_in_endable_file(&self) -> Option<u64> {
        let state = self.state.borrow();
        let current = state.used.back()?;
        let next = state.free.last()?;
        if current.journal_file.must_be_erased && !next.must_be_erased { Some(current.bytes_left()) } else { None }
    }

    /// Takes a marked file out of the free ones, for the caller to erase and hand back to
    /// [`Self::finish_preparing_file`]. Returns `None` if there is none, if another file is being created or erased, or
    /// if `can_spare` says that the journal can't do without its capacity.
    pub(crate) fn take_marked_free(
        &self,
        config: &StoreConfig,
        can_spare: impl Fn(u64) -> bool,
    ) -> Option<JournalFile> {
        let at = self.state.borrow().free.iter().rposition(|file| file.must_be_erased)?;
        let bytes = self.state.borrow().free[at].bytes;
        if self.state.borrow().is_preparing_file || !can_spare(config.file_capacity(bytes)) {
            return None;
        }

        let mut state = self.state.borrow_mut();
        state.is_preparing_file = true;
        Some(state.free.remove(at))
    }
}

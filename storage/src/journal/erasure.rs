//! The state of an erasure: the journal files that may still hold removed records. `cleanup/erasure.rs` does the work.
//! Lives on the owner shard.

use super::{Journal, JournalFile, JournalState};
use crate::config::StoreConfig;

impl Journal {
    /// Marks every file that was written since it was filled with zeros.
    pub(crate) fn begin_erasure(&self) {
        let state = &mut *self.state.borrow_mut();
        let used = state.used.iter_mut().map(|used| &mut used.journal_file);
        used.chain(&mut state.free).for_each(|file| file.must_be_erased = file.written_bytes > 0);
    }

    /// Returns whether a marked file is left.
    pub(crate) fn is_erasing(&self) -> bool {
        let state = self.state.borrow();
        state.used.iter().map(|used| &used.journal_file).chain(&state.free).any(|file| file.must_be_erased)
    }

    /// Returns whether an erasure waits for the recycling of a file.
    pub(crate) fn has_full_to_erase(&self) -> bool {
        self.state.borrow().used.iter().rev().skip(1).any(|used| used.journal_file.must_be_erased)
    }

    /// Returns whether the current file takes no more commits, although it is not full.
    pub(crate) fn is_current_ended(&self) -> bool {
        self.state.borrow().used.back().is_some_and(|used| used.is_ended)
    }

    /// Ends the current file if it is marked, so that the commit loop takes another one. `can_spare` returns whether
    /// the journal can do without that much capacity (rule J8).
    pub(crate) fn end_marked_current(&self, config: &StoreConfig, can_spare: impl Fn(u64) -> bool) {
        let marked = |state: &JournalState| {
            let current = state.used.back().filter(|used| used.journal_file.must_be_erased)?;
            // A marked file would be the next one to end.
            state.free.last().filter(|next| !next.must_be_erased).map(|_| current.bytes_left())
        };
        let Some(bytes_left) = marked(&self.state.borrow()) else { return };
        if can_spare(config.file_capacity(bytes_left))
            && let Some(current) = self.state.borrow_mut().used.back_mut()
        {
            current.is_ended = true;
            self.work.notify_all();
        }
    }

    /// Takes a marked file that is free. It counts as being created until [`Self::end_file`] returns it. `can_spare` is
    /// as in [`Self::end_marked_current`].
    pub(crate) fn take_marked_free(
        &self,
        config: &StoreConfig,
        can_spare: impl Fn(u64) -> bool,
    ) -> Option<JournalFile> {
        let at = self.state.borrow().free.iter().rposition(|file| file.must_be_erased)?;
        let bytes = self.state.borrow().free[at].bytes;
        if self.state.borrow().preparing || !can_spare(config.file_capacity(bytes)) {
            return None;
        }
        let mut state = self.state.borrow_mut();
        state.preparing = true;
        Some(state.free.remove(at))
    }
}

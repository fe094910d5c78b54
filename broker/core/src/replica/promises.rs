//! Tracks which entries of a replica may have been acknowledged early, so that their loss does not go unnoticed.

use super::log::Log;

/// A sign that records may have been lost after they were acknowledged early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyAckLoss {
    /// This replica crashed, and was elected after its wait had timed out. It had not caught up with a voter that did
    /// not crash, nor with all voters, either of which would have been enough (rule G35).
    ElectedAfterTimeout,
    /// A leader has overwritten this many entries that the replica had promised to keep.
    Discarded(usize),
}

/// The entries that this replica has promised to keep, by sending a receipt or by acknowledging them early.
pub(super) struct Promises {
    /// Set while the set has topics at the level `replicated`.
    pub(super) is_enabled: bool,
    /// The entries up to this index may have been acknowledged early.
    pub(super) last_index: u64,
    /// The latest sign of a broken promise, until the caller takes it.
    pub(super) loss: Option<EarlyAckLoss>,
}

impl Promises {
    /// Creates disabled promises, of which those up to `last_index` may have been made before this start.
    pub(super) fn new(last_index: u64) -> Self {
        Self { is_enabled: false, last_index, loss: None }
    }

    /// Notes that the log is about to be written from `index` on, which is usually a plain append. If it overwrites
    /// promised entries, those stop counting as promised, and a loss is recorded if any of them has data.
    pub(super) fn note_truncation(&mut self, log: &Log, index: u64) {
        let promised = (index..=self.last_index).filter_map(|index| log.entry(index));
        let count = promised.filter(|entry| !entry.data.is_empty()).count();
        if count > 0 {
            self.loss = Some(EarlyAckLoss::Discarded(count));
        }
        self.last_index = self.last_index.min(index - 1);
    }
}

//! Tracks which entries of a replica may have been acknowledged early, so that their loss does not go unnoticed.

use super::log::Log;

/// A sign that records may have been lost after they were acknowledged early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EarlyAckLoss {
    /// This replica crashed, and was elected after it had given up waiting for the other voters (rule G35).
    ElectedAfterWait,
    /// A leader has overwritten this many entries that the replica had promised to keep.
    Discarded(usize),
}

/// A replica's own part in early acknowledgements.
pub(super) struct Promises {
    /// Set while the set has topics at the level `replicated`.
    pub(super) are_wanted: bool,
    /// The entries up to this index may have been acknowledged early.
    pub(super) last: u64,
    pub(super) loss: Option<EarlyAckLoss>,
}

impl Promises {
    pub(super) fn new(last: u64) -> Self {
        Self { are_wanted: false, last, loss: None }
    }

    /// Notes that a leader is about to replace the entries from `index` on, if there are any.
    pub(super) fn discard(&mut self, log: &Log, index: u64) {
        let promised = (index..=self.last).filter_map(|index| log.entry(index));
        let count = promised.filter(|entry| !entry.data.is_empty()).count();
        if count > 0 {
            self.loss = Some(EarlyAckLoss::Discarded(count));
        }
        self.last = self.last.min(index - 1);
    }
}

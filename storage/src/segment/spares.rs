//! Data files of expired segments that wait to become new segments of their partition. A sync into blocks that were
//! written before is much cheaper than one into fresh space. `write/removal.rs` decides which files are kept, and how
//! long. Lives on the owner shard.

use std::cell::RefCell;
use std::path::PathBuf;

use ouzel_protocol::PartitionId;

/// The extension of a spare file.
pub(crate) const SPARE_KIND: &str = "spare";

pub(crate) struct Spare {
    pub(crate) partition: PartitionId,
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
}

#[derive(Default)]
pub(crate) struct Spares(RefCell<Vec<Spare>>);

impl Spares {
    pub(crate) fn add(&self, spare: Spare) {
        self.0.borrow_mut().push(spare);
    }

    /// Takes the oldest spare of a wanted partition.
    pub(crate) fn take(&self, wanted: impl Fn(PartitionId) -> bool) -> Option<Spare> {
        let mut spares = self.0.borrow_mut();
        let at = spares.iter().position(|spare| wanted(spare.partition))?;
        Some(spares.remove(at))
    }

    /// Returns the total size of all spares.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.borrow().iter().map(|spare| spare.bytes).sum()
    }
}

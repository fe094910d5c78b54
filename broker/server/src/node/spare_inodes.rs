//! Reserves inodes so that a node can restart even if its file system has run out of them. The reserve is a set of
//! empty directories in `spare-inodes`, which are removed when startup begins and created again when it ends.

use std::fs;
use std::path::{Path, PathBuf};

use ouzel_runtime::private;

use crate::startup::data_dir::spare_inodes_dir;

/// Inodes for the journal of a shard: its directory, a file with its mark, the witness, and two checkpoints.
const OF_SHARD: usize = 6;
/// Inodes for the rest of a start, mostly for the first segments of recovered records.
const OF_NODE: usize = 96;

/// Spare inodes that are free during a start. Dropping this takes them again.
#[derive(Debug)]
pub(super) struct ReleasedInodes {
    directory: PathBuf,
    count: usize,
}

impl ReleasedInodes {
    /// Frees the spare inodes of a data directory.
    pub(super) fn release(data_dir: &Path) -> Self {
        let directory = spare_inodes_dir(data_dir);
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        let count = entries.filter(|entry| fs::remove_dir(entry.path()).is_ok()).count();
        Self { directory, count }
    }

    /// Takes as many inodes as the next start needs. Call it when the start has removed the old journals.
    pub(super) fn take_for(mut self, shards: u16) {
        self.count = OF_NODE + OF_SHARD * usize::from(shards);
    }
}

impl Drop for ReleasedInodes {
    fn drop(&mut self) {
        let take = |index: usize| private::create_dir_all(&self.directory.join(format!("{index:04x}")));
        if let Err(error) = (0..self.count).try_for_each(take) {
            tracing::warn!(
                path = %self.directory.display(), %error,
                "could not reserve spare inodes for the next startup"
            );
        }
    }
}

//! Creates the data directory, locks it against a second broker, and defines the paths inside it. The lock is released
//! when the [`DataDir`] is dropped, or by the kernel however the process ends, so a crash never leaves a stale lock.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use ouzel_runtime::{Fs, private};

use crate::startup::error::StartError;

/// The names of all that ouzel creates directly in a data directory.
pub(crate) const ENTRIES: [&str; 13] = [
    "differing",
    "disk-probe",
    "groups",
    "history",
    "journals",
    "lock",
    "metadata",
    "node-state",
    "partitions",
    "reserve",
    "spare-inodes",
    "token",
    "token.link",
];

/// A data directory that this process has locked.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    lock: File,
}

impl DataDir {
    /// Creates the directory if it is missing and locks it.
    pub(crate) fn lock(path: &Path) -> Result<Self, StartError> {
        let unusable = |source| StartError::DataDir { path: path.to_owned(), source };
        private::create_dir_all(path).map_err(unusable)?;
        let file = private::file_options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join("lock"))
            .map_err(unusable)?;
        match file.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), lock: file }),
            Err(TryLockError::WouldBlock) => Err(StartError::Locked { path: path.to_owned() }),
            Err(TryLockError::Error(source)) => Err(unusable(source)),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process has a copy of the descriptor between its fork and its exec.
        // If this fails, the lock ends with the last copy.
        let _ = self.lock.unlock();
    }
}

/// Makes the name of a new data directory durable, and the names above it. A power cut could take all of it otherwise.
pub(crate) async fn sync_name(fs: &Fs, data_dir: &Path) {
    let path = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    for parent in path.ancestors().skip(1) {
        // Directories that the broker has not created may be unreadable, or on a file system without syncs.
        if let Err(error) = fs.sync_dir(parent).await {
            tracing::debug!(path = %parent.display(), %error, "a directory above the data directory was not synced");
        }
    }
}

/// Returns the file that exists for a moment while the disk is probed.
pub(crate) fn probe_file(data_dir: &Path) -> PathBuf {
    data_dir.join("disk-probe")
}

pub(crate) fn metadata_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("metadata")
}

pub(crate) fn partitions_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("partitions")
}

/// Returns the directory with an empty file for each partition whose replica differs from the others.
pub(crate) fn differing_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("differing")
}

/// Returns the directory of the snapshots of groups.
pub(crate) fn groups_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("groups")
}

/// Returns the snapshot of the groups in one partition.
pub(crate) fn group_snapshot(data_dir: &Path, partition_id: ouzel_protocol::PartitionId) -> PathBuf {
    groups_dir(data_dir).join(format!("{:016x}.snapshot", partition_id.0))
}

pub(crate) fn spare_inodes_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("spare-inodes")
}

/// Returns the directory of all journals. It has one directory for each start and shard:
/// `<incarnation:016x>-<shard:04x>`.
pub(crate) fn journals_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("journals")
}

/// Returns the incarnation in the name of a journal directory; `None` for other names.
pub(crate) fn incarnation_of(name: &str) -> Option<u64> {
    let (incarnation, shard) = name.split_once('-')?;
    let is_ours = incarnation.len() == 16 && shard.len() == 4;
    is_ours.then(|| u64::from_str_radix(incarnation, 16).ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_locked_once_and_free_again_after_the_drop() {
        let parent = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a temporary directory");
        let path = parent.path().join("a/b");
        let first = DataDir::lock(&path).expect("free");
        assert!(matches!(DataDir::lock(&path), Err(StartError::Locked { .. })));
        let _copy_of_a_child = first.lock.try_clone().expect("a free descriptor");
        drop(first);
        DataDir::lock(&path).expect("free again");
    }

    #[test]
    fn names_of_journal_directories_are_understood_and_others_are_not() {
        assert_eq!(incarnation_of("000000000000001f-0001"), Some(31));
        for name in ["", "x-0001", "1f-0001", "000000000000001f", "000000000000001g-0001"] {
            assert_eq!(incarnation_of(name), None, "{name}");
        }
    }
}

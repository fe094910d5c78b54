//! The directories of whole replicas: lists them, and has the only function that deletes one (rule V10).

use std::io;
use std::path::{Path, PathBuf};

use ouzel_protocol::PartitionId;
use ouzel_runtime::Fs;

use crate::error::{IoContext, StorageError, if_there};
use crate::format::assignment_epoch::parse_dir_name;

/// The fact that makes a replica needless. A replica without a proof is set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The partition was deleted.
    Deleted,
    /// A move has ended, and the replicas that remain were verified during it.
    Moved,
    /// The directory was set aside, and the replicas that remain have been verified since.
    Duplicate,
}

/// Deletes a directory with records, if it exists.
///
/// # Errors
/// The error of the file system.
pub async fn delete_replica(fs: &Fs, directory: &Path, proof: Proof) -> Result<(), StorageError> {
    tracing::debug!(path = %directory.display(), ?proof, "deleting a copy");
    match (fs.remove_dir_all(directory).await, directory.parent()) {
        // A power cut must not bring the directory back, because a start can prove only a deletion again.
        (Ok(()), Some(parent)) if proof != Proof::Deleted => fs.sync_dir(parent).await.during("sync directory", parent),
        (removed, _) => if_there(removed).during("remove directory", directory),
    }
}

/// Returns the directories of all partitions, except those that are set aside.
///
/// # Errors
/// The error of the file system.
pub async fn list_replicas(fs: &Fs, data_dir: &Path) -> Result<Vec<(PartitionId, PathBuf)>, StorageError> {
    let parent = data_dir.join("partitions");
    let entries = match fs.read_dir(&parent).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listed => listed.during("list partitions", &parent)?,
    };
    let directories = entries.iter().filter(|entry| entry.is_dir);
    Ok(directories.filter_map(|entry| Some((parse_dir_name(&entry.name)?.0, parent.join(&entry.name)))).collect())
}

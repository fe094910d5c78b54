//! Sets directories aside instead of deleting them, when the node no longer uses them but they may hold the last copy
//! of a record (rule V10). The directory is only renamed, which needs no disk space, and from then on only
//! `ouzel inspect` reads it. The prefix of its new name says how long it is kept:
//!
//! | Prefix | Kept until |
//! |---|---|
//! | `set-aside-<incarnation>-` | the remaining replicas of its records are verified (`node/set_aside.rs`) |
//! | `kept-<incarnation>-` | the operator removes it |

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::MetadataImage;
use ouzel_protocol::{Incarnation, PartitionId};
use ouzel_runtime::sync::Notify;
use ouzel_runtime::{Fs, Shard};
use ouzel_storage::Store;

use crate::limits;

const UNTIL_COPIED: &str = "set-aside";
const KEPT: &str = "kept";
/// Time between two attempts to write the last records of a replica to a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);

/// The prefix that one start gives to directories.
#[derive(Clone, Debug)]
pub(crate) struct SetAside(String);

/// The directories that one shard has set aside. Shard 0 also has those that existed at the start.
#[derive(Debug, Default)]
pub(crate) struct SetAsideList {
    pub(crate) directories: RefCell<BTreeMap<PathBuf, SetAsideDirectory>>,
    pub(crate) added: Notify,
}

#[derive(Clone, Debug)]
pub(crate) struct SetAsideDirectory {
    /// The size of its files, once they are measured.
    pub(crate) bytes: Option<u64>,
    /// The metadata from the time at which it was in use, if that is known and can still prove anything.
    pub(crate) before: Option<Arc<MetadataImage>>,
}

impl SetAside {
    pub(crate) fn until_copied(incarnation: Incarnation) -> Self {
        Self(format!("{UNTIL_COPIED}-{:x}-", incarnation.0))
    }

    pub(crate) fn kept(incarnation: Incarnation) -> Self {
        Self(format!("{KEPT}-{:x}-", incarnation.0))
    }

    /// Renames directories durably, and returns their new paths. Skips those that do not exist.
    pub(crate) async fn take(&self, fs: &Fs, paths: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
        let mut parents = BTreeSet::new();
        let mut taken = Vec::new();
        for path in paths {
            let mut new = self.prefixed(path);
            // A start that is repeated after a crash may have the same incarnation.
            while fs.read_dir(&new).await.is_ok() {
                new = self.prefixed(&new);
            }
            match fs.rename(path, &new).await {
                Ok(()) => {
                    parents.extend(path.parent());
                    taken.push(new);
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        for parent in parents {
            fs.sync_dir(parent).await?;
            tracing::warn!(
                path = %parent.join(format!("{}*", self.0)).display(),
                "set aside files that may contain the last copy of some records"
            );
        }
        Ok(taken)
    }

    /// Closes partitions with all records in their directories, and renames these. Returns the new paths.
    pub(crate) async fn take_open(
        &self,
        shard: &Shard,
        store: &Store,
        ids: &[PartitionId],
    ) -> io::Result<Vec<PathBuf>> {
        let mut taken = Vec::new();
        for some in ids.chunks(limits::DROP_COUNT_MAX) {
            // The reserve covers these writes (rule J13), unless another program has taken its space.
            while store.prepare_shard_transfer(some).await.is_err_and(|error| error.needs_space()) {
                tracing::warn!("disk full: waiting for space to set a replica aside; free some space");
                shard.sleep(FULL_DISK_PAUSE).await;
            }
            let paths = store.close_whole(some).await.map_err(io::Error::other)?;
            taken.extend(self.take(&shard.fs(), &paths).await?);
        }
        Ok(taken)
    }

    /// Returns whether a directory has this prefix.
    pub(crate) fn has_taken(&self, path: &Path) -> bool {
        has_prefix(path, &self.0)
    }

    fn prefixed(&self, path: &Path) -> PathBuf {
        path.with_file_name(format!("{}{}", self.0, path.file_name().unwrap_or_default().display()))
    }
}

impl SetAsideList {
    pub(crate) fn add(&self, path: PathBuf, before: Option<&Arc<MetadataImage>>) {
        let before = before.filter(|_| !is_kept(&path)).cloned();
        self.directories.borrow_mut().insert(path, SetAsideDirectory { bytes: None, before });
        self.added.notify_all();
    }

    /// Returns the measured directories with their bytes.
    pub(crate) fn sizes(&self) -> Vec<(PathBuf, u64)> {
        self.directories.borrow().iter().filter_map(|(path, known)| Some((path.clone(), known.bytes?))).collect()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.directories.borrow().values().filter_map(|known| known.bytes).sum()
    }
}

/// Returns whether a directory is set aside, with either prefix.
pub fn is_set_aside(path: &Path) -> bool {
    is_kept(path) || has_prefix(path, UNTIL_COPIED)
}

/// Returns whether only the operator removes a directory.
pub(crate) fn is_kept(path: &Path) -> bool {
    has_prefix(path, KEPT)
}

fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
}

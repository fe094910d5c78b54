//! Directories that a start in a cluster cannot prove, and that may have the last copy of a record. Their names get a
//! prefix, which needs no space, and nothing reads them. Lives on shard 0.
//!
//! | Prefix | Stays until |
//! |---|---|
//! | `set-aside-<incarnation>-` | no replica of the node is in doubt |
//! | `kept-<incarnation>-` | the operator removes it, because no other node is sure to have its records |

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::{Incarnation, MetadataVersion};
use ouzel_runtime::Fs;

use crate::data_dir::{journals_dir, partitions_dir};
use crate::shard::queues::ShardLink;
use crate::shard::state::ShardState;

const UNTIL_COPIED: &str = "set-aside";
const KEPT: &str = "kept";
/// Time between two looks at the replicas.
const PAUSE: Duration = Duration::from_secs(1);

/// The prefix that one start gives to directories.
#[derive(Clone, Debug)]
pub(crate) struct SetAside(String);

/// The need of one shard for the directories that are set aside. The highest need of all shards counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    None,
    UntilCopied,
    Lasting,
}

impl SetAside {
    pub(crate) fn until_copied(incarnation: Incarnation) -> Self {
        Self(format!("{UNTIL_COPIED}-{:x}-", incarnation.0))
    }

    pub(crate) fn kept(incarnation: Incarnation) -> Self {
        Self(format!("{KEPT}-{:x}-", incarnation.0))
    }

    /// Returns the new path of a directory.
    pub(crate) fn path_of(&self, path: &Path) -> PathBuf {
        path.with_file_name(format!("{}{}", self.0, path.file_name().unwrap_or_default().display()))
    }

    /// Renames directories durably. Skips those that do not exist.
    pub(crate) async fn take(&self, fs: &Fs, paths: &[PathBuf]) -> io::Result<()> {
        let mut parents = BTreeSet::new();
        for path in paths {
            match fs.rename(path, &self.path_of(path)).await {
                Ok(()) => parents.extend(path.parent()),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        for parent in parents {
            fs.sync_dir(parent).await?;
            tracing::warn!(path = %parent.join(&self.0).display(), "files that this node cannot prove are set aside");
        }
        Ok(())
    }
}

/// Removes the directories that are set aside once the replicas have caught up. Returns at once if there are none.
pub(super) async fn clear(state: Rc<ShardState>, data_dir: PathBuf) {
    let fs = state.shard.fs();
    let paths = list(&fs, &data_dir).await;
    if paths.is_empty() {
        return;
    }
    let ask = async |link: &ShardLink| {
        let need = link.requests.call(MetadataVersion(0), async |there: Rc<ShardState>| need_of(&there)).await;
        need.unwrap_or(Need::UntilCopied)
    };
    let outcome = loop {
        state.shard.sleep(PAUSE).await;
        match join_all(state.links.iter().map(&ask)).await.into_iter().fold(Need::None, Need::max) {
            Need::None => break remove(&fs, &paths).await,
            Need::UntilCopied => {}
            Need::Lasting => break SetAside::kept(state.topics.incarnation).take(&fs, &paths).await,
        }
    };
    if let Err(error) = outcome {
        tracing::warn!(%error, "files that are set aside stay; the next start tries again");
    }
}

/// Returns the directories that wait for the replicas. One that cannot be listed costs only disk space.
async fn list(fs: &Fs, data_dir: &Path) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for parent in [data_dir.to_owned(), journals_dir(data_dir), partitions_dir(data_dir)] {
        let entries = fs.read_dir(&parent).await.unwrap_or_default().into_iter();
        let set_aside = entries.filter(|entry| entry.is_dir && entry.name.starts_with(UNTIL_COPIED));
        paths.extend(set_aside.map(|entry| parent.join(entry.name)));
    }
    paths
}

async fn remove(fs: &Fs, paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        fs.remove_dir_all(path).await?;
    }
    tracing::info!(count = paths.len(), "the directories that were set aside are removed");
    Ok(())
}

fn need_of(state: &ShardState) -> Need {
    if state.replicas.borrow().values().any(|replica| replica.state().has_found_majority_in_doubt()) {
        return Need::Lasting;
    }
    // A full disk needs the space for the copy, and a leader has all records of its set.
    let gives_way = |set| state.store.refuses_appends() && state.topics.leaders().leader(set).is_some();
    let sets = state.store.stored_sets().into_iter();
    let mut in_doubt = sets.filter(|(_, stored)| stored.state.as_ref().is_some_and(|state| state.doubt.is_some()));
    if in_doubt.all(|(set, _)| gives_way(set)) { Need::None } else { Need::UntilCopied }
}

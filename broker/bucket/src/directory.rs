//! A bucket in a directory: each object is a file, and its key is the path.
//!
//! An upload is written into `<cluster id>/.staging/`, synced, and renamed. Only the object `owner` creates the
//! directory of a cluster, so no upload succeeds on the empty mount point of a file system that is gone.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use ouzel_protocol::ClusterId;
use ouzel_remote::{BucketFault, Folder, ObjectKind, ObjectName, PAGE_OBJECT_COUNT_MAX, Page};
use tempfile::NamedTempFile;
use tokio::sync::Semaphore;

use crate::store::{Failure, IfTaken, Store};

const STAGING: &str = ".staging";
/// Age at which a staged file is taken for the remainder of a crash. If that is wrong, its upload fails.
const STAGED_AGE_MAX: Duration = Duration::from_secs(3_600);
/// Number of directories above a chunk.
const DEPTH_MAX: usize = 3;

pub(crate) struct Directory {
    root: Arc<Path>,
    /// A call that hangs keeps its permit, so that the buffers of cancelled requests do not pile up behind it.
    threads: Arc<Semaphore>,
}

impl Directory {
    pub(crate) fn new(root: PathBuf, thread_count: usize) -> Self {
        Self { root: root.into(), threads: Arc::new(Semaphore::new(thread_count)) }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let permit = Arc::clone(&self.threads).acquire_owned().await;
        let root = Arc::clone(&self.root);
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&root)
        });
        task.await.map_err(|error| Failure::new(BucketFault::Unavailable, error))?
    }
}

#[async_trait]
impl Store for Directory {
    async fn put(&self, name: ObjectName, parts: Vec<Bytes>, if_taken: IfTaken) -> Result<bool, Failure> {
        let fill = move |file: &mut File| parts.iter().try_for_each(|part| file.write_all(part));
        self.blocking(move |root| Ok(publish(root, name, if_taken, fill)?)).await
    }

    async fn get(&self, name: ObjectName, range: Range<u64>) -> Result<Bytes, Failure> {
        // The allocator keeps freed memory for each thread, so the many threads for files allocate no blocks.
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.blocking(move |root| {
            let file = access(root, &name.to_string(), File::open)?;
            Failure::unless_within(&range, file.metadata()?.len())?;
            file.read_exact_at(&mut bytes, range.start)?;
            Ok(bytes.into())
        })
        .await
    }

    async fn copy(&self, from: ObjectName, to: ObjectName) -> Result<(), Failure> {
        self.blocking(move |root| {
            let mut source = access(root, &from.to_string(), File::open)?;
            publish(root, to, IfTaken::Replace, |file| io::copy(&mut source, file).map(drop))?;
            Ok(())
        })
        .await
    }

    async fn list(&self, folder: Folder, after: Option<String>) -> Result<Page, Failure> {
        self.blocking(move |root| {
            let mut walk = Walk { root, after: after.unwrap_or_default(), files: Vec::new() };
            walk.directory(&folder.to_string()).or_else(Failure::unless_missing)?;
            Ok(Page::of(walk.files))
        })
        .await
    }

    async fn delete(&self, name: ObjectName) -> Result<(), Failure> {
        self.blocking(move |root| {
            let key = name.to_string();
            let (folder, _) = key.rsplit_once('/').expect("a name begins with its cluster");
            let directory = access(root, folder, File::open)?;
            access(root, &key, fs::remove_file)?;
            directory.sync_all()?;

            let cluster = root.join(name.cluster.to_string());
            let unused = match name.kind {
                ObjectKind::Chunk { .. } => vec![root.join(folder)],
                ObjectKind::Probe { .. } => vec![root.join(folder), cluster.join(STAGING), cluster],
                _ => Vec::new(),
            };
            // A directory that is not empty stays.
            let _ = unused.into_iter().try_for_each(fs::remove_dir);
            Ok(())
        })
        .await
    }
}

/// Calls `call` with the path of a key. A path counts as missing only while the bucket exists.
fn access<T>(root: &Path, key: &str, call: impl FnOnce(PathBuf) -> io::Result<T>) -> Result<T, Failure> {
    call(root.join(key)).map_err(|error| match error.kind() {
        ErrorKind::NotFound if root.is_dir() => Failure::new(BucketFault::Missing, ""),
        ErrorKind::NotFound => Failure::new(BucketFault::Unavailable, format!("{} does not exist", root.display())),
        _ => error.into(),
    })
}

/// Writes a file, and gives it its name durably. Returns `false` if it keeps another file with that name.
fn publish(
    root: &Path,
    name: ObjectName,
    if_taken: IfTaken,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<bool> {
    let cluster = root.join(name.cluster.to_string());
    let existing = match name.kind {
        ObjectKind::Owner => root.ancestors().find(|path| path.exists()).unwrap_or(root),
        ObjectKind::Probe { .. } => root,
        _ => &cluster,
    };
    let staging = cluster.join(STAGING);
    create_below(existing, &staging)?;
    remove_abandoned(&staging)?;

    let mut file = NamedTempFile::new_in(&staging)?;
    fill(file.as_file_mut())?;
    file.as_file().sync_all()?;

    let path = root.join(name.to_string());
    let folder = path.parent().expect("a name begins with its cluster");
    create_below(existing, folder)?;
    let is_stored = match if if_taken == IfTaken::Keep { file.persist_noclobber(&path) } else { file.persist(&path) } {
        Ok(_) => true,
        Err(refusal) if if_taken == IfTaken::Keep && refusal.error.kind() == ErrorKind::AlreadyExists => false,
        Err(refusal) => return Err(refusal.error),
    };

    // Another upload may have created a directory, and not synced its parent yet.
    for directory in folder.ancestors().take_while(|directory| directory.starts_with(existing)) {
        File::open(directory)?.sync_all()?;
    }
    Ok(is_stored)
}

/// Creates the directories below `existing` down to `path`, for this user alone.
fn create_below(existing: &Path, path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| path != existing) else { return Ok(()) };
    create_below(existing, parent)?;
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => {
            Err(io::Error::new(error.kind(), format!("{}: {error}", parent.display())))
        }
        _ => Ok(()),
    }
}

fn remove_abandoned(staging: &Path) -> io::Result<()> {
    for entry in fs::read_dir(staging)?.flatten() {
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > STAGED_AGE_MAX)) {
            // Another node may be faster.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

/// The search for one page of files. The key of a directory ends with a slash.
struct Walk<'a> {
    root: &'a Path,
    after: String,
    files: Vec<(String, u64, i64)>,
}

impl Walk<'_> {
    fn directory(&mut self, folder: &str) -> Result<(), Failure> {
        let mut last = String::new();
        loop {
            let keys = self.next_keys(folder, &last)?;
            let has_more = keys.len() == PAGE_OBJECT_COUNT_MAX;
            for key in keys {
                let visited = if key.ends_with('/') { self.directory(&key) } else { self.file(&key) };
                visited.or_else(Failure::unless_missing)?;
                if self.files.len() == PAGE_OBJECT_COUNT_MAX {
                    return Ok(());
                }
                last = key;
            }
            if !has_more {
                return Ok(());
            }
        }
    }

    fn file(&mut self, key: &str) -> Result<(), Failure> {
        let metadata = access(self.root, key, fs::metadata)?;
        let modified_ms = metadata.mtime().saturating_mul(1_000).saturating_add(metadata.mtime_nsec() / 1_000_000);
        self.files.push((key.to_owned(), metadata.len(), modified_ms));
        Ok(())
    }

    /// Returns the lowest keys in a directory that are above `last` and may belong to the page.
    fn next_keys(&self, folder: &str, last: &str) -> Result<BTreeSet<String>, Failure> {
        let mut keys = BTreeSet::new();
        for entry in access(self.root, folder, fs::read_dir)? {
            let entry = entry?;
            let name = entry.file_name();
            // The root may have directories that this user cannot read, such as lost+found.
            let is_ours =
                |name: &&str| if folder.is_empty() { ClusterId::parse(name).is_some() } else { *name != STAGING };
            let Some(name) = name.to_str().filter(is_ours) else { continue };

            let is_directory = entry.file_type()?.is_dir() && folder.matches('/').count() < DEPTH_MAX;
            let key = format!("{folder}{name}{}", if is_directory { "/" } else { "" });
            if *key > *last && (key > self.after || (is_directory && self.after.starts_with(&key))) {
                keys.insert(key);
            }
            if keys.len() > PAGE_OBJECT_COUNT_MAX {
                keys.pop_last();
            }
        }
        Ok(keys)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Self::new(BucketFault::Denied, error),
            _ => Self::new(BucketFault::Unavailable, error),
        }
    }
}

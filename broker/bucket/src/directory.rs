//! A bucket in a directory: each object is a file, and its key is the path.
//!
//! An upload is written into `<cluster id>/.staging/`, synced, and renamed. Only the object `owner` creates the
//! directory of a cluster, so no upload succeeds on the empty mount point of a file system that is gone.
//! Every access below the root goes through `handle.rs`, which follows no symbolic links.

mod handle;

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use ouzel_protocol::ClusterId;
use ouzel_protocol::security::secret::random_bytes;
use ouzel_remote::{BucketFault, Folder, ObjectKind, ObjectName, PAGE_OBJECT_COUNT_MAX, Page};
use rustix::fs::FileType;
use tokio::sync::Semaphore;

use self::handle::DirectoryHandle;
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
            let file = open_object(root, name)?;
            Failure::unless_within(&range, file.metadata()?.len())?;
            file.read_exact_at(&mut bytes, range.start)?;
            Ok(bytes.into())
        })
        .await
    }

    async fn copy(&self, from: ObjectName, to: ObjectName) -> Result<(), Failure> {
        self.blocking(move |root| {
            let mut source = open_object(root, from)?;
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
            let (folder, file) = split(&key);
            access(root, folder, |directory| directory.remove_file(file).and_then(|()| directory.sync()))?;

            let cluster = name.cluster.to_string();
            let unused = match name.kind {
                ObjectKind::Chunk { .. } => vec![folder.to_owned()],
                ObjectKind::Probe { .. } => vec![folder.to_owned(), format!("{cluster}/{STAGING}"), cluster],
                _ => Vec::new(),
            };
            // A directory that is not empty stays.
            let _ = unused
                .iter()
                .map(|key| split(key))
                .try_for_each(|(parent, name)| access(root, parent, |directory| directory.remove_child(name)));
            Ok(())
        })
        .await
    }
}

/// Splits a key into its folder and its last segment.
fn split(key: &str) -> (&str, &str) {
    key.rsplit_once('/').unwrap_or(("", key))
}

fn open_object(root: &Path, name: ObjectName) -> Result<File, Failure> {
    let key = name.to_string();
    let (folder, file) = split(&key);
    access(root, folder, |directory| directory.open_file(file))
}

/// Calls `call` with the directory of a folder. Anything only counts as missing while the bucket exists.
fn access<T>(root: &Path, folder: &str, call: impl FnOnce(&DirectoryHandle) -> io::Result<T>) -> Result<T, Failure> {
    let open =
        || folder.split_terminator('/').try_fold(DirectoryHandle::open_root(root)?, |parent, name| parent.child(name));
    open().and_then(|directory| call(&directory)).map_err(|error| match error.kind() {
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
    let cluster = open_cluster(root, name).map_err(|error| {
        io::Error::new(error.kind(), format!("{}: {error}", root.join(name.cluster.to_string()).display()))
    })?;
    let staging = cluster.create_child(STAGING)?;
    remove_abandoned(&staging)?;

    let staged = format!("{:032x}", u128::from_le_bytes(random_bytes()));
    let mut file = staging.create_file(&staged)?;
    let filled = fill(&mut file).and_then(|()| file.sync_all());
    let is_stored = filled.and_then(|()| move_into_place((&staging, &staged), cluster, name, if_taken));
    if !matches!(is_stored, Ok(true)) {
        let _ = staging.remove_file(&staged);
    }
    is_stored
}

/// Opens the directory of an object's cluster. Only an owner or a probe may create it, and only an owner the root.
fn open_cluster(root: &Path, name: ObjectName) -> io::Result<DirectoryHandle> {
    let cluster = name.cluster.to_string();
    match name.kind {
        ObjectKind::Owner => create_root(root)?,
        ObjectKind::Probe { .. } => {}
        _ => return DirectoryHandle::open_root(root)?.child(&cluster),
    }

    let root = DirectoryHandle::open_root(root)?;
    let cluster = root.create_child(&cluster)?;
    root.sync()?;
    Ok(cluster)
}

/// Creates the root and any missing directories above it, durably and for this user alone.
fn create_root(root: &Path) -> io::Result<()> {
    let missing_count = root.ancestors().take_while(|path| !path.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(root)?;
    root.ancestors().skip(1).take(missing_count).try_for_each(|parent| File::open(parent)?.sync_all())
}

/// Gives a staged file the name of its object, creating the folders on the way.
fn move_into_place(
    (staging, staged): (&DirectoryHandle, &str),
    cluster: DirectoryHandle,
    name: ObjectName,
    if_taken: IfTaken,
) -> io::Result<bool> {
    let key = name.to_string();
    let (folder, file) = split(&key);
    let mut parents = Vec::new();
    let mut directory = cluster;
    for name in folder.split('/').skip(1) {
        let child = directory.create_child(name)?;
        parents.push(std::mem::replace(&mut directory, child));
    }

    let moved = match if_taken {
        IfTaken::Replace => staging.rename(staged, &directory, file),
        IfTaken::Keep => staging.rename_unless_taken(staged, &directory, file),
    };
    let is_stored = match moved {
        Ok(()) => true,
        Err(error) if if_taken == IfTaken::Keep && error.kind() == ErrorKind::AlreadyExists => false,
        Err(error) => return Err(error),
    };

    // Another upload may have created a directory, and not synced its parent yet.
    directory.sync()?;
    parents.iter().rev().try_for_each(DirectoryHandle::sync)?;
    Ok(is_stored)
}

fn remove_abandoned(staging: &DirectoryHandle) -> io::Result<()> {
    for (name, _) in staging.entries()?.flatten() {
        let Ok(stat) = staging.stat(&name) else { continue };
        let modified = UNIX_EPOCH.checked_add(Duration::from_secs(stat.st_mtime.try_into().unwrap_or(0)));
        if modified.is_some_and(|time| time.elapsed().is_ok_and(|age| age > STAGED_AGE_MAX)) {
            // Another node may be faster.
            let _ = staging.remove_file(&name);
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
            let keys = access(self.root, folder, |directory| self.next_keys(directory, folder, &last))?;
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
        let (folder, name) = split(key);
        let stat = access(self.root, folder, |directory| directory.stat(name))?;
        let modified_ms = stat.st_mtime.saturating_mul(1_000).saturating_add((stat.st_mtime_nsec / 1_000_000) as i64);
        self.files.push((key.to_owned(), stat.st_size.cast_unsigned(), modified_ms));
        Ok(())
    }

    /// Returns the lowest keys in a directory that are above `last` and may belong to the page.
    fn next_keys(&self, directory: &DirectoryHandle, folder: &str, last: &str) -> io::Result<BTreeSet<String>> {
        let mut keys = BTreeSet::new();
        for entry in directory.entries()? {
            let (name, kind) = entry?;
            let is_directory = kind == FileType::Directory && folder.matches('/').count() < DEPTH_MAX;
            // The root may have directories that this user cannot read, such as lost+found.
            let is_ours = if folder.is_empty() { ClusterId::parse(&name).is_some() } else { name != STAGING };
            if !is_ours || !(is_directory || kind == FileType::RegularFile) {
                continue;
            }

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

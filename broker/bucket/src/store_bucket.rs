//! Carries the requests of any executor to the thread of the bucket, and limits their number and their time.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt;
use ouzel_remote::{
    Bucket, BucketError, BucketFault, BucketFuture, BucketRequest, Folder, ObjectKind, ObjectName, Page,
    REQUEST_COUNT_MAX,
};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::cloud::Cloud;
use crate::config::{BucketConfig, Location, OpenError};
use crate::directory::Directory;
use crate::providers;
use crate::store::{Failure, IfTaken, Store};

/// Time for a request, with its retries and its wait in line. It also gets the time for its bytes.
const WAIT_S_MAX: u64 = 20;
const BYTES_PER_SECOND_MIN: u64 = 256 * 1024;
/// The size that a copy gets time for: that of a full chunk.
const COPY_BYTES: u64 = 16 << 20;
/// Threads for files and for the names of hosts. They exist only while they have work.
const BLOCKING_THREAD_COUNT_MAX: usize = 8;
/// The first and the longest pause between the attempts of a [`StoreBucket::retrying`] request.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// A bucket in a cloud or in a directory. Clones share the thread, which ends with the last one.
#[derive(Clone)]
pub struct StoreBucket {
    store: Arc<dyn Store>,
    permits: Arc<Semaphore>,
    thread: Arc<BucketThread>,
    retries: Option<Arc<Retries>>,
}

/// The retries of a command that should outlast an outage.
struct Retries {
    time_max: Duration,
    notify: Box<dyn Fn(&BucketError) + Send + Sync>,
    /// Until a request has succeeded, a store that cannot be reached more likely has the wrong address than an outage.
    has_succeeded: AtomicBool,
}

/// A runtime whose end waits for no request, so a store that hangs cannot delay a stop.
struct BucketThread(Option<Runtime>);

impl StoreBucket {
    /// Checks the settings and starts the thread. Sends no request.
    pub fn open(config: &BucketConfig) -> Result<Self, OpenError> {
        let store: Arc<dyn Store> = match config.location()? {
            Location::Directory(root) => Arc::new(Directory::new(root, BLOCKING_THREAD_COUNT_MAX)),
            Location::Cloud { provider, bucket, prefix } => {
                Arc::new(Cloud { client: providers::open(config, provider, &bucket)?, prefix })
            }
        };
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(BLOCKING_THREAD_COUNT_MAX)
            .thread_name("bucket")
            .enable_all()
            .build()?;
        let thread = Arc::new(BucketThread(Some(runtime)));
        Ok(Self { store, permits: Arc::new(Semaphore::new(REQUEST_COUNT_MAX)), thread, retries: None })
    }

    /// Makes each request retry through an outage for up to `time_max`. `notify` gets every error that is retried.
    #[must_use]
    pub fn retrying(self, time_max: Duration, notify: impl Fn(&BucketError) + Send + Sync + 'static) -> Self {
        let retries = Retries { time_max, notify: Box::new(notify), has_succeeded: AtomicBool::new(false) };
        Self { retries: Some(Arc::new(retries)), ..self }
    }

    /// Runs a request on the thread. Dropping the future cancels it.
    fn run<T: Send + 'static, Attempt: Future<Output = Result<T, Failure>> + Send>(
        &self,
        request: BucketRequest,
        key: impl fmt::Display + Copy + Send + 'static,
        bytes: u64,
        attempt: impl Fn(Arc<dyn Store>) -> Attempt + Send + 'static,
    ) -> BucketFuture<'_, T> {
        let store = Arc::clone(&self.store);
        let permits = Arc::clone(&self.permits);
        let retries = self.retries.clone();
        let limit = Duration::from_secs(WAIT_S_MAX + bytes / BYTES_PER_SECOND_MIN);
        let attempts = async move {
            let begun = Instant::now();
            let mut pause = RETRY_PAUSE_MIN;
            loop {
                let work = attempt(Arc::clone(&store));
                let failure = match in_time(&permits, limit, work).await {
                    Ok(value) => {
                        if let Some(retries) = &retries {
                            retries.has_succeeded.store(true, Ordering::Relaxed);
                        }
                        return Ok(value);
                    }
                    Err(failure) => failure,
                };

                let error = BucketError::new(request, key, failure.fault).because(&failure.detail);
                match &retries {
                    Some(retries) if retries.allow(&failure, begun.elapsed() + pause) => (retries.notify)(&error),
                    _ => return Err(error),
                }
                sleep(pause).await;
                pause = (2 * pause).min(RETRY_PAUSE_MAX);
            }
        };

        Box::pin(async move {
            let mut task = JoinSet::new();
            task.spawn_on(attempts, self.thread.0.as_ref().expect("only a drop takes it").handle());
            task.join_next().await.expect("one task").expect("a request does not panic")
        })
    }

    fn upload(&self, name: ObjectName, parts: Vec<Bytes>, if_taken: IfTaken) -> BucketFuture<'_, bool> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.run(BucketRequest::Put, name, bytes, move |store| {
            let parts = parts.clone();
            async move { store.put(name, parts, if_taken).await }
        })
    }
}

impl Retries {
    fn allow(&self, failure: &Failure, elapsed: Duration) -> bool {
        let is_outage =
            matches!(failure.fault, BucketFault::Throttled | BucketFault::TimedOut | BucketFault::Unavailable);
        is_outage && elapsed < self.time_max && (failure.is_server_error || self.has_succeeded.load(Ordering::Relaxed))
    }
}

/// Runs one attempt in its turn, and within a time limit that includes the wait for that turn.
async fn in_time<T>(
    permits: &Semaphore,
    limit: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let in_turn = async {
        let _permit = permits.acquire().await;
        work.await
    };
    timeout(limit, in_turn).await.map_err(|_| Failure::new(BucketFault::TimedOut, format!("after {limit:?}")))?
}

/// Reads an object. A store denies access to one object with the same error as to the whole bucket, so we tell the two
/// apart by reading the cluster's `owner` object with the same credentials.
async fn read(store: Arc<dyn Store>, name: ObjectName, range: Range<u64>) -> Result<Bytes, Failure> {
    let result = store.get(name, range.clone()).await;
    let is_denied = result.as_ref().is_err_and(|failure| failure.fault == BucketFault::Denied);
    if !is_denied || name.kind == ObjectKind::Owner || store.get(ObjectName::owner(name.cluster), 0..1).await.is_err() {
        return result;
    }

    // The credentials may have been corrected in between.
    store.get(name, range).await.map_err(|failure| match failure.fault {
        BucketFault::Denied => Failure { fault: BucketFault::Unreadable, ..failure },
        _ => failure,
    })
}

impl Bucket for StoreBucket {
    fn put(&self, name: ObjectName, parts: Vec<Bytes>) -> BucketFuture<'_, ()> {
        Box::pin(self.upload(name, parts, IfTaken::Replace).map_ok(drop))
    }

    fn put_if_absent(&self, name: ObjectName, content: Bytes) -> BucketFuture<'_, bool> {
        self.upload(name, vec![content], IfTaken::Keep)
    }

    fn get(&self, name: ObjectName, range: Range<u64>) -> BucketFuture<'_, Bytes> {
        if range.is_empty() {
            return Box::pin(async { Ok(Bytes::new()) });
        }
        self.run(BucketRequest::Get, name, range.end - range.start, move |store| read(store, name, range.clone()))
    }

    fn copy(&self, from: ObjectName, to: ObjectName) -> BucketFuture<'_, ()> {
        self.run(BucketRequest::Copy, from, COPY_BYTES, move |store| async move { store.copy(from, to).await })
    }

    fn list(&self, folder: Folder, after: Option<String>) -> BucketFuture<'_, Page> {
        self.run(BucketRequest::List, folder, 0, move |store| {
            let after = after.clone();
            async move { store.list(folder, after).await }
        })
    }

    fn delete(&self, name: ObjectName) -> BucketFuture<'_, ()> {
        self.run(BucketRequest::Delete, name, 0, move |store| async move {
            store.delete(name).await.or_else(Failure::unless_missing)
        })
    }
}

impl fmt::Debug for StoreBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreBucket").finish_non_exhaustive()
    }
}

impl Drop for BucketThread {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::{Path, PathBuf};
    use std::time::SystemTime;

    use ouzel_protocol::{ClusterId, Offset, PartitionId};
    use ouzel_remote::{Listing, MemoryBucket, PAGE_OBJECT_COUNT_MAX, clusters, probe};

    use super::*;

    const CLUSTER: ClusterId = ClusterId(1);

    fn open(root: &Path) -> StoreBucket {
        StoreBucket::open(&BucketConfig::new(format!("file://{}", root.display()))).expect("it opens")
    }

    async fn claimed(root: &Path) -> StoreBucket {
        let bucket = open(root);
        assert_eq!(bucket.put_if_absent(ObjectName::owner(CLUSTER), Bytes::new()).await, Ok(true));
        bucket
    }

    fn chunk(partition: u64, base: u64) -> ObjectName {
        ObjectName::chunk(CLUSTER, PartitionId(partition), Offset(base), Offset(base + 1), 0)
    }

    #[tokio::test]
    async fn a_directory_passes_the_probe_as_the_bucket_in_memory_does_and_stays_empty() {
        let root = tempfile::tempdir().expect("a directory");
        probe(&MemoryBucket::default(), 7).await.expect("it passes");
        probe(&open(root.path()), 7).await.expect("it passes");
        assert_eq!(fs::read_dir(&root).expect("it stays").count(), 0);
    }

    #[tokio::test]
    async fn a_directory_is_listed_in_order_across_pages_without_foreign_files() {
        let root = tempfile::tempdir().expect("a directory");
        let page = PAGE_OBJECT_COUNT_MAX as u64;
        let of_one = (0..page + 5).map(|base| chunk(0, base));
        let names: Vec<_> = of_one.chain((page + 2..page + 9).map(|partition| chunk(partition, 0))).collect();
        for partition in 0..page + 9 {
            let folder = Folder::Partition(CLUSTER, PartitionId(partition));
            fs::create_dir_all(root.path().join(folder.to_string())).expect("created");
        }
        for key in names.iter().map(ToString::to_string).chain([format!("{}.bak", chunk(0, 3)), "notes".to_owned()]) {
            fs::write(root.path().join(key), []).expect("written");
        }

        let bucket = open(root.path());
        let mut listing = Listing::new(&bucket, Folder::Chunks(CLUSTER));
        for expected in names.into_iter().map(Some).chain([None]) {
            assert_eq!(listing.next().await.expect("a page").map(|object| object.name), expected);
        }
        assert_eq!(clusters(&bucket).await, Ok(vec![CLUSTER]));
        assert_eq!(bucket.list(Folder::Packs(CLUSTER), None).await, Ok(Page::default()));
    }

    #[tokio::test]
    async fn no_request_follows_a_link_in_the_place_of_any_directory_or_file() {
        let key = chunk(0, 0).to_string();
        let staging = format!("{CLUSTER}/.staging");
        let places = Path::new(&key).ancestors().filter(|place| !place.as_os_str().is_empty());
        for place in places.chain([Path::new(&staging)]) {
            let parent = tempfile::tempdir().expect("a directory");
            let (root, private) = (parent.path().join("bucket"), parent.path().join("private"));
            let bucket = claimed(&root).await;
            bucket.put(chunk(0, 0), vec!["secret".into()]).await.expect("stored");
            let old = fs::File::create(root.join(&staging).join("journal")).expect("created");
            old.set_modified(SystemTime::UNIX_EPOCH).expect("dated");

            fs::rename(root.join(place), &private).expect("moved");
            std::os::unix::fs::symlink(&private, root.join(place)).expect("linked");
            let before = files_below(&private);

            let is_readable = bucket.get(chunk(0, 0), 0..6).await.is_ok();
            let is_listed = bucket.list(Folder::Chunks(CLUSTER), None).await.is_ok_and(|page| page != Page::default());
            assert_eq!([is_readable, is_listed], [place == Path::new(&staging); 2], "{place:?}");
            let _ = bucket.put(chunk(0, 1), vec!["new".into()]).await;
            let _ = bucket.put(chunk(0, 0), vec!["replaced".into()]).await;
            let _ = bucket.delete(chunk(0, 0)).await;
            assert_eq!(files_below(&private), before, "{place:?}");
        }
    }

    /// Returns the paths and contents of a file, or of all files below a directory.
    fn files_below(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
        match fs::read_dir(path) {
            Ok(entries) => entries.flat_map(|entry| files_below(&entry.expect("an entry").path())).collect(),
            Err(_) => [(path.to_owned(), fs::read(path).expect("a file"))].into(),
        }
    }

    #[tokio::test]
    async fn a_directory_that_is_gone_is_unavailable_and_an_empty_mount_point_takes_no_upload() {
        let parent = tempfile::tempdir().expect("a directory");
        let root = parent.path().join("bucket");
        let bucket = claimed(&root).await;
        bucket.put(chunk(0, 0), vec!["a".into(), "bc".into()]).await.expect("stored");
        assert_eq!(bucket.get(chunk(0, 0), 0..2).await, Ok("ab".into()));

        fs::rename(&root, parent.path().join("away")).expect("renamed");
        let mut errors = vec![
            bucket.get(chunk(0, 0), 0..1).await.err(),
            bucket.list(Folder::Backups(CLUSTER), None).await.err(),
            bucket.delete(chunk(0, 0)).await.err(),
            bucket.put(chunk(0, 1), Vec::new()).await.err(),
        ];
        fs::create_dir(&root).expect("no request has created it");
        errors.push(bucket.put(chunk(0, 1), Vec::new()).await.err());
        for error in errors {
            assert_eq!(error.as_ref().map(|error| error.fault), Some(BucketFault::Unavailable), "{error:?}");
        }
    }

    #[tokio::test]
    async fn an_upload_removes_the_old_files_that_a_crash_has_left() {
        let root = tempfile::tempdir().expect("a directory");
        let bucket = claimed(root.path()).await;
        let paths = ["old", "new"].map(|name| root.path().join(format!("{CLUSTER}/.staging/{name}")));
        for (path, time) in paths.iter().zip([SystemTime::UNIX_EPOCH, SystemTime::now()]) {
            fs::File::create(path).and_then(|file| file.set_modified(time)).expect("created");
        }
        bucket.put(chunk(0, 0), Vec::new()).await.expect("stored");
        assert_eq!(paths.map(|path| path.exists()), [false, true]);
    }
}

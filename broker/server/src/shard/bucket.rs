//! A shard's access to the bucket. All requests go through [`ShardBucket`], which counts them, logs outages, and
//! rejects changes unless the node has permission to write. After a restore, it also finds chunks that are still stored
//! under an earlier cluster's id.

pub(crate) mod cache;
pub(crate) mod reads;
pub(crate) mod status;

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::ClusterId;
use ouzel_remote::{
    Bucket, BucketError, BucketFault, BucketFuture, BucketRequest, Folder, Lineage, ObjectKind, ObjectName, Page,
};
use ouzel_runtime::Shard;
use parking_lot::Mutex;

use crate::config::remote::RemoteConfig;
use crate::log_limit::LogLimit;
use crate::memory::connection_budget::ConnectionBudget;
use crate::shard::bucket::reads::RemoteReads;
use crate::shard::bucket::status::{BucketLedger, BucketStatus, WriteAccess};

/// Longest wait of a request for the first check of the permission.
const CHECK_WAIT_MAX: Duration = Duration::from_secs(3);
const CHECK_LOOK_PAUSE: Duration = Duration::from_millis(10);

/// The ledger of all shards of a node.
pub(crate) type SharedLedger = Arc<Mutex<BucketLedger>>;

/// A shard's connection to the bucket, with the caches and the memory that go with it.
pub(crate) struct ShardBucket {
    pub(crate) reads: RemoteReads,
    /// The memory of the chunks and packs that are being uploaded. Call `ShardState::memory_changed` after changing it.
    pub(crate) upload_bytes: Cell<usize>,
    /// The setting `remote.storage.read.only`.
    is_read_only: bool,
    shard: Shard,
    url: String,
    bucket: Rc<dyn Bucket>,
    cluster: ClusterId,
    predecessors: RefCell<Vec<ClusterId>>,
    ledger: SharedLedger,
    lines: LogLimit,
}

impl ShardBucket {
    /// Connects to the node's bucket. Returns `None` if none is configured.
    pub(crate) fn connect(
        shard: &Shard,
        config: &RemoteConfig,
        budget: &ConnectionBudget,
        ledger: SharedLedger,
        image: &MetadataImage,
    ) -> Option<Rc<Self>> {
        let source = config.bucket.as_ref()?;
        Some(Rc::new(Self {
            reads: RemoteReads::new(shard, budget),
            upload_bytes: Cell::new(0),
            is_read_only: config.is_read_only,
            shard: shard.clone(),
            url: source.url.clone(),
            bucket: source.connect(shard),
            cluster: image.cluster_id().expect("a start names the cluster before it serves"),
            predecessors: RefCell::new(image.predecessors().to_vec()),
            ledger,
            lines: LogLimit::default(),
        }))
    }

    /// Returns the memory that the caches and the running uploads hold.
    pub(crate) fn used_bytes(&self) -> usize {
        self.reads.used_bytes() + self.upload_bytes.get()
    }

    /// Returns whether the node is configured to only read the bucket.
    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Follows a new image.
    pub(crate) fn follow(&self, image: &MetadataImage) {
        self.predecessors.replace(image.predecessors().to_vec());
    }

    /// Returns whether the node may put, copy and delete objects.
    pub(crate) fn may_write(&self) -> bool {
        self.ledger.lock().access == WriteAccess::Granted
    }

    /// Waits a moment if a node that has just started does not know yet whether it may write.
    pub(crate) async fn until_checked(&self) {
        let deadline = self.shard.now() + CHECK_WAIT_MAX;
        while self.ledger.lock().access == WriteAccess::Unknown && self.shard.now() < deadline {
            self.shard.sleep(CHECK_LOOK_PAUSE).await;
        }
    }

    /// Sets the permission of the whole node, and logs a change.
    pub(crate) fn set_access(&self, access: WriteAccess) {
        if std::mem::replace(&mut self.ledger.lock().access, access) == access {
            return;
        }
        if let Some((reason, remedy)) = access.problem() {
            tracing::warn!(url = self.url, "this node is not writing to the bucket: {reason}; {remedy}");
        } else if access == WriteAccess::Granted {
            tracing::info!(url = self.url, "this node writes to the bucket");
        }
    }

    /// Returns the state of the bucket for the whole node.
    pub(crate) fn status(&self) -> BucketStatus {
        self.ledger.lock().status(self.url.clone())
    }

    /// Runs a request that changes the object `name`. Only the claim of the bucket needs no permission.
    async fn change<T>(
        &self,
        request: BucketRequest,
        name: ObjectName,
        bytes: usize,
        pending: BucketFuture<'_, T>,
    ) -> Result<T, BucketError> {
        assert_eq!(name.cluster, self.cluster, "a cluster writes and deletes only under its own id");
        if !self.may_write() && name.kind != ObjectKind::Owner {
            return Err(BucketError::new(request, name, BucketFault::ReadOnly));
        }
        self.count(request, bytes, pending.await)
    }

    fn count<T>(&self, request: BucketRequest, bytes: usize, result: Result<T, BucketError>) -> Result<T, BucketError> {
        let now_ms = self.shard.wall_ms();
        let failure = result.as_ref().err().filter(|error| !error.fault.is_of_object());
        let is_news = match failure {
            Some(error) => self.ledger.lock().failed(error.clone(), now_ms),
            None => self.ledger.lock().served(request, bytes as u64, now_ms),
        };
        if is_news && self.lines.admits(self.shard.now()) {
            match failure {
                Some(error) => {
                    tracing::warn!(
                        url = self.url, %error,
                        "requests to the bucket are failing: {}", error.fault.remedy()
                    )
                }
                None => tracing::info!(url = self.url, "the bucket is available again"),
            }
        }
        result
    }
}

impl Bucket for ShardBucket {
    fn put(&self, name: ObjectName, parts: Vec<Bytes>) -> BucketFuture<'_, ()> {
        let bytes = parts.iter().map(Bytes::len).sum();
        Box::pin(self.change(BucketRequest::Put, name, bytes, self.bucket.put(name, parts)))
    }

    fn put_if_absent(&self, name: ObjectName, content: Bytes) -> BucketFuture<'_, bool> {
        Box::pin(self.change(BucketRequest::Put, name, content.len(), self.bucket.put_if_absent(name, content)))
    }

    fn get(&self, name: ObjectName, range: Range<u64>) -> BucketFuture<'_, Bytes> {
        Box::pin(async move {
            let predecessors = self.predecessors.borrow().clone();
            let result = Lineage::new(&*self.bucket, &predecessors).get(name, range).await;
            self.count(BucketRequest::Get, result.as_ref().map_or(0, Bytes::len), result)
        })
    }

    fn copy(&self, from: ObjectName, to: ObjectName) -> BucketFuture<'_, ()> {
        Box::pin(self.change(BucketRequest::Copy, to, 0, self.bucket.copy(from, to)))
    }

    fn list(&self, folder: Folder, after: Option<String>) -> BucketFuture<'_, Page> {
        Box::pin(async move { self.count(BucketRequest::List, 0, self.bucket.list(folder, after).await) })
    }

    fn delete(&self, name: ObjectName) -> BucketFuture<'_, ()> {
        Box::pin(self.change(BucketRequest::Delete, name, 0, self.bucket.delete(name)))
    }

    fn predecessors(&self) -> Vec<ClusterId> {
        self.predecessors.borrow().clone()
    }
}

//! The requests to a bucket.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ouzel_protocol::ClusterId;

use crate::bucket_error::BucketError;
use crate::name::{Folder, ObjectName};

/// Largest number of objects in a [`Page`]. It is the limit of S3.
pub const PAGE_OBJECT_COUNT_MAX: usize = 1_000;
/// Largest number of requests that a process has in flight at its bucket. Further ones wait in line.
pub const REQUEST_COUNT_MAX: usize = 64;

/// A request that begins when it is first polled, on any executor.
pub type BucketFuture<'a, T> = LocalBoxFuture<'a, Result<T, BucketError>>;

/// A store of whole objects.
///
/// Every request ends within a limited time. A change that has succeeded is durable, and every later request sees it.
/// A change that has failed, or whose future was dropped, may still take effect, and also later.
pub trait Bucket {
    /// Stores the concatenation of `parts`, all or nothing. Replaces an object of that name.
    fn put(&self, name: ObjectName, parts: Vec<Bytes>) -> BucketFuture<'_, ()>;

    /// Stores an object unless the name is taken. Returns `false` if it is, which a lost attempt of the same call can
    /// cause too.
    fn put_if_absent(&self, name: ObjectName, content: Bytes) -> BucketFuture<'_, bool>;

    /// Reads exactly the bytes of `range`. The caller limits its length. An empty range needs no object.
    fn get(&self, name: ObjectName, range: Range<u64>) -> BucketFuture<'_, Bytes>;

    /// Copies an object within the store. Replaces an object with the name `to`.
    fn copy(&self, from: ObjectName, to: ObjectName) -> BucketFuture<'_, ()>;

    /// Returns the first objects of a folder whose keys are above `after`, in the order of the keys.
    fn list(&self, folder: Folder, after: Option<String>) -> BucketFuture<'_, Page>;

    /// Deletes an object. Succeeds if it does not exist.
    fn delete(&self, name: ObjectName) -> BucketFuture<'_, ()>;

    /// Returns the earlier clusters in whose folders [`Self::get`] looks for a missing chunk (rule K11). A listing only
    /// covers one cluster, so code that searches for a chunk has to list theirs too.
    fn predecessors(&self) -> Vec<ClusterId> {
        Vec::new()
    }
}

/// A part of a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The objects with a name of ours. There may be none, although more pages follow.
    pub objects: Vec<ListedObject>,
    /// The key after which the next page begins; `None` on the last page.
    pub next: Option<String>,
}

/// An object in a listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// Its name.
    pub name: ObjectName,
    /// Its size.
    pub bytes: u64,
    /// The time of its upload, by the clock of the store.
    pub modified_ms: i64,
}

impl Page {
    /// Fills a page from the key, the size and the time of each object, in the order of the keys.
    pub fn of(entries: impl IntoIterator<Item = (String, u64, i64)>) -> Self {
        let mut page = Self::default();
        for (count, (key, bytes, modified_ms)) in (1..=PAGE_OBJECT_COUNT_MAX).zip(entries) {
            page.objects.extend(ObjectName::parse(&key).map(|name| ListedObject { name, bytes, modified_ms }));
            page.next = (count == PAGE_OBJECT_COUNT_MAX).then_some(key);
        }
        page
    }
}

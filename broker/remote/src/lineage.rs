//! Finds the chunks that a recovered cluster has not taken over yet (rule K11).

use std::ops::Range;

use bytes::Bytes;
use ouzel_protocol::ClusterId;

use crate::bucket::{Bucket, BucketFuture, Page};
use crate::bucket_error::{BucketError, BucketFault};
use crate::name::{Folder, ObjectKind, ObjectName};

/// A bucket that looks for a missing chunk under the ids of earlier clusters. It changes nothing under those ids.
#[derive(Clone, Copy)]
pub struct Lineage<'a> {
    bucket: &'a dyn Bucket,
    predecessors: &'a [ClusterId],
}

impl<'a> Lineage<'a> {
    /// Wraps a bucket. The predecessors are tried in their order.
    pub fn new(bucket: &'a dyn Bucket, predecessors: &'a [ClusterId]) -> Self {
        Self { bucket, predecessors }
    }

    /// Repeats a request for `name` under each predecessor while the chunk is missing.
    async fn find<T>(
        self,
        name: ObjectName,
        request: impl Fn(ObjectName) -> BucketFuture<'a, T>,
    ) -> Result<T, BucketError> {
        let mut result = request(name).await;
        for &cluster in self.predecessors {
            match (&result, name.kind) {
                (Err(BucketError { fault: BucketFault::Missing, .. }), ObjectKind::Chunk { .. }) => {
                    result = request(ObjectName { cluster, ..name }).await;
                }
                _ => break,
            }
        }
        result
    }
}

impl Bucket for Lineage<'_> {
    fn get(&self, name: ObjectName, range: Range<u64>) -> BucketFuture<'_, Bytes> {
        Box::pin(self.find(name, move |name| self.bucket.get(name, range.clone())))
    }

    fn copy(&self, from: ObjectName, to: ObjectName) -> BucketFuture<'_, ()> {
        Box::pin(self.find(from, move |from| self.bucket.copy(from, to)))
    }

    fn put(&self, name: ObjectName, parts: Vec<Bytes>) -> BucketFuture<'_, ()> {
        self.bucket.put(name, parts)
    }

    fn put_if_absent(&self, name: ObjectName, content: Bytes) -> BucketFuture<'_, bool> {
        self.bucket.put_if_absent(name, content)
    }

    fn list(&self, folder: Folder, after: Option<String>) -> BucketFuture<'_, Page> {
        self.bucket.list(folder, after)
    }

    fn delete(&self, name: ObjectName) -> BucketFuture<'_, ()> {
        self.bucket.delete(name)
    }

    fn predecessors(&self) -> Vec<ClusterId> {
        self.predecessors.to_vec()
    }
}

//! The requests that each kind of store handles, on tokio. They mean the same as those of [`ouzel_remote::Bucket`].

use std::fmt;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use ouzel_remote::{BucketFault, Folder, ObjectName, Page};

#[async_trait]
pub(crate) trait Store: Send + Sync {
    /// Returns whether it has stored the object.
    async fn put(&self, name: ObjectName, parts: Vec<Bytes>, if_taken: IfTaken) -> Result<bool, Failure>;
    async fn get(&self, name: ObjectName, range: Range<u64>) -> Result<Bytes, Failure>;
    async fn copy(&self, from: ObjectName, to: ObjectName) -> Result<(), Failure>;
    async fn list(&self, folder: Folder, after: Option<String>) -> Result<Page, Failure>;
    async fn delete(&self, name: ObjectName) -> Result<(), Failure>;
}

/// The fate of an object that has the name of a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfTaken {
    Replace,
    Keep,
}

/// An error that does not name its request yet.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) fault: BucketFault,
    pub(crate) detail: String,
    /// Set if the store itself responded that it cannot serve the request right now.
    pub(crate) is_server_error: bool,
}

impl Failure {
    pub(crate) fn new(fault: BucketFault, detail: impl fmt::Display) -> Self {
        Self { fault, detail: detail.to_string(), is_server_error: false }
    }

    /// Fails if an object of this size ends before a range does.
    pub(crate) fn unless_within(range: &Range<u64>, bytes: u64) -> Result<(), Self> {
        if range.end > bytes {
            return Err(Self::new(BucketFault::Short, format!("expected at least {} bytes, got {bytes}", range.end)));
        }
        Ok(())
    }

    /// Takes a missing object for a success.
    pub(crate) fn unless_missing(self) -> Result<(), Self> {
        if self.fault == BucketFault::Missing { Ok(()) } else { Err(self) }
    }
}

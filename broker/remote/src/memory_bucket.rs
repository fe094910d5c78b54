//! A bucket in memory, for tests and the simulator.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::bucket::{Bucket, BucketFuture, Page};
use crate::bucket_error::{BucketError, BucketFault, BucketRequest};
use crate::name::{Folder, ObjectName};

/// A bucket whose requests end in their first poll. Clones share the objects.
#[derive(Clone, Debug, Default)]
pub struct MemoryBucket(Arc<Mutex<Objects>>);

#[derive(Debug, Default)]
struct Objects {
    by_key: BTreeMap<String, Object>,
    now_ms: i64,
}

#[derive(Debug)]
struct Object {
    content: Bytes,
    modified_ms: i64,
}

impl MemoryBucket {
    /// Sets the time that new objects get.
    pub fn set_time(&self, now_ms: i64) {
        self.0.lock().now_ms = now_ms;
    }

    /// Returns the names of all objects.
    pub fn names(&self) -> Vec<ObjectName> {
        self.0.lock().by_key.keys().filter_map(|key| ObjectName::parse(key)).collect()
    }

    /// Returns a whole object.
    pub fn object(&self, name: ObjectName) -> Option<Bytes> {
        self.0.lock().by_key.get(&name.to_string()).map(|object| object.content.clone())
    }

    /// Stores or replaces an object.
    pub fn insert(&self, name: ObjectName, content: Bytes) {
        self.0.lock().insert(name, content);
    }

    /// Removes an object, and returns it.
    pub fn remove(&self, name: ObjectName) -> Option<Bytes> {
        self.0.lock().by_key.remove(&name.to_string()).map(|object| object.content)
    }

    fn existing(&self, request: BucketRequest, name: ObjectName) -> Result<Bytes, BucketError> {
        self.object(name).ok_or_else(|| BucketError::new(request, name, BucketFault::Missing))
    }
}

impl Objects {
    fn insert(&mut self, name: ObjectName, content: Bytes) {
        self.by_key.insert(name.to_string(), Object { content, modified_ms: self.now_ms });
    }
}

impl Bucket for MemoryBucket {
    fn put(&self, name: ObjectName, parts: Vec<Bytes>) -> BucketFuture<'_, ()> {
        Box::pin(async move {
            self.insert(name, parts.concat().into());
            Ok(())
        })
    }

    fn put_if_absent(&self, name: ObjectName, content: Bytes) -> BucketFuture<'_, bool> {
        Box::pin(async move {
            let mut objects = self.0.lock();
            let is_absent = !objects.by_key.contains_key(&name.to_string());
            if is_absent {
                objects.insert(name, content);
            }
            Ok(is_absent)
        })
    }

    fn get(&self, name: ObjectName, range: Range<u64>) -> BucketFuture<'_, Bytes> {
        Box::pin(async move {
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            let content = self.existing(BucketRequest::Get, name)?;
            if range.end > content.len() as u64 {
                return Err(BucketError::new(BucketRequest::Get, name, BucketFault::Short));
            }
            Ok(content.slice(range.start as usize..range.end as usize))
        })
    }

    fn copy(&self, from: ObjectName, to: ObjectName) -> BucketFuture<'_, ()> {
        Box::pin(async move { self.existing(BucketRequest::Copy, from).map(|content| self.insert(to, content)) })
    }

    fn list(&self, folder: Folder, after: Option<String>) -> BucketFuture<'_, Page> {
        Box::pin(async move {
            let prefix = folder.to_string();
            let start = Bound::Excluded(after.unwrap_or_default().max(prefix.clone()));
            let objects = self.0.lock();
            let within =
                objects.by_key.range((start, Bound::Unbounded)).take_while(|(key, _)| key.starts_with(&prefix));
            Ok(Page::of(within.map(|(key, object)| (key.clone(), object.content.len() as u64, object.modified_ms))))
        })
    }

    fn delete(&self, name: ObjectName) -> BucketFuture<'_, ()> {
        Box::pin(async move {
            self.remove(name);
            Ok(())
        })
    }
}

//! The node settings that select the bucket for tiered storage and backups.

use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use ouzel_remote::Bucket;
use ouzel_runtime::Shard;

/// The bucket of a node. The default has no bucket.
#[derive(Clone, Debug, Default)]
pub struct RemoteConfig {
    /// The open bucket. The caller opens it by the next fields, because the broker links no HTTP client.
    pub bucket: Option<BucketSource>,
    /// The bucket and the prefix of the objects (`remote.storage.url`).
    pub url: Option<String>,
    /// The server of a store other than Amazon's (`remote.storage.endpoint`).
    pub endpoint: Option<String>,
    /// The region of the bucket (`remote.storage.region`).
    pub region: Option<String>,
    /// The file with the access key (`remote.storage.credentials.file`).
    pub credentials_file: Option<PathBuf>,
    /// The HTTP proxy (`remote.storage.proxy`).
    pub proxy: Option<String>,
    /// The key with which S3 encrypts new objects (`remote.storage.kms.key.id`).
    pub kms_key_id: Option<String>,
    /// Whether the node changes nothing in the bucket (`remote.storage.read.only`).
    pub is_read_only: bool,
}

/// A bucket that each shard can connect to.
#[derive(Clone)]
pub struct BucketSource {
    pub(crate) url: String,
    connect: Arc<Connect>,
}

type Connect = dyn Fn(&Shard) -> Rc<dyn Bucket> + Send + Sync;

impl BucketSource {
    /// Creates a source that calls `connect` once on each shard. The URL is only displayed.
    pub fn new(url: impl Into<String>, connect: impl Fn(&Shard) -> Rc<dyn Bucket> + Send + Sync + 'static) -> Self {
        Self { url: url.into(), connect: Arc::new(connect) }
    }

    /// Creates a source that gives each shard a clone of `bucket`.
    pub fn shared(url: impl Into<String>, bucket: impl Bucket + Clone + Send + Sync + 'static) -> Self {
        Self::new(url, move |_| Rc::new(bucket.clone()))
    }

    pub(crate) fn connect(&self, shard: &Shard) -> Rc<dyn Bucket> {
        (self.connect)(shard)
    }
}

impl fmt::Debug for BucketSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BucketSource").field(&self.url).finish()
    }
}

//! Tries each kind of request on a bucket, and checks the promises of [`Bucket`].

use bytes::Bytes;

use crate::bucket::Bucket;
use crate::bucket_error::{BucketError, BucketFault};
use crate::name::{Folder, ObjectName};

const CONTENT: Bytes = Bytes::from_static(b"a probe of ouzel doctor; it can be deleted");

/// The reason why a bucket does not pass the probe.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum ProbeError {
    #[error(transparent)]
    Failed(#[from] BucketError),
    #[error("the store does not {0}")]
    Unfit(&'static str),
}

/// Writes, reads, copies, lists and deletes two small objects outside of all clusters. `id` is random.
pub async fn probe(bucket: &dyn Bucket, id: u128) -> Result<(), ProbeError> {
    let original = ObjectName::probe(id & !1);
    let copy = ObjectName::probe(id | 1);
    bucket.put_if_absent(original, CONTENT).await?;

    let used = use_objects(bucket, original, copy).await;
    let deleted = bucket.delete(original).await.and(bucket.delete(copy).await);
    used?;
    deleted?;

    bucket.delete(copy).await?;
    require(fails(bucket.get(copy, 0..1).await, BucketFault::Missing)?, "report a deleted object as missing")?;
    require(fails(bucket.copy(copy, original).await, BucketFault::Missing)?, "reject copying a missing object")
}

async fn use_objects(bucket: &dyn Bucket, original: ObjectName, copy: ObjectName) -> Result<(), ProbeError> {
    let bytes = CONTENT.len() as u64;
    require(!bucket.put_if_absent(original, CONTENT).await?, "respect If-None-Match in a PUT")?;

    bucket.copy(original, copy).await?;
    require(bucket.get(copy, 2..bytes).await? == CONTENT.slice(2..), "return the bytes that were written")?;
    for start in [0, bytes + 1] {
        require(fails(bucket.get(copy, start..bytes + 2).await, BucketFault::Short)?, "report the end of an object")?;
    }

    let page = bucket.list(Folder::Cluster(copy.cluster), Some(original.to_string())).await?;
    let first = page.objects.first().map(|object| (object.name, object.bytes));
    require(first == Some((copy, bytes)), "list new objects immediately and in order")
}

/// Returns whether a request has failed with this fault. Any other fault is an error.
fn fails<T>(result: Result<T, BucketError>, fault: BucketFault) -> Result<bool, BucketError> {
    match result {
        Err(error) if error.fault != fault => Err(error),
        _ => Ok(result.is_err()),
    }
}

fn require(holds: bool, promise: &'static str) -> Result<(), ProbeError> {
    if holds { Ok(()) } else { Err(ProbeError::Unfit(promise)) }
}

//! Tries the bucket with each kind of request, and deletes its probes again. A broker starts while its bucket fails, so
//! only wrong settings block.

use std::hash::{BuildHasher, RandomState};
use std::time::Instant;

use ouzel_broker::RemoteConfig;
use ouzel_bucket::Location;
use ouzel_remote::{Bucket, Folder, ProbeError, probe};
use ouzel_runtime::block_on_thread;

use super::finding::Finding;

const CHECK: &str = "bucket";

/// Returns no finding for a broker without a bucket.
pub(super) fn look(remote: &RemoteConfig) -> Option<Finding> {
    let config = crate::bucket::of_broker(remote)?;
    let url = &config.url;
    if let Ok(Location::Directory(path)) = config.location()
        && matches!(path.try_exists(), Ok(false))
    {
        let seen = format!(
            "{} does not exist, and the broker only creates it the first time it starts with a bucket",
            path.display()
        );
        return Some(Finding::warning(
            CHECK,
            seen,
            "mount the directory on all nodes, or create it for the broker's user",
        ));
    }
    let bucket = match crate::bucket::open(&config) {
        Ok(bucket) => bucket,
        Err(error) => {
            return Some(Finding::blocking(CHECK, format!("{error:#}"), "check the bucket's credentials"));
        }
    };

    let began = Instant::now();
    Some(match block_on_thread(try_requests(&bucket, remote.is_read_only)) {
        Ok(done) => Finding::good(CHECK, format!("{url}: {done} in {} ms", began.elapsed().as_millis())),
        Err(ProbeError::Failed(error)) => Finding::failing(CHECK, format!("{url}: {error}"), error.fault.remedy()),
        Err(error) => {
            Finding::failing(CHECK, format!("{url}: {error}"), "upgrade the object store, or use a different one")
        }
    })
}

async fn try_requests(bucket: &dyn Bucket, is_read_only: bool) -> Result<&'static str, ProbeError> {
    if is_read_only {
        bucket.list(Folder::Root, None).await?;
        return Ok("listed the objects");
    }
    probe(bucket, RandomState::new().hash_one(CHECK).into()).await?;
    Ok("wrote, read, copied, listed and deleted a test object")
}

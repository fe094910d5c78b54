//! Finds the bucket of a command: by its flags, or else by asking the running cluster.

use anyhow::{Context, Result, anyhow};
use ouzel_admin_api as api;
use ouzel_bucket::StoreBucket;
use ouzel_protocol::ClusterId;
use ouzel_remote::BucketError;

use super::args::SourceArgs;
use crate::bucket::BucketArgs;
use crate::connect::parse;

/// An open bucket, and the cluster whose backups count.
pub(super) struct Source {
    pub(super) url: String,
    pub(super) bucket: StoreBucket,
    pub(super) cluster: Option<ClusterId>,
}

impl Source {
    pub(super) async fn open(args: &SourceArgs) -> Result<Self> {
        if let Some(url) = args.from.clone() {
            return Ok(Self { bucket: args.bucket.open(&url)?, url, cluster: args.cluster });
        }

        let body = args.port.http().await?.get("/api/v1/bucket").await;
        let api::Bucket { url, endpoint, region, cluster_id, .. } =
            parse(&body.context("cannot get the bucket from a running cluster (use --from to specify it)")?)?;
        let given = args.bucket.clone();
        let flags = BucketArgs { endpoint: given.endpoint.or(endpoint), region: given.region.or(region), ..given };
        let cluster = args.cluster.or(cluster_id.as_deref().and_then(ClusterId::parse));
        Ok(Self { bucket: flags.open(&url)?, url, cluster })
    }

    /// Adds the remedy to the failure of a request.
    pub(super) fn failure(&self, error: &BucketError) -> anyhow::Error {
        anyhow!(
            "{}: {error}; this command reads the bucket directly, so check --from, --endpoint and --credentials-file",
            self.url
        )
    }
}

//! Opens a bucket, by the flags of a command or by the settings of a broker.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use ouzel_broker::RemoteConfig;
use ouzel_bucket::{BucketConfig, StoreBucket};

use crate::shell::shell_word;
use crate::urls;

/// The flags that complete the URL of a bucket.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct BucketArgs {
    /// Object storage endpoint, if it is not the cloud's own; it is never taken from the cluster
    #[arg(long, value_name = "URL", env = "OUZEL_REMOTE_STORAGE_ENDPOINT", hide_env_values = true)]
    pub(crate) endpoint: Option<String>,
    /// Bucket region
    #[arg(long, value_name = "NAME", env = "OUZEL_REMOTE_STORAGE_REGION")]
    pub(crate) region: Option<String>,
    /// File containing the bucket's credentials [default: the cloud's usual variables and files]
    #[arg(long, value_name = "FILE", env = "OUZEL_REMOTE_STORAGE_CREDENTIALS_FILE")]
    pub(crate) credentials_file: Option<PathBuf>,
    /// HTTP proxy for the bucket [default: HTTPS_PROXY]
    #[arg(long, value_name = "URL", env = "OUZEL_REMOTE_STORAGE_PROXY", hide_env_values = true)]
    pub(crate) proxy: Option<String>,
}

impl BucketArgs {
    /// Opens the bucket with this URL. Sends no request.
    pub(crate) fn open(&self, url: &str) -> Result<StoreBucket> {
        let Self { endpoint, region, credentials_file, proxy } = self.clone();
        open(&BucketConfig { url: url.to_owned(), endpoint, region, credentials_file, proxy, kms_key_id: None })
    }

    /// Returns the flags that give a broker the same bucket.
    pub(crate) fn serve_flags(&self, url: &str) -> impl Iterator<Item = String> {
        let settings = [
            ("remote.storage.url", Some(url.to_owned())),
            ("remote.storage.endpoint", self.endpoint.clone()),
            ("remote.storage.region", self.region.clone()),
            ("remote.storage.credentials.file", self.credentials_file.as_ref().map(|path| path.display().to_string())),
            ("remote.storage.proxy", self.proxy.clone()),
        ];
        settings.into_iter().filter_map(|(key, text)| Some(format!("--set {key}={}", shell_word(&text?))))
    }
}

/// Returns the way to the bucket of a broker, if it has one.
pub(crate) fn of_broker(remote: &RemoteConfig) -> Option<BucketConfig> {
    let RemoteConfig { url, endpoint, region, credentials_file, proxy, kms_key_id, .. } = remote.clone();
    Some(BucketConfig { url: url?, endpoint, region, credentials_file, proxy, kms_key_id })
}

/// Opens a bucket. Sends no request.
pub(crate) fn open(config: &BucketConfig) -> Result<StoreBucket> {
    StoreBucket::open(config).with_context(|| format!("cannot open the bucket {}", urls::hide_in_value(&config.url)))
}

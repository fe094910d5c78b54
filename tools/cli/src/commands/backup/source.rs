//! Finds the bucket of a command, by its flags or by asking the running cluster, and chooses a backup in it.

use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use ouzel_admin_api as api;
use ouzel_bucket::StoreBucket;
use ouzel_protocol::ClusterId;
use ouzel_remote::{Backup, BackupLabel, BackupSelector, BucketError, CatalogError, ListedBackup, select_backups};
use serde_json::{Value, json};

use super::args::{RestoreOptions, SourceArgs};
use crate::bucket::BucketArgs;
use crate::connect::parse;
use crate::progress::Progress;
use crate::units::rfc_3339;

/// An open bucket, and the cluster whose backups count.
pub(crate) struct Source {
    pub(super) url: String,
    pub(super) flags: BucketArgs,
    pub(super) bucket: StoreBucket,
    pub(super) cluster: Option<ClusterId>,
}

/// The backup that a restore uses.
pub(super) struct Chosen {
    pub(super) listed: ListedBackup,
    pub(super) backup: Backup,
    /// A warning for each newer backup that could not be read.
    pub(super) skipped: Vec<String>,
}

impl Source {
    pub(crate) fn at(url: &str, flags: BucketArgs, cluster: Option<ClusterId>) -> Result<Self> {
        Ok(Self { url: url.to_owned(), bucket: flags.open(url)?, flags, cluster })
    }

    pub(super) async fn open(args: &SourceArgs) -> Result<Self> {
        if let Some(url) = &args.from {
            return Self::at(url, args.bucket.clone(), args.cluster);
        }

        let body = args.port.http().await?.get("/api/v1/bucket").await;
        let api::Bucket { url, endpoint, region, cluster_id, .. } =
            parse(&body.context("cannot get the bucket from a running cluster (use --from to specify it)")?)?;
        let given = args.bucket.clone();
        let flags = BucketArgs { endpoint: given.endpoint.or(endpoint), region: given.region.or(region), ..given };
        Self::at(&url, flags, args.cluster.or(cluster_id.as_deref().and_then(ClusterId::parse)))
    }

    /// Makes the requests of a restore outlast an outage, and report it.
    pub(crate) fn retrying(self, options: &RestoreOptions, json: bool) -> Self {
        let progress = Mutex::new(Progress::new(json));
        let notify = move |error: &BucketError| {
            if let Ok(mut progress) = progress.lock() {
                progress.show(format!("{error}; retrying"));
            }
        };
        Self { bucket: self.bucket.retrying(Duration::from_millis(options.retry_for), notify), ..self }
    }

    /// Returns the selected backup, followed by the older ones that could replace it.
    pub(super) async fn select(&self, selector: Option<BackupSelector>) -> Result<Vec<ListedBackup>> {
        match select_backups(&self.bucket, self.cluster, selector.unwrap_or_default()).await {
            Err(CatalogError::Bucket(error)) => Err(self.failure(&error)),
            selected => Ok(selected?),
        }
    }

    /// Returns the first backup that is intact and wanted, or `None` if there are only unwanted ones.
    pub(super) async fn choose(
        &self,
        selector: Option<BackupSelector>,
        is_wanted: impl Fn(&Backup) -> bool,
    ) -> Result<Option<Chosen>> {
        let candidates = self.select(selector).await?;
        let mut damage = Vec::new();
        for &listed in &candidates {
            match listed.read(&self.bucket).await {
                Ok(backup) if is_wanted(&backup) => {
                    let describe = |(label, error)| format!("skipped {}: {error}", name_of(label));
                    return Ok(Some(Chosen { listed, backup, skipped: damage.into_iter().map(describe).collect() }));
                }
                Ok(_) => {}
                Err(error) if error.is_damage() => damage.push((listed.label, error)),
                Err(error) => return Err(error.into()),
            }
        }
        if damage.len() == candidates.len() { Err(damage.swap_remove(0).1.into()) } else { Ok(None) }
    }

    /// Adds the remedy to the failure of a request.
    pub(super) fn failure(&self, error: &BucketError) -> anyhow::Error {
        anyhow!(
            "{}: {error}; this command reads the bucket directly, so check --from, --endpoint and --credentials-file",
            self.url
        )
    }
}

/// Returns the name of a backup in a sentence.
pub(super) fn name_of(label: BackupLabel) -> String {
    format!("backup {} ({})", label.number, rfc_3339(label.time_ms))
}

/// Returns the fields that identify a backup in JSON, together with `more`.
pub(super) fn identity_json(listed: &ListedBackup, mut more: Value) -> Value {
    let BackupLabel { number, time_ms, expires_ms } = listed.label;
    more["cluster_id"] = json!(listed.cluster.to_string());
    more["number"] = json!(number);
    more["time"] = json!(rfc_3339(time_ms));
    more["time_ms"] = json!(time_ms);
    more["expires_ms"] = json!(expires_ms);
    more
}

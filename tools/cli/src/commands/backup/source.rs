//! Finds the bucket of a command, by its flags or by asking the running cluster, and chooses a backup in it.

use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use ouzel_admin_api as api;
use ouzel_bucket::StoreBucket;
use ouzel_protocol::ClusterId;
use ouzel_remote::{
    Backup, BackupLabel, BackupSelector, BucketError, CatalogError, ListedBackup, list_backups, select_backups,
};
use serde_json::{Value, json};

use super::args::{RestoreOptions, SourceArgs};
use crate::bucket::BucketArgs;
use crate::connect::parse;
use crate::progress::Progress;
use crate::shell::shell_word;
use crate::units::rfc_3339;

/// An open bucket, and the cluster whose backups count.
pub(crate) struct Source {
    pub(super) url: String,
    pub(super) flags: BucketArgs,
    pub(super) bucket: StoreBucket,
    pub(super) cluster: Option<ClusterId>,
    /// Whether a node has told us the URL, rather than the user.
    is_named_by_node: bool,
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
        Ok(Self { url: url.to_owned(), bucket: flags.open(url)?, flags, cluster, is_named_by_node: false })
    }

    pub(super) async fn open(args: &SourceArgs) -> Result<Self> {
        if let Some(url) = &args.from {
            return Self::at(url, args.bucket.clone(), args.cluster);
        }

        const NO_BUCKET: &str = "cannot get the bucket from a running cluster (use --from to specify it)";
        let body = args.port.http().await.context(NO_BUCKET)?.get("/api/v1/bucket").await;
        let api::Bucket { url, endpoint, region, cluster_id, .. } = parse(&body.context(NO_BUCKET)?)?;

        // Our requests to the bucket carry the user's cloud credentials, so only the user decides which host gets them.
        let given = args.bucket.clone();
        if let (Some(endpoint), None) = (endpoint, &given.endpoint) {
            bail!(
                "the cluster keeps {url} at a custom endpoint, which would get your cloud credentials; if you trust \
                 it, add --endpoint {} or set OUZEL_REMOTE_STORAGE_ENDPOINT",
                shell_word(&endpoint)
            );
        }
        // A region becomes part of the host name, so it must not add any labels to that.
        let region = given.region.clone().or(region.filter(|region| !region.contains('.')));

        let flags = BucketArgs { region, ..given };
        let cluster = args.cluster.or(cluster_id.as_deref().and_then(ClusterId::parse));
        Ok(Self { is_named_by_node: true, ..Self::at(&url, flags, cluster)? })
    }

    /// Fails if only a node has named this cloud bucket. The user's credentials may open the buckets of other clusters
    /// too, and one node must not get us to delete their backups, or to send it their records.
    pub(super) fn check_chosen_by_user(&self) -> Result<()> {
        let url = &self.url;
        ensure!(
            !self.is_named_by_node || url.starts_with("file://"),
            "the cluster says that its bucket is {url}; to use your cloud credentials on that one, add --from {}",
            shell_word(url)
        );
        Ok(())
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
            Err(CatalogError::NoBackup) => Err(anyhow!(self.no_backups().await)),
            selected => Ok(selected?),
        }
    }

    /// Returns the first backup that is intact and wanted, or `None` if all of them are intact and unwanted.
    pub(super) async fn choose(
        &self,
        selector: Option<BackupSelector>,
        is_wanted: impl Fn(&Backup) -> bool,
    ) -> Result<Option<Chosen>> {
        let candidates = self.select(selector).await?;
        let mut damage = Vec::new();
        for listed in candidates {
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
        match damage.first() {
            Some((label, error)) => {
                bail!("cannot use {}: {error}; `ouzel backup list` shows the others", name_of(*label))
            }
            None => Ok(None),
        }
    }

    /// Says that there are no backups, and where they may be instead.
    pub(super) async fn no_backups(&self) -> String {
        let Self { url, .. } = self;
        let Some(cluster) = self.cluster else {
            return format!(
                "no backups found in {url}; the URL must be the cluster's remote.storage.url, with its prefix"
            );
        };
        let advice = self.other_clusters().await.unwrap_or_else(|| "`ouzel backup create` makes one".to_owned());
        format!("no backups of cluster {cluster} found in {url}; {advice}")
    }

    /// Points to the backups of other clusters, if there are any. After a restore, those are all the earlier backups.
    pub(super) async fn other_clusters(&self) -> Option<String> {
        let own = self.cluster?;
        let backups = list_backups(&self.bucket, None).await.ok()?;
        let other = backups.iter().filter(|backup| backup.cluster != own).max_by_key(|backup| backup.label.time_ms)?;
        Some(format!("to use the backups of another cluster in the bucket, add --cluster={}", other.cluster))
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

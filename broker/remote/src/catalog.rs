//! Lists the backups in a bucket, chooses one, and downloads it.

use std::collections::BTreeMap;

use bytes::Bytes;
use ouzel_protocol::ClusterId;

use crate::backup::{BACKUP_BYTES_MAX, Backup, BackupError, BackupHeader};
use crate::bucket::{Bucket, ListedObject};
use crate::bucket_error::BucketError;
use crate::listing::{Listing, clusters};
use crate::name::{Folder, ObjectKind, ObjectName};

/// A backup, as far as a listing describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedBackup {
    /// The time of its cut, in milliseconds since 1970.
    pub time_ms: i64,
    /// The cluster that has made it.
    pub cluster: ClusterId,
    /// The name of its object.
    pub name: ObjectName,
    /// The size of its object.
    pub bytes: u64,
}

/// The conditions for a backup. The newest one that meets them is chosen.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackupChoice {
    /// Its cluster. May be `None` if only one cluster has backups in the bucket.
    pub cluster: Option<ClusterId>,
    /// The latest time of its cut.
    pub time_ms_max: Option<i64>,
}

/// The reason why no backup was chosen or read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum CatalogError {
    #[error("{}; {}", .0, .0.fault.remedy())]
    Bucket(BucketError),
    #[error("no backup was found; the URL must be the cluster's remote.storage.url, including its prefix")]
    NoBackup,
    #[error("every backup is newer than that time; `ouzel backup list` shows their times")]
    NoneSoOld,
    #[error(
        "found backups from several clusters ({}); see `ouzel backup list`, and choose one with --cluster",
        Vec::from_iter(.0.iter().map(ToString::to_string)).join(", ")
    )]
    SeveralClusters(Vec<ClusterId>),
    #[error("{object}: {error}")]
    Unreadable { object: String, error: BackupError },
}

/// Returns the backups of one cluster or of all, the oldest first.
pub async fn list_backups(bucket: &dyn Bucket, cluster: Option<ClusterId>) -> Result<Vec<ListedBackup>, BucketError> {
    let wanted = match cluster {
        Some(cluster) => vec![cluster],
        None => clusters(bucket).await?,
    };

    let mut backups = Vec::new();
    for cluster in wanted {
        let mut listing = Listing::new(bucket, Folder::Backups(cluster));
        while let Some(ListedObject { name, bytes, .. }) = listing.next().await? {
            if let ObjectKind::Backup { time_ms, .. } = name.kind {
                backups.push(ListedBackup { time_ms, cluster, name, bytes });
            }
        }
    }
    backups.sort_unstable();
    Ok(backups)
}

/// Chooses a backup. Never guesses the cluster: the newest backup may be that of an empty cluster, which a node with a
/// new disk has founded.
pub async fn choose_backup(bucket: &dyn Bucket, choice: BackupChoice) -> Result<ListedBackup, CatalogError> {
    let mut newest = BTreeMap::new();
    for backup in list_backups(bucket, choice.cluster).await? {
        let of_cluster = newest.entry(backup.cluster).or_insert(None);
        if choice.time_ms_max.is_none_or(|max| backup.time_ms <= max) {
            *of_cluster = Some(backup);
        }
    }

    if newest.len() > 1 {
        return Err(CatalogError::SeveralClusters(newest.into_keys().collect()));
    }
    newest.into_values().next().ok_or(CatalogError::NoBackup)?.ok_or(CatalogError::NoneSoOld)
}

impl ListedBackup {
    /// Downloads and decodes the backup.
    pub async fn read(self, bucket: &dyn Bucket) -> Result<Backup, CatalogError> {
        self.decode(&self.download(bucket).await?)
    }

    /// Downloads and decodes only the header.
    pub async fn header(self, bucket: &dyn Bucket) -> Result<Result<BackupHeader, BackupError>, BucketError> {
        Ok(BackupHeader::decode(&bucket.get(self.name, 0..self.bytes.min(BackupHeader::BYTES as u64)).await?))
    }

    /// Returns the bytes of the object.
    pub async fn download(self, bucket: &dyn Bucket) -> Result<Bytes, CatalogError> {
        if self.bytes > BACKUP_BYTES_MAX as u64 {
            return Err(self.unreadable(BackupError::Damaged("it is too large")));
        }
        Ok(bucket.get(self.name, 0..self.bytes).await?)
    }

    /// Decodes the bytes of the object. That is too long for one turn of a shard.
    pub fn decode(self, bytes: &[u8]) -> Result<Backup, CatalogError> {
        let backup = Backup::decode(bytes).map_err(|error| self.unreadable(error))?;
        if (backup.header.cluster, backup.header.time_ms) != (self.cluster, self.time_ms) {
            return Err(self.unreadable(BackupError::Damaged("its contents belong to a different backup")));
        }
        Ok(backup)
    }

    fn unreadable(self, error: BackupError) -> CatalogError {
        CatalogError::Unreadable { object: self.name.to_string(), error }
    }
}

impl From<BucketError> for CatalogError {
    fn from(error: BucketError) -> Self {
        Self::Bucket(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample_cluster::{SampleCluster, ready};

    #[test]
    fn the_newest_backup_up_to_a_time_is_chosen_and_the_cluster_is_never_guessed() {
        let old = SampleCluster::new();
        let choose = |cluster, time_ms_max| {
            ready(choose_backup(&old.bucket, BackupChoice { cluster, time_ms_max })).map(|backup| backup.name)
        };
        assert!(matches!(choose(None, None), Err(CatalogError::NoBackup)));

        let [first, second] = [10, 20].map(|time_ms| old.back_up(time_ms, &[]));
        assert_eq!([Some(10), Some(19), None].map(|max| choose(None, max).unwrap()), [first, first, second]);
        assert!(matches!(choose(None, Some(9)), Err(CatalogError::NoneSoOld)));

        old.restored(2).back_up(30, &[]);
        assert!(matches!(choose(None, Some(20)), Err(CatalogError::SeveralClusters(_))));
        assert_eq!(choose(Some(old.id()), None).unwrap(), second);
    }
}

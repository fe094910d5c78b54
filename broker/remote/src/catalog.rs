//! Lists the backups in a bucket, chooses one, and downloads it.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ouzel_broker_core::MetadataError;
use ouzel_protocol::ClusterId;

use crate::backup::{BACKUP_BYTES_MAX, Backup, BackupError, BackupHeader};
use crate::bucket::{Bucket, ListedObject};
use crate::bucket_error::{BucketError, BucketFault};
use crate::listing::{Listing, clusters};
use crate::name::{BackupLabel, Folder, ObjectKind, ObjectName};

/// The number of headers that are read concurrently.
const READ_COUNT_MAX: usize = 16;

/// A backup, as far as a listing describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedBackup {
    /// The cluster that has made it.
    pub cluster: ClusterId,
    /// Its number and its times.
    pub label: BackupLabel,
    /// The name of its object.
    pub name: ObjectName,
    /// The size of its object.
    pub bytes: u64,
}

/// A backup with its header, or with the reason why that cannot be read.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub struct DescribedBackup {
    pub listed: ListedBackup,
    pub header: Result<BackupHeader, String>,
}

/// The backup that an operator asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackupSelector {
    /// The one with the highest number.
    #[default]
    Newest,
    /// Exactly this one.
    Number(u64),
    /// The last one up to a time, in milliseconds since 1970.
    Until(i64),
}

/// The reason why no backup was chosen or read.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants and their fields")]
pub enum CatalogError {
    #[error("{}; {}", .0, .0.fault.remedy())]
    Bucket(BucketError),
    #[error("no backups were found")]
    NoBackup,
    #[error("every backup is newer than that time; `ouzel backup list` shows their times")]
    NoneSoOld,
    #[error("there is no backup {0}; see `ouzel backup list`")]
    UnknownNumber(u64),
    #[error(
        "found backups from several clusters ({}); see `ouzel backup list`, and choose one with --cluster",
        Vec::from_iter(.0.iter().map(ToString::to_string)).join(", ")
    )]
    SeveralClusters(Vec<ClusterId>),
    #[error("{object}: {error}")]
    Unreadable { object: String, error: BackupError },
}

/// Returns the backups of one cluster or of all. They are grouped by cluster, and ordered by number.
pub async fn list_backups(bucket: &dyn Bucket, cluster: Option<ClusterId>) -> Result<Vec<ListedBackup>, BucketError> {
    let wanted = match cluster {
        Some(cluster) => vec![cluster],
        None => clusters(bucket).await?,
    };

    let mut by_cluster = Vec::new();
    for cluster in wanted {
        let mut backups = Vec::new();
        let mut listing = Listing::new(bucket, Folder::Backups(cluster));
        while let Some(ListedObject { name, bytes, .. }) = listing.next().await? {
            if let ObjectKind::Backup { label, .. } = name.kind {
                backups.push(ListedBackup { cluster, label, name, bytes });
            }
        }
        by_cluster.push(backups);
    }
    by_cluster.sort_by_key(|backups| backups.last().map(|newest| newest.label.time_ms));
    Ok(by_cluster.concat())
}

/// Reads the headers of backups. Leaves out those that have expired since they were listed.
pub async fn describe_backups(
    bucket: &dyn Bucket,
    listed: &[ListedBackup],
) -> Result<Vec<DescribedBackup>, BucketError> {
    let reads = listed.iter().map(|&listed| async move {
        let header = match bucket.get(listed.name, 0..listed.bytes.min(BackupHeader::BYTES as u64)).await {
            Ok(bytes) => BackupHeader::decode(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.fault == BucketFault::Missing => return Ok(None),
            Err(error) if error.fault.is_of_object() => Err(error.to_string()),
            Err(error) => return Err(error),
        };
        Ok(Some(DescribedBackup { listed, header }))
    });
    let described: Vec<_> = stream::iter(reads).buffered(READ_COUNT_MAX).try_collect().await?;
    Ok(described.into_iter().flatten().collect())
}

/// Returns the selected backup, followed by the older ones that could replace it. The list is never empty.
///
/// `cluster` may be `None` if only one cluster has backups in the bucket. We never guess, because the newest backup may
/// be that of an empty cluster that a node with a new disk has founded.
pub async fn select_backups(
    bucket: &dyn Bucket,
    cluster: Option<ClusterId>,
    selector: BackupSelector,
) -> Result<Vec<ListedBackup>, CatalogError> {
    let mut backups = list_backups(bucket, cluster).await?;
    let mut clusters = Vec::from_iter(backups.iter().map(|backup| backup.cluster));
    clusters.dedup();
    match clusters.len() {
        0 => return Err(CatalogError::NoBackup),
        1 => backups.reverse(),
        _ => return Err(CatalogError::SeveralClusters(clusters)),
    }

    match selector {
        BackupSelector::Newest => Ok(backups),
        BackupSelector::Number(number) => {
            backups.retain(|backup| backup.label.number == number);
            if backups.is_empty() { Err(CatalogError::UnknownNumber(number)) } else { Ok(backups) }
        }
        BackupSelector::Until(time_ms) => {
            // If a clock was ahead, later backups have earlier times, so a backup's own time has to match first.
            let exact = backups.iter().position(|backup| backup.label.time_ms == time_ms);
            let first = exact.or_else(|| backups.iter().position(|backup| backup.label.time_ms <= time_ms));
            Ok(backups.split_off(first.ok_or(CatalogError::NoneSoOld)?))
        }
    }
}

impl CatalogError {
    /// Returns whether only this one backup is unusable, so that it makes sense to try another.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Bucket(error) => error.fault.is_of_object(),
            // This backup is intact, and only needs a newer binary. Falling back would restore the state from before
            // the cluster's upgrade, and lose everything since.
            Self::Unreadable { error: BackupError::Metadata(MetadataError::LevelTooHigh { .. }), .. } => false,
            Self::Unreadable { .. } => true,
            _ => false,
        }
    }
}

impl ListedBackup {
    /// Downloads and decodes the backup.
    pub async fn read(self, bucket: &dyn Bucket) -> Result<Backup, CatalogError> {
        self.decode(&self.download(bucket).await?)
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
        if (backup.header.cluster, backup.header.label) != (self.cluster, self.label) {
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
    fn a_backup_of_a_higher_feature_level_is_not_skipped_as_damaged() {
        let unreadable = |error: BackupError| CatalogError::Unreadable { object: String::new(), error };
        let level = ouzel_protocol::FeatureLevel(u16::MAX);
        assert!(!unreadable(BackupError::Metadata(MetadataError::LevelTooHigh { level })).is_damage());
        assert!(unreadable(BackupError::Damaged("it is too large")).is_damage());
    }

    #[test]
    fn the_newest_backup_up_to_a_time_is_chosen_and_the_cluster_is_never_guessed() {
        let old = SampleCluster::new();
        let choose = |cluster, time_ms_max| {
            let selector = Option::map_or(time_ms_max, BackupSelector::Newest, BackupSelector::Until);
            ready(select_backups(&old.bucket, cluster, selector)).map(|backups| backups[0].name)
        };
        assert!(matches!(choose(None, None), Err(CatalogError::NoBackup)));

        let [first, second] = [10, 20].map(|time_ms| old.back_up(time_ms, &[]));
        assert_eq!([Some(10), Some(19), None].map(|max| choose(None, max).unwrap()), [first, first, second]);
        assert!(matches!(choose(None, Some(9)), Err(CatalogError::NoneSoOld)));

        old.restored(2).back_up(30, &[]);
        assert!(matches!(choose(None, Some(20)), Err(CatalogError::SeveralClusters(_))));
        assert_eq!(choose(Some(old.id()), None).unwrap(), second);
    }

    #[test]
    fn a_wrong_clock_does_not_change_the_order_of_backups() {
        let cluster = SampleCluster::new();
        for (number, time_ms) in [(1, 10), (2, 9_000), (3, 30)] {
            let mut backup = cluster.backup(0, &[]);
            backup.header.label = BackupLabel { number, time_ms, expires_ms: time_ms };
            cluster.store(&backup);
        }

        for (selector, expected) in [
            (BackupSelector::Newest, &[3, 2, 1][..]),
            (BackupSelector::Number(2), &[2]),
            (BackupSelector::Until(9_000), &[2, 1]),
            (BackupSelector::Until(29), &[1]),
        ] {
            let selected = ready(select_backups(&cluster.bucket, None, selector)).unwrap();
            assert_eq!(Vec::from_iter(selected.iter().map(|backup| backup.label.number)), expected);
        }
    }
}

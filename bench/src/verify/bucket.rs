//! The bucket of a run with `--tiers`, and settings with which records leave the disk within a round.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::disk::Disk;

/// The timestamps of the records are years old, so a segment may go as soon as it is in the bucket.
pub(super) const TOPIC_CONFIGS: &[(&str, &str)] = &[("remote.storage.enable", "true"), ("local.retention.ms", "100")];
const SETTINGS: [&str; 5] = [
    "remote.storage.chunk.bytes=262144",
    "remote.storage.upload.interval.ms=100",
    "remote.storage.delete.interval.ms=500",
    "backup.interval.ms=1000",
    "log.retention.check.interval.ms=100",
];
const FIRST_SEGMENT: &str = "0000000000000000.segment";

/// A directory that serves as a bucket.
pub(super) enum Bucket {
    /// A power cut hits the objects too.
    OnDisk(PathBuf),
    Temporary(TempDir),
}

impl Bucket {
    /// Places the bucket on the virtual disk, or else below `parent`.
    pub(super) fn create(parent: &Path, disk: Option<&Disk>) -> Result<Self> {
        if let Some(disk) = disk {
            return Ok(Self::OnDisk(std::path::absolute(disk.mount().join("bucket"))?));
        }
        let created = TempDir::with_prefix_in("ouzel-bucket-", parent);
        created.map(Self::Temporary).with_context(|| format!("cannot create a bucket in {}", parent.display()))
    }

    pub(super) fn path(&self) -> &Path {
        match self {
            Self::OnDisk(path) => path,
            Self::Temporary(directory) => directory.path(),
        }
    }

    /// Returns the arguments of `ouzel serve`.
    pub(super) fn arguments(&self) -> Vec<OsString> {
        let url = format!("remote.storage.url=file://{}", self.path().display());
        SETTINGS.into_iter().chain([url.as_str()]).map(|setting| format!("--set={setting}").into()).collect()
    }

    /// Keeps a temporary directory beyond the run, and returns its path.
    pub(super) fn keep(&mut self) -> Option<PathBuf> {
        let Self::Temporary(directory) = self else { return None };
        directory.disable_cleanup(true);
        Some(directory.path().to_owned())
    }
}

/// Returns the number of partitions that have deleted their first segment.
pub(super) fn count_shortened(data_dir: &Path) -> Result<usize> {
    let partitions = std::fs::read_dir(data_dir.join("partitions")).context("cannot list the partitions")?;
    Ok(partitions.flatten().filter(|partition| !partition.path().join(FIRST_SEGMENT).exists()).count())
}

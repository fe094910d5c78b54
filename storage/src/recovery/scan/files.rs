//! Opens the files of a journal for its scan, and finds those that are shorter than their marks say.

use std::path::{Path, PathBuf};

use ouzel_runtime::{File, OpenMode, Shard};

use crate::error::{IoContext, StorageError};
use crate::format::size_mark::SizeMark;
use crate::state::partition::align_down;
use crate::state::recovered::CutReport;

pub(super) struct ScanFile {
    pub(super) path: PathBuf,
    pub(super) file: File,
    pub(super) bytes: u64,
}

/// A journal file that was cut short or removed.
pub(super) struct ShortFile {
    pub(super) path: PathBuf,
    /// The bytes of the whole blocks that are left.
    pub(super) bytes: u64,
    expected_bytes: u64,
}

impl ShortFile {
    /// Reports that the commits from `sequence` on may have been in the missing part.
    pub(super) fn report(&self, sequence: u64) -> CutReport {
        let Self { path, bytes, expected_bytes } = self;
        let detail = format!(
            "the file is missing or was cut short, with {bytes} of {expected_bytes} bytes left; the rest may have had \
             acknowledged commits from {sequence} on"
        );
        CutReport { path: path.clone(), position: *bytes, sequence, detail }
    }
}

/// Returns the files of a journal in the order of their names, and the files that are too short.
pub(super) async fn open_files(
    shard: &Shard,
    directory: &Path,
) -> Result<(Vec<ScanFile>, Vec<ShortFile>), StorageError> {
    let mut entries = shard.fs().read_dir(directory).await.during("list journal", directory)?;
    entries.sort();
    let mut files = Vec::new();
    for entry in entries.iter().filter(|entry| entry.name.ends_with(".journal")) {
        let path = directory.join(&entry.name);
        let file = shard.fs().open(&path, OpenMode::ReadWrite).await.during("open journal", &path)?;
        // The bytes of a killed process may be only in the drive's cache (rule J3).
        file.fdatasync().await.during("fdatasync journal", &path)?;
        let bytes = align_down(file.len().await.during("size journal", &path)?);
        files.push(ScanFile { path, file, bytes });
    }
    let short = entries.iter().filter_map(|entry| {
        let mark = SizeMark::parse(&entry.name)?;
        let path = directory.join(mark.journal_name());
        let bytes = files.iter().find(|file| file.path == path).map_or(0, |file| file.bytes);
        (bytes < align_down(mark.bytes)).then_some(ShortFile { path, bytes, expected_bytes: mark.bytes })
    });
    let short = short.collect();
    Ok((files, short))
}

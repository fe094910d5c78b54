//! Opens a journal's files and its witness for the scan, and detects files that were truncated or removed.

use std::path::{Path, PathBuf};

use ouzel_runtime::{File, OpenMode, Shard};

use crate::error::{IoContext, StorageError, is_lost};
use crate::format::size_mark::SizeMark;
use crate::format::witness::{self, Witness};
use crate::state::partition::align_down;
use crate::state::recovered::CutReport;

/// An open journal file.
pub(super) struct ScanFile {
    pub(super) path: PathBuf,
    pub(super) file: File,
    /// The file's size, rounded down to whole blocks.
    pub(super) bytes: u64,
}

/// A journal file that was cut short or removed.
pub(super) struct TruncatedFile {
    pub(super) path: PathBuf,
    /// The size of the whole blocks that are left, or 0 if the file is missing.
    pub(super) bytes: u64,
    /// The size that the file's size mark records.
    expected_bytes: u64,
}

impl TruncatedFile {
    /// Builds a report which says that the commits from `sequence` on may have been in the missing part.
    pub(super) fn report(&self, sequence: u64) -> CutReport {
        let Self { path, bytes, expected_bytes } = self;
        let detail = format!(
            "the file is missing or truncated, with {bytes} of {expected_bytes} bytes left; the lost part may have \
             held acknowledged commits from {sequence} on"
        );
        CutReport { path: path.clone(), position: *bytes, sequence, detail }
    }
}

/// Returns the newest valid slot of a journal's witness, or `None` if it has none, is missing, or is unreadable on the
/// medium. It holds no records, so we only warn about those cases and about one damaged slot. Other I/O errors fail.
pub(super) async fn read_witness(
    shard: &Shard,
    directory: &Path,
    journal_id: u64,
) -> Result<Option<Witness>, StorageError> {
    let path = directory.join(witness::FILE_NAME);
    let read = async { shard.fs().open(&path, OpenMode::Read).await?.read_new(witness::FILE_BYTES, 0).await };
    match read.await {
        Ok((bytes, buf)) => {
            let (witness, error) = Witness::decode(buf.get(..bytes).unwrap_or_default(), Some(journal_id));
            if let Some(error) = error {
                tracing::warn!(path = %path.display(), %error,
                    "damaged witness file: cannot tell whether the journal was truncated; check the disk, unless the \
                     machine just crashed");
            }
            Ok(witness)
        }
        Err(error) if is_lost(&error) => {
            tracing::warn!(path = %path.display(), %error,
                "no witness file: cannot tell whether the journal was truncated; check the disk, unless you just \
                 upgraded ouzel");
            Ok(None)
        }
        Err(error) => Err(StorageError::io("read witness", &path, error)),
    }
}

/// Opens and syncs a journal's files, sorted by name. Also returns the files that are missing or shorter than their
/// size marks say. A short file is in both lists.
pub(super) async fn open_files(
    shard: &Shard,
    directory: &Path,
) -> Result<(Vec<ScanFile>, Vec<TruncatedFile>), StorageError> {
    let mut entries = shard.fs().read_dir(directory).await.during("list journal", directory)?;
    entries.sort();

    let mut files = Vec::new();
    for entry in entries.iter().filter(|entry| entry.name.ends_with(".journal")) {
        let path = directory.join(&entry.name);
        let file = shard.fs().open(&path, OpenMode::ReadWrite).await.during("open journal", &path)?;
        // After `kill -9`, the last writes may still be in the drive's cache. We must not replay anything that a power
        // cut could take back (rule J3).
        file.fdatasync().await.during("fdatasync journal", &path)?;
        let bytes = align_down(file.len().await.during("size journal", &path)?);
        files.push(ScanFile { path, file, bytes });
    }

    // A size mark is an empty file whose name records a journal file's size, so it survives when that file is truncated
    // or removed. It is durable before the file's first commit, so a file without a mark needs no check.
    let mut truncated = Vec::new();
    for entry in &entries {
        let Some(mark) = SizeMark::parse(&entry.name) else { continue };
        let path = directory.join(mark.journal_name());
        let bytes = files.iter().find(|file| file.path == path).map_or(0, |file| file.bytes);
        if bytes < align_down(mark.bytes) {
            truncated.push(TruncatedFile { path, bytes, expected_bytes: mark.bytes });
        }
    }
    Ok((files, truncated))
}

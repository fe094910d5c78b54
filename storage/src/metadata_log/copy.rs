//! The second copy of the metadata log: a file with the same bytes, beside the first. Repairs one file from the other
//! at a start, before and after `open.rs` decides. Appends write both (`metadata_log.rs`). Lives on the shard that
//! opens the log.
//!
//! The first file alone decides about the content of the log. The copy only replaces damaged entries of the first file,
//! if its own entry continues the chain. Such an entry was either acknowledged, or it was the last one before a crash,
//! which may stay or be lost. After the decision, the copy is made equal to the first file and synced before anything
//! is appended. So a tail that was cut cannot return from the copy.

use std::io;
use std::path::{Path, PathBuf};

use ouzel_runtime::{AlignedBuf, File, Fs, OpenMode};

use super::open::Generations;
use super::reader::{Chain, FileContent, OwnedEntry, Reader};
use super::{CutTail, STEP, log_name};
use crate::error::{IoContext, StorageError, if_there};
use crate::format::metadata::encode_metadata_entry;

/// Returns the path of the copy of a log file.
pub(super) fn path_of(log: &Path) -> PathBuf {
    log.with_extension("copy")
}

/// Makes the copy of `log` hold the same `bytes` bytes and syncs it, but not its directory. Returns `None` if the disk
/// is full, because the log can be used without a copy.
pub(super) async fn refresh(fs: &Fs, log: &Path, file: &File, bytes: u64) -> Result<Option<File>, StorageError> {
    let path = path_of(log);
    let refreshed = async {
        let copy = open_or_create(fs, &path).await?;
        let old_bytes = copy.len().await?;
        if old_bytes < bytes {
            copy.allocate(old_bytes, bytes - old_bytes).await?;
        } else {
            copy.truncate(bytes).await?;
        }
        let mut at = 0;
        while at < bytes {
            let step = (bytes - at).min(STEP as u64) as usize;
            let (_, wanted) = read(file, at, step).await?;
            let (read, found) = read(&copy, at, step).await?;
            // Space that is only allocated is written as well, because overwriting is cheaper to sync.
            if at + step as u64 > old_bytes || read < step || *found != *wanted {
                copy.write_at(wanted, at).await.0?;
            }
            at += step as u64;
        }
        copy.sync_all().await?;
        Ok(copy)
    };
    match refreshed.await {
        Err(error) if io::Error::kind(&error) == io::ErrorKind::StorageFull => {
            tracing::warn!(path = %path.display(), "disk full: the metadata log has no second copy until the next start");
            // An incomplete copy would not be updated any more, so it is removed.
            if_there(fs.remove_file(&path).await).during("remove", &path)?;
            Ok(None)
        }
        copy => copy.map(Some).during("copy of metadata log", &path),
    }
}

async fn read(file: &File, at: u64, bytes: usize) -> io::Result<(usize, AlignedBuf)> {
    let (read, buf) = file.read_at(AlignedBuf::zeroed(bytes), bytes, at).await;
    Ok((read?, buf))
}

async fn open_or_create(fs: &Fs, path: &Path) -> io::Result<File> {
    match fs.open(path, OpenMode::ReadWrite).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs.open(path, OpenMode::Create).await,
        other => other,
    }
}

/// Repairs damaged entries in the newest log file from its copy, durably. Returns the first damaged position.
pub(super) async fn restore(fs: &Fs, dir: &Path, found: &Generations) -> Result<Option<CutTail>, StorageError> {
    let newest = found.complete.last().or(found.copies.last()).copied();
    let Some(generation) = newest.filter(|generation| found.copies.contains(generation)) else { return Ok(None) };
    let path = dir.join(log_name(generation));
    let copy_path = path_of(&path);
    let copy = fs.open(&copy_path, OpenMode::ReadWrite).await.during("open", &copy_path)?;
    let copy_bytes = copy.len().await.during("open", &copy_path)?;
    let mut copies = Reader::new(&copy, &copy_path, copy_bytes);
    let is_begun = |found: &FileContent| matches!(found, FileContent::Entry(entry) if entry.starts(generation));
    if found.complete.is_empty() && !is_begun(&copies.entry_at(0).await?) {
        // The very first start ended while it wrote the copy.
        return Ok(None);
    }
    let file = open_or_create(fs, &path).await.during("open", &path)?;
    let file_bytes = file.len().await.during("open", &path)?;
    let mut reader = Reader::new(&file, &path, file_bytes);
    let mut chain: Option<Chain> = None;
    let mut repaired = None;
    loop {
        let at = chain.as_ref().map_or(0, |chain| chain.tail);
        let follows = |entry: &OwnedEntry| match &chain {
            None => entry.starts(generation),
            Some(chain) => entry.continues(generation, chain),
        };
        let entry = match reader.entry_at(at).await? {
            FileContent::Entry(entry) if follows(&entry) => entry,
            damaged => match copies.entry_at(at).await? {
                FileContent::Entry(entry) if follows(&entry) => {
                    let mut buf = AlignedBuf::zeroed(entry.padded_bytes as usize);
                    encode_metadata_entry(&mut buf, &entry.header, &entry.payload);
                    file.write_at(buf, at).await.0.during("write", &path)?;
                    let path = path.clone();
                    let index = entry.header.index;
                    let detail = damaged.describe();
                    repaired.get_or_insert(CutTail { path, position: at, index, detail });
                    entry
                }
                _ => break,
            },
        };
        chain = Some(Chain { index: entry.header.index, checksum: entry.checksum, tail: at + entry.padded_bytes });
    }
    if repaired.is_some() {
        file.sync_all().await.during("fsync", &path)?;
        fs.sync_dir(dir).await.during("sync of directory", dir)?;
    }
    Ok(repaired)
}

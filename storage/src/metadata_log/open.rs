//! Opening the metadata log: decides which generation is valid, where its tail is, and whether damage is torn or
//! corrupt.
//!
//! Before any decision, damaged positions are repaired from the copy, if it is sound there (`copy.rs`).
//!
//! Never appends. Lives on the shard that opens the log, before anything is served.
//!
//! | Found at the position of entry N | Later valid entry or sync marker with durable index >= N | Decision |
//! |---|---|---|
//! | entry N, right generation and previous checksum | any | accept |
//! | sync marker of N-1, followed by zeros | none | end |
//! | only zeros | none | end (the sync marker is not synced and may be lost) |
//! | anything else, or anything after the end | none | torn tail: overwritten with zeros, synced, reported |
//! | anything else | one | corrupt: N was durable. Refuse |
//! | damaged snapshot, an older generation exists, no entry in the damaged file | | nothing was appended yet: use the older one |
//! | damaged snapshot otherwise | | corrupt: a generation has its name only when its snapshot is durable. Refuse |

use std::path::{Path, PathBuf};

use ouzel_runtime::{Fs, OpenMode};

use super::copy;
use super::reader::{Chain, FileContent, Reader};
use super::{CutTail, LoadedLog, METADATA_GENERATION_BYTES_MAX, METADATA_STEP_BYTES, MetadataLog, STEP, log_name};
use crate::error::{IoContext, StorageError};
use crate::format::BLOCK;
use crate::format::metadata::MetadataEntryError;
use crate::zeros::write_zeros;

/// The name of the log in errors.
const WHAT: &str = "metadata log";

/// See [`MetadataLog::open`].
pub(super) async fn open(fs: &Fs, dir: &Path) -> Result<(MetadataLog, LoadedLog), StorageError> {
    fs.create_dir_all(dir).await.during("create of directory", dir)?;
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        sync_dir(fs, parent).await?;
    }
    let repaired = copy::restore(fs, dir, &Generations::list(fs, dir).await?).await?;
    let found = Generations::list(fs, dir).await?;
    found.remove_unfinished(fs, dir).await?;
    let Some((&newest, older)) = found.complete.split_last() else {
        let log = MetadataLog::create(fs, dir, 1, 0, &[]).await?;
        return Ok((log, LoadedLog { generation: 1, ..LoadedLog::default() }));
    };

    let mut discarded = None;
    let (mut log, mut loaded) = match load(fs, dir, newest).await? {
        Ok(sound) => sound,
        Err(bad) => {
            let Some(&older) = older.last().filter(|_| !bad.used) else {
                return Err(bad.error());
            };
            // Nothing was appended to the damaged generation. It must be removed before the older one grows again.
            remove(fs, &bad.path).await?;
            sync_dir(fs, dir).await?;
            discarded = Some(CutTail { path: bad.path, position: 0, index: 0, detail: bad.detail });
            load(fs, dir, older).await?.map_err(BadSnapshot::error)?
        }
    };
    (loaded.discarded, loaded.repaired) = (discarded, repaired);
    // This also makes the name of this generation durable, in case the earlier process died just before its own sync.
    sync_dir(fs, dir).await?;
    let outdated: Vec<u64> = older.iter().copied().filter(|generation| *generation < log.generation).collect();
    for generation in &outdated {
        remove(fs, &dir.join(log_name(*generation))).await?;
    }
    for generation in found.copies.iter().filter(|generation| **generation != log.generation) {
        remove(fs, &copy::path_of(&dir.join(log_name(*generation)))).await?;
    }
    log.copy = copy::refresh(fs, &log.path, &log.file, log.file_bytes).await?;
    sync_dir(fs, dir).await?;
    Ok((log, loaded))
}

/// The log files in the directory. Files with other names are ignored.
pub(super) struct Generations {
    /// Generations under their final name, ascending.
    pub(super) complete: Vec<u64>,
    /// Generations that have a copy, ascending.
    pub(super) copies: Vec<u64>,
    /// Generations that a crash left unfinished.
    unfinished: Vec<(u64, PathBuf)>,
}

impl Generations {
    async fn list(fs: &Fs, dir: &Path) -> Result<Self, StorageError> {
        let entries = fs.read_dir(dir).await.during("read of directory", dir)?;
        let mut found = Self { complete: Vec::new(), copies: Vec::new(), unfinished: Vec::new() };
        for entry in entries.iter().filter(|entry| !entry.is_dir) {
            let Some((stem, extension)) = entry.name.split_once('.') else { continue };
            let Ok(generation) = u64::from_str_radix(stem, 16) else { continue };
            if stem != format!("{generation:016x}") {
                continue;
            }
            match extension {
                "log" => found.complete.push(generation),
                "copy" => found.copies.push(generation),
                "tmp" => found.unfinished.push((generation, dir.join(&entry.name))),
                _ => {}
            }
        }
        found.complete.sort_unstable();
        found.copies.sort_unstable();
        Ok(found)
    }

    async fn remove_unfinished(&self, fs: &Fs, dir: &Path) -> Result<(), StorageError> {
        let orphan = self.unfinished.iter().find(|(generation, _)| self.complete.is_empty() && *generation > 1);
        if let Some((generation, path)) = orphan {
            let detail = format!("the previous generation, {}, is missing", generation - 1);
            return Err(StorageError::corrupt(WHAT, path, 0, detail));
        }
        for (_, path) in &self.unfinished {
            remove(fs, path).await?;
        }
        if self.unfinished.is_empty() { Ok(()) } else { sync_dir(fs, dir).await }
    }
}

/// A generation that cannot be used, because its snapshot is damaged.
struct BadSnapshot {
    path: PathBuf,
    detail: String,
    /// Set if entries were appended to it, or if a newer version of ouzel wrote it. Then no older generation may
    /// replace it.
    used: bool,
}

impl BadSnapshot {
    fn error(self) -> StorageError {
        StorageError::corrupt(WHAT, &self.path, 0, format!("snapshot: {}", self.detail))
    }
}

/// Reads one generation, cuts its torn tail, syncs the accepted bytes and writes a sync marker.
async fn load(
    fs: &Fs,
    dir: &Path,
    generation: u64,
) -> Result<Result<(MetadataLog, LoadedLog), BadSnapshot>, StorageError> {
    let path = dir.join(log_name(generation));
    let file = fs.open(&path, OpenMode::ReadWrite).await.during("open", &path)?;
    let file_bytes = file.len().await.during("stat", &path)?;
    if file_bytes > METADATA_GENERATION_BYTES_MAX {
        let detail = format!("{file_bytes} bytes, above the size limit of a generation");
        return Err(StorageError::corrupt(WHAT, &path, METADATA_GENERATION_BYTES_MAX, detail));
    }
    let mut contents = match read(&mut Reader::new(&file, &path, file_bytes), generation).await? {
        Ok(contents) => contents,
        Err(bad) => return Ok(Err(bad)),
    };
    let Chain { index, checksum, tail } = contents.chain;
    let tail_end = tail + BLOCK as u64;
    let whole_bytes = file_bytes.max(tail_end).next_multiple_of(METADATA_STEP_BYTES);
    if file_bytes != whole_bytes && contents.cut.is_none() {
        let detail = format!("the file ends there, inside a step of {METADATA_STEP_BYTES} bytes");
        contents.cut = Some((file_bytes, detail));
    }
    if contents.cut.is_some() {
        let from = if contents.has_sync_marker { tail_end } else { tail };
        write_zeros(&file, from, whole_bytes, async || STEP).await.during("write", &path)?;
    }
    // Accepted bytes may be only in the drive's cache, and the cut must be durable before anything is appended (J1,
    // J3).
    file.sync_all().await.during("fsync", &path)?;
    let mut log = MetadataLog {
        fs: fs.clone(),
        dir: dir.to_owned(),
        path: path.clone(),
        file,
        copy: None,
        generation,
        last_index: index,
        last_checksum: checksum,
        tail,
        file_bytes: whole_bytes,
        snapshot_bytes: contents.snapshot_bytes,
        poison: None,
        in_flight: false,
    };
    if !contents.has_sync_marker {
        log.write_sync_marker().await?;
    }
    let index = index.saturating_add(1);
    let cut = contents.cut.map(|(position, detail)| CutTail { path, position, index, detail });
    Ok(Ok((log, LoadedLog { cut, ..contents.loaded })))
}

/// The content of one file, before anything in it is changed.
struct Contents {
    loaded: LoadedLog,
    snapshot_bytes: u64,
    chain: Chain,
    /// Set if the sync marker of the last entry is at the tail.
    has_sync_marker: bool,
    /// First byte of a torn tail, and a description of the bytes at the end of the chain.
    cut: Option<(u64, String)>,
}

/// Follows the chain to its end and examines all bytes behind it.
async fn read(reader: &mut Reader<'_>, generation: u64) -> Result<Result<Contents, BadSnapshot>, StorageError> {
    let (snapshot, mut chain) = match reader.entry_at(0).await? {
        FileContent::Entry(entry) if entry.starts(generation) => {
            let chain = Chain { index: entry.header.index, checksum: entry.checksum, tail: entry.padded_bytes };
            (entry.payload, chain)
        }
        other => {
            let detail = other.describe();
            let unreadable = matches!(other, FileContent::Bad(MetadataEntryError::UnknownVersion { .. }));
            let used = unreadable || reader.evidence(0, generation, 0).await?.entry.is_some();
            return Ok(Err(BadSnapshot { path: reader.path().to_owned(), detail, used }));
        }
    };
    let snapshot_bytes = chain.tail;
    let mut loaded = LoadedLog { generation, snapshot_index: chain.index, ..LoadedLog::default() };
    loaded.snapshot = (!snapshot.is_empty()).then_some(snapshot);
    let end = loop {
        match reader.entry_at(chain.tail).await? {
            FileContent::Entry(entry) if entry.continues(generation, &chain) => {
                let tail = chain.tail + entry.padded_bytes;
                chain = Chain { index: entry.header.index, checksum: entry.checksum, tail };
                loaded.entries.push(entry.payload);
            }
            other => break other,
        }
    };
    let has_sync_marker = matches!(&end, FileContent::Entry(entry) if entry.marks_synced(generation, &chain));
    let behind = if has_sync_marker { chain.tail + BLOCK as u64 } else { chain.tail };
    let next = chain.index.saturating_add(1);
    let evidence = reader.evidence(behind, generation, next).await?;
    if let Some((position, proof)) = evidence.durable {
        let detail =
            format!("entry {next}: {}; it was durable according to {proof} at byte {position}", end.describe());
        return Err(StorageError::corrupt(WHAT, reader.path(), chain.tail, detail));
    }
    let cut = evidence.first_dirty.map(|position| (position, end.describe()));
    Ok(Ok(Contents { loaded, snapshot_bytes, chain, has_sync_marker, cut }))
}

async fn remove(fs: &Fs, path: &Path) -> Result<(), StorageError> {
    fs.remove_file(path).await.during("remove", path)
}

async fn sync_dir(fs: &Fs, dir: &Path) -> Result<(), StorageError> {
    fs.sync_dir(dir).await.during("sync of directory", dir)
}

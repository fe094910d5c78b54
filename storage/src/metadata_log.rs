//! The node's metadata log: every change of topics, partitions and epochs, made durable before it takes effect.
//!
//! Owns the directory `metadata/` and its files `<generation:016x>.log`. Handles payloads only as bytes and knows no
//! topics. Lives on the shard that opened it (shard 0), with one owner and one append at a time.
//!
//! A file starts with a snapshot, followed by entries (`format::metadata`). A generation gets its name only after its
//! snapshot is synced. The older generation is removed durably before anything is appended to the new one. So a damaged
//! snapshot is never a torn one, and if the newest generation is damaged while an older one still exists, nothing is
//! lost.
//!
//! After each sync, a sync marker is written after the last entry, without a sync of its own. The next entry overwrites
//! it. The sync marker proves that the last entry was durable, even if that entry is damaged. Every file has a copy,
//! `<generation:016x>.copy`, that is written and synced in the same append (`copy.rs`), because a node cannot start
//! without this log. The space after the tail contains zeros. They are written ahead, because overwriting is cheaper to
//! sync, and again over a torn tail, so that no old entry can ever chain to a new one.

mod copy;
mod open;
mod reader;

use std::io;
use std::path::{Path, PathBuf};

use ouzel_runtime::{AlignedBuf, File, Fs, OpenMode, SharedSlice};

use crate::both::both;
use crate::error::{IoContext, StorageError, if_there};
use crate::format::BLOCK;
pub use crate::format::metadata::METADATA_PAYLOAD_BYTES_MAX;
use crate::format::metadata::{MetadataHeader, MetadataKind, encode_metadata_entry, metadata_padded_bytes};
use crate::zeros::write_zeros;

/// Largest file of one generation. Opening may need this much memory. Compact the log before it reaches the limit.
pub const METADATA_GENERATION_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Step in which files grow. At least half a step of zeros is kept after the tail if the disk has space.
pub const METADATA_STEP_BYTES: u64 = 1024 * 1024;

const STEP: usize = METADATA_STEP_BYTES as usize;
const BATCH_BYTES_MAX: usize = metadata_padded_bytes(METADATA_PAYLOAD_BYTES_MAX);

const _: () = assert!(STEP.is_multiple_of(2 * BLOCK));
const _: () = assert!(METADATA_GENERATION_BYTES_MAX >= 2 * (BATCH_BYTES_MAX + STEP) as u64);
const _: () = assert!(METADATA_GENERATION_BYTES_MAX.is_multiple_of(METADATA_STEP_BYTES));

/// A torn tail that was cut, or another damaged position. Opening reports it, because damage to the last entry cannot
/// always be told from a torn write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutTail {
    /// The file.
    pub path: PathBuf,
    /// First byte that was cut or damaged.
    pub position: u64,
    /// Index of the next entry: the first one that was cut, if any.
    pub index: u64,
    /// Description of the bytes that were found there.
    pub detail: String,
}

/// The content of the log, and the problems found while opening it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadedLog {
    /// The newest snapshot; `None` in a log that was never compacted.
    pub snapshot: Option<Vec<u8>>,
    /// Payloads of all entries after the snapshot, in order.
    pub entries: Vec<Vec<u8>>,
    /// Index of the last entry that the snapshot covers. The first of `entries` has the next index.
    pub snapshot_index: u64,
    /// The generation in use.
    pub generation: u64,
    /// Set if a torn tail was cut.
    pub cut: Option<CutTail>,
    /// Set if the file was damaged and repaired from its copy: the first damaged position.
    pub repaired: Option<CutTail>,
    /// Set if the newest generation was damaged while the one before it still existed. Nothing was lost.
    pub discarded: Option<CutTail>,
}

/// The open log.
pub struct MetadataLog {
    fs: Fs,
    dir: PathBuf,
    path: PathBuf,
    file: File,
    /// The second copy of the file; `None` if the disk was too full for it.
    copy: Option<File>,
    generation: u64,
    last_index: u64,
    /// Checksum of the last entry, which the next entry contains.
    last_checksum: u32,
    /// Position of the next entry. The sync marker is there now.
    tail: u64,
    /// Size of the file. From `tail` on, it contains zeros except for the sync marker.
    file_bytes: u64,
    snapshot_bytes: u64,
    poison: Option<StorageError>,
    /// Set while an operation runs. If it is still set at the next operation, the earlier one was cancelled.
    in_flight: bool,
}

impl MetadataLog {
    /// Opens the log in `dir`, and creates the directory if it is missing. Everything returned is durable, because
    /// bytes that an earlier process wrote but did not sync are synced first (rule J3). A torn tail is cut durably, and
    /// reported.
    ///
    /// Must not be cancelled. Opening the log again afterwards is safe.
    ///
    /// # Errors
    /// `Corrupt` if bytes that must have been durable are damaged: the operator must restore them. `Io` otherwise.
    pub async fn open(fs: &Fs, dir: &Path) -> Result<(Self, LoadedLog), StorageError> {
        open::open(fs, dir).await
    }

    /// Makes sure that entries of this many bytes need no more disk space. If cancelled, the log is poisoned.
    ///
    /// # Errors
    /// `DiskFull` if there is less room, and nothing has changed. Otherwise `Poisoned`.
    pub async fn make_room(&mut self, bytes: u64) -> Result<(), StorageError> {
        self.check_usable()?;
        // The sync marker needs a block after the last entry.
        let end = self.tail + bytes + BLOCK as u64;
        if end <= self.file_bytes {
            return Ok(());
        }
        self.in_flight = true;
        let grown = self.grow(end).await;
        self.in_flight = false;
        grown
    }

    /// Appends one entry and returns its index. The entry is durable when this returns. If cancelled, the log is
    /// poisoned.
    ///
    /// # Errors
    /// The errors of [`MetadataLog::append_batch`].
    pub async fn append(&mut self, payload: &[u8]) -> Result<u64, StorageError> {
        self.append_batch(&[payload]).await
    }

    /// Appends entries with one write and one sync, and returns the index of the last one. All are durable when this
    /// returns. If cancelled, the log is poisoned. After a crash, the log may contain only the first ones.
    ///
    /// # Errors
    /// After `Poisoned`, the entries may or may not be durable. After any other error, nothing has changed.
    pub async fn append_batch(&mut self, payloads: &[&[u8]]) -> Result<u64, StorageError> {
        self.check_usable()?;
        let bytes = batch_bytes(payloads)?;
        if bytes == 0 {
            return Ok(self.last_index);
        }
        // The sync marker needs a block after the last entry.
        let end = self.tail + bytes as u64 + BLOCK as u64;
        if end > METADATA_GENERATION_BYTES_MAX {
            return Err(StorageError::Full { bytes: self.tail, limit: METADATA_GENERATION_BYTES_MAX });
        }
        self.in_flight = true;
        if let Err(error) = self.grow(end).await {
            self.in_flight = !matches!(error, StorageError::DiskFull { .. });
            return Err(error);
        }
        let (buf, index, checksum) = self.encode_batch(payloads, bytes);
        self.write(buf, self.tail).await?;
        let synced = self.on_both(async |file: &File| file.fdatasync().await).await;
        synced.during("fdatasync", &self.path).map_err(|error| self.poison(error))?;
        self.tail += bytes as u64;
        self.last_index = index;
        self.last_checksum = checksum;
        self.write_sync_marker().await?;
        self.in_flight = false;
        Ok(index)
    }

    /// Replaces all entries by a snapshot: writes the file of the next generation, syncs it, renames it to its final
    /// name, and deletes the old file. Each step is durable before the next. If cancelled, the log is poisoned.
    ///
    /// # Errors
    /// After `Poisoned`, the old or the new generation is complete on disk. After any other error, nothing has changed.
    pub async fn compact(&mut self, snapshot: &[u8]) -> Result<(), StorageError> {
        self.check_usable()?;
        assert!(!snapshot.is_empty(), "an empty snapshot means that nothing has happened yet");
        if snapshot.len() > METADATA_PAYLOAD_BYTES_MAX {
            return Err(StorageError::BatchTooLarge { bytes: snapshot.len(), limit: METADATA_PAYLOAD_BYTES_MAX });
        }
        self.in_flight = true;
        let old_path = self.path.clone();
        let generation = self.generation + 1;
        let next = match Self::create(&self.fs, &self.dir, generation, self.last_index, snapshot).await {
            Ok(next) => next,
            Err(error @ StorageError::DiskFull { .. }) => {
                self.in_flight = false;
                return Err(error);
            }
            Err(error) => return Err(self.poison(error)),
        };
        *self = Self { in_flight: true, ..next };
        remove_generation(&self.fs, &self.dir, &old_path).await.map_err(|error| self.poison(error))?;
        self.in_flight = false;
        Ok(())
    }

    /// Returns the index of the last entry; 0 before the first.
    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    /// Returns the generation in use.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns the size of the snapshot on disk, in bytes.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshot_bytes
    }

    /// Returns the size of all entries since the snapshot on disk, in bytes.
    pub fn entry_bytes(&self) -> u64 {
        self.tail - self.snapshot_bytes
    }

    /// Returns whether a new snapshot of about the size of the last one would save more than it costs.
    pub fn wants_compaction(&self) -> bool {
        self.entry_bytes() > 4 * METADATA_STEP_BYTES + self.snapshot_bytes
    }

    /// Writes a new generation under its final name and returns it open. The older one still exists.
    async fn create(fs: &Fs, dir: &Path, generation: u64, index: u64, snapshot: &[u8]) -> Result<Self, StorageError> {
        let path = dir.join(log_name(generation));
        let unfinished = dir.join(unfinished_name(generation));
        let failed = |stage, error: io::Error| match error.kind() {
            io::ErrorKind::StorageFull => StorageError::DiskFull { path: unfinished.clone() },
            _ => StorageError::io(stage, &unfinished, error),
        };
        let file = fs.open(&unfinished, OpenMode::Create).await.map_err(|error| failed("create", error))?;
        let snapshot_bytes = metadata_padded_bytes(snapshot.len());
        let file_bytes = (snapshot_bytes + BLOCK + STEP / 2).next_multiple_of(STEP);
        if let Err(error) = file.allocate(0, file_bytes as u64).await {
            // The removal is not synced, because the next opening would remove the file too.
            fs.remove_file(&unfinished).await.during("remove", &unfinished)?;
            return Err(failed("allocate", error));
        }
        let header = MetadataHeader {
            kind: MetadataKind::Snapshot,
            generation,
            index,
            term: 0,
            previous_checksum: 0,
            durable_index: index,
        };
        let mut buf = AlignedBuf::zeroed(snapshot_bytes + BLOCK);
        let last_checksum = encode_metadata_entry(&mut buf, &header, snapshot);
        // The sync marker is valid as soon as the file has its final name. Nobody reads the file before.
        encode_sync_marker(&mut buf[snapshot_bytes..], generation, index, last_checksum);
        file.write_at(buf, 0).await.0.during("write", &unfinished)?;
        let zeros_from = (snapshot_bytes + BLOCK) as u64;
        write_zeros(&file, zeros_from, file_bytes as u64, async || STEP).await.during("write", &unfinished)?;
        file.sync_all().await.during("fsync", &unfinished)?;
        let copy = copy::refresh(fs, &path, &file, file_bytes as u64).await?;
        fs.rename(&unfinished, &path).await.during("rename", &unfinished)?;
        fs.sync_dir(dir).await.during("sync of directory", dir)?;
        Ok(Self {
            fs: fs.clone(),
            dir: dir.to_owned(),
            path,
            file,
            copy,
            generation,
            last_index: index,
            last_checksum,
            tail: snapshot_bytes as u64,
            file_bytes: file_bytes as u64,
            snapshot_bytes: snapshot_bytes as u64,
            poison: None,
            in_flight: false,
        })
    }

    fn check_usable(&mut self) -> Result<(), StorageError> {
        if self.in_flight && self.poison.is_none() {
            let dropped = io::Error::other("dropped before it ended");
            self.poison(StorageError::io("an earlier operation", &self.path, dropped));
        }
        self.poison.clone().map_or(Ok(()), Err)
    }

    /// Makes the file long enough for an entry and its sync marker to end at `end`, with half a step to spare. So when
    /// the disk becomes full, there is still room for many entries.
    async fn grow(&mut self, end: u64) -> Result<(), StorageError> {
        let spare = METADATA_STEP_BYTES / 2;
        if end + spare <= self.file_bytes {
            return Ok(());
        }
        let grown = (end + spare).next_multiple_of(METADATA_STEP_BYTES).min(METADATA_GENERATION_BYTES_MAX);
        if grown <= self.file_bytes {
            return Ok(());
        }
        // Space is allocated first, because a write that fails for want of space would poison the log.
        let bytes = grown - self.file_bytes;
        match self.on_both(async |file: &File| file.allocate(self.file_bytes, bytes).await).await {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::StorageFull => {
                // Some file systems keep the space that they found. The next start would take it for a torn tail.
                let shrunk = self.on_both(async |file: &File| file.truncate(self.file_bytes).await).await;
                shrunk.during("truncate", &self.path).map_err(|error| self.poison(error))?;
                let has_room = end <= self.file_bytes;
                return if has_room { Ok(()) } else { Err(StorageError::DiskFull { path: self.path.clone() }) };
            }
            Err(error) => return Err(self.poison(StorageError::io("allocate", &self.path, error))),
        }
        let write = async |file: &File| write_zeros(file, self.file_bytes, grown, async || STEP).await;
        self.on_both(write).await.during("write", &self.path).map_err(|error| self.poison(error))?;
        self.file_bytes = grown;
        Ok(())
    }

    /// Returns the bytes of a batch, and the index and checksum of its last entry.
    fn encode_batch(&self, payloads: &[&[u8]], bytes: usize) -> (AlignedBuf, u64, u32) {
        let mut buf = AlignedBuf::zeroed(bytes);
        let mut at = 0;
        let mut index = self.last_index;
        let mut checksum = self.last_checksum;
        for payload in payloads {
            index += 1;
            let header = MetadataHeader {
                kind: MetadataKind::Entry,
                generation: self.generation,
                index,
                term: 0,
                previous_checksum: checksum,
                // The other entries of this batch are not durable yet, and may become so in any order.
                durable_index: self.last_index,
            };
            checksum = encode_metadata_entry(&mut buf[at..], &header, payload);
            at += metadata_padded_bytes(payload.len());
        }
        assert_eq!(at, bytes);
        (buf, index, checksum)
    }

    /// Writes a sync marker after the last entry, which must be durable.
    async fn write_sync_marker(&mut self) -> Result<(), StorageError> {
        let mut buf = AlignedBuf::zeroed(BLOCK);
        encode_sync_marker(&mut buf, self.generation, self.last_index, self.last_checksum);
        self.write(buf, self.tail).await
    }

    /// Writes to the file and its copy at the same time.
    async fn write(&mut self, buf: AlignedBuf, at: u64) -> Result<(), StorageError> {
        let buf = SharedSlice::from(buf);
        let write = async |file: &File| file.write_parts_at(vec![buf.clone()], at).await;
        self.on_both(write).await.during("write", &self.path).map_err(|error| self.poison(error))
    }

    /// Does the same to the file and its copy, at the same time.
    async fn on_both(&self, work: impl AsyncFn(&File) -> io::Result<()>) -> io::Result<()> {
        let of_copy = async {
            match &self.copy {
                Some(copy) => work(copy).await,
                None => Ok(()),
            }
        };
        let (done, of_copy) = both(work(&self.file), of_copy).await;
        done.and(of_copy)
    }

    /// Poisons the log. Returns the error that did so first.
    fn poison(&mut self, error: StorageError) -> StorageError {
        let error = error.poison();
        tracing::error!(%error, "metadata log poisoned");
        self.poison.get_or_insert(error).clone()
    }
}

impl std::fmt::Debug for MetadataLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetadataLog")
            .field("path", &self.path)
            .field("last_index", &self.last_index)
            .field("tail", &self.tail)
            .field("file_bytes", &self.file_bytes)
            .field("poison", &self.poison)
            .finish_non_exhaustive()
    }
}

/// Removes a log file and its copy, durably.
async fn remove_generation(fs: &Fs, dir: &Path, path: &Path) -> Result<(), StorageError> {
    fs.remove_file(path).await.during("remove", path)?;
    if_there(fs.remove_file(&copy::path_of(path)).await).during("remove", path)?;
    fs.sync_dir(dir).await.during("sync of directory", dir)
}

fn log_name(generation: u64) -> String {
    format!("{generation:016x}.log")
}

fn unfinished_name(generation: u64) -> String {
    format!("{generation:016x}.tmp")
}

/// Returns the padded size of all entries; 0 without payloads.
fn batch_bytes(payloads: &[&[u8]]) -> Result<usize, StorageError> {
    let mut bytes = 0;
    for payload in payloads {
        if payload.len() > METADATA_PAYLOAD_BYTES_MAX {
            return Err(StorageError::BatchTooLarge { bytes: payload.len(), limit: METADATA_PAYLOAD_BYTES_MAX });
        }
        bytes += metadata_padded_bytes(payload.len());
        if bytes > BATCH_BYTES_MAX {
            return Err(StorageError::BatchTooLarge { bytes, limit: BATCH_BYTES_MAX });
        }
    }
    Ok(bytes)
}

fn encode_sync_marker(out: &mut [u8], generation: u64, index: u64, previous_checksum: u32) {
    let kind = MetadataKind::SyncMarker;
    let header = MetadataHeader { kind, generation, index, term: 0, previous_checksum, durable_index: index };
    encode_metadata_entry(out, &header, &[]);
}

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod tests;

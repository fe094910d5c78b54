//! Reads one file of the metadata log: the entries of the chain, and the evidence behind the last of them.
//!
//! Owns the read window. Never writes and decides nothing: `open.rs` does. Lives on the shard that opens the log.

use std::path::Path;

use ouzel_runtime::{AlignedBuf, File};

use super::STEP;
use crate::error::{IoContext, StorageError};
use crate::format::BLOCK;
use crate::format::metadata::{MetadataEntryError, MetadataHeader, MetadataKind, parse_metadata_entry};

/// The end of the accepted entries.
pub(super) struct Chain {
    pub(super) index: u64,
    pub(super) checksum: u32,
    pub(super) tail: u64,
}

/// An entry read from the file.
pub(super) struct OwnedEntry {
    pub(super) header: MetadataHeader,
    pub(super) checksum: u32,
    pub(super) payload: Vec<u8>,
    pub(super) padded_bytes: u64,
}

impl OwnedEntry {
    pub(super) fn starts(&self, generation: u64) -> bool {
        let header = &self.header;
        header.kind == MetadataKind::Snapshot && header.generation == generation && header.previous_checksum == 0
    }

    pub(super) fn continues(&self, generation: u64, chain: &Chain) -> bool {
        let header = &self.header;
        header.kind == MetadataKind::Entry
            && header.generation == generation
            && header.previous_checksum == chain.checksum
            && chain.index.checked_add(1) == Some(header.index)
            && header.durable_index <= chain.index
    }

    pub(super) fn marks_synced(&self, generation: u64, chain: &Chain) -> bool {
        let header = &self.header;
        header.kind == MetadataKind::SyncMarker
            && header.generation == generation
            && header.previous_checksum == chain.checksum
            && header.index == chain.index
    }
}

/// The content at a position of the file.
pub(super) enum FileContent {
    /// The end of the file.
    Nothing,
    /// Zeros where a header would be.
    Blank,
    /// An undamaged entry, even if it does not belong there.
    Entry(OwnedEntry),
    /// Damaged or foreign bytes.
    Bad(MetadataEntryError),
}

impl FileContent {
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Nothing => "end of file".to_owned(),
            Self::Blank => "blank block".to_owned(),
            Self::Entry(OwnedEntry { header, .. }) => {
                format!("{:?} {} of generation {}", header.kind, header.index, header.generation)
            }
            Self::Bad(error) => error.to_string(),
        }
    }
}

/// The evidence behind the end of the chain.
#[derive(Default)]
pub(super) struct TrailingData {
    /// First block that is not zeros.
    pub(super) first_dirty: Option<u64>,
    /// First undamaged entry of this generation.
    pub(super) entry: Option<u64>,
    /// Position and description of the first proof that the requested entry was durable.
    pub(super) durable: Option<(u64, String)>,
}

/// Reads blocks and entries through one window; larger entries get a buffer of their own size, bounded by the file.
pub(super) struct Reader<'a> {
    file: &'a File,
    path: &'a Path,
    file_bytes: u64,
    window: AlignedBuf,
    /// Position of the window in the file; `None` before the first read.
    window_at: Option<u64>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(file: &'a File, path: &'a Path, file_bytes: u64) -> Self {
        Self { file, path, file_bytes, window: AlignedBuf::zeroed(STEP), window_at: None }
    }

    pub(super) fn path(&self) -> &Path {
        self.path
    }

    pub(super) async fn entry_at(&mut self, at: u64) -> Result<FileContent, StorageError> {
        if at >= self.file_bytes {
            return Ok(FileContent::Nothing);
        }
        let bytes = match self.parse_window(at).await? {
            FileContent::Bad(MetadataEntryError::NeedMore { bytes }) => bytes,
            found => return Ok(found),
        };
        if bytes as u64 > self.file_bytes.next_multiple_of(BLOCK as u64) - at {
            return Ok(FileContent::Bad(MetadataEntryError::NeedMore { bytes }));
        }
        if bytes <= STEP {
            self.window_at = None;
            return self.parse_window(at).await;
        }
        let (_, buf) = self.read(AlignedBuf::zeroed(bytes), at).await?;
        Ok(parse(&buf))
    }

    async fn parse_window(&mut self, at: u64) -> Result<FileContent, StorageError> {
        self.fill_window(at).await?;
        let from = at - self.window_at.unwrap_or(at);
        Ok(parse(self.window.get(from as usize..).unwrap_or(&[])))
    }

    /// Fills the window so that it contains at least the block at `at`. Behind the end of the file it contains zeros.
    async fn fill_window(&mut self, at: u64) -> Result<(), StorageError> {
        if let Some(window_at) = self.window_at
            && (window_at..window_at + STEP as u64).contains(&at)
        {
            return Ok(());
        }
        let window = std::mem::replace(&mut self.window, AlignedBuf::zeroed(BLOCK));
        self.window_at = None;
        let (bytes, mut window) = self.read(window, at).await?;
        window.get_mut(bytes..).unwrap_or(&mut []).fill(0);
        self.window = window;
        self.window_at = Some(at);
        Ok(())
    }

    async fn read(&self, buf: AlignedBuf, at: u64) -> Result<(usize, AlignedBuf), StorageError> {
        let bytes = buf.len();
        let (read, buf) = self.file.read_at(buf, bytes, at).await;
        Ok((read.during("read", self.path)?, buf))
    }

    /// Examines every block from `from` to the end of the file. Finds the first block that is not blank, the first
    /// entry of this generation, and proof that entry `index` was durable.
    pub(super) async fn evidence(
        &mut self,
        from: u64,
        generation: u64,
        index: u64,
    ) -> Result<TrailingData, StorageError> {
        let mut evidence = TrailingData::default();
        let mut at = from;
        while at < self.file_bytes {
            let found = self.entry_at(at).await?;
            let mut step = BLOCK as u64;
            match found {
                FileContent::Nothing => break,
                FileContent::Blank => {
                    self.fill_window(at).await?;
                    let from = (at - self.window_at.unwrap_or(at)) as usize;
                    let block = self.window.get(from..).and_then(|rest| rest.get(..BLOCK)).unwrap_or(&[]);
                    if !crate::format::is_blank(block) {
                        evidence.first_dirty.get_or_insert(at);
                    }
                }
                FileContent::Bad(MetadataEntryError::UnknownVersion { .. }) => {
                    evidence.first_dirty.get_or_insert(at);
                    evidence.durable.get_or_insert((at, found.describe()));
                }
                FileContent::Bad(_) => {
                    evidence.first_dirty.get_or_insert(at);
                }
                FileContent::Entry(ref entry) => {
                    evidence.first_dirty.get_or_insert(at);
                    step = entry.padded_bytes;
                    if entry.header.generation == generation {
                        if entry.header.kind == MetadataKind::Entry {
                            evidence.entry.get_or_insert(at);
                        }
                        if entry.header.durable_index >= index {
                            evidence.durable.get_or_insert((at, found.describe()));
                        }
                    }
                }
            }
            at += step;
        }
        Ok(evidence)
    }
}

fn parse(bytes: &[u8]) -> FileContent {
    match parse_metadata_entry(bytes) {
        Ok(entry) => FileContent::Entry(OwnedEntry {
            header: entry.header,
            checksum: entry.checksum,
            payload: entry.payload.to_vec(),
            padded_bytes: entry.padded_bytes() as u64,
        }),
        Err(MetadataEntryError::Blank) => FileContent::Blank,
        Err(error) => FileContent::Bad(error),
    }
}

//! Writes and reads snapshot files, without looking inside their batches. A file is written block by block under a
//! temporary name, and is renamed once it is complete and durable.

use std::io;
use std::path::{Path, PathBuf};

use ouzel_protocol::crc;
use ouzel_protocol::{BatchError, Offset, PartitionId};
use ouzel_runtime::{AlignedBuf, File, Fs, OpenMode};
use ouzel_storage::format::{FormatError, padded_to_block};

use super::super::batches::RecordError;
use super::format::{HEADER_BYTES, SnapshotHeader, equal};
use crate::limits;
pub(super) use crate::startup::data_dir::{group_snapshot as path, groups_dir as directory};

/// The reason why a snapshot was not written or cannot be used.
#[derive(Debug, thiserror::Error)]
pub(in crate::services::coordinators) enum SnapshotError {
    #[error("{stage} failed: {source}")]
    Io { stage: &'static str, source: io::Error },
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("batch {batch} of the snapshot: {error}")]
    Batch { batch: u64, error: BatchError },
    #[error("a record cannot be written: {0}")]
    Record(RecordError),
    #[error("the coordinator is no longer on this shard")]
    Gone,
}

impl SnapshotError {
    fn io(stage: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { stage, source }
    }

    pub(super) fn is_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
    }
}

pub(super) fn unfinished_path(data_dir: &Path, partition_id: PartitionId) -> PathBuf {
    directory(data_dir).join(format!("{:016x}.new", partition_id.0))
}

/// Returns the partition that a snapshot file belongs to, or `None` if the name is not that of a snapshot.
pub(super) fn partition_of(name: &str) -> Option<PartitionId> {
    let (id, kind) = name.split_once('.')?;
    let is_ours = id.len() == 16 && matches!(kind, "snapshot" | "new");
    is_ours.then(|| u64::from_str_radix(id, 16).ok().map(PartitionId)).flatten()
}

/// A snapshot that is being written. Readers do not find it before it is finished.
pub(super) struct SnapshotWriter {
    fs: Fs,
    data_dir: PathBuf,
    partition_id: PartitionId,
    file: File,
    /// The blocks to write next. The first `filled` bytes are in use.
    buf: AlignedBuf,
    filled: usize,
    at: u64,
    body_bytes: u64,
    body_crc: u32,
}

impl SnapshotWriter {
    /// Creates the file of a new snapshot. Removes an earlier unfinished one.
    pub(super) async fn create(fs: &Fs, data_dir: &Path, partition_id: PartitionId) -> Result<Self, SnapshotError> {
        let directory = directory(data_dir);
        fs.create_dir_all(&directory).await.map_err(SnapshotError::io("creating the directory"))?;
        fs.sync_dir(data_dir).await.map_err(SnapshotError::io("sync of the data directory"))?;
        let path = unfinished_path(data_dir, partition_id);
        remove(fs, &path).await?;
        let file = fs.open(&path, OpenMode::Create).await.map_err(SnapshotError::io("create"))?;
        Ok(Self {
            fs: fs.clone(),
            data_dir: data_dir.to_owned(),
            partition_id,
            file,
            buf: AlignedBuf::zeroed(limits::COORDINATOR_SNAPSHOT_BUFFER_BYTES),
            filled: 0,
            at: HEADER_BYTES as u64,
            body_bytes: 0,
            body_crc: 0,
        })
    }

    /// Appends a batch to the body. If this fails or is cancelled, the writer must not be used for more batches.
    pub(super) async fn write(&mut self, batch: &[u8]) -> Result<(), SnapshotError> {
        self.body_crc = crc::crc32c_append(self.body_crc, batch);
        self.body_bytes += batch.len() as u64;
        let mut rest = batch;
        while !rest.is_empty() {
            let (now, later) = rest.split_at(rest.len().min(self.buf.len() - self.filled));
            self.buf[self.filled..self.filled + now.len()].copy_from_slice(now);
            self.filled += now.len();
            rest = later;
            if self.filled == self.buf.len() {
                self.write_blocks().await?;
            }
        }
        Ok(())
    }

    async fn write_blocks(&mut self) -> Result<(), SnapshotError> {
        let bytes = padded_to_block(self.filled);
        if bytes == 0 {
            return Ok(());
        }
        self.buf[self.filled..bytes].fill(0);
        // The write takes the buffer. Until the write returns it, the smallest possible buffer replaces it.
        let mut buf = std::mem::replace(&mut self.buf, AlignedBuf::zeroed(1));
        buf.set_len(bytes);
        let (written, buf) = self.file.write_at(buf, self.at).await;
        written.map_err(SnapshotError::io("write"))?;
        self.buf = buf;
        self.at += bytes as u64;
        self.filled = 0;
        Ok(())
    }

    /// Writes the header, syncs the file and gives it its final name. All content of the snapshot must be durable in
    /// the log by now, and the snapshot must contain everything in the log before `offset`. Returns the size of the
    /// file in bytes. After an error, the partition has either its earlier snapshot or this one.
    pub(super) async fn finish(&mut self, offset: Offset) -> Result<u64, SnapshotError> {
        self.write_blocks().await?;
        let partition_id = self.partition_id;
        let body_bytes = self.body_bytes;
        let body_crc = self.body_crc;
        let header = SnapshotHeader { partition_id, offset, body_bytes, body_crc };
        let mut block = AlignedBuf::zeroed(HEADER_BYTES);
        block.copy_from_slice(&header.encode());
        self.file.write_at(block, 0).await.0.map_err(SnapshotError::io("write"))?;
        self.file.fdatasync().await.map_err(SnapshotError::io("fdatasync"))?;
        let from = unfinished_path(&self.data_dir, self.partition_id);
        let to = path(&self.data_dir, self.partition_id);
        self.fs.rename(&from, &to).await.map_err(SnapshotError::io("rename"))?;
        let directory = directory(&self.data_dir);
        self.fs.sync_dir(&directory).await.map_err(SnapshotError::io("sync of the directory"))?;
        Ok(self.at)
    }

    /// Removes the file of a snapshot that cannot be finished.
    pub(super) async fn discard(self) {
        // If this fails, the next snapshot of the partition removes the file.
        let _ = remove(&self.fs, &unfinished_path(&self.data_dir, self.partition_id)).await;
    }
}

/// Removes a file. A missing file is not an error.
pub(super) async fn remove(fs: &Fs, path: &Path) -> Result<(), SnapshotError> {
    match fs.remove_file(path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(SnapshotError::io("remove")(error)),
        _ => Ok(()),
    }
}

/// A snapshot that is being read. Its content cannot be trusted until the end is reached, because that is where the
/// body's checksum is verified.
pub(in crate::services::coordinators) struct SnapshotReader {
    file: File,
    header: SnapshotHeader,
    file_bytes: u64,
    at: u64,
    crc: u32,
    /// Bytes of the body that were read and not consumed.
    bytes: Vec<u8>,
}

impl SnapshotReader {
    /// Opens the snapshot of a partition. Returns `None` if there is none.
    pub(in crate::services::coordinators) async fn open(
        fs: &Fs,
        data_dir: &Path,
        partition_id: PartitionId,
    ) -> Result<Option<Self>, SnapshotError> {
        let file = match fs.open(&path(data_dir, partition_id), OpenMode::Read).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(SnapshotError::io("open"))?,
        };
        let file_bytes = file.len().await.map_err(SnapshotError::io("length"))?;
        let (count, block) = file.read_new(HEADER_BYTES, 0).await.map_err(SnapshotError::io("read"))?;
        let header = SnapshotHeader::decode(block.get(..count).unwrap_or_default(), file_bytes)?;
        equal("partition of a snapshot", partition_id.0, header.partition_id.0)?;
        Ok(Some(Self { file, header, file_bytes, at: HEADER_BYTES as u64, crc: 0, bytes: Vec::new() }))
    }

    /// Returns the offset at which the log continues after the snapshot.
    pub(in crate::services::coordinators) fn offset(&self) -> Offset {
        self.header.offset
    }

    pub(in crate::services::coordinators) fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Reads more of the body, and returns all bytes that are not consumed yet. Returns `None` after the last byte, if
    /// the whole body is undamaged. Cancel-safe.
    pub(in crate::services::coordinators) async fn read(&mut self) -> Result<Option<&[u8]>, SnapshotError> {
        let left = (HEADER_BYTES as u64 + self.header.body_bytes).saturating_sub(self.at);
        if left == 0 {
            equal("CRC of a snapshot's body", self.header.body_crc.into(), self.crc.into())?;
            equal("bytes after the last batch of a snapshot", 0, self.bytes.len() as u64)?;
            return Ok(None);
        }
        let wanted = limits::COORDINATOR_SNAPSHOT_BUFFER_BYTES;
        let (count, read) = self.file.read_new(wanted, self.at).await.map_err(SnapshotError::io("read"))?;
        let body_bytes = usize::try_from(left).unwrap_or(usize::MAX).min(wanted);
        let (body, padding) = read.get(..count).and_then(|read| read.split_at_checked(body_bytes)).unwrap_or_default();
        equal("bytes of a snapshot that were read", body_bytes as u64, body.len() as u64)?;
        equal("padding of a snapshot", 0, padding.iter().copied().max().unwrap_or(0).into())?;
        self.crc = crc::crc32c_append(self.crc, body);
        self.bytes.extend_from_slice(body);
        self.at += body_bytes as u64;
        Ok(Some(&self.bytes))
    }

    /// Drops the first `count` of the bytes that are not consumed yet.
    pub(in crate::services::coordinators) fn consume(&mut self, count: usize) {
        self.bytes.drain(..count);
    }
}

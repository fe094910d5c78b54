//! The format of a journal commit: one aligned write that holds the entries of many partitions, and that is replayed
//! either completely or not at all.
//!
//! Commits form a chain, in which each one repeats the checksum of the previous one. This module only encodes and
//! decodes single commits, and leaves it to recovery to decide what a break in the chain means. Any thread may use it.
//!
//! A journal file consists of commits at multiples of 4 KiB from byte 0, followed by old bytes or zeros.
//!
//! | Bytes | Header field | Why here |
//! |---|---|---|
//! | 0..4 | magic `OZJC` | tells a commit from blank or foreign bytes before any other field is read |
//! | 4..6 | version = 1, 2 with a direct write, 3 with a replicated direct write, 4 with a sparse set entry | |
//! | 6..8 | flags: bit 0 sync marker | set in a commit without entries, which only older versions wrote |
//! | 8..16 | journal id | random per journal directory: old bytes of another journal never chain |
//! | 16..24 | incarnation | raised at every start before the first write (J1) |
//! | 24..32 | sequence, from 1 | position in the chain |
//! | 32..40 | durable sequence | highest commit known durable when this one was written: tells torn from corrupt (J4) |
//! | 40..44 | previous checksum | the chain itself; 0 for sequence 1 |
//! | 44..48 | checksum | CRC-32C over the whole padded commit with this field as zero |
//! | 48..52 | length | from the header to the end of the entries, before padding |
//! | 52..56 | entry count | |
//! | 56..64 | written at, ms | for people: `ouzel inspect`, reports of cut tails |
//!
//! All fields that decide about the chain are in one 512-byte sector, so they are never torn. Entries follow, each
//! 8-byte aligned. See [`EntryHeader`] for their fields.

mod bit_repair;
mod entry;
mod salvage;

use ouzel_protocol::Incarnation;
use ouzel_protocol::crc;
use zerocopy::byteorder::little_endian::{I64, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub use bit_repair::{RepairedCommit, repair_flipped_bit};
pub(crate) use entry::carried_prefix;
use entry::{ENTRY_ALIGN, EntryBytes};
pub use entry::{ENTRY_HEADER_BYTES, Entries, EntryHeader, EntryKind, split_carried};
pub use salvage::{ReadableParts, salvage};

use super::{BLOCK, FormatError, checksum_with_hole, is_blank, padded_to_block};

/// First bytes of every commit.
pub const COMMIT_MAGIC: [u8; 4] = *b"OZJC";
/// The version of a commit without direct writes.
pub const COMMIT_VERSION: u16 = 1;
/// The version of a commit with a direct write. Such a commit needs its own version, because an older reader would
/// mistake the unknown entry for damage and might cut it off. The same goes for the next two.
const COMMIT_VERSION_WITH_DIRECT_WRITES: u16 = 2;
const COMMIT_VERSION_WITH_REPLICATED_DIRECT_WRITES: u16 = 3;
const COMMIT_VERSION_WITH_SPARSE_ENTRIES: u16 = 4;
/// Size of the header of a commit.
pub const COMMIT_HEADER_BYTES: usize = 64;
/// Largest padded commit that a reader accepts, which limits how much a damaged length field can make us read.
pub const COMMIT_BYTES_MAX: usize = 16 * 1024 * 1024;

const FLAG_SYNC_MARKER: u16 = 1;
const CHECKSUM_AT: usize = 44;

const _: () = assert!(size_of::<HeaderBytes>() == COMMIT_HEADER_BYTES);
const _: () = assert!(std::mem::offset_of!(HeaderBytes, checksum) == CHECKSUM_AT);
const _: () =
    assert!(COMMIT_HEADER_BYTES.is_multiple_of(ENTRY_ALIGN) && ENTRY_HEADER_BYTES.is_multiple_of(ENTRY_ALIGN));
const _: () = assert!(COMMIT_BYTES_MAX.is_multiple_of(BLOCK) && COMMIT_BYTES_MAX < u32::MAX as usize);

/// The header fields that the writer of a commit sets. Magic, version, flags, lengths and checksum follow from the
/// content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the top of this file describes the fields")]
pub struct CommitHeaderFields {
    pub journal_id: u64,
    pub incarnation: Incarnation,
    pub sequence: u64,
    pub durable_sequence: u64,
    pub previous_checksum: u32,
    pub written_at_ms: i64,
}

/// The header of a commit that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the top of this file describes the fields")]
pub struct CommitHeader {
    pub fields: CommitHeaderFields,
    /// Whether the commit has no entries. Only older versions wrote such commits, when the journal was idle.
    pub sync_marker: bool,
    pub checksum: u32,
    pub length: u32,
    pub entry_count: u32,
}

impl CommitHeader {
    /// Returns the size of the commit in the file: a multiple of [`BLOCK`].
    pub fn padded_bytes(&self) -> usize {
        padded_to_block(self.length as usize)
    }
}

/// The error for an entry that does not fit into the rest of the commit. Nothing was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the commit is full")]
pub struct CommitFull;

/// The reason why bytes are not a valid commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages name the fields")]
pub enum CommitError {
    /// The header consists of zeros, so it was never written.
    #[error("blank block")]
    Blank,
    /// Old or foreign bytes, or a damaged first byte.
    #[error("not a commit: magic {got:#010x}")]
    NotACommit { got: u32 },
    /// Call again with this many bytes: the whole padded commit, or one block if not even the header is complete.
    #[error("the commit has {bytes} bytes, fewer are available")]
    NeedMore { bytes: usize },
    /// The checksum matches, but this code cannot read the version. Such a commit must not be cut.
    #[error("commit format version {got} is not supported by this version of ouzel")]
    UnknownVersion { got: u16 },
    #[error("damaged commit: {0}")]
    Damaged(#[from] FormatError),
}

/// How many bytes we copy before we checksum them, chosen to fit into a core's L1 cache.
const CHECKSUM_PIECE_BYTES: usize = 16 * 1024;

/// A builder that encodes one commit in the caller's buffer, which does not have to be zeroed.
#[derive(Debug)]
pub struct CommitWriter<'a> {
    buf: &'a mut [u8],
    fields: CommitHeaderFields,
    /// Bytes used so far, including the header. Between entries, this is a multiple of [`ENTRY_ALIGN`].
    length: usize,
    /// The lowest format version that supports all entries so far.
    version: u16,
    entry_count: u32,
    /// Checksum of the bytes after the header so far, computed while they are in the core's cache.
    body_checksum: u32,
}

impl<'a> CommitWriter<'a> {
    /// Starts a commit. The size of `buf` is a multiple of [`BLOCK`], at least one block and at most
    /// [`COMMIT_BYTES_MAX`].
    pub fn new(buf: &'a mut [u8], fields: CommitHeaderFields) -> Self {
        assert!(!buf.is_empty() && buf.len().is_multiple_of(BLOCK) && buf.len() <= COMMIT_BYTES_MAX);
        assert!(fields.sequence >= 1 && fields.durable_sequence < fields.sequence, "{fields:?}");
        assert!(fields.sequence > 1 || fields.previous_checksum == 0, "{fields:?}");
        Self { buf, fields, length: COMMIT_HEADER_BYTES, version: COMMIT_VERSION, entry_count: 0, body_checksum: 0 }
    }

    /// Returns the payload bytes that fit into one more entry. Also returns 0 if no entry fits at all.
    pub fn capacity(&self) -> usize {
        (self.buf.len() - self.length).saturating_sub(ENTRY_HEADER_BYTES)
    }

    /// Returns the number of entries so far.
    pub fn entry_count(&self) -> u32 {
        self.entry_count
    }

    /// Appends an entry whose payload is the concatenation of `payload`.
    ///
    /// # Errors
    /// [`CommitFull`] if the entry does not fit. The commit is unchanged then.
    pub fn push(&mut self, header: &EntryHeader, payload: &[&[u8]]) -> Result<(), CommitFull> {
        self.push_with_checksum(header, payload, None)
    }

    /// Appends an entry like [`push`](Self::push), but saves a pass over the payload if the caller already knows its
    /// `checksum`.
    pub(crate) fn push_with_checksum(
        &mut self,
        header: &EntryHeader,
        payload: &[&[u8]],
        checksum: Option<u32>,
    ) -> Result<(), CommitFull> {
        assert!(!header.kind.carries_batches() || header.base_offset <= header.end_offset, "{header:?}");

        let length: usize = payload.iter().map(|part| part.len()).sum();
        let padded = length.checked_next_multiple_of(ENTRY_ALIGN).ok_or(CommitFull)?;
        let free_bytes = self.buf.len() - self.length;
        if free_bytes < ENTRY_HEADER_BYTES || free_bytes - ENTRY_HEADER_BYTES < padded {
            return Err(CommitFull);
        }

        let bytes = EntryBytes::of(header, length as u32);
        self.copy_and_checksum(bytes.as_bytes());
        if let Some(checksum) = checksum {
            payload.iter().for_each(|part| self.copy(part));
            self.body_checksum = crc::crc32c_combine(self.body_checksum, checksum, length);
        } else {
            payload.iter().for_each(|part| self.copy_and_checksum(part));
        }
        self.copy_and_checksum(&[0; ENTRY_ALIGN][..padded - length]);

        self.entry_count += 1;
        self.version = self.version.max(match header.kind {
            EntryKind::DirectWrite => COMMIT_VERSION_WITH_DIRECT_WRITES,
            EntryKind::ReplicatedDirectWrite => COMMIT_VERSION_WITH_REPLICATED_DIRECT_WRITES,
            EntryKind::SparseSetEntry => COMMIT_VERSION_WITH_SPARSE_ENTRIES,
            _ => COMMIT_VERSION,
        });
        Ok(())
    }

    /// Completes the commit with zeros and its checksum. Returns the number of bytes to write, and the checksum for the
    /// next commit. A commit without entries is a sync marker.
    pub fn finish(self) -> (usize, u32) {
        let padded_bytes = padded_to_block(self.length);
        let commit = &mut self.buf[..padded_bytes];
        commit[self.length..].fill(0);
        let body_checksum = crc::crc32c_append(self.body_checksum, &commit[self.length..]);

        let mut header = HeaderBytes {
            magic: COMMIT_MAGIC,
            version: U16::new(self.version),
            flags: U16::new(if self.entry_count == 0 { FLAG_SYNC_MARKER } else { 0 }),
            journal_id: U64::new(self.fields.journal_id),
            incarnation: U64::new(self.fields.incarnation.0),
            sequence: U64::new(self.fields.sequence),
            durable_sequence: U64::new(self.fields.durable_sequence),
            previous_checksum: U32::new(self.fields.previous_checksum),
            checksum: U32::ZERO,
            length: U32::new(self.length as u32),
            entry_count: U32::new(self.entry_count),
            written_at_ms: I64::new(self.fields.written_at_ms),
        };

        // The checksum covers the header with a zero in its checksum field, followed by the body.
        let checksum =
            crc::crc32c_combine(crc::crc32c(header.as_bytes()), body_checksum, padded_bytes - COMMIT_HEADER_BYTES);
        header.checksum = U32::new(checksum);
        commit[..COMMIT_HEADER_BYTES].copy_from_slice(header.as_bytes());
        (padded_bytes, checksum)
    }

    /// Appends bytes and adds them to the checksum, piece by piece so that they are still in the cache when we read
    /// them.
    fn copy_and_checksum(&mut self, bytes: &[u8]) {
        for piece in bytes.chunks(CHECKSUM_PIECE_BYTES) {
            self.copy(piece);
            self.body_checksum = crc::crc32c_append(self.body_checksum, piece);
        }
    }

    /// Appends bytes, and leaves it to the caller to update the checksum.
    fn copy(&mut self, bytes: &[u8]) {
        self.buf[self.length..self.length + bytes.len()].copy_from_slice(bytes);
        self.length += bytes.len();
    }
}

/// One complete, undamaged commit. Borrows the bytes that it was parsed from.
#[derive(Clone, Copy, Debug)]
pub struct Commit<'a> {
    header: CommitHeader,
    /// The entries without the padding of the commit.
    body: &'a [u8],
}

impl<'a> Commit<'a> {
    /// Returns the header of the commit.
    pub fn header(&self) -> &CommitHeader {
        &self.header
    }

    /// Returns the size of the commit in the file. The next commit starts after this many bytes.
    pub fn padded_bytes(&self) -> usize {
        self.header.padded_bytes()
    }

    /// Returns the entries in order. [`parse_commit`] has checked them, so an error here would be a bug.
    pub fn entries(&self) -> Entries<'a> {
        Entries::new(self.body, self.header.entry_count)
    }
}

/// Decodes a commit's header without verifying the checksum. It only checks the magic and the bounds of the length, so
/// that the caller learns how many bytes [`parse_commit`] needs.
///
/// # Errors
/// The errors of [`parse_commit`], but never `NeedMore` or `UnknownVersion`.
pub fn peek_header(bytes: &[u8; COMMIT_HEADER_BYTES]) -> Result<CommitHeader, CommitError> {
    let raw = HeaderBytes::read_from_bytes(bytes).map_err(|_| CommitError::NeedMore { bytes: BLOCK })?;
    if raw.magic != COMMIT_MAGIC {
        let got = u32::from_le_bytes(raw.magic);
        return Err(if is_blank(bytes) { CommitError::Blank } else { CommitError::NotACommit { got } });
    }

    let length = raw.length.get();
    FormatError::at_least("length of commit (at least)", COMMIT_HEADER_BYTES as u64, length)?;
    FormatError::at_most("length of commit (at most)", COMMIT_BYTES_MAX as u64, length)?;
    Ok(raw.header())
}

/// Parses the commit that starts at the first byte. Ignores bytes after its padded end. Checks the checksum, then every
/// rule of the layout, then every entry, so the returned commit can be applied completely.
///
/// The caller must check whether the commit continues the chain (journal id, incarnation, sequence, previous checksum).
///
/// # Errors
/// See [`CommitError`]. Only the caller can tell a torn commit from a corrupt one.
pub fn parse_commit(bytes: &[u8]) -> Result<Commit<'_>, CommitError> {
    let first = bytes.first_chunk::<COMMIT_HEADER_BYTES>().ok_or(CommitError::NeedMore { bytes: BLOCK })?;
    let header = peek_header(first)?;
    let padded_bytes = header.padded_bytes();
    let commit = bytes.get(..padded_bytes).ok_or(CommitError::NeedMore { bytes: padded_bytes })?;
    let computed = checksum_with_hole(commit, CHECKSUM_AT).ok_or(CommitError::NeedMore { bytes: padded_bytes })?;
    FormatError::equal("checksum of commit", computed, header.checksum)?;

    // Only now can we trust the version. Before the checksum has matched, an unknown one may just be damage.
    let raw = HeaderBytes::read_from_bytes(first).map_err(|_| CommitError::NeedMore { bytes: BLOCK })?;
    if !(COMMIT_VERSION..=COMMIT_VERSION_WITH_SPARSE_ENTRIES).contains(&raw.version.get()) {
        return Err(CommitError::UnknownVersion { got: raw.version.get() });
    }

    let fields = &header.fields;
    let expected_flags = if header.entry_count == 0 { FLAG_SYNC_MARKER } else { 0 };
    FormatError::equal("flags of commit", expected_flags, raw.flags.get())?;
    FormatError::at_least("sequence of commit (at least)", 1u8, fields.sequence)?;
    FormatError::at_most("durable sequence of commit (at most)", fields.sequence - 1, fields.durable_sequence)?;
    if fields.sequence == 1 {
        FormatError::equal("previous checksum of the first commit", 0u8, fields.previous_checksum)?;
    }

    let (body, padding) = commit
        .get(COMMIT_HEADER_BYTES..)
        .and_then(|rest| rest.split_at_checked(header.length as usize - COMMIT_HEADER_BYTES))
        .ok_or(CommitError::NeedMore { bytes: padded_bytes })?;
    if !is_blank(padding) {
        return Err(FormatError::new("padding of commit", 0u8, 1u8).into());
    }

    let parsed = Commit { header, body };
    let mut entries = parsed.entries();
    for entry in entries.by_ref() {
        entry?;
    }
    FormatError::equal("bytes after the last entry of commit", 0u8, entries.rest_bytes() as u64)?;
    Ok(parsed)
}

/// A commit's header as it is laid out on disk.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct HeaderBytes {
    magic: [u8; 4],
    version: U16,
    flags: U16,
    journal_id: U64,
    incarnation: U64,
    sequence: U64,
    durable_sequence: U64,
    previous_checksum: U32,
    checksum: U32,
    length: U32,
    entry_count: U32,
    written_at_ms: I64,
}

impl HeaderBytes {
    fn header(&self) -> CommitHeader {
        CommitHeader {
            fields: CommitHeaderFields {
                journal_id: self.journal_id.get(),
                incarnation: Incarnation(self.incarnation.get()),
                sequence: self.sequence.get(),
                durable_sequence: self.durable_sequence.get(),
                previous_checksum: self.previous_checksum.get(),
                written_at_ms: self.written_at_ms.get(),
            },
            sync_marker: self.flags.get() & FLAG_SYNC_MARKER != 0,
            checksum: self.checksum.get(),
            length: self.length.get(),
            entry_count: self.entry_count.get(),
        }
    }
}

#[cfg(test)]
mod tests;

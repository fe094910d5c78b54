//! The entries of a journal commit, each of which describes one change to a partition or a replica set.
//!
//! This module only encodes and decodes entries, and any thread may use it. An entry starts at a multiple of 8 within
//! its commit, and consists of a 56-byte header, the payload, and zeros up to the next multiple of 8.
//!
//! | Bytes | Entry field | Why here |
//! |---|---|---|
//! | 0 | kind: 1 data, 2 carry, 4 log start, 5 drop, 7 to 9 of replica sets, 10 direct write, 11 replicated direct write, 12 sparse set entry | 3 and 6 are reserved; see `format/sets.rs`, `direct_write.rs`, `replicated_direct_write.rs` |
//! | 1 | flags: bit 0 first, bit 1 last fragment | a batch exists only when its last fragment does (J14) |
//! | 2..4 | zero | |
//! | 4..8 | length of the payload | then zeros to a multiple of 8 |
//! | 8..16 | partition | |
//! | 16..24 | base offset | |
//! | 24..32 | end offset | |
//! | 32..40 | segment base | with the position: replay writes to the same place and need not search it |
//! | 40..48 | position in that segment | |
//! | 48..52 | assignment epoch | |
//! | 52..56 | leader epoch | |

use ouzel_protocol::{LeaderEpoch, Offset, PartitionId};
use zerocopy::byteorder::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::super::{FormatError, is_blank};
use crate::format::assignment_epoch::AssignmentEpoch;

/// Size of the header of an entry.
pub const ENTRY_HEADER_BYTES: usize = 56;

pub(super) const ENTRY_ALIGN: usize = 8;
const FRAGMENT_FIRST: u8 = 1;
const FRAGMENT_LAST: u8 = 2;

const _: () = assert!(size_of::<EntryBytes>() == ENTRY_HEADER_BYTES);

/// The effect of an entry on its partition. The numbers 3 and 6 are reserved: no broker has written them, but the
/// golden bytes and older readers give them a meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum EntryKind {
    /// Appended batches, or a fragment of one.
    Data = 1,
    /// A copy of a partition's last bytes from earlier commits, so that their journal file can be reused (rule J9).
    Carry = 2,
    /// The log start moved.
    LogStart = 4,
    /// The partition was dropped.
    Drop = 5,
    /// An entry in the log of a replica set. It changes no partition yet.
    SetEntry = 7,
    /// The vote of a replica, and how far it has applied its log.
    SetState = 8,
    /// A batch that a replica has appended to its partition. The payload only points to the batch, whose bytes are in
    /// an earlier [`EntryKind::SetEntry`].
    Applied = 9,
    /// Appended batches whose whole blocks are in their segment already (J12).
    DirectWrite = 10,
    /// A [`EntryKind::SetEntry`] with one batch, whose inner blocks are in a segment already (J15).
    ReplicatedDirectWrite = 11,
    /// A [`EntryKind::SetEntry`] with any operations, in which some batches are replicated direct writes (J15).
    SparseSetEntry = 12,
}

impl EntryKind {
    /// Returns whether the payload holds bytes of a partition's log, so that the entry's offsets must form a range.
    pub fn carries_batches(self) -> bool {
        matches!(self, Self::Data | Self::Carry)
    }

    /// Returns whether the entry belongs to a replica set, in which case its `partition` field holds the set's id.
    pub fn is_of_set(self) -> bool {
        matches!(self, Self::SetEntry | Self::SetState) || self.is_sparse()
    }

    /// Returns whether the payload is one of the two forms of a [sparse entry](crate::format::sparse_entry).
    pub fn is_sparse(self) -> bool {
        matches!(self, Self::ReplicatedDirectWrite | Self::SparseSetEntry)
    }

    fn from_byte(byte: u8) -> Result<Self, FormatError> {
        Ok(match byte {
            1 => Self::Data,
            2 => Self::Carry,
            4 => Self::LogStart,
            5 => Self::Drop,
            7 => Self::SetEntry,
            8 => Self::SetState,
            9 => Self::Applied,
            10 => Self::DirectWrite,
            11 => Self::ReplicatedDirectWrite,
            12 => Self::SparseSetEntry,
            3 | 6 => return Err(FormatError::new("kind of journal entry (not reserved)", 1u8, byte)),
            other => return Err(FormatError::new("kind of journal entry (at most)", 12u8, other)),
        })
    }
}

/// The header of an entry, without the length of its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the top of this file describes the fields")]
pub struct EntryHeader {
    pub kind: EntryKind,
    /// Whether this is the first fragment. A large entry is split across commits, and any other entry is both its own
    /// first and last fragment.
    pub first_fragment: bool,
    /// Whether this is the last fragment, which completes the entry.
    pub last_fragment: bool,
    pub partition: PartitionId,
    pub base_offset: Offset,
    /// Offset after the last one of the change.
    pub end_offset: Offset,
    pub segment_base: Offset,
    pub position: u64,
    pub assignment_epoch: AssignmentEpoch,
    pub leader_epoch: LeaderEpoch,
}

/// Encodes the prefix of a carry's payload. The carried bytes may begin in the middle of a batch, so the prefix says
/// where the first batch starts in them, as a u32 followed by four zeros.
pub(crate) fn carried_prefix(first_batch: u64) -> [u8; 8] {
    let first_batch = u32::try_from(first_batch).expect("segments are addressed by 32 bits");
    u64::from(first_batch).to_le_bytes()
}

/// Splits a carry's payload into the position of the first batch and the carried bytes. Returns `None` if the prefix is
/// invalid.
pub fn split_carried(payload: &[u8]) -> Option<(usize, &[u8])> {
    let (first_batch, rest) = payload.split_first_chunk::<4>()?;
    let (zeros, bytes) = rest.split_first_chunk::<4>()?;
    let first_batch = usize::try_from(u32::from_le_bytes(*first_batch)).ok()?;
    if !is_blank(zeros) || first_batch > bytes.len() {
        return None;
    }
    Some((first_batch, bytes))
}

/// Iterator over the entries of a commit. Stops after the first error.
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    rest: &'a [u8],
    entries_left: u32,
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<(EntryHeader, &'a [u8]), FormatError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.entries_left == 0 {
            return None;
        }

        self.entries_left -= 1;
        let entry = self.parse_next();
        if entry.is_err() {
            self.entries_left = 0;
        }
        Some(entry)
    }
}

impl<'a> Entries<'a> {
    pub(super) fn new(body: &'a [u8], entry_count: u32) -> Self {
        Self { rest: body, entries_left: entry_count }
    }

    /// Returns the number of bytes after the entries that were returned so far.
    pub(super) fn rest_bytes(&self) -> usize {
        self.rest.len()
    }

    fn parse_next(&mut self) -> Result<(EntryHeader, &'a [u8]), FormatError> {
        let Ok((raw, after_header)) = EntryBytes::read_from_prefix(self.rest) else {
            return Err(FormatError::new("bytes of journal entry", ENTRY_HEADER_BYTES as u64, self.rest.len() as u64));
        };

        let length = raw.length.get() as usize;
        let Some((padded, rest)) = after_header.split_at_checked(length.next_multiple_of(ENTRY_ALIGN)) else {
            let available = after_header.len() as u64;
            return Err(FormatError::new("payload of journal entry (at most)", available, length as u64));
        };
        let (payload, zeros) = padded.split_at(length);
        if !is_blank(zeros) {
            return Err(FormatError::new("padding of journal entry", 0u8, 1u8));
        }

        self.rest = rest;
        Ok((raw.header()?, payload))
    }
}

/// An entry's header as it is laid out on disk.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct EntryBytes {
    kind: u8,
    flags: u8,
    reserved: U16,
    length: U32,
    partition: U64,
    base_offset: U64,
    end_offset: U64,
    segment_base: U64,
    position: U64,
    assignment_epoch: U32,
    leader_epoch: U32,
}

impl EntryBytes {
    pub(super) fn of(header: &EntryHeader, length: u32) -> Self {
        let first = if header.first_fragment { FRAGMENT_FIRST } else { 0 };
        let last = if header.last_fragment { FRAGMENT_LAST } else { 0 };
        Self {
            kind: header.kind as u8,
            flags: first | last,
            reserved: U16::ZERO,
            length: U32::new(length),
            partition: U64::new(header.partition.0),
            base_offset: U64::new(header.base_offset.0),
            end_offset: U64::new(header.end_offset.0),
            segment_base: U64::new(header.segment_base.0),
            position: U64::new(header.position),
            assignment_epoch: U32::new(header.assignment_epoch.0),
            leader_epoch: U32::new(header.leader_epoch.0),
        }
    }

    /// Validates the fields and decodes them.
    fn header(&self) -> Result<EntryHeader, FormatError> {
        FormatError::at_most("flags of journal entry (at most)", FRAGMENT_FIRST | FRAGMENT_LAST, self.flags)?;
        FormatError::equal("reserved bytes of journal entry", 0u8, self.reserved.get())?;
        let kind = EntryKind::from_byte(self.kind)?;
        if kind.carries_batches() {
            let base = self.base_offset.get();
            let end = self.end_offset.get();
            FormatError::at_least("end offset of journal entry (at least)", base, end)?;
        }

        Ok(EntryHeader {
            kind,
            first_fragment: self.flags & FRAGMENT_FIRST != 0,
            last_fragment: self.flags & FRAGMENT_LAST != 0,
            partition: PartitionId(self.partition.get()),
            base_offset: Offset(self.base_offset.get()),
            end_offset: Offset(self.end_offset.get()),
            segment_base: Offset(self.segment_base.get()),
            position: self.position.get(),
            assignment_epoch: AssignmentEpoch(self.assignment_epoch.get()),
            leader_epoch: LeaderEpoch(self.leader_epoch.get()),
        })
    }
}

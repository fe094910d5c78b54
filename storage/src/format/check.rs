//! The side file of a segment, `.check`: the checksums of its stored bytes (rule F1). Evidence, unlike the index.
//!
//! Owns the bytes of the side file and the map built from them. Never reads a file and never repairs one. Any thread
//! may call these functions; a map belongs to the shard that owns the partition.
//!
//! The file is a row of 16-byte slots, so that no slot straddles a 512-byte sector. Slot 0 is the header:
//!
//! | Bytes | Field | Why here |
//! |---|---|---|
//! | 0..4 | magic `OZCS` | |
//! | 4..6 | version = 1 | |
//! | 6..8 | zero | |
//! | 8..12 | seed check: CRC-32C of partition, segment base and generation | detects a side file under the wrong name at once |
//! | 12..16 | CRC-32C over bytes 0..12, seeded as below | |
//!
//! Every further slot covers the range of stored bytes after the range of the slot before. The first range starts at 0:
//!
//! | Bytes | Field | Why here |
//! |---|---|---|
//! | 0..4 | position in the segment, bytes | redundant with the slots before, so that a lost or doubled slot is detected |
//! | 4..8 | length, 1..=65536 | limits the bytes that one read must fetch to check its own |
//! | 8..12 | CRC-32C over the stored bytes, seeded with partition id, segment base, generation, position | bytes at the wrong position never match |
//! | 12..16 | CRC-32C over bytes 0..12, seeded with partition id, segment base and generation | damage to this file is not taken for damage to the segment |
//!
//! Positions are u32: a segment is smaller than 4 GiB. The bytes after the last slot that the checkpoint covers are
//! unfinished work of an earlier run. They are not read and will be overwritten.
//!
//! If a slot is damaged, only the checksum of its range is lost: [`CheckMap::salvage`] finds the range from the slots
//! around it. The batches of such a range are checked by their own checksums. If all of them match, a new slot is
//! written. Until then the slot is written as zeros.

use std::collections::BTreeSet;

use ouzel_protocol::crc;
use ouzel_protocol::{Offset, PartitionId};
use zerocopy::byteorder::little_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::assignment_epoch::Arrival;
use super::{BLOCK, FormatError};

/// First bytes of every side file.
pub const CHECK_MAGIC: [u8; 4] = *b"OZCS";
/// The version that this code writes, and the only one that it reads.
pub const CHECK_VERSION: u16 = 1;
/// Size of every slot, the header included.
pub const CHECK_SLOT_BYTES: usize = 16;
/// Longest range of one slot.
pub const CHECK_RANGE_BYTES_MAX: u32 = 64 * 1024;

const _: () = assert!(size_of::<HeaderBytes>() == CHECK_SLOT_BYTES && size_of::<SlotBytes>() == CHECK_SLOT_BYTES);
const _: () = assert!(512 % CHECK_SLOT_BYTES == 0);

/// The identity of a segment. It seeds every checksum in its side file and index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SegmentId {
    /// The partition.
    pub partition: PartitionId,
    /// The copy of the partition on this node. It names the directory, and is no part of the seed.
    pub arrival: Arrival,
    /// First offset of the segment.
    pub base: Offset,
    /// How often compactions and repairs have rewritten the segment. For a while, old and new files exist side by side.
    pub generation: u32,
}

impl SegmentId {
    /// Returns the seed that other checksums continue: the CRC-32C of partition and base, both as little-endian u64,
    /// and of the generation, as little-endian u32, if it is not 0.
    pub(crate) fn seed(self) -> u32 {
        let seed = crc::crc32c_append(crc::crc32c(&self.partition.0.to_le_bytes()), &self.base.0.to_le_bytes());
        if self.generation == 0 { seed } else { crc::crc32c_append(seed, &self.generation.to_le_bytes()) }
    }

    /// Returns the name of its files without the extension: the base offset, and the generation if it is not 0.
    pub fn file_stem(self) -> String {
        match self.generation {
            0 => format!("{:016x}", self.base.0),
            generation => format!("{:016x}-{generation:08x}", self.base.0),
        }
    }

    /// Parses a name as [`file_stem`](Self::file_stem) returns it.
    pub fn parse_file_stem(partition: PartitionId, arrival: Arrival, stem: &str) -> Option<Self> {
        let (base, generation) = stem.split_once('-').unwrap_or((stem, "0"));
        let base = Offset(u64::from_str_radix(base, 16).ok()?);
        let id = Self { partition, arrival, base, generation: u32::from_str_radix(generation, 16).ok()? };
        (id.file_stem() == stem).then_some(id)
    }
}

/// The checksum of one range of stored bytes, computed piece by piece.
#[derive(Clone, Copy, Debug)]
pub struct RangeCrc {
    state: u32,
    length: u64,
}

impl RangeCrc {
    /// Starts a range at a byte position of a segment.
    pub fn new(segment: SegmentId, position: u64) -> Self {
        Self { state: crc::crc32c_append(segment.seed(), &position.to_le_bytes()), length: 0 }
    }

    /// Adds the next bytes of the range.
    pub fn update(&mut self, bytes: &[u8]) {
        self.state = crc::crc32c_append(self.state, bytes);
        self.length += bytes.len() as u64;
    }

    /// Adds the next block of the range, given only its checksum.
    pub fn update_block(&mut self, checksum: u32) {
        self.state = crc::crc32c_combine(self.state, checksum, BLOCK);
        self.length += BLOCK as u64;
    }

    /// Returns the number of bytes so far.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Returns the checksum of all bytes so far.
    pub fn finish(&self) -> u32 {
        self.state
    }
}

/// One range of a segment and its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckSlot {
    /// Position of the range in the segment, in bytes.
    pub position: u32,
    /// Length of the range in bytes, 1..=[`CHECK_RANGE_BYTES_MAX`].
    pub length: u32,
    /// Checksum, as computed by [`RangeCrc`].
    pub crc: u32,
}

impl CheckSlot {
    /// Returns the position after the range.
    pub fn end(&self) -> u64 {
        u64::from(self.position) + u64::from(self.length)
    }
}

/// All ranges of one segment, from byte 0 without gaps. Takes 12 bytes of memory for each range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckMap {
    segment: SegmentId,
    slots: Vec<CheckSlot>,
    /// Positions of ranges whose slot was damaged, so that their checksum is unknown.
    unproven: BTreeSet<u32>,
}

impl CheckMap {
    /// Returns the map of an empty segment.
    pub fn new(segment: SegmentId) -> Self {
        Self { segment, slots: Vec::new(), unproven: BTreeSet::new() }
    }

    /// Returns the header slot, written once at byte 0 of the file.
    pub fn header_slot(segment: SegmentId) -> [u8; CHECK_SLOT_BYTES] {
        let seed = segment.seed();
        let mut header = HeaderBytes {
            magic: CHECK_MAGIC,
            version: U16::new(CHECK_VERSION),
            reserved: U16::ZERO,
            seed_check: U32::new(seed),
            self_crc: U32::ZERO,
        };
        header.self_crc = U32::new(header.expected_crc(seed));
        zerocopy::transmute!(header)
    }

    /// Reads the side file of a segment with `valid_bytes` bytes, according to the checkpoint. Ignores later slots.
    ///
    /// # Errors
    /// If the header or a slot below `valid_bytes` is damaged or missing, or if the slots do not end exactly there.
    pub fn from_bytes(segment: SegmentId, bytes: &[u8], valid_bytes: u64) -> Result<Self, FormatError> {
        let seed = segment.seed();
        let rest = check_header(segment, bytes)?;
        let mut map = Self::new(segment);
        let mut rest = rest;
        while map.covered_bytes() < valid_bytes {
            let missing = |_| FormatError::new("bytes covered by check file", valid_bytes, map.covered_bytes());
            let (raw, after) = SlotBytes::read_from_prefix(rest).map_err(missing)?;
            rest = after;
            map.slots.push(raw.slot(seed, map.covered_bytes())?);
        }
        FormatError::equal("bytes covered by check file", valid_bytes, map.covered_bytes())?;
        Ok(map)
    }

    /// Does the same as [`from_bytes`](Self::from_bytes) for a file that may be damaged. Returns every sound slot, and
    /// ranges without a checksum in place of the others. Also returns the first problem, if any.
    ///
    /// # Errors
    /// The file is undamaged, but this code does not know its version.
    pub fn salvage(
        segment: SegmentId,
        bytes: &[u8],
        valid_bytes: u64,
    ) -> Result<(Self, Option<FormatError>), FormatError> {
        FormatError::at_most("valid bytes of segment (at most)", u32::MAX, valid_bytes)?;
        let problem = match Self::from_bytes(segment, bytes, valid_bytes) {
            Ok(map) => return Ok((map, None)),
            Err(problem) if problem.what == VERSION_RULE => return Err(problem),
            Err(problem) => problem,
        };
        let seed = segment.seed();
        let (slots, _) = bytes.get(CHECK_SLOT_BYTES..).unwrap_or(&[]).as_chunks::<CHECK_SLOT_BYTES>();
        let mut slots = slots.iter().map(|slot| SlotBytes::read_from_bytes(slot).ok()?.slot_anywhere(seed).ok());
        let mut map = Self::new(segment);
        let follows = |slot: &CheckSlot, end: u64| u64::from(slot.position) == end && slot.end() <= valid_bytes;
        while map.covered_bytes() < valid_bytes
            && let Some(Some(slot)) = slots.next()
            && follows(&slot, map.covered_bytes())
        {
            map.slots.push(slot);
        }
        // After the damage, only slots that lead to the last valid byte count. Others may be from an earlier run.
        let mut behind: Vec<CheckSlot> = Vec::new();
        for slot in slots {
            if behind.last().is_some_and(|last| last.end() == valid_bytes) {
                break;
            }
            if !slot.is_some_and(|slot| behind.last().is_some_and(|last| follows(&slot, last.end()))) {
                behind.clear();
            }
            behind.extend(slot.filter(|slot| u64::from(slot.position) >= map.covered_bytes()));
        }
        if behind.last().is_none_or(|last| last.end() != valid_bytes) {
            behind.clear();
        }
        map.push_unproven(behind.first().map_or(valid_bytes, |slot| u64::from(slot.position)));
        map.slots.extend(behind);
        Ok((map, Some(problem)))
    }

    /// Adds ranges without a checksum up to byte `to`.
    fn push_unproven(&mut self, to: u64) {
        while self.covered_bytes() < to {
            let position = self.covered_bytes();
            let length = (to - position).min(u64::from(CHECK_RANGE_BYTES_MAX)) as u32;
            self.unproven.insert(position as u32);
            self.slots.push(CheckSlot { position: position as u32, length, crc: 0 });
        }
    }

    /// Returns whether the checksum of a range is known.
    pub fn is_proven(&self, slot: &CheckSlot) -> bool {
        !self.unproven.contains(&slot.position)
    }

    /// Computes the checksum of a range that has none. The caller has checked the bytes by other means.
    pub fn prove(&mut self, slot: &CheckSlot, bytes: &[u8]) {
        assert_eq!(bytes.len(), slot.length as usize, "all bytes of the range");
        let crc = self.checksum(slot, bytes);
        if self.unproven.remove(&slot.position)
            && let Some(slot) = self.slots.iter_mut().find(|known| known.position == slot.position)
        {
            slot.crc = crc;
        }
    }

    /// Adds the next range and returns the bytes of its slot. They belong at the position that [`CheckMap::file_bytes`]
    /// returned before the call. The range must start where the last one ended, and keep the limits of the format.
    pub fn push(&mut self, slot: CheckSlot) -> [u8; CHECK_SLOT_BYTES] {
        assert_eq!(u64::from(slot.position), self.covered_bytes(), "ranges of a segment without a gap");
        assert!((1..=CHECK_RANGE_BYTES_MAX).contains(&slot.length), "{slot:?}");
        assert!(slot.end() <= u64::from(u32::MAX), "{slot:?}");
        self.slots.push(slot);
        SlotBytes::of(slot, self.segment.seed())
    }

    /// Returns the whole content of the file: header and all slots.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.file_bytes() as usize);
        out.extend_from_slice(&Self::header_slot(self.segment));
        let seed = self.segment.seed();
        for slot in &self.slots {
            let bytes = if self.is_proven(slot) { SlotBytes::of(*slot, seed) } else { [0; CHECK_SLOT_BYTES] };
            out.extend_from_slice(&bytes);
        }
        out
    }

    /// Returns the segment of this map.
    pub fn segment(&self) -> SegmentId {
        self.segment
    }

    /// Returns the number of bytes of the segment that the ranges cover.
    pub fn covered_bytes(&self) -> u64 {
        self.slots.last().map_or(0, CheckSlot::end)
    }

    /// Returns the size of the side file up to the end of the last slot.
    pub fn file_bytes(&self) -> u64 {
        (self.slots.len() as u64 + 1) * CHECK_SLOT_BYTES as u64
    }

    /// Returns all ranges in order.
    pub fn slots(&self) -> &[CheckSlot] {
        &self.slots
    }

    /// Returns the ranges that contain any byte of `from..to`. Together they may cover more bytes. No range covers
    /// bytes beyond [`CheckMap::covered_bytes`], so compare with it first.
    pub fn ranges_covering(&self, from: u64, to: u64) -> &[CheckSlot] {
        if from >= to {
            return &[];
        }
        let first = self.slots.partition_point(|slot| slot.end() <= from);
        let last = self.slots.partition_point(|slot| u64::from(slot.position) < to);
        self.slots.get(first..last).unwrap_or(&[])
    }

    /// Checks that `bytes` are the stored bytes of the range.
    ///
    /// # Errors
    /// If the bytes or their number are wrong, or if the checksum of the range is unknown.
    pub fn verify(&self, slot: &CheckSlot, bytes: &[u8]) -> Result<(), FormatError> {
        if !self.unproven.is_empty() && !self.is_proven(slot) {
            return Err(FormatError::new("checksums known of segment range", 1u8, 0u8));
        }
        FormatError::equal("bytes of segment range", slot.length, bytes.len() as u64)?;
        FormatError::equal("checksum of segment range", slot.crc, self.checksum(slot, bytes))
    }

    /// Returns the checksum that the range would have with these bytes.
    pub fn checksum(&self, slot: &CheckSlot, bytes: &[u8]) -> u32 {
        let mut crc = RangeCrc::new(self.segment, u64::from(slot.position));
        crc.update(bytes);
        crc.finish()
    }
}

const VERSION_RULE: &str = "version of check file";

/// Checks the header slot and returns the bytes after it.
fn check_header(segment: SegmentId, bytes: &[u8]) -> Result<&[u8], FormatError> {
    let seed = segment.seed();
    let short = |_| FormatError::new("header of check file", CHECK_SLOT_BYTES as u64, bytes.len() as u64);
    let (header, rest) = HeaderBytes::read_from_prefix(bytes).map_err(short)?;
    let magic = u32::from_le_bytes;
    FormatError::equal("magic of check file", magic(CHECK_MAGIC), magic(header.magic))?;
    FormatError::equal("checksum of check file header", header.expected_crc(seed), header.self_crc.get())?;
    FormatError::equal(VERSION_RULE, CHECK_VERSION, header.version.get())?;
    FormatError::equal("reserved bytes of check file", 0u8, header.reserved.get())?;
    FormatError::equal("seed check of check file", seed, header.seed_check.get())?;
    Ok(rest)
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct HeaderBytes {
    magic: [u8; 4],
    version: U16,
    reserved: U16,
    seed_check: U32,
    self_crc: U32,
}

impl HeaderBytes {
    fn expected_crc(&self, seed: u32) -> u32 {
        let crc = crc::crc32c_append(seed, &self.magic);
        let crc = crc::crc32c_append(crc, self.version.as_bytes());
        let crc = crc::crc32c_append(crc, self.reserved.as_bytes());
        crc::crc32c_append(crc, self.seed_check.as_bytes())
    }
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct SlotBytes {
    position: U32,
    length: U32,
    crc: U32,
    self_crc: U32,
}

impl SlotBytes {
    fn of(slot: CheckSlot, seed: u32) -> [u8; CHECK_SLOT_BYTES] {
        let mut raw = Self {
            position: U32::new(slot.position),
            length: U32::new(slot.length),
            crc: U32::new(slot.crc),
            self_crc: U32::ZERO,
        };
        raw.self_crc = U32::new(raw.expected_crc(seed));
        zerocopy::transmute!(raw)
    }

    fn expected_crc(&self, seed: u32) -> u32 {
        let crc = crc::crc32c_append(seed, self.position.as_bytes());
        let crc = crc::crc32c_append(crc, self.length.as_bytes());
        crc::crc32c_append(crc, self.crc.as_bytes())
    }

    fn slot(&self, seed: u32, position: u64) -> Result<CheckSlot, FormatError> {
        let slot = self.slot_anywhere(seed)?;
        FormatError::equal("position of check slot", position, self.position.get())?;
        Ok(slot)
    }

    fn slot_anywhere(&self, seed: u32) -> Result<CheckSlot, FormatError> {
        FormatError::equal("checksum of check slot", self.expected_crc(seed), self.self_crc.get())?;
        FormatError::at_least("length of check slot (at least)", 1u8, self.length.get())?;
        FormatError::at_most("length of check slot (at most)", CHECK_RANGE_BYTES_MAX, self.length.get())?;
        let slot = CheckSlot { position: self.position.get(), length: self.length.get(), crc: self.crc.get() };
        FormatError::at_most("end of check slot (at most)", u32::MAX, slot.end())?;
        Ok(slot)
    }
}

#[cfg(test)]
mod tests;

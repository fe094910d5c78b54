//! Corrects the checksums of damaged bytes, so that the bytes reach the rules behind the checksum.
//!
//! Without this, only one of four billion inputs would have a valid checksum. This module knows where each format keeps
//! its lengths and checksums from `docs/internals/formats.md`, and not from the formats' code. So it also finds a
//! checksum that covers other bytes than the document says. Runs on any thread.

use ouzel_protocol::batch::batch_crc;
use ouzel_storage::format::check::{CHECK_SLOT_BYTES, CheckMap, SegmentId};
use ouzel_storage::format::index::{INDEX_SLOT_BYTES, IndexMap};
use ouzel_storage::format::{BLOCK, padded_to_block};

/// Largest size to which a claimed length may pad an input, in bytes.
const PADDED_BYTES_MAX: usize = 64 * 1024;

/// Runs a target with its input, and again with the corrected one. Returns whether one of them was accepted.
pub(crate) fn both(target: fn(&[u8]) -> bool, bytes: &[u8], sealed: &[u8]) -> bool {
    let raw = target(bytes);
    target(sealed) || raw
}

/// Pads the first slot of a node state and corrects its CRC.
pub(crate) fn node_state(bytes: &[u8]) -> Vec<u8> {
    let mut sealed = bytes.to_vec();
    sealed.resize(BLOCK, 0);
    put(&mut sealed, 12, &[0; 4]);
    let crc = ouzel_protocol::crc::crc32c(&sealed);
    put(&mut sealed, 12, &crc.to_le_bytes());
    sealed
}

/// Corrects the CRC of the message in a frame between nodes.
pub(crate) fn peer_frame(bytes: &[u8]) -> Vec<u8> {
    let mut sealed = bytes.to_vec();
    let length = bytes.get(8..).and_then(<[u8]>::first_chunk).map_or(0, |length| u32::from_le_bytes(*length));
    let message = bytes.get(16..16 + length as usize).unwrap_or_default();
    put(&mut sealed, 12, &ouzel_protocol::crc::crc32c(message).to_le_bytes());
    sealed
}

/// Corrects the CRCs of the first block and of the footer, in a chunk behind the 60 bytes of its entry.
pub(crate) fn chunk(bytes: &[u8]) -> Vec<u8> {
    let number =
        |at: usize| bytes.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |four| u32::from_le_bytes(*four) as usize);
    let footer = 60 + number(36);
    let first_block = bytes.get(60..60 + number(footer + 42)).unwrap_or_default();
    let mut sealed = bytes.to_vec();
    put(&mut sealed, footer + 46, &crc32c::crc32c(first_block).to_le_bytes());

    let end = bytes.len().saturating_sub(4);
    let crc = crc32c::crc32c(sealed.get(footer..end).unwrap_or_default());
    put(&mut sealed, end, &crc.to_le_bytes());
    sealed
}

/// Corrects the length and the CRC of a batch. `magic` is the byte of the dialect.
pub(crate) fn batch(bytes: &[u8], magic: u8) -> Vec<u8> {
    let mut sealed = bytes.to_vec();
    put(&mut sealed, 8, &(bytes.len().saturating_sub(12) as u32).to_be_bytes());
    put(&mut sealed, 16, &[magic]);
    let crc = batch_crc(&sealed);
    put(&mut sealed, 17, &crc.to_be_bytes());
    sealed
}

/// Corrects the CRC of every whole batch in a list.
pub(crate) fn batch_list(mut bytes: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::new();
    while let Some(length) = bytes.get(8..).and_then(<[u8]>::first_chunk)
        && let Some((first, rest)) = bytes.split_at_checked(12 + u32::from_be_bytes(*length) as usize)
    {
        sealed.extend(batch(first, first.get(16).copied().unwrap_or_default()));
        bytes = rest;
    }
    sealed.extend_from_slice(bytes);
    sealed
}

/// Positions of the length and the checksums in a format of blocks.
pub(crate) struct Block {
    /// First bytes of the format.
    pub(crate) magic: [u8; 4],
    /// Position of the length, a `u32`.
    pub(crate) length_at: usize,
    /// Number of bytes that the length does not count: the header, or none.
    pub(crate) length_adds: usize,
    /// Position of the CRC-32C over the padded block.
    pub(crate) checksum_at: usize,
    /// Position of the previous block's checksum, if the format has a chain.
    pub(crate) previous_at: Option<usize>,
}

pub(crate) const COMMIT: Block =
    Block { magic: *b"OZJC", length_at: 48, length_adds: 0, checksum_at: 44, previous_at: Some(40) };
pub(crate) const CHECKPOINT: Block =
    Block { magic: *b"OZCK", length_at: 60, length_adds: 0, checksum_at: 64, previous_at: None };
pub(crate) const METADATA: Block =
    Block { magic: *b"OZML", length_at: 40, length_adds: 64, checksum_at: 36, previous_at: Some(32) };

impl Block {
    /// Corrects the block that starts with these bytes, and pads it with zeros to its claimed length. If the length is
    /// absurd, only the magic is corrected.
    pub(crate) fn finish(&self, bytes: &[u8]) -> Vec<u8> {
        let mut sealed = bytes.to_vec();
        self.finish_at(&mut sealed, 0);
        sealed
    }

    /// Corrects consecutive blocks. Each block starts at the end of the one before it, and contains its checksum.
    pub(crate) fn finish_chain(&self, bytes: &[u8]) -> Vec<u8> {
        let mut sealed = bytes.to_vec();
        let mut before = None;
        let mut at = 0;
        while at < bytes.len() {
            if let (Some(field), Some(checksum)) = (self.previous_at, before) {
                put(&mut sealed, at + field, &u32::to_le_bytes(checksum));
            }
            let (padded, checksum) = self.finish_at(&mut sealed, at).unwrap_or((BLOCK, 0));
            before = Some(checksum);
            at += padded;
        }
        sealed
    }

    /// Corrects the block at `at`. Returns its padded size and its checksum, or `None` if its length is missing or
    /// absurd.
    fn finish_at(&self, bytes: &mut Vec<u8>, at: usize) -> Option<(usize, u32)> {
        put(bytes, at, &self.magic);
        let length = bytes.get(at + self.length_at..)?.first_chunk::<4>()?;
        let length = u32::from_le_bytes(*length) as usize;
        if length > PADDED_BYTES_MAX {
            return None;
        }
        let padded = padded_to_block((length + self.length_adds).max(self.checksum_at + 4));
        if bytes.len() < at + padded {
            bytes.resize(at + padded, 0);
        }
        put(bytes, at + self.checksum_at, &[0; 4]);
        let checksum = crc32c::crc32c(bytes.get(at..at + padded)?);
        put(bytes, at + self.checksum_at, &checksum.to_le_bytes());
        Some((padded, checksum))
    }
}

/// Corrects a side file: a valid header, and then slots with a checksum each.
pub(crate) fn check_file(segment: SegmentId, bytes: &[u8]) -> Vec<u8> {
    let mut sealed = CheckMap::header_slot(segment).to_vec();
    slots(&mut sealed, segment, bytes.get(CHECK_SLOT_BYTES..).unwrap_or_default(), CHECK_SLOT_BYTES, 12);
    sealed
}

/// Corrects an index: a valid header, and then slots with a checksum each.
pub(crate) fn index_file(segment: SegmentId, bytes: &[u8]) -> Vec<u8> {
    let mut sealed = IndexMap::header_slot(segment).to_vec();
    slots(&mut sealed, segment, bytes.get(INDEX_SLOT_BYTES..).unwrap_or_default(), INDEX_SLOT_BYTES, 24);
    sealed
}

fn slots(out: &mut Vec<u8>, segment: SegmentId, bytes: &[u8], slot_bytes: usize, crc_at: usize) {
    let seed = crc32c::crc32c_append(crc32c::crc32c(&segment.partition.0.to_le_bytes()), &segment.base.0.to_le_bytes());
    for slot in bytes.chunks(slot_bytes) {
        let mut slot = slot.to_vec();
        let crc = crc32c::crc32c_append(seed, slot.get(..crc_at).unwrap_or_default());
        // A slot of zeros ends an index. With a checksum, it would be an invalid slot.
        if slot.iter().any(|byte| *byte != 0) {
            put(&mut slot, crc_at, &crc.to_le_bytes());
        }
        out.extend_from_slice(&slot);
    }
}

fn put(bytes: &mut [u8], at: usize, value: &[u8]) {
    if let Some(slot) = bytes.get_mut(at..).and_then(|rest| rest.get_mut(..value.len())) {
        slot.copy_from_slice(value);
    }
}

//! Checks of single batches, for ranges whose checksum is damaged or does not match. Pure functions over bytes.
//!
//! A batch's own checksum covers everything behind its first 21 bytes. These bytes are checked by other means:
//!
//! | Bytes | Field | Proof |
//! |---|---|---|
//! | 0..8 | base offset | equals the end offset of the batch before, because offsets have no gaps |
//! | 8..12 | length | with another length the checksum does not match |
//! | 12..16 | leader epoch | none here: the caller checks it (`segment/damage.rs`) |
//! | 16..21 | magic and checksum | with other values the checksum does not match |
//!
//! In a compacted segment, offsets have gaps, so nothing here proves a base offset either.

use std::ops::Range;

use ouzel_protocol::batch::{BATCH_HEADER_BYTES, BatchHeader, batch_crc, parse_header};
use ouzel_protocol::{LeaderEpoch, Offset};

use crate::config::BLOCK;
use crate::format::{is_blank, padding};

/// Position of the length field in a batch, and the first byte that it counts.
const LENGTH_AT: usize = 8;
const LENGTH_COUNTS_FROM: usize = 12;
const MAGIC_AT: usize = 16;

/// The bytes of one batch, or of a damaged part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    /// Position of the first byte, from the beginning of the surveyed bytes.
    pub(super) at: usize,
    /// Position after the last byte.
    pub(super) end_at: usize,
    pub(super) from: Offset,
    pub(super) end: Offset,
    /// The header of a sound batch; `None` if the piece is damaged.
    pub(super) header: Option<BatchHeader>,
}

impl Piece {
    /// Returns the epoch of a batch with records. That of a placeholder batch is only a guess.
    pub(super) fn leader_epoch(&self) -> Option<LeaderEpoch> {
        self.header.filter(|header| !header.is_placeholder()).map(|header| header.leader_epoch)
    }
}

/// Checks the batches in `bytes`. The first one starts at byte 0 with offset `from`. `end` is the offset after the last
/// one, if it is known. Then all bytes after a damaged batch that cannot be resolved count as damaged, up to `end`.
/// Without `end`, the survey stops where the next batch cannot be found.
pub(super) fn survey(bytes: &[u8], from: Offset, end: Option<Offset>) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut at = 0;
    let mut from = from;
    while at < bytes.len() && end.is_none_or(|end| from < end) {
        if past_padding(bytes, at) > at {
            at = past_padding(bytes, at);
            continue;
        }
        if let Some(header) = whole_batch(bytes, at).filter(|header| header.base_offset == from) {
            let end_at = at + header.total_bytes();
            pieces.push(Piece { at, end_at, from, end: header.end_offset(), header: Some(header) });
            (at, from) = (end_at, header.end_offset());
            continue;
        }
        let rest = bytes.get(at..).unwrap_or(&[]);
        if end.is_none() && (is_blank(rest) || rest.len() < BATCH_HEADER_BYTES) {
            break;
        }
        let next = resume(bytes, at, from, end).or(end.map(|end| (bytes.len(), end)));
        let Some((end_at, end)) = next else { break };
        pieces.push(Piece { at, end_at, from, end, header: None });
        (at, from) = (end_at, end);
    }
    pieces
}

/// Does the same as [`survey`] for a compacted segment. A damaged batch gets the offsets between its neighbours.
pub(super) fn survey_compacted(bytes: &[u8], from: Offset, end: Option<Offset>) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut at = 0;
    while bytes.get(at..).is_some_and(|rest| rest.len() >= BATCH_HEADER_BYTES && !is_blank(rest)) {
        let header = whole_batch(bytes, at);
        let next = match header {
            Some(header) => Some(at + header.total_bytes()),
            None => positions_behind(bytes, at).filter(|next| starts_batch(bytes, *next)).min(),
        };
        let end_at = match next {
            Some(next) => next,
            None if end.is_none() => break,
            None => bytes.len(),
        };
        let (from, end) = header.map_or((from, from), |header| (header.base_offset, header.end_offset()));
        pieces.push(Piece { at, end_at, from, end, header });
        at = end_at;
    }
    settle_offsets(&mut pieces, from, end);
    pieces
}

/// Checks all batches of a range of offsets. If damage hides the length of a batch, searches for the batches behind it.
pub(super) fn survey_to_end(bytes: &[u8], offsets: Range<Offset>, is_compacted: bool) -> Vec<Piece> {
    let survey = if is_compacted { survey_compacted } else { survey };
    let mut pieces = survey(bytes, offsets.start, Some(offsets.end));
    while let Some(last) = pieces.last_mut().filter(|last| last.header.is_none())
        && let Some((at, from)) = search(bytes, last, offsets.end)
    {
        (last.end_at, last.end) = (at, from);
        let behind = survey(&bytes[at..], from, Some(offsets.end)).into_iter();
        pieces.extend(behind.map(|piece| Piece { at: at + piece.at, end_at: at + piece.end_at, ..piece }));
    }
    if is_compacted {
        recovery_beside_damage(&mut pieces, bytes.len(), offsets.clone());
        settle_offsets(&mut pieces, offsets.start, Some(offsets.end));
    }
    pieces
}

/// Returns position and offset of the first sound batch behind a damaged one. A record may have a batch as its value,
/// so a batch counts only if all later ones continue its offsets, and if these fit between the damage and `end`.
fn search(bytes: &[u8], damaged: &Piece, end: Offset) -> Option<(usize, Offset)> {
    let by_length = positions_behind(bytes, damaged.at).next().and_then(|next| bytes.get(next..));
    if by_length.is_some_and(is_blank) {
        return None;
    }
    let mut found: Vec<(usize, BatchHeader)> = Vec::new();
    let mut at = damaged.at + 1;
    while let Some(magic) = bytes.get(at + MAGIC_AT) {
        let header = if *magic == 0 { None } else { whole_batch(bytes, at) };
        if let Some(header) = header.filter(|header| header.base_offset > damaged.from && header.end_offset() <= end) {
            if found.last().is_some_and(|(_, last)| last.end_offset() > header.base_offset) {
                found.clear();
            }
            found.push((at, header));
        }
        at += header.map_or(1, |header| header.total_bytes());
    }
    found.first().map(|(at, header)| (*at, header.base_offset))
}

/// Finds the damage in a compacted segment that looks like a gap: a lowered base offset behind a damaged batch, and
/// zeros in place of the last batches.
fn recovery_beside_damage(pieces: &mut Vec<Piece>, bytes: usize, offsets: Range<Offset>) {
    for index in 1..pieces.len() {
        if pieces[index - 1].header.is_none() && pieces[index].from <= pieces[index - 1].from {
            pieces[index].header = None;
        }
    }
    let (at, from) = pieces.last().map_or((0, offsets.start), |last| (last.end_at, last.end));
    if at < bytes && from < offsets.end {
        match pieces.last_mut() {
            // The zeros may be padding. The base offset of the last batch is wrong then.
            Some(last) if bytes - at < BLOCK => (last.end_at, last.header) = (bytes, None),
            _ => pieces.push(Piece { at, end_at: bytes, from, end: offsets.end, header: None }),
        }
    }
}

/// Gives damaged batches of a compacted segment the offsets between their neighbours.
pub(super) fn settle_offsets(pieces: &mut [Piece], from: Offset, end: Option<Offset>) {
    let mut before = from;
    for index in 0..pieces.len() {
        if pieces[index].header.is_none() {
            let behind = pieces[index + 1..].iter().find(|piece| piece.header.is_some()).map(|piece| piece.from);
            pieces[index].from = before;
            pieces[index].end = behind.or(end).unwrap_or(before).max(before);
        }
        before = pieces[index].end;
    }
}

/// Returns whether a whole batch starts at a position, or only the padding of the segment follows.
fn starts_batch(bytes: &[u8], at: usize) -> bool {
    bytes.get(at..).is_some_and(is_blank) || whole_batch(bytes, at).is_some()
}

/// Returns the position behind the padding at `at`, or `at` if there is none. Compacted segments have no padding.
fn past_padding(bytes: &[u8], at: usize) -> usize {
    (at + bytes.get(at..).map_or(0, padding::length)).min(bytes.len().max(at))
}

/// Returns the header of the batch at a position, if the batch is complete and matches its checksum.
fn whole_batch(bytes: &[u8], at: usize) -> Option<BatchHeader> {
    let rest = bytes.get(at..)?;
    let header = parse_header(rest).ok()?;
    let batch = rest.get(..header.total_bytes())?;
    (batch_crc(batch) == header.crc).then_some(header)
}

/// Finds the next sound batch after a damaged one, by the length of the damaged one: as stored, and with each of its
/// bits flipped. Damaged padding costs no offset.
fn resume(bytes: &[u8], at: usize, from: Offset, end: Option<Offset>) -> Option<(usize, Offset)> {
    let lowest = if bytes.get(at..).is_some_and(padding::resembles) { from } else { from.next() };
    let positions = positions_behind(bytes, at).filter_map(|next| {
        let next = past_padding(bytes, next);
        let rest = bytes.get(next..)?;
        if let Some(end) = end
            && is_blank(rest)
        {
            return Some((next, end));
        }
        let header = whole_batch(bytes, next)?;
        let is_behind = header.base_offset >= lowest && end.is_none_or(|end| header.base_offset < end);
        is_behind.then_some((next, header.base_offset))
    });
    // Another wrong length may lead to a later batch.
    positions.min_by_key(|(next, _)| *next)
}

/// Returns the positions where the batch after a damaged one may start: by the stored length, and with each of its bits
/// flipped.
fn positions_behind(bytes: &[u8], at: usize) -> impl Iterator<Item = usize> {
    let length = bytes.get(at + LENGTH_AT..).and_then(<[u8]>::first_chunk).map(|bytes| u32::from_be_bytes(*bytes));
    let lengths = length
        .into_iter()
        .flat_map(|length| std::iter::once(length).chain((0..u32::BITS).map(move |bit| length ^ (1 << bit))));
    let lengths = lengths.filter(|length| *length as usize + LENGTH_COUNTS_FROM >= BATCH_HEADER_BYTES);
    lengths.filter_map(move |length| at.checked_add(LENGTH_COUNTS_FROM)?.checked_add(length as usize))
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::Codec;
    use ouzel_protocol::batch::patched_prefix;
    use ouzel_protocol::records::{BatchBuilder, Dialect};

    use super::*;
    use crate::format::testing::for_every_flipped_bit;

    /// Returns batches of two records each, from offset 10 on.
    fn stored(count: u64) -> Vec<u8> {
        let mut stored = Vec::new();
        for index in 0..count {
            let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
            builder.push(5, None, Some(&[index as u8; 40]), &[]);
            builder.push(6, None, Some(b"second"), &[]);
            let mut batch = builder.build().expect("small");
            let header = parse_header(&batch).expect("own");
            batch[..16].copy_from_slice(&patched_prefix(&header, Offset(10 + 2 * index), LeaderEpoch(3)));
            stored.extend(batch);
        }
        stored
    }

    #[test]
    fn one_flipped_bit_costs_one_batch_at_most() {
        let sound = stored(4);
        let end = Offset(18);
        let expected = survey(&sound, Offset(10), Some(end));
        assert!(expected.len() == 4 && expected.iter().all(|piece| piece.header.is_some()));
        for padding in [0, 200] {
            let padded = [&sound[..], &vec![0; padding]].concat();
            assert_eq!(survey(&padded, Offset(10), Some(end)), expected);
            for_every_flipped_bit(&padded, |at, bytes| {
                let found = survey(bytes, Offset(10), Some(end));
                assert_eq!(found.len(), 4, "byte {at}");
                for (piece, expected) in found.iter().zip(&expected) {
                    let is_hit = (expected.at..expected.end_at).contains(&at);
                    let in_epoch = is_hit && (12..16).contains(&(at - expected.at));
                    assert_eq!(piece.header.is_none(), is_hit && !in_epoch, "byte {at}");
                    assert_eq!(
                        (piece.at, piece.from, piece.end),
                        (expected.at, expected.from, expected.end),
                        "byte {at}"
                    );
                }
            });
        }
    }

    #[test]
    fn one_flipped_bit_costs_one_batch_of_a_compacted_segment_at_most() {
        // Every second batch is removed.
        let whole = stored(8);
        let end = Offset(40);
        let pieces = survey(&whole, Offset(10), Some(Offset(26)));
        let left = pieces.iter().skip(1).step_by(2);
        let sound: Vec<u8> = left.flat_map(|piece| whole[piece.at..piece.end_at].to_vec()).collect();
        for padding in [0, 200] {
            let padded = [&sound[..], &vec![0; padding]].concat();
            let expected = survey_compacted(&padded, Offset(10), Some(end));
            assert_eq!(expected.iter().map(|piece| piece.from.0).collect::<Vec<_>>(), [12, 16, 20, 24]);
            for_every_flipped_bit(&padded, |at, bytes| {
                let found = survey_compacted(bytes, Offset(10), Some(end));
                assert!(found.len() == 4 || at >= sound.len(), "byte {at}");
                for (piece, expected) in found.iter().zip(&expected) {
                    let in_piece = at.wrapping_sub(expected.at);
                    let is_hit = (expected.at..expected.end_at).contains(&at);
                    // In the base offset, only flipped bits that make it invalid are detected here.
                    if !is_hit || in_piece >= 8 {
                        let is_seen = is_hit && !(12..16).contains(&in_piece);
                        assert_eq!(piece.header.is_none(), is_seen, "byte {at}");
                    }
                    assert_eq!(piece.at, expected.at, "byte {at}");
                }
            });
        }
    }

    #[test]
    fn zeros_cost_only_the_batches_that_they_touch() {
        let sound = stored(200);
        let offsets = Offset(10)..Offset(410);
        let expected = survey(&sound, offsets.start, Some(offsets.end));
        for (is_compacted, at) in [false, true].into_iter().flat_map(|kind| (0..300).map(move |at| (kind, at))) {
            let holes = [at..at + 1_000, 3_000 + at..4_000, sound.len() - BLOCK - at..sound.len()];
            let mut bytes = sound.clone();
            holes.iter().for_each(|hole| bytes[hole.clone()].fill(0));
            let found = survey_to_end(&bytes, offsets.clone(), is_compacted);
            let is_intact = |piece: &&Piece| bytes[piece.at..piece.end_at] == sound[piece.at..piece.end_at];
            let survivors = found.iter().filter(|piece| piece.header.is_some());
            assert!(survivors.eq(expected.iter().filter(is_intact)), "zeros from byte {at}, {is_compacted}");
            assert!(found.is_sorted_by(|one, next| one.end == next.from) && found.last().unwrap().end == offsets.end);
        }
    }

    #[test]
    fn a_batch_in_the_value_of_a_damaged_record_is_not_taken_for_the_next_one() {
        let sound = stored(4);
        let batch_bytes = sound.len() / 4;
        for inner in sound.chunks(batch_bytes) {
            let bytes = [&[0xff; 70], inner, &[0], &sound[batch_bytes..]].concat();
            let found = survey_to_end(&bytes, Offset(10)..Offset(18), false);
            assert_eq!((found.len(), found[0].header, found[1].at), (4, None, 71 + batch_bytes));
        }
    }

    #[test]
    fn without_a_known_end_a_survey_stops_where_the_next_batch_cannot_be_found() {
        let mut bytes = stored(3);
        let whole = survey(&bytes, Offset(10), None);
        assert_eq!(whole.len(), 3);
        let last = whole[2].at;
        let bytes_of_last = whole[2].end_at;
        assert_eq!(survey(&bytes[..bytes_of_last - 1], Offset(10), None).len(), 2, "the last one is not whole");
        bytes[last + 30] ^= 1;
        assert_eq!(survey(&bytes, Offset(10), None).len(), 2, "what a damaged last one ended with is not known");
        assert_eq!(survey(&bytes, Offset(10), Some(Offset(16))).len(), 3);
    }
}

//! Reads what it can from a damaged commit. Recovery uses the header to find the commit's place in the chain, and the
//! entries to report which offsets are lost. It never takes records from here. These are pure functions, which any
//! thread may call.

use std::collections::BTreeMap;
use std::fmt;

use ouzel_protocol::{Incarnation, Offset, PartitionId, check_batch, parse_header};
use zerocopy::FromBytes;

use super::{COMMIT_HEADER_BYTES, COMMIT_MAGIC, Entries, EntryHeader, EntryKind, HeaderBytes};
use crate::format::direct_write::DirectWriteRef;

/// The most partitions that a report lists. It only counts the others.
const NAMED_MAX: usize = 16;

/// The readable parts of one damaged commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadableParts {
    /// Sequence in the header.
    pub sequence: u64,
    /// Checksum of the commit before it, as in the header.
    pub previous_checksum: u32,
    /// The partition and end offset of each entry whose end offset we can trust, because a second copy confirms it.
    pub ends: Vec<(PartitionId, Offset)>,
    /// The number of entries according to the header.
    entry_count: u32,
    /// The number of entries that could be parsed.
    entries_read: u32,
    /// Entries whose batch matches its own checksum.
    batches_intact: u32,
    /// For each partition, the start and the exclusive end of the offsets in its readable entries.
    offsets: BTreeMap<PartitionId, (Offset, Offset)>,
}

impl ReadableParts {
    /// Returns whether this is the commit that continues a chain. Either its sequence or its previous checksum must
    /// match, because the other one may be damaged.
    pub fn continues(&self, sequence: u64, previous_checksum: u32) -> bool {
        self.sequence == sequence || self.previous_checksum == previous_checksum
    }

    /// Returns for each partition the start and the exclusive end of the offsets in its readable entries.
    pub fn offsets(&self) -> &BTreeMap<PartitionId, (Offset, Offset)> {
        &self.offsets
    }

    /// Adds an entry that could be parsed, although its fields and its payload may still be damaged.
    fn note_entry(&mut self, entry: &EntryHeader, payload: &[u8]) {
        self.entries_read += 1;
        if entry.kind.is_of_set() {
            return;
        }

        let from = entry.base_offset.min(entry.end_offset);
        let (start, end) = self.offsets.entry(entry.partition).or_insert((from, entry.end_offset));
        *start = from.min(*start);
        *end = entry.end_offset.max(*end);
        if repeated_end(entry, payload) == Some(entry.end_offset) {
            self.ends.push((entry.partition, entry.end_offset));
        }

        if entry.kind == EntryKind::Data
            && check_batch(payload).is_ok_and(|batch| batch.base_offset == entry.base_offset)
        {
            self.batches_intact += 1;
        }
    }
}

/// Looks for a commit of this journal in damaged bytes. Two of magic, journal id and incarnation must match, because
/// one flipped bit damages at most one of them. Returns `None` for blank, old and foreign bytes.
pub fn salvage(bytes: &[u8], journal_id: u64, incarnation: Incarnation) -> Option<ReadableParts> {
    let (raw, _) = HeaderBytes::read_from_prefix(bytes).ok()?;
    let matches =
        [raw.magic == COMMIT_MAGIC, raw.journal_id.get() == journal_id, raw.incarnation.get() == incarnation.0];
    if matches.iter().filter(|matches| **matches).count() < 2 {
        return None;
    }

    let mut parts = ReadableParts {
        sequence: raw.sequence.get(),
        previous_checksum: raw.previous_checksum.get(),
        ends: Vec::new(),
        entry_count: raw.entry_count.get(),
        entries_read: 0,
        batches_intact: 0,
        offsets: BTreeMap::new(),
    };

    // The length and the entry count may be damaged too, so we ignore an impossible length, and stop at the first entry
    // that does not parse.
    let after_header = bytes.get(COMMIT_HEADER_BYTES..).unwrap_or(&[]);
    let body = bytes.get(COMMIT_HEADER_BYTES..raw.length.get() as usize).unwrap_or(after_header);
    for (entry, payload) in Entries::new(body, parts.entry_count).map_while(Result::ok) {
        parts.note_entry(&entry, payload);
    }
    Some(parts)
}

/// Returns the second copy of an entry's end offset, if the entry has one.
fn repeated_end(entry: &EntryHeader, payload: &[u8]) -> Option<Offset> {
    match entry.kind {
        EntryKind::Data if entry.first_fragment => Some(parse_header(payload).ok()?.end_offset()),
        EntryKind::DirectWrite => {
            Some(DirectWriteRef::decode(payload, entry.position).ok()?.batches.last()?.end_offset())
        }
        EntryKind::Carry => Some(entry.base_offset),
        _ => None,
    }
}

impl fmt::Display for ReadableParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.entry_count == 0 && self.entries_read == 0 {
            return write!(f, "a damaged commit without entries");
        }

        let Self { entry_count, entries_read, batches_intact, .. } = self;
        write!(
            f,
            "a damaged commit, {entries_read} of {entry_count} entries readable, {batches_intact} batches intact"
        )?;

        for (partition, (from, end)) in self.offsets.iter().take(NAMED_MAX) {
            write!(f, ", partition {partition} offsets {from}..{end}")?;
        }
        match self.offsets.len().saturating_sub(NAMED_MAX) {
            0 => Ok(()),
            more => write!(f, " and {more} more partitions"),
        }
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{Incarnation, LeaderEpoch};

    use super::super::*;
    use super::*;
    use crate::format::assignment_epoch::AssignmentEpoch;
    use crate::format::testing::for_every_flipped_bit;

    fn commit() -> Vec<u8> {
        let mut buf = vec![0; BLOCK];
        let fields = CommitHeaderFields {
            journal_id: 0x0123_4567_89ab_cdef,
            incarnation: Incarnation(7),
            sequence: 12,
            durable_sequence: 11,
            previous_checksum: 0xfeed_beef,
            written_at_ms: 0,
        };
        let mut writer = CommitWriter::new(&mut buf, fields);
        for (partition, base) in [(3, 100), (9, 40), (3, 110)] {
            let header = EntryHeader {
                kind: EntryKind::Data,
                first_fragment: true,
                last_fragment: true,
                partition: PartitionId(partition),
                base_offset: Offset(base),
                end_offset: Offset(base + 10),
                segment_base: Offset(0),
                position: 0,
                assignment_epoch: AssignmentEpoch::FIRST,
                leader_epoch: LeaderEpoch(1),
            };
            writer.push(&header, &[&[5; 100]]).expect("fits");
        }
        writer.finish();
        buf
    }

    #[test]
    fn a_commit_with_any_flipped_bit_is_recognised_by_its_place_in_the_chain() {
        for_every_flipped_bit(&commit(), |position, bytes| {
            let found = salvage(bytes, 0x0123_4567_89ab_cdef, Incarnation(7));
            let found = found.unwrap_or_else(|| panic!("byte {position}"));
            assert!(found.continues(12, 0xfeed_beef), "byte {position}");
        });
    }

    #[test]
    fn a_damaged_payload_leaves_partitions_and_offsets_readable() {
        let mut bytes = commit();
        bytes[COMMIT_HEADER_BYTES + ENTRY_HEADER_BYTES + 3] ^= 1;
        let found = salvage(&bytes, 0x0123_4567_89ab_cdef, Incarnation(7)).expect("ours");
        let text = "a damaged commit, 3 of 3 entries readable, 0 batches intact, \
                    partition 3 offsets 100..120, partition 9 offsets 40..50";
        assert_eq!(found.to_string(), text);
        assert_eq!(salvage(&bytes, 1, Incarnation(8)), None);
        assert_eq!(salvage(&[0; BLOCK], 1, Incarnation(8)), None);
    }
}

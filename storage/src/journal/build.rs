//! Packs the journal's queued entries into a group commit, in order. Lives on the owner shard.

use std::time::Duration;

use ouzel_runtime::{Instant, counting, prefetch};
use smallvec::SmallVec;

use super::{EntryEffect, IndexedEntry, Journal, JournalFile};
use crate::config::{BLOCK, StoreConfig};
use crate::format::commit::{CommitHeaderFields, CommitWriter, EntryHeader, EntryKind};
use crate::space::capacity::ENTRY_OVERHEAD;

/// The commit loop prefetches the partition of an entry this many entries ahead. With thousands of partitions, none is
/// in the core's cache any more when its commit is built.
pub(crate) const LOOK_AHEAD: usize = 8;
/// The capacity that an empty queue keeps, in entries. It is about one commit of small batches, while copying a replica
/// can queue tens of thousands at once.
const KEPT_ENTRY_COUNT_MAX: usize = 8192;

/// A commit that is ready to be written.
pub(crate) struct BuiltCommit {
    pub(crate) sequence: u64,
    pub(crate) file: JournalFile,
    /// Position in the file.
    pub(crate) position: u64,
    /// Size of the commit, padding included.
    pub(crate) bytes: usize,
}

impl Journal {
    /// Moves as many entries as fit from the queue into the next commit, encodes it into `commit_buffer`, and allocates
    /// its sequence and its place in the current file. A large entry may be split, and entries that still await a
    /// search for direct writes may be held back. For each entry that the commit completes, pushes an effect that the
    /// caller must apply once the commit is durable.
    pub(crate) fn build_commit(
        &self,
        config: &StoreConfig,
        commit_buffer: &mut [u8],
        effects: &mut Vec<EntryEffect>,
        now: Instant,
        now_ms: i64,
    ) -> BuiltCommit {
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        state.sequence += 1;

        let index_max = state.search.index_max();
        let used = state.used.back_mut().expect("the commit loop took a file");
        let remaining = used.bytes_left() as usize;
        let limit = commit_buffer.len().min(remaining);

        let fields = CommitHeaderFields {
            journal_id: self.id,
            incarnation: self.incarnation,
            sequence: state.sequence,
            durable_sequence: state.durable_sequence,
            previous_checksum: state.previous_checksum,
            written_at_ms: now_ms,
        };
        let mut writer = CommitWriter::new(&mut commit_buffer[..limit], fields);

        while state.queue.front().is_some_and(|first| first.index <= index_max) {
            if let Some(later) = state.queue.get(LOOK_AHEAD).and_then(|later| later.entry.partition.as_deref()) {
                prefetch(later);
            }

            let Some(indexed) = state.queue.front_mut() else { break };
            let unsent_bytes = indexed.entry.payload_bytes - indexed.sent_bytes;
            let capacity = writer.capacity();

            let fits = writer_fits(&writer, unsent_bytes);

            // If an entry doesn't fit, a small one waits for the next commit, while a large one is split to fill this
            // one.
            let is_worth_splitting = unsent_bytes > config.commit_bytes_max / 4 && capacity >= BLOCK;
            if !fits && !is_worth_splitting && writer.entry_count() > 0 {
                break;
            }
            let fragment_bytes = unsent_bytes.min(capacity);
            if fragment_bytes == 0 && unsent_bytes > 0 {
                break;
            }

            push_fragment(&mut writer, indexed, fragment_bytes, state.sequence, used.number);
            state.queued_bytes -= fragment_bytes;
            if indexed.sent_bytes == indexed.entry.payload_bytes {
                let indexed = state.queue.pop_front().expect("front exists");
                state.queued_bytes -= ENTRY_OVERHEAD as usize;
                effects.push(effect_of(indexed, now));
            }
            if !fits {
                break;
            }
        }

        if state.queue.is_empty() {
            state.queue.shrink_to(KEPT_ENTRY_COUNT_MAX);
        }
        state.queued_bytes -= state.search.take_saved_bytes(state.queue.front());
        let (padded, checksum) = writer.finish();
        assert!(padded <= remaining, "a commit lies within its file");

        let position = used.position;
        used.position += padded as u64;
        used.journal_file.written_bytes = used.journal_file.written_bytes.max(used.position);
        state.previous_checksum = checksum;
        BuiltCommit { sequence: state.sequence, file: used.journal_file.clone(), position, bytes: padded }
    }
}

/// Returns whether the commit has room for a payload. An empty one still needs room for its header.
fn writer_fits(writer: &CommitWriter<'_>, payload_bytes: usize) -> bool {
    writer.capacity() >= payload_bytes && (payload_bytes > 0 || writer.capacity() > 0)
}

/// Copies the next `bytes` of an entry's payload into commit `sequence`, which goes into journal file `file`, and
/// counts them as sent. If the entry has a partition's records, also makes that partition pin the file.
fn push_fragment(writer: &mut CommitWriter<'_>, indexed: &mut IndexedEntry, bytes: usize, sequence: u64, file: u64) {
    assert!(indexed.sent_bytes + bytes <= indexed.entry.payload_bytes, "a fragment lies within its entry");

    let first = indexed.sent_bytes == 0;
    if first {
        indexed.first_sequence = sequence;
        indexed.first_file = file;
    }

    let last = indexed.sent_bytes + bytes == indexed.entry.payload_bytes;
    let header = EntryHeader {
        first_fragment: first,
        last_fragment: last,
        position: indexed.entry.header.position
            + if indexed.entry.header.kind == EntryKind::Data { indexed.sent_bytes as u64 } else { 0 },
        ..indexed.entry.header
    };

    // The payload is scattered over several slices. Skip what earlier fragments took, and collect the next `bytes`.
    let mut skip = indexed.sent_bytes;
    let mut take = bytes;
    let mut parts: SmallVec<&[u8], 4> = SmallVec::new();
    for part in indexed.entry.parts.iter().map(|part| &part[..]).chain([&indexed.entry.body[..]]) {
        let from = skip.min(part.len());
        skip -= from;
        let to = (from + take).min(part.len());
        take -= to - from;
        if to > from {
            parts.push(&part[from..to]);
        }
    }

    // The precomputed checksum covers the whole payload, so a fragment can't use it.
    let checksum = if first && last { indexed.entry.checksum } else { None };
    writer.push_with_checksum(&header, &parts, checksum).expect("capacity was asked for");
    // Only batches count as copied on the produce path. The statistics of the store count carried bytes.
    if indexed.entry.header.kind == EntryKind::Data {
        counting::copied(bytes);
    }

    indexed.sent_bytes += bytes;
    if matches!(indexed.entry.header.kind, EntryKind::Data | EntryKind::DirectWrite | EntryKind::Carry)
        && let Some(partition) = &indexed.entry.partition
    {
        // Replay needs the whole entry, so every file that holds a fragment stays until all of its bytes are synced.
        partition.borrow_mut().cover(file, indexed.entry.end);
    }
}

/// Converts an entry whose last fragment is in a commit. Its flush interval, if it has one, starts at `now`.
fn effect_of(indexed: IndexedEntry, now: Instant) -> EntryEffect {
    let entry = indexed.entry;
    EntryEffect {
        index: indexed.index,
        kind: entry.header.kind,
        partition: entry.partition,
        end: entry.end,
        end_offset: entry.header.end_offset,
        payload_bytes: entry.payload_bytes,
        batches: entry.batches,
        first_sequence: indexed.first_sequence,
        first_file: indexed.first_file,
        sync_by: entry.sync_within_ms.map(|ms| now + Duration::from_millis(u64::from(ms))),
        done: entry.done,
    }
}

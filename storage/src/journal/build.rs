//! Builds commits from the queue of the journal. Lives on the owner shard.

use std::time::Duration;

use ouzel_runtime::{Instant, counting, prefetch};
use smallvec::SmallVec;

use super::{Effect, Journal, JournalFile, PlacedEntry};
use crate::config::{BLOCK, StoreConfig};
use crate::format::commit::{CommitHeaderFields, CommitWriter, EntryHeader, EntryKind};
use crate::space::room::ENTRY_OVERHEAD;

/// The commit loop prefetches the partition of an entry this many entries ahead. With thousands of partitions, none is
/// in the core's cache any more when its commit is built.
pub(crate) const LOOK_AHEAD: usize = 8;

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
    /// Builds the next commit from the queue, in `image`. Adds the effects of its entries to `effects`.
    pub(crate) fn build_commit(
        &self,
        config: &StoreConfig,
        image: &mut [u8],
        effects: &mut Vec<Effect>,
        now: Instant,
        now_ms: i64,
    ) -> BuiltCommit {
        let mut guard = self.state.borrow_mut();
        let state = &mut *guard;
        state.sequence += 1;
        let index_max = state.search.index_max();
        let used = state.used.back_mut().expect("the commit loop took a file");
        let remaining = (used.journal_file.bytes - used.position) as usize;
        let limit = image.len().min(remaining);
        let fields = CommitHeaderFields {
            journal_id: self.id,
            incarnation: self.incarnation,
            sequence: state.sequence,
            durable_sequence: state.durable_sequence,
            previous_checksum: state.previous_checksum,
            written_at_ms: now_ms,
        };
        let mut writer = CommitWriter::new(&mut image[..limit], fields);
        while state.queue.front().is_some_and(|first| first.index <= index_max) {
            if let Some(later) = state.queue.get(LOOK_AHEAD).and_then(|later| later.entry.partition.as_deref()) {
                prefetch(later);
            }
            let Some(placed) = state.queue.front_mut() else { break };
            let rest = placed.entry.payload_bytes - placed.sent_bytes;
            let room = writer.room();
            // A small entry waits for the next commit and is not cut. A large one fills the rest of this commit.
            let fits = writer_fits(&writer, rest);
            if !fits && (rest <= config.commit_bytes_max / 4 || room < BLOCK) && writer.entry_count() > 0 {
                break;
            }
            let now_bytes = rest.min(room);
            if now_bytes == 0 && rest > 0 {
                break;
            }
            push_fragment(&mut writer, placed, now_bytes, state.sequence, used.number);
            state.queued_bytes -= now_bytes;
            if placed.sent_bytes == placed.entry.payload_bytes {
                let placed = state.queue.pop_front().expect("front exists");
                state.queued_bytes -= ENTRY_OVERHEAD as usize;
                effects.push(effect_of(placed, now));
            }
            if !fits {
                break;
            }
        }
        state.queued_bytes -= state.search.release(state.queue.front());
        let (padded, checksum) = writer.finish();
        let position = used.position;
        used.position += padded as u64;
        state.previous_checksum = checksum;
        BuiltCommit { sequence: state.sequence, file: used.journal_file.clone(), position, bytes: padded }
    }
}

fn writer_fits(writer: &CommitWriter<'_>, payload_bytes: usize) -> bool {
    writer.room() >= payload_bytes && (payload_bytes > 0 || writer.room() > 0)
}

fn push_fragment(writer: &mut CommitWriter<'_>, placed: &mut PlacedEntry, bytes: usize, sequence: u64, file: u64) {
    let first = placed.sent_bytes == 0;
    if first {
        placed.first_sequence = sequence;
        placed.first_file = file;
    }
    let last = placed.sent_bytes + bytes == placed.entry.payload_bytes;
    let header = EntryHeader {
        first_fragment: first,
        last_fragment: last,
        position: placed.entry.header.position
            + if placed.entry.header.kind == EntryKind::Data { placed.sent_bytes as u64 } else { 0 },
        ..placed.entry.header
    };
    let mut skip = placed.sent_bytes;
    let mut take = bytes;
    let mut parts: SmallVec<[&[u8]; 4]> = SmallVec::new();
    for part in placed.entry.parts.iter().map(|part| &part[..]).chain([&placed.entry.body[..]]) {
        let from = skip.min(part.len());
        skip -= from;
        let to = (from + take).min(part.len());
        take -= to - from;
        if to > from {
            parts.push(&part[from..to]);
        }
    }
    let checksum = placed.entry.checksum.filter(|_| first && last);
    writer.push_with_checksum(&header, &parts, checksum).expect("room was asked for");
    // Only batches count as copied on the produce path. The statistics of the store count carried bytes.
    if placed.entry.header.kind == EntryKind::Data {
        counting::copied(bytes);
    }
    placed.sent_bytes += bytes;
    if matches!(placed.entry.header.kind, EntryKind::Data | EntryKind::Run | EntryKind::Carry)
        && let Some(partition) = &placed.entry.partition
    {
        // Replay needs the whole entry, so every file that holds a fragment stays until all of its bytes are synced.
        partition.borrow_mut().cover(file, placed.entry.end);
    }
}

fn effect_of(placed: PlacedEntry, now: Instant) -> Effect {
    let entry = placed.entry;
    Effect {
        index: placed.index,
        kind: entry.header.kind,
        partition: entry.partition,
        end: entry.end,
        end_offset: entry.header.end_offset,
        payload_bytes: entry.payload_bytes,
        batches: entry.batches,
        first_sequence: placed.first_sequence,
        first_file: placed.first_file,
        sync_by: entry.sync_within_ms.map(|ms| now + Duration::from_millis(u64::from(ms))),
        done: entry.done,
    }
}

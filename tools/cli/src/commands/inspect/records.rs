//! `ouzel inspect --records`: prints the records in segments and journals. Files that are set aside have no checkpoint
//! and may be damaged, so each batch counts whose own checksum holds. Runs on the CLI's main thread.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Result;
use ouzel_protocol::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX};
use ouzel_protocol::peer::{Operation, operations};
use ouzel_protocol::records::{DecodeLimits, DecodedBatch};
use ouzel_protocol::{BATCH_HEADER_BYTES, LeaderEpoch, Offset, PartitionId, SetId, check_batch, parse_header};
use ouzel_storage::format::assignment_epoch::parse_prefixed_dir_name;
use ouzel_storage::format::commit::{EntryHeader, EntryKind, parse_commit, split_carried};
use ouzel_storage::format::padding;
use ouzel_storage::format::sparse_entry::{self, Part};

use super::findings::Window;
use super::{journal, segment};
use crate::output::{Output, print_note};
use crate::record_json::stored_as_json;

/// Prints the records of segments, which are in the order of their offsets.
pub(super) fn print_segments(paths: &[PathBuf]) -> Result<()> {
    let mut output = Output::new();
    let mut next = Offset::ZERO;
    for path in paths {
        let id = segment::id_of(path, ".segment")?;
        // A reused file has older batches behind its end, and a compaction may have left two files with one batch.
        next = next.max(id.base);
        let mut window = Window::open(path, u64::MAX)?;
        let mut position = 0;
        while position < window.end() {
            let header = parse_header(window.get(position, BATCH_HEADER_BYTES)?).ok();
            let length = header.map_or(0, |header| header.total_bytes());
            let bytes = window.get(position, length)?;
            let Some((header, batch)) = header.zip(bytes.get(..length).filter(|batch| check_batch(batch).is_ok()))
            else {
                let zero_count = bytes.iter().take_while(|byte| **byte == 0).count();
                position += zero_count.saturating_sub(BATCH_HEADER_BYTES).max(1) as u64;
                continue;
            };
            if header.base_offset > next && id.generation == 0 {
                print_note(&format!("{} is missing offsets {next}..{}", path.display(), header.base_offset));
            }
            if header.base_offset >= next {
                print_batch(&mut output, id.partition, batch)?;
                next = header.end_offset();
            }
            position += length as u64;
        }
    }
    output.flush()
}

/// Prints the records in the whole commits of a journal, also those that no replica set has committed.
pub(super) fn print_journal(directory: &Path) -> Result<()> {
    let mut output = Output::new();
    let mut printed = BTreeSet::<(PartitionId, Offset, LeaderEpoch)>::new();
    let mut fragments = BTreeMap::<_, Vec<u8>>::new();
    let mut starts = BTreeMap::new();
    for found in journal::read(directory)?.commits.values() {
        let length = found.header.padded_bytes();
        let mut window = Window::open(&found.file, found.position + length as u64)?;
        let Ok(commit) = parse_commit(window.get(found.position, length)?) else { continue };
        for (entry, fragment) in commit.entries().flatten() {
            let key = (entry.kind.is_of_set(), entry.partition);
            if entry.first_fragment {
                starts.insert(key, entry);
            }
            let mut payload = fragments.remove(&key).filter(|_| !entry.first_fragment).unwrap_or_default();
            payload.extend_from_slice(fragment);
            if !entry.last_fragment {
                fragments.insert(key, payload);
                continue;
            }
            let first = *starts.get(&key).unwrap_or(&entry);
            let split = if entry.kind == EntryKind::Carry { split_batch(directory, &first, &payload)? } else { None };
            let split = split.as_deref().map(|batch| (entry.partition, batch));
            for (id, batch) in split.into_iter().chain(batches_of(entry.kind, entry.partition, &payload)) {
                // A carry repeats batches.
                if check_batch(batch).is_ok_and(|header| printed.insert((id, header.base_offset, header.leader_epoch)))
                {
                    print_batch(&mut output, id, batch)?;
                }
            }
        }
    }
    output.flush()
}

/// Returns the batch whose end begins a carry. A segment has its other bytes, so neither file alone has it.
fn split_batch(journal: &Path, carry: &EntryHeader, payload: &[u8]) -> Result<Option<Vec<u8>>> {
    let rest = split_carried(payload).and_then(|(first, bytes)| bytes.get(..first)).unwrap_or_default();
    if rest.is_empty() || padding::length(rest) == rest.len() {
        return Ok(None);
    }

    let partitions = journal.canonicalize()?.with_file_name("../partitions");
    for directory in std::fs::read_dir(partitions).into_iter().flatten().flatten() {
        let id = directory.file_name().to_str().and_then(parse_prefixed_dir_name).map(|(id, _)| id);
        let segment = directory.path().join(format!("{:016x}.segment", carry.segment_base.0));
        if id != Some(carry.partition) || !segment.exists() {
            continue;
        }

        // Most batches are small, so the largest read is rarely needed.
        let mut window = Window::open(&segment, carry.position)?;
        for length_max in [BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX] {
            let start = carry.position.saturating_sub(length_max as u64);
            let mut bytes = window.get(start, length_max)?.to_vec();
            bytes.truncate((carry.position - start) as usize);
            let head_bytes = bytes.len();
            bytes.extend_from_slice(rest);
            let whole_batch = |at: usize| {
                let batch = bytes.get(at..at + parse_header(&bytes[at..]).ok()?.total_bytes())?;
                (at + batch.len() > head_bytes && check_batch(batch).is_ok()).then(|| batch.to_vec())
            };
            if let Some(batch) = (0..head_bytes).rev().find_map(whole_batch) {
                return Ok(Some(batch));
            }
        }
    }
    print_note(&format!("a batch of partition id {} is incomplete, because its segment is gone", carry.partition.0));
    Ok(None)
}

fn batches_of(kind: EntryKind, id: PartitionId, payload: &[u8]) -> Vec<(PartitionId, &[u8])> {
    match kind {
        EntryKind::Data => vec![(id, payload)],
        EntryKind::Carry => {
            let bytes = split_carried(payload).and_then(|(first, bytes)| bytes.get(first..)).unwrap_or_default();
            let found = padding::batches(bytes).flatten();
            found.filter_map(|(at, header)| Some((id, bytes.get(at..at + header.total_bytes())?))).collect()
        }
        EntryKind::SetEntry if id.0 != u64::from(SetId::METADATA.0) => operations(payload)
            .map_while(Result::ok)
            .filter_map(|(id, operation)| match operation {
                Operation::Batch { bytes, .. } => Some((id, bytes)),
                _ => None,
            })
            .collect(),
        EntryKind::SparseSetEntry => {
            let whole_batches = |part| match part {
                Part::Verbatim(operations) => batches_of(EntryKind::SetEntry, id, operations),
                Part::Reference(_) => Vec::new(),
            };
            sparse_entry::parts(kind, payload).into_iter().flatten().flat_map(whole_batches).collect()
        }
        _ => Vec::new(),
    }
}

/// Prints the records of a batch. Those of a transaction get fields that `ouzel produce` refuses, so that no aborted
/// record is written again by accident.
fn print_batch(output: &mut Output, id: PartitionId, batch: &[u8]) -> Result<()> {
    let decoded = DecodedBatch::decode(batch, &DecodeLimits::default())?;
    let header = decoded.header();
    for record in decoded.records() {
        let mut object = stored_as_json(id, record?);
        if header.is_transactional() {
            object.fields["transaction_of"] = header.producer_id.into();
        }
        if let Some(marker) = header.marker() {
            object.fields["marker"] = format!("{:?}", marker.outcome).to_lowercase().into();
        }
        output.write((serde_json::to_string(&object)? + "\n").as_bytes())?;
    }
    Ok(())
}

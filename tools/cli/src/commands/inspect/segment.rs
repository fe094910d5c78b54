//! Inspects segments: their batches, side files and indexes. Storage and the protocol own the formats. Runs on the
//! CLI's main thread.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use ouzel_protocol::{BATCH_HEADER_BYTES, BatchHeader, check_batch, crc, parse_header};
use ouzel_storage::config::BLOCK;
use ouzel_storage::format::assignment_epoch::parse_prefixed_dir_name;
use ouzel_storage::format::check::{CHECK_SLOT_BYTES, CheckMap, SegmentId};
use ouzel_storage::format::index::{IndexEnd, IndexMap};
use ouzel_storage::format::padding;
use serde_json::json;

use super::Inspection;
use super::findings::{Findings, Section, Window, list, name_of, read_file};
use crate::units::human_bytes;

/// Largest side file or index that is read, in bytes.
const SIDE_BYTES_MAX: u64 = 1 << 30;

/// Checks a segment completely: side file, ranges, batches and index. `bytes` is the number of valid bytes, if it is
/// known. Otherwise, the bytes that the side file covers are checked.
pub(super) fn verify(segment: &Path, id: SegmentId, bytes: Option<u64>, findings: &mut Findings) -> Result<()> {
    let check_path = segment.with_extension("check");
    if bytes == Some(0) {
        return Ok(());
    }
    if !check_path.exists() {
        if bytes.is_some() {
            findings.damage(&check_path, 0, "the segment's side file is missing");
        }
        return Ok(());
    }
    let check_bytes = read_file(&check_path, SIDE_BYTES_MAX)?;
    let (map, bytes) = match bytes {
        Some(bytes) => (CheckMap::from_bytes(id, &check_bytes, bytes), bytes),
        None => {
            let covered = covered_bytes(id, &check_bytes);
            (CheckMap::from_bytes(id, &check_bytes, covered), covered)
        }
    };
    let map = match map {
        Ok(map) => map,
        Err(error) => {
            let offset = first_bad_slot(id, &check_bytes) * CHECK_SLOT_BYTES as u64;
            findings.damage(&check_path, offset, error.to_string());
            return Ok(());
        }
    };
    let mut window = Window::open(segment, bytes)?;
    let mut is_whole = true;
    for slot in map.slots() {
        let read = window
            .get(u64::from(slot.position), slot.length as usize)
            .with_context(|| format!("cannot read {}", segment.display()))?;
        let range = read.get(..slot.length as usize).unwrap_or(read);
        if let Err(error) = map.verify(slot, range) {
            findings.damage(segment, u64::from(slot.position), error.to_string());
            is_whole = false;
        }
    }
    if is_whole {
        walk(segment, bytes, true, findings, |_, _| {})?;
    }
    verify_index(&segment.with_extension("index"), id, bytes, findings)
}

/// Checks the blocks of a segment against their checksums, from the block of byte `position` on.
pub(super) fn verify_blocks(path: &Path, position: u64, checksums: &[u32], findings: &mut Findings) -> Result<()> {
    if !path.exists() {
        findings.damage(path, position, "the segment is missing, but the journal refers to it");
        return Ok(());
    }
    let from = position - position % BLOCK as u64;
    let mut window = Window::open(path, from + (checksums.len() * BLOCK) as u64)?;
    for (at, checksum) in (from..).step_by(BLOCK).zip(checksums) {
        if at >= window.end() || window.get(at, BLOCK)?.get(..BLOCK).map(crc::crc32c) != Some(*checksum) {
            findings.damage(path, at, "a block does not match its checksum in the journal");
            break;
        }
    }
    Ok(())
}

fn verify_index(path: &Path, id: SegmentId, bytes: u64, findings: &mut Findings) -> Result<()> {
    if !path.exists() {
        return Ok(());
    }
    if let (_, IndexEnd::BadSlot(slot)) = IndexMap::from_bytes(id, &read_file(path, SIDE_BYTES_MAX)?, bytes) {
        let offset = (slot * ouzel_storage::format::index::INDEX_SLOT_BYTES) as u64;
        findings.damage(path, offset, format!("index slot {slot} is invalid and will be rebuilt from the segment"));
    }
    Ok(())
}

/// Returns the number of bytes that the valid slots at the start of a side file cover. Without the checkpoint, nothing
/// is known about the bytes after them.
fn covered_bytes(id: SegmentId, bytes: &[u8]) -> u64 {
    let mut covered = 0;
    while let Some(length) = slot_length(bytes, covered_slots(bytes, covered)) {
        if CheckMap::from_bytes(id, bytes, covered + length).is_err() {
            break;
        }
        covered += length;
    }
    covered
}

/// Returns the number of slots, without the header, for the first `covered` bytes. Trusts the length fields of the
/// slots.
fn covered_slots(bytes: &[u8], covered: u64) -> usize {
    let mut slots = 0;
    let mut sum = 0;
    while sum < covered {
        let Some(length) = slot_length(bytes, slots) else { break };
        sum += length;
        slots += 1;
    }
    slots
}

/// Returns the length field of a slot, unchecked; `None` if the slot is empty or missing.
fn slot_length(bytes: &[u8], slot: usize) -> Option<u64> {
    let at = (slot + 1) * CHECK_SLOT_BYTES + 4;
    let length = u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?);
    (length > 0).then_some(u64::from(length))
}

/// Returns the number of the first invalid slot. The header has number 0.
fn first_bad_slot(id: SegmentId, bytes: &[u8]) -> u64 {
    if CheckMap::from_bytes(id, bytes, 0).is_err() {
        return 0;
    }
    1 + covered_slots(bytes, covered_bytes(id, bytes)) as u64
}

/// Walks the batches of a segment up to `bytes`. With `check`, also verifies every checksum.
fn walk(
    path: &Path,
    bytes: u64,
    check: bool,
    findings: &mut Findings,
    mut visit: impl FnMut(u64, &BatchHeader),
) -> Result<()> {
    let mut window = Window::open(path, bytes)?;
    let mut position = 0;
    while position + BATCH_HEADER_BYTES as u64 <= window.end() {
        let end = window.end();
        let head =
            window.get(position, BATCH_HEADER_BYTES).with_context(|| format!("cannot read {}", path.display()))?;
        let header = match parse_header(head) {
            Ok(header) => header,
            Err(_) if padding::length(head) > 0 => {
                position += padding::length(head) as u64;
                continue;
            }
            // The last block of a finished segment is padded with zeros.
            Err(_) if end - position < BLOCK as u64 && head.iter().all(|byte| *byte == 0) => return Ok(()),
            Err(error) => {
                findings.damage(path, position, error.to_string());
                return Ok(());
            }
        };
        if position + header.total_bytes() as u64 > end {
            // The rest of this batch is not in the segment yet, only in the journal.
            return Ok(());
        }
        if check {
            let batch = window.get(position, header.total_bytes())?;
            if let Err(error) = check_batch(batch.get(..header.total_bytes()).unwrap_or(batch)) {
                findings.damage(path, position, error.to_string());
            }
        }
        visit(position, &header);
        position += header.total_bytes() as u64;
    }
    Ok(())
}

/// Returns the segment that a path names: the directory gives the partition, and the file gives the base offset.
pub(super) fn id_of(path: &Path, suffix: &str) -> Result<SegmentId> {
    let name = name_of(path).unwrap_or_default();
    let absolute = path.canonicalize().with_context(|| format!("cannot inspect {}", path.display()))?;
    let parent = absolute.parent().and_then(name_of);
    let copy = parent.and_then(|name| parse_prefixed_dir_name(&name));
    let stem = name.strip_suffix(suffix);
    match copy.zip(stem).and_then(|((id, arrival), stem)| SegmentId::parse_file_stem(id, arrival, stem)) {
        Some(id) => Ok(id),
        None => bail!(
            "{} is not a segment path: expected DATA_DIR/partitions/<partition id>/<base offset>{suffix}",
            path.display()
        ),
    }
}

/// Inspects one segment and lists its batches.
pub(super) fn inspect_segment(path: &Path, check: bool) -> Result<Inspection> {
    let id = id_of(path, ".segment")?;
    let mut findings = Findings::default();
    if check {
        verify(path, id, None, &mut findings)?;
    }
    let check_path = path.with_extension("check");
    let covered = if check_path.exists() { covered_bytes(id, &read_file(&check_path, SIDE_BYTES_MAX)?) } else { 0 };
    let mut batches = Vec::new();
    // Lists only the batches that the side file covers. Only `verify` reports damage.
    walk(path, covered, false, &mut Findings::default(), |position, header| batches.push((position, *header)))?;
    let rows = batches.iter().map(|(position, header)| {
        vec![
            position.to_string(),
            header.base_offset.to_string(),
            header.last_offset().to_string(),
            header.record_count.to_string(),
            header.total_bytes().to_string(),
            (header.magic as u8).to_string(),
            header.codec().map_or_else(|_| "?".to_string(), |codec| codec.to_string()),
            header.leader_epoch.to_string(),
            header.max_timestamp.to_string(),
        ]
    });
    let title = format!("Batches in the {} that the side file covers", human_bytes(covered));
    let header =
        &["byte", "first offset", "last offset", "records", "bytes", "magic", "codec", "epoch", "max timestamp"];
    let section = Section::new(title, header, 0..9, rows);
    let batch = |(position, header): &(u64, BatchHeader)| {
        json!({
            "position": position,
            "base_offset": header.base_offset.0,
            "last_offset": header.last_offset().0,
            "records": header.record_count,
            "bytes": header.total_bytes(),
            "magic": header.magic as u8,
            "leader_epoch": header.leader_epoch.0,
            "max_timestamp": header.max_timestamp,
        })
    };
    let json = json!({
        "kind": "segment",
        "bytes": covered,
        "batches": batches.iter().map(batch).collect::<Vec<_>>(),
    });
    Ok(Inspection { sections: vec![section], json, findings })
}

/// Inspects one side file and lists the ranges that its valid slots cover.
pub(super) fn inspect_check(path: &Path) -> Result<Inspection> {
    let id = id_of(path, ".check")?;
    let bytes = read_file(path, SIDE_BYTES_MAX)?;
    let mut findings = Findings::default();
    let covered = covered_bytes(id, &bytes);
    let slots = match CheckMap::from_bytes(id, &bytes, covered) {
        Ok(map) => map.slots().to_vec(),
        Err(error) => {
            findings.damage(path, 0, error.to_string());
            Vec::new()
        }
    };
    let rows =
        slots.iter().map(|slot| vec![slot.position.to_string(), slot.length.to_string(), format!("{:08x}", slot.crc)]);
    let title = format!("Ranges ({} total)", human_bytes(covered));
    let section = Section::new(title, &["byte", "bytes", "CRC-32C"], 0..2, rows);
    let json = json!({ "kind": "check", "bytes": covered, "ranges": slots.len() });
    Ok(Inspection { sections: vec![section], json, findings })
}

pub(super) fn inspect_index(path: &Path) -> Result<Inspection> {
    let id = id_of(path, ".index")?;
    let mut findings = Findings::default();
    let (map, _) = IndexMap::from_bytes(id, &read_file(path, SIDE_BYTES_MAX)?, u64::MAX);
    verify_index(path, id, u64::MAX, &mut findings)?;
    let rows = map
        .slots()
        .iter()
        .map(|slot| vec![slot.offset.to_string(), slot.position.to_string(), slot.max_timestamp_before.to_string()]);
    let section = Section::new("Index", &["offset", "byte", "max timestamp before"], 0..3, rows);
    let json = json!({ "kind": "index", "slots": map.slots().len() });
    Ok(Inspection { sections: vec![section], json, findings })
}

pub(super) fn inspect_directory(path: &Path, check: bool) -> Result<Inspection> {
    let mut findings = Findings::default();
    let mut rows = Vec::new();
    let mut segments = Vec::new();
    for segment in segments_of(path)? {
        let id = id_of(&segment, ".segment")?;
        let check_path = segment.with_extension("check");
        let covered = if check_path.exists() { covered_bytes(id, &read_file(&check_path, SIDE_BYTES_MAX)?) } else { 0 };
        let file_bytes = std::fs::metadata(&segment).map_or(0, |about| about.len());
        if check {
            verify(&segment, id, None, &mut findings)?;
        }
        rows.push(vec![id.base.to_string(), human_bytes(covered), human_bytes(file_bytes)]);
        segments.push(json!({ "base_offset": id.base.0, "bytes": covered, "file_bytes": file_bytes }));
    }
    let section = Section::new("Segments", &["base offset", "covered", "file"], 0..3, rows);
    let json = json!({ "kind": "partition", "segments": segments });
    Ok(Inspection { sections: vec![section], json, findings })
}

/// Returns the segments in a partition's directory, sorted by base offset.
pub(super) fn segments_of(path: &Path) -> Result<Vec<PathBuf>> {
    Ok(list(path)?.iter().filter(|name| name.ends_with(".segment")).map(|name| path.join(name)).collect())
}

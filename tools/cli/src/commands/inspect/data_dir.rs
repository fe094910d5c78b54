//! Inspects a whole data directory: the metadata, the journals in force, and the records of each partition in segments
//! and journals. Never decides what recovery would do. Runs on the CLI's main thread.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::units::counted;
use ouzel_protocol::{Incarnation, NodeId, Offset, PartitionId};
use ouzel_storage::format::assignment_epoch::partition_dir;
use ouzel_storage::format::check::SegmentId;
use ouzel_storage::format::commit::EntryKind;
use ouzel_storage::format::direct_write::DirectWriteRef;
use ouzel_storage::format::node_state::NodeState;
use ouzel_storage::format::producers::ProducerSnapshot;
use ouzel_storage::format::replicated_direct_write::ReplicatedDirectWriteRef;
use ouzel_storage::format::sparse_entry::{self, Part};
use serde_json::{Value, json};

use super::findings::{Findings, Section, hex_name, list};
use super::journal::{self, Journal};
use super::{Inspection, metadata, node_state, segment, set_aside};
use crate::units::human_bytes;

/// Known state of a partition.
#[derive(Clone, Debug, Default)]
struct PartitionSummary {
    name: Option<String>,
    shard: Option<u16>,
    log_start: Offset,
    end: Offset,
    segments: usize,
    bytes: u64,
    /// State of the idempotent producers in the checkpoint.
    producers: Option<ProducerSnapshot>,
}

/// The start of this node whose journals are in force.
#[derive(Clone, Copy, Debug)]
struct Start {
    node: NodeId,
    incarnation: Incarnation,
    shards: u16,
}

pub(super) fn inspect(path: &Path, verify: bool) -> Result<Inspection> {
    let mut findings = Findings::default();
    let metadata_path = path.join("metadata");
    let mut log = if metadata_path.is_dir() { metadata::read(&metadata_path)? } else { metadata::Log::default() };
    let state_path = path.join(ouzel_storage::format::node_state::FILE_NAME);
    let state = if state_path.exists() { node_state::read(&state_path, &mut findings)? } else { None };
    let last = last_start(log.image.as_ref(), state);
    let incarnation = last.map(|start| start.incarnation);
    findings.extend(log.take_findings());
    let (mut journals, retired) = read_journals(&path.join("journals"), incarnation, &mut findings)?;
    journals.iter_mut().for_each(Journal::forget_dropped);
    if retired > 0 {
        findings.notes.push(format!("skipped {retired} obsolete journal(s) from other runs of the broker"));
    }

    let mut partitions = log.image.as_ref().map(|image| stored_here(image, last, &mut findings)).unwrap_or_default();
    for journal in &journals {
        add_checkpoint(&mut partitions, journal, &mut findings);
    }
    for journal in &journals {
        add_commits(&mut partitions, journal);
        findings.extend(journal.findings.clone());
    }
    if log.image.is_some() {
        let before = partitions.len();
        partitions.retain(|_, summary| summary.name.is_some());
        if partitions.len() < before {
            findings
                .notes
                .push(format!("{} dropped partition(s) are still in the journals", before - partitions.len()));
        }
    }
    if verify {
        for journal in &journals {
            verify_segments(path, journal, &partitions, &mut findings)?;
            verify_direct_writes(path, journal, &partitions, &mut findings)?;
        }
    } else {
        findings.damage.clear();
    }

    let topics = log.image.as_ref().map_or(0, |image| image.topics().count());
    let start = incarnation.map_or_else(|| "never started".to_string(), |incarnation| format!("start {incarnation}"));
    let head = format!(
        "{}: {start}, {}, {}",
        path.display(),
        counted(topics, "topic"),
        counted(partitions.len(), "partition")
    );
    let (set_aside_section, set_aside) = set_aside::inspect(path, log.image.as_ref());
    let json = json!({
        "kind": "data_dir",
        "node": state.map(node_state::json),
        "incarnation": incarnation.map(|incarnation| incarnation.0),
        "topics": log.image.as_ref().map(metadata::topics_json),
        "journals": journals.iter().map(journal::summary_json).collect::<Vec<_>>(),
        "partitions": partitions_json(&partitions),
        "set_aside": set_aside,
    });
    let mut sections = vec![
        Section::line(head),
        node_state::section(state),
        journal::summary_section(&journals),
        partitions_section(&partitions),
    ];
    sections.extend(set_aside_section);
    Ok(Inspection { sections, json, findings })
}

/// Returns the last start of this node. The metadata also has the starts of other nodes, and it lacks one that has not
/// reached a majority. Without a node state, the node is known only if there is no other.
fn last_start(image: Option<&MetadataImage>, state: Option<NodeState>) -> Option<Start> {
    if let Some(NodeState { node, incarnation, shards, .. }) = state {
        let newer = image.and_then(|image| image.node(node)).filter(|known| known.incarnation > incarnation);
        let (incarnation, shards) = newer.map_or((incarnation, shards), |known| (known.incarnation, known.shards));
        return Some(Start { node, incarnation, shards });
    }
    let (node, known) = image.filter(|image| image.members().len() <= 1)?.nodes().next()?;
    Some(Start { node, incarnation: known.incarnation, shards: known.shards })
}

/// Returns the partitions of which this node has a copy; all partitions if the node is unknown.
fn stored_here(
    image: &MetadataImage,
    last: Option<Start>,
    findings: &mut Findings,
) -> BTreeMap<PartitionId, PartitionSummary> {
    let here = image.partitions().filter_map(|(topic, index, partition)| {
        let shard = match last {
            Some(start) => Some(image.shard_on(partition, start.node, start.shards.max(1))?.0),
            None => None,
        };
        Some((
            partition.partition_id,
            PartitionSummary { name: Some(format!("{}-{index}", topic.name)), shard, ..PartitionSummary::default() },
        ))
    });
    let here: BTreeMap<_, _> = here.collect();
    if here.len() < image.partition_count() {
        findings.notes.push(format!("{} partition(s) are only on other nodes", image.partition_count() - here.len()));
    }
    here
}

pub(super) fn inspect_journals(path: &Path, verify: bool) -> Result<Inspection> {
    let mut findings = Findings::default();
    let (journals, _) = read_journals(path, None, &mut findings)?;
    for journal in &journals {
        findings.extend(journal.findings.clone());
    }
    if !verify {
        findings.damage.clear();
    }
    let json = json!({
        "kind": "journals",
        "journals": journals.iter().map(journal::summary_json).collect::<Vec<_>>(),
    });
    Ok(Inspection { sections: vec![journal::summary_section(&journals)], json, findings })
}

/// Reads the journals of one start, or all journals if the start is unknown. Also returns the number of journals that
/// belong to other starts.
fn read_journals(
    path: &Path,
    incarnation: Option<Incarnation>,
    findings: &mut Findings,
) -> Result<(Vec<Journal>, usize)> {
    let mut journals = Vec::new();
    let mut retired = 0;
    if !path.is_dir() {
        return Ok((journals, retired));
    }
    for name in list(path)? {
        let Some((start, _shard)) = name.split_once('-') else { continue };
        let Some(start) = hex_name(start, "") else { continue };
        if incarnation.is_some_and(|incarnation| incarnation.0 < start) {
            findings.notes.push(format!(
                "skipped journal {name}, which is from a later run of the broker; unless that run was interrupted \
                 during startup, older files were copied over this directory, and you can recover the newer records \
                 from the journal with `--records`"
            ));
            continue;
        }
        if incarnation.is_some_and(|incarnation| incarnation.0 > start) {
            retired += 1;
            continue;
        }
        journals.push(journal::read(&path.join(&name))?);
    }
    Ok((journals, retired))
}

fn add_checkpoint(
    partitions: &mut BTreeMap<PartitionId, PartitionSummary>,
    journal: &Journal,
    findings: &mut Findings,
) {
    for partition in journal.checkpoint.iter().flat_map(|checkpoint| &checkpoint.partitions) {
        let summary = partitions.entry(partition.partition).or_default();
        summary.log_start = partition.log_start;
        summary.end = partition.end_offset;
        summary.segments = partition.segments.len();
        summary.bytes = partition.segments.iter().map(|segment| segment.bytes).sum();
        summary.producers = match partition.producers.as_slice() {
            [] => None,
            bytes => match ProducerSnapshot::decode(bytes) {
                Ok(snapshot) => Some(snapshot),
                Err(error) => {
                    let what = format!("producer snapshot of partition {}: {error}", partition.partition);
                    findings.damage(&journal.directory.join("checkpoint"), 0, what);
                    None
                }
            },
        };
    }
}

/// Adds the commits that the checkpoint does not cover yet.
fn add_commits(partitions: &mut BTreeMap<PartitionId, PartitionSummary>, journal: &Journal) {
    let from = journal.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.replay_sequence);
    for commit in journal.commits.range(from..).map(|(_, commit)| commit) {
        for (partition, end) in &commit.ends {
            let summary = partitions.entry(*partition).or_default();
            summary.end = summary.end.max(*end);
        }
        for (partition, log_start) in &commit.log_starts {
            let summary = partitions.entry(*partition).or_default();
            summary.log_start = summary.log_start.max(*log_start);
        }
    }
}

/// Checks the segments of a checkpoint that still belong to a log. Two kinds of segments may be deleted already: those
/// of partitions that were dropped since, and those before a log start that has moved.
fn verify_segments(
    path: &Path,
    journal: &Journal,
    partitions: &BTreeMap<PartitionId, PartitionSummary>,
    findings: &mut Findings,
) -> Result<()> {
    for partition in journal.checkpoint.iter().flat_map(|checkpoint| &checkpoint.partitions) {
        let Some(summary) = partitions.get(&partition.partition) else { continue };
        let first =
            partition.segments.iter().rposition(|segment| segment.base_offset <= summary.log_start).unwrap_or(0);
        let arrival = partition.assignment_epoch.arrival();
        let directory = partition_dir(path, partition.partition, arrival);
        for known in partition.segments.iter().skip(first) {
            let partition = partition.partition;
            let generation = known.generation;
            let id = SegmentId { partition, arrival, base: known.base_offset, generation };
            let file = directory.join(format!("{}.segment", id.file_stem()));
            if known.bytes > 0 && !file.exists() {
                findings.damage(&file, 0, "the segment is missing, but the checkpoint lists it");
                continue;
            }
            segment::verify(&file, id, Some(known.bytes), findings)?;
        }
    }
    Ok(())
}

/// Checks the direct writes that no checkpoint covers yet. Only the journal has their checksums.
fn verify_direct_writes(
    path: &Path,
    journal: &Journal,
    partitions: &BTreeMap<PartitionId, PartitionSummary>,
    findings: &mut Findings,
) -> Result<()> {
    let known = journal.checkpoint.iter().flat_map(|checkpoint| &checkpoint.partitions);
    let covered: BTreeMap<_, _> = known.map(|known| (known.partition, known.end_offset)).collect();
    let mut payload = Vec::new();
    let mut of_sets = BTreeMap::new();
    let replay_sequence = journal.checkpoint.as_ref().map_or(0, |checkpoint| checkpoint.replay_sequence);
    let entries =
        journal.commits.iter().flat_map(|(at, commit)| commit.direct_writes.iter().map(move |one| (*at, one)));
    for (sequence, (entry, fragment)) in entries {
        if entry.first_fragment {
            payload.clear();
        }
        payload.extend_from_slice(fragment);
        let is_kept = partitions.get(&entry.partition).is_some_and(|summary| entry.end_offset > summary.log_start);
        // The checkpoint lacks a partition that another shard has taken over.
        let is_new =
            sequence >= replay_sequence && covered.get(&entry.partition).is_none_or(|end| entry.end_offset > *end);
        let blocks = match entry.kind {
            kind if kind.is_sparse() => {
                for part in sparse_entry::parts(kind, &payload).unwrap_or_default() {
                    if let Part::Reference(bytes) = part
                        && let Ok(direct) = ReplicatedDirectWriteRef::decode(bytes)
                    {
                        let key = (direct.location.partition, direct.batch.base_offset, direct.batch.leader_epoch);
                        of_sets.insert(key, direct);
                    }
                }
                None
            }
            // The blocks of a replicated direct write belong to the partition once its batch is applied.
            EntryKind::Applied => of_sets
                .remove(&(entry.partition, entry.base_offset, entry.leader_epoch))
                .filter(|direct| {
                    (direct.location.segment_base, direct.location.position) == (entry.segment_base, entry.position)
                })
                .map(|direct| match direct.shared_checksum {
                    Some(shared) => (entry.position, [vec![shared], direct.checksums].concat()),
                    None => (direct.location.inner().start, direct.checksums),
                }),
            _ => DirectWriteRef::decode(&payload, entry.position).ok().map(|direct| (entry.position, direct.checksums)),
        };
        if let Some((position, checksums)) = blocks.filter(|_| is_kept && is_new) {
            let file = partition_dir(path, entry.partition, entry.assignment_epoch.arrival())
                .join(format!("{:016x}.segment", entry.segment_base.0));
            segment::verify_blocks(&file, position, &checksums, findings)?;
        }
    }
    Ok(())
}

fn partitions_section(partitions: &BTreeMap<PartitionId, PartitionSummary>) -> Section {
    let rows = partitions.iter().map(|(id, summary)| {
        vec![
            summary.name.clone().unwrap_or_else(|| "?".to_string()),
            id.to_string(),
            summary.shard.map_or_else(|| "-".to_string(), |shard| shard.to_string()),
            summary.log_start.to_string(),
            summary.end.to_string(),
            summary.segments.to_string(),
            human_bytes(summary.bytes),
            summary.producers.as_ref().map_or(0, |snapshot| snapshot.producers.len()).to_string(),
        ]
    });
    let header = &["partition", "id", "shard", "log start", "end", "segments", "in segments", "producers"];
    Section::new("Partitions", header, 1..8, rows)
}

fn partitions_json(partitions: &BTreeMap<PartitionId, PartitionSummary>) -> Value {
    partitions
        .iter()
        .map(|(id, summary)| {
            json!({
                "partition": summary.name,
                "partition_id": id.0,
                "shard": summary.shard,
                "log_start_offset": summary.log_start.0,
                "end_offset": summary.end.0,
                "segments": summary.segments,
                "segment_bytes": summary.bytes,
                "producers": summary.producers.as_ref().map(producers_json),
            })
        })
        .collect()
}

fn producers_json(snapshot: &ProducerSnapshot) -> Value {
    let producers = snapshot.producers.iter().map(|(id, producer)| {
        json!({
            "producer_id": id.0,
            "epoch": producer.epoch.0,
            "last_sequence": producer.last().map(|batch| batch.last_sequence().0),
            "last_offset": producer.last_offset().0,
            "open_from": producer.open.map(|open| open.first_offset.0),
            "batches": producer.batches().len(),
            "last_used_ms": producer.last_used_ms,
        })
    });
    json!({ "at_offset": snapshot.end_offset.0, "producers": producers.collect::<Vec<_>>() })
}

//! Inspects the metadata log: its entries, and the topics that result from them. Storage owns the format, and the
//! broker's core owns the meaning. Runs on the CLI's main thread.

use std::path::Path;

use anyhow::{Context, Result};
use ouzel_broker_core::access::AccessChange;
use ouzel_broker_core::{MetadataImage, Record, decode_entry};
use ouzel_protocol::units::counted;
use ouzel_storage::format::BLOCK;
use ouzel_storage::format::metadata::{MetadataEntryError, MetadataKind, parse_metadata_entry};
use serde_json::{Value, json};

use super::Inspection;
use super::findings::{Findings, Section, Window, hex_name, list};

/// Contents of one file of the metadata log.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// The image after all whole entries; `None` if not even the snapshot is whole.
    pub(super) image: Option<MetadataImage>,
    entries: Vec<Entry>,
    findings: Findings,
}

#[derive(Debug)]
struct Entry {
    position: u64,
    kind: &'static str,
    index: u64,
    what: String,
}

impl Log {
    pub(super) fn take_findings(&mut self) -> Findings {
        std::mem::take(&mut self.findings)
    }
}

/// Reads the newest whole generation of a metadata directory: its log, or the copy if the log is damaged.
pub(super) fn read(directory: &Path) -> Result<Log> {
    let mut generations: Vec<u64> = list(directory)?.iter().filter_map(|name| hex_name(name, ".log")).collect();
    generations.sort_unstable();
    let mut last = Log::default();
    for generation in generations.iter().rev() {
        let path = directory.join(format!("{generation:016x}.log"));
        let mut log = read_file(&path)?;
        let copy_path = path.with_extension("copy");
        if copy_path.exists() {
            let mut copy = read_file(&copy_path)?;
            if !log.findings.damage.is_empty() && copy.findings.damage.is_empty() {
                log.findings.notes.push(format!(
                    "{} is intact, so the broker will repair the log from it at startup",
                    copy_path.display()
                ));
                copy.findings = log.take_findings();
                log = copy;
            } else {
                log.findings.damage.extend(copy.findings.damage);
            }
        }
        if log.image.is_some() {
            return Ok(log);
        }
        last.findings.extend(log.findings);
    }
    Ok(last)
}

fn read_file(path: &Path) -> Result<Log> {
    let mut log = Log::default();
    let mut window = Window::open(path, u64::MAX)?;
    let mut position = 0;
    let mut wanted = BLOCK;
    let mut previous: Option<u32> = None;
    let mut broken: Option<(u64, String)> = None;
    let mut durable = 0;
    let mut last_index = 0;
    while position < window.end() {
        let bytes = window.get(position, wanted).with_context(|| format!("cannot read {}", path.display()))?;
        let at_hand = bytes.len();
        let step = match parse_metadata_entry(bytes) {
            Ok(entry) => {
                durable = durable.max(entry.header.durable_index);
                let chains =
                    entry.header.kind == MetadataKind::Snapshot || previous == Some(entry.header.previous_checksum);
                if broken.is_none() && !chains {
                    broken = Some((
                        position,
                        format!("entry {} does not follow from the previous entry", entry.header.index),
                    ));
                }
                if broken.is_none() {
                    if entry.header.kind != MetadataKind::SyncMarker {
                        previous = Some(entry.checksum);
                        last_index = entry.header.index;
                    }
                    apply(&mut log, path, position, entry.header.kind, entry.header.index, entry.payload);
                }
                entry.padded_bytes()
            }
            Err(MetadataEntryError::NeedMore { bytes: needed }) if at_hand >= wanted && needed > at_hand => {
                wanted = needed;
                continue;
            }
            Err(MetadataEntryError::Blank) => BLOCK,
            Err(error) => {
                if broken.is_none() {
                    broken = Some((position, error.to_string()));
                }
                BLOCK
            }
        };
        position += step as u64;
        wanted = BLOCK;
    }
    // A broken entry is damage if it was known to be durable, or if there is no whole snapshot.
    match broken {
        Some((position, why)) if durable > last_index || log.image.is_none() => {
            log.findings.damage(path, position, why)
        }
        Some((position, why)) => {
            log.findings
                .notes
                .push(format!("{} byte {position}: {why}, typical of the last entry after a crash", path.display()));
        }
        None => {}
    }
    Ok(log)
}

fn apply(log: &mut Log, path: &Path, position: u64, kind: MetadataKind, index: u64, payload: &[u8]) {
    let (kind, what) = match kind {
        MetadataKind::SyncMarker => ("sync marker", String::new()),
        MetadataKind::Snapshot if payload.is_empty() => {
            log.image = Some(MetadataImage::new());
            ("snapshot", "empty".to_string())
        }
        MetadataKind::Snapshot => match MetadataImage::decode_snapshot(payload) {
            Ok(image) => {
                let what = format!(
                    "{}, {}",
                    counted(image.topics().count(), "topic"),
                    counted(image.partition_count(), "partition")
                );
                log.image = Some(image);
                ("snapshot", what)
            }
            Err(error) => {
                log.findings.damage(path, position, error.to_string());
                ("snapshot", "unreadable".to_string())
            }
        },
        MetadataKind::Entry => {
            let applied = decode_entry(payload).and_then(|records| {
                if let Some(image) = &mut log.image {
                    records.iter().try_for_each(|record| image.apply(record))?;
                }
                Ok(records)
            });
            match applied {
                Ok(records) => ("entry", records.iter().map(describe).collect::<Vec<_>>().join("; ")),
                Err(error) => {
                    log.findings.damage(path, position, error.to_string());
                    ("entry", "unreadable".to_string())
                }
            }
        }
    };
    log.entries.push(Entry { position, kind, index, what });
}

fn describe(record: &Record) -> String {
    match record {
        Record::NodeRegistered { member } => {
            format!("node {} registered: directory {}", member.id.node(), member.registration.directory_id)
        }
        Record::BatchLimitsSet { node, limits } => format!("node {node} accepts {limits}"),
        Record::SetsCreated { sets } => format!("{} replica sets created", sets.len()),
        Record::NodeStarted { node, incarnation, shards, moves } => {
            format!(
                "node {node} started: start {incarnation}, {}, {} moved",
                counted(shards, "shard"),
                counted(moves.len(), "partition")
            )
        }
        Record::TopicCreated { name, topic_id, partitions, .. } => {
            format!("topic {name} created: {topic_id}, {}", counted(partitions.len(), "partition"))
        }
        Record::RestoreChanged { topic_id, restore } if restore.status.is_finished => {
            format!("topic {topic_id} restored")
        }
        Record::RestoreChanged { topic_id, .. } => format!("restore of topic {topic_id} allowed to skip records"),
        Record::MirrorCreated { name, topic_id, partitions, .. } => {
            format!("mirror {name} created: {topic_id}, {}", counted(partitions.len(), "partition"))
        }
        Record::MirrorsChanged { states } => Record::mirror_states_in_words(states),
        Record::MirrorsReported { reports } => format!("{} reported", counted(reports.len(), "mirror")),
        Record::FinalOffsetsReported { offsets } => format!("{} ended", counted(offsets.len(), "deleted partition")),
        Record::TopicDeleted { topic_id } => format!("topic {topic_id} deleted"),
        Record::ProducerIdBlock { first, count } => format!("{count} producer ids allocated, starting at {first}"),
        Record::ClusterNamed { cluster_id } => format!("cluster id set to {cluster_id}"),
        Record::ClusterConfigured { settings, overrides } => format!("cluster settings changed: {settings}{overrides}"),
        Record::SettingsBootstrapped { settings } => format!("bootstrap node's settings recorded: {settings}"),
        Record::TopicAltered { topic_id, added, .. } => {
            format!("topic {topic_id} altered: {} added", counted(added.len(), "partition"))
        }
        Record::LevelRaised { level } => format!("feature level raised to {level}"),
        Record::FactorSet { topic_id, factor } => format!("topic {topic_id} altered: replication factor {factor}"),
        Record::NodeAltered { node, traits } => format!("node {node} altered: {traits:?}"),
        Record::NodeRemoved { node } => format!("node {node} removed"),
        Record::Moved(step) => step.to_string(),
        Record::PredecessorsForgotten => "chunks from earlier clusters taken over".to_owned(),
        Record::BucketOwnerSet { owner } => format!("owner id for the bucket set to {owner}"),
        Record::GroupConfigured { group } => format!("settings of group {:?}: {}", group.id, group.settings),
        Record::TiersChanged { tiers } => format!("{} changed", counted(tiers.len(), "tier")),
        Record::AccessAltered { change } => describe_access(change),
    }
}

/// Describes a change of users, ACLs or quotas. Leaves out the keys of credentials.
fn describe_access(change: &AccessChange) -> String {
    match change {
        AccessChange::Enforce => "security enforced".to_owned(),
        AccessChange::RequireToken { .. } => change.to_string(),
        AccessChange::SetCredentials { user, credentials } => {
            format!("user {user}: {} set", counted(credentials.len(), "credential"))
        }
        AccessChange::DeleteCredentials { user, mechanisms } => {
            format!("user {user}: {} deleted", counted(mechanisms.len(), "credential"))
        }
        AccessChange::AddAcl { acl } => format!("ACL added: {acl}"),
        AccessChange::DeleteAcl { acl } => format!("ACL deleted: {acl}"),
        AccessChange::SetQuotas { entity, rates, stored } => {
            format!("{} of {entity} changed", counted(rates.len() + stored.len(), "quota"))
        }
    }
}

/// Inspects the newest generation of a metadata directory.
pub(super) fn inspect_directory(path: &Path) -> Result<Inspection> {
    Ok(inspection(read(path)?))
}

pub(super) fn inspect_file(path: &Path) -> Result<Inspection> {
    Ok(inspection(read_file(path)?))
}

fn inspection(mut log: Log) -> Inspection {
    let row = |entry: &Entry| {
        vec![entry.position.to_string(), entry.kind.to_string(), entry.index.to_string(), entry.what.clone()]
    };
    let section = Section::new("Metadata log", &["byte", "kind", "index", "what"], [0, 2], log.entries.iter().map(row));
    let entry = |entry: &Entry| json!({ "position": entry.position, "kind": entry.kind, "index": entry.index, "what": entry.what });
    let json = json!({
        "kind": "metadata",
        "entries": log.entries.iter().map(entry).collect::<Vec<_>>(),
        "topics": log.image.as_ref().map(topics_json),
    });
    Inspection { sections: vec![section], json, findings: log.take_findings() }
}

pub(super) fn topics_json(image: &MetadataImage) -> Value {
    image
        .topics()
        .map(|topic| {
            json!({
                "topic": topic.name,
                "topic_id": topic.topic_id.to_string(),
                "partitions": topic.partitions.len(),
            })
        })
        .collect()
}

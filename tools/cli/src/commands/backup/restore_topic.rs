//! `ouzel backup restore --topic NAME`: reads one topic out of a backup, and imports it into a running cluster at its
//! original offsets (rule K16).
//!
//! Until the topic is complete, one of its settings names the backup. That keeps producers out, and lets the next run
//! continue at the ends of the partitions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ouzel_broker_core::{Topic, TopicConfig};
use ouzel_client::{Admin, ClientError, NewTopic, TopicChange, TopicDescription};
use ouzel_protocol::native::ImportRequest;
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_protocol::{Offset, OffsetSpec, PartitionId, PartitionIndex, TopicId, batches};
use ouzel_remote::{
    Backup, BackupSelector, BatchSink, BucketError, Faults, ListedBackup, PartitionFault, read_committed,
};
use serde_json::json;

use super::args::RestoreArgs;
use super::retention::has_expired;
use super::source::{Chosen, Source, identity_json, name_of};
use crate::connect::connect;
use crate::output::{print_json, print_line, print_note};
use crate::printable::printable;
use crate::progress::Progress;

/// The number of partitions that are restored concurrently.
const PARTITION_COUNT_MAX: usize = 8;
/// The number of preceding backups in which we look for an earlier topic with the same name.
const NAMESAKE_SEARCH_COUNT: usize = 8;
/// The suffix of the topic's restore setting once a run has been allowed to skip records.
const LOSSY: &str = "/accept-loss";

/// A running restore of one topic.
struct TopicRestore<'a> {
    source: &'a Source,
    admin: &'a Admin,
    backup: &'a Backup,
    name: &'a str,
    topic_id: TopicId,
    accept_loss: bool,
    record_count: Cell<u64>,
    bytes: Cell<u64>,
    losses: RefCell<Faults>,
    progress: RefCell<Progress>,
}

/// The import of one partition.
struct PartitionImport<'a> {
    restore: &'a TopicRestore<'a>,
    /// The partition's id in the backup.
    id: PartitionId,
    index: PartitionIndex,
    end: Offset,
}

/// The reason why a partition was not restored to its end.
#[derive(Debug)]
enum Stop {
    Bucket(BucketError),
    Cluster(ClientError),
    /// Records cannot be read, and the operator has not accepted their loss.
    Loss,
}

pub(super) async fn run(source: &Source, args: &RestoreArgs, json: bool) -> Result<()> {
    let original = args.topic.as_deref().expect("without --data-dir, --topic is required");
    let name = args.new_name.as_deref().unwrap_or(original);
    let client = connect(&args.source.port.broker).await?;
    let admin = &client.admin();

    let existing = match admin.describe_topic(name).await {
        Err(ClientError::UnknownTopic { .. }) => None,
        described => Some(described?),
    };
    let interrupted = existing.as_ref().map(restore_source).transpose()?;
    let Chosen { listed, backup, skipped: mut warnings } = choose(source, args, original, interrupted).await?;
    let topic = backup.image.topic_named(original).expect("that is why the backup was chosen");
    warnings.extend(self::warnings(&backup, topic, args));
    if existing.is_none() && args.options.backup.is_none() {
        warnings.extend(earlier_namesake(source, &listed, topic).await?);
    }

    // The numbers start again if all backups are deleted, so the time is part of a backup's identity.
    let mut origin = format!("{}/{}/{}/{original}", listed.label.number, listed.label.time_ms, listed.cluster);
    if let Some(interrupted) = interrupted {
        warnings.extend(check_resumable(name, interrupted, &origin, args)?);
    }
    if args.accept_loss {
        origin.push_str(LOSSY);
    }
    if !json {
        let verb = if existing.is_some() { "resuming the restore of" } else { "restoring" };
        let partitions = counted(topic.partitions.len(), "partition");
        print_note(&format!("{verb} {original} ({partitions}) from {}", name_of(listed.label)));
        warnings.iter().for_each(|warning| print_note(&format!("warning: {}", printable(warning))));
    }

    if existing.is_some() {
        let configs = args.config.iter().cloned().chain([(TopicConfig::RESTORE_SOURCE.to_owned(), origin.clone())]);
        let configs = configs.map(|(key, value)| (key, Some(value)));
        admin.alter_topic(name, TopicChange::default().configs(configs.collect())).await?;
    }

    let restore = TopicRestore {
        source,
        admin,
        backup: &backup,
        name,
        topic_id: match &existing {
            Some(existing) => existing.topic_id,
            None => admin.create_topic(new_topic(topic, name, origin, args)).await?,
        },
        accept_loss: args.accept_loss,
        record_count: Cell::new(0),
        bytes: Cell::new(0),
        losses: RefCell::default(),
        progress: RefCell::new(Progress::new(json)),
    };
    let losses = restore.run(topic).await?;

    let (record_count, bytes) = (restore.record_count.get(), restore.bytes.get());
    if json {
        return print_json(&json!({
            "topic": name,
            "backup": identity_json(&listed, json!({})),
            "records": record_count,
            "bytes": bytes,
            "warnings": warnings,
            "losses": losses,
        }));
    }
    losses.iter().try_for_each(|loss| print_line(&format!("lost: {loss}")))?;
    print_line(&format!("restored {} ({}) to {name}", counted(record_count, "record"), human_bytes(bytes)))
}

/// Returns what an existing topic is being restored from. Fails if it is an ordinary topic.
fn restore_source(topic: &TopicDescription) -> Result<&str> {
    match topic.configs.iter().find(|(key, ..)| key == TopicConfig::RESTORE_SOURCE) {
        Some((_, origin, _)) if !origin.is_empty() => Ok(origin),
        _ => bail!("topic {} already exists; restore it under another name with --as, or delete it first", topic.name),
    }
}

/// Checks that this run may continue an interrupted one. Returns a warning if that may have skipped records.
fn check_resumable(name: &str, interrupted: &str, origin: &str, args: &RestoreArgs) -> Result<Option<String>> {
    if interrupted == origin {
        return Ok(None);
    }
    ensure!(
        interrupted.strip_prefix(origin) == Some(LOSSY),
        "topic {name} is being restored from another backup or topic; delete it to start over"
    );

    let warning = "the interrupted run had --accept-loss, so it may have skipped records that this run cannot list";
    ensure!(args.accept_loss, "{warning}; delete topic {name} to start over, or continue with --accept-loss");
    Ok(Some(warning.to_owned()))
}

/// Warns if the name belonged to another topic before, because a client may have recreated the one that was deleted.
/// Reading every backup would take long, so this only looks at the few that precede the chosen one, and at the oldest.
async fn earlier_namesake(source: &Source, chosen: &ListedBackup, topic: &Topic) -> Result<Option<String>> {
    let mut earlier = source.select(None).await?;
    earlier.retain(|listed| listed.label.number < chosen.label.number);
    let oldest = earlier.pop();
    for listed in earlier.into_iter().take(NAMESAKE_SEARCH_COUNT).chain(oldest) {
        let Ok(backup) = listed.read(&source.bucket).await else { continue };
        if backup.image.topic_named(&topic.name).is_some_and(|other| other.topic_id != topic.topic_id) {
            return Ok(Some(format!(
                "{} was deleted and created again, and this is the newer topic; {} has an earlier one, which you can \
                 restore with --backup",
                topic.name,
                name_of(listed.label)
            )));
        }
    }
    Ok(None)
}

/// Returns the newest selected backup that has a topic, or the one that an interrupted restore has used.
async fn choose(source: &Source, args: &RestoreArgs, name: &str, interrupted: Option<&str>) -> Result<Chosen> {
    let resumed = interrupted.and_then(|origin| origin.split('/').next()?.parse().ok()).map(BackupSelector::Number);
    // A backup that was made during an earlier restore has only a part of the topic.
    let has_topic = |backup: &Backup| {
        let rules = backup.image.topic_named(name).map(|topic| topic.config.rules());
        rules.is_some_and(|rules| rules.tiering.is_backed_up && !rules.is_restoring)
    };

    let Some(chosen) = source.choose(args.options.backup.or(resumed), has_topic).await? else {
        let advice = source.other_clusters().await.unwrap_or_else(|| "see `ouzel backup list`".to_owned());
        bail!("no selected backup has the records of {name}; {advice}");
    };
    let is_internal = chosen.backup.image.topic_named(name).is_some_and(|topic| topic.is_internal());
    ensure!(!is_internal, "{name} is an internal topic, which can only be restored with the whole cluster");
    Ok(chosen)
}

fn warnings(backup: &Backup, topic: &Topic, args: &RestoreArgs) -> Vec<String> {
    let omitted = topic.partitions.iter().filter_map(|one| PartitionFault::omitted_from(backup, one.partition_id));
    let mut warnings = Vec::from_iter(omitted.map(|fault| fault.to_string()));
    warnings.extend(backup.header.omissions.transaction_warning("the backup"));
    if has_expired(backup, topic) && !args.config.iter().any(|(key, _)| key == "retention.ms") {
        let advice = "retention will soon delete the oldest records again; to keep them, delete the topic and restore \
                      it with --config retention.ms=-1";
        warnings.push(advice.to_owned());
    }
    warnings
}

fn new_topic(topic: &Topic, name: &str, origin: String, args: &RestoreArgs) -> NewTopic {
    // Throttles name the replicas of the old topic.
    let kept = topic.config.overrides().filter(|(key, _)| !key.ends_with(".throttled.replicas"));
    let mut configs = BTreeMap::from_iter(kept.map(|(key, value)| (key.to_owned(), value.to_owned())));
    configs.extend(args.config.iter().cloned());
    configs.insert(TopicConfig::RESTORE_SOURCE.to_owned(), origin);

    let factor = if topic.has_default_factor { 0 } else { topic.replication_factor };
    let mut new = NewTopic::named(name)
        .partitions(topic.partitions.len() as u32)
        .replication_factor(args.replication_factor.unwrap_or(factor));
    new.configs.extend(configs);
    new
}

impl TopicRestore<'_> {
    /// Imports all partitions, and then opens the topic to producers. Returns the accepted losses.
    async fn run(&self, topic: &Topic) -> Result<Vec<String>> {
        let partitions = (0..).map(PartitionIndex).zip(topic.partitions.iter().map(|one| one.partition_id));
        let wanted = Vec::from_iter(partitions.clone().map(|(index, _)| (index, OffsetSpec::Latest)));
        let ends = self.admin.list_offsets(self.name, &wanted).await?;

        // One partition that fails does not stop the others.
        let imports =
            partitions.zip(ends).map(|((index, id), end)| PartitionImport { restore: self, id, index, end }.run());
        let results: Vec<_> = stream::iter(imports).buffer_unordered(PARTITION_COUNT_MAX).collect().await;

        let losses = Vec::from_iter(self.losses.take().describe(self.backup).iter().map(ToString::to_string));
        let incomplete = format!("topic {} is incomplete, so run the command again to continue", self.name);
        match results.into_iter().filter_map(Result::err).min_by_key(|stop| matches!(stop, Stop::Loss)) {
            None => {}
            Some(Stop::Bucket(error)) => return Err(self.source.failure(&error).context(incomplete)),
            Some(Stop::Cluster(error)) => return Err(anyhow!(error).context(incomplete)),
            Some(Stop::Loss) => bail!(
                "some records cannot be read: {}; put the objects back and run the command again, or add \
                 --accept-loss to finish without these records",
                losses.join("; ")
            ),
        }

        // Settings are changed by name, so make sure that nobody has replaced the topic.
        let current = self.admin.describe_topic(self.name).await.context(incomplete.clone())?;
        ensure!(current.topic_id == self.topic_id, "topic {} was deleted during the restore", self.name);
        let change = TopicChange::default().configs(vec![(TopicConfig::RESTORE_SOURCE.to_owned(), None)]);
        self.admin.alter_topic(self.name, change).await.context(incomplete)?;
        Ok(losses)
    }
}

impl PartitionImport<'_> {
    async fn run(mut self) -> Result<(), Stop> {
        let TopicRestore { source, backup, .. } = *self.restore;
        read_committed(&source.bucket, backup, self.id, self.end, &mut self).await?;
        if self.is_stopped() {
            return Err(Stop::Loss);
        }

        let start = backup.partitions[&self.id].start;
        if start > Offset::ZERO {
            self.import(Bytes::new(), start).await?;
        }
        Ok(())
    }

    /// Returns whether records are missing that the operator may still put back, so that the log must not go past them.
    /// The read goes on all the same, to list every loss.
    fn is_stopped(&self) -> bool {
        !self.restore.accept_loss && self.restore.losses.borrow().contains(self.id)
    }

    async fn import(&self, batches: Bytes, log_start: Offset) -> Result<(), Stop> {
        let TopicRestore { admin, name, topic_id, .. } = *self.restore;
        let request = ImportRequest { topic_id, partition: self.index, previous_end: self.end, log_start, batches };
        admin.import(name, &request).await.map_err(Stop::Cluster)
    }
}

impl BatchSink for PartitionImport<'_> {
    type Error = Stop;

    async fn write(&mut self, run: Vec<u8>) -> Result<(), Stop> {
        if self.is_stopped() {
            return Ok(());
        }
        let restore = self.restore;
        let run = Bytes::from(run);
        self.import(run.clone(), Offset::ZERO).await?;

        for (header, batch) in batches(&run).flatten() {
            self.end = header.end_offset();
            if !header.is_control() {
                restore.record_count.update(|count| count + u64::from(header.record_count));
                restore.bytes.update(|bytes| bytes + batch.len() as u64);
            }
        }
        let records = counted(restore.record_count.get(), "record");
        restore.progress.borrow_mut().show(format!("restored {records} ({})", human_bytes(restore.bytes.get())));
        Ok(())
    }

    fn lose(&mut self, description: String) {
        self.restore.losses.borrow_mut().add(self.id, description);
    }
}

impl From<BucketError> for Stop {
    fn from(error: BucketError) -> Self {
        Self::Bucket(error)
    }
}

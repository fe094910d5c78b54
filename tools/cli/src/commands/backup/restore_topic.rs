//! `ouzel backup restore --topic NAME`: restores one topic into a running cluster, whose applications keep running.
//!
//! The topic is created in a hidden state. We import its records, restore its groups, and only then make it visible, so
//! no client sees a part of it (rules K16 to K19). Every step can be repeated, which lets another run continue.

mod choice;
mod gaps;
mod groups;
mod records;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ouzel_broker_core::metadata::internal::OFFSETS_TOPIC;
use ouzel_broker_core::{Topic, TopicConfig};
use ouzel_client::{Admin, ClientError, TopicChange};
use ouzel_protocol::native::{BeginRestoreRequest, BeginRestoreResponse, FinishRestoreRequest, OffsetGap};
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_remote::{Faults, GroupPositions, PartitionFault, read_group_positions};
use ouzel_toolkit::host::now_ms;
use serde_json::json;

use self::choice::Choice;
use self::groups::{GroupRestore, RestoredGroups};
use self::records::TopicImport;
use super::args::RestoreArgs;
use super::retention::{has_expired, is_expired};
use super::source::{Source, identity_json, name_of};
use crate::connect::connect;
use crate::output::{print_json, print_line, print_note};
use crate::printable::printable;
use crate::progress::Progress;

/// One run of the command.
struct TopicRestore<'a> {
    source: &'a Source,
    admin: &'a Admin,
    args: &'a RestoreArgs,
    json: bool,
    choice: &'a Choice,
    /// The topic in the backup.
    original: &'a Topic,
    /// The name of the restored topic.
    name: &'a str,
}

/// The result of a finished restore.
struct Restored {
    record_count: u64,
    bytes: u64,
    /// The lowest timestamp of any batch that this run has imported.
    oldest_ms: i64,
    gaps: Vec<OffsetGap>,
    groups: RestoredGroups,
    losses: Vec<String>,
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
    let choice = &choice::choose(source, args, original, existing.as_ref()).await?;
    let original = choice.backup.image.topic_named(original).expect("that is why the backup was chosen");
    TopicRestore { source, admin, args, json, choice, original, name }.run().await
}

impl TopicRestore<'_> {
    async fn run(&self) -> Result<()> {
        // The groups are read first, so that nothing has changed yet if they cannot be.
        let mut warnings = self.choice.warnings.clone();
        let mut losses = Faults::default();
        let groups = self.read_groups(&mut warnings, &mut losses).await?;
        self.announce(&warnings).await?;

        let begun = self.begin().await?;
        let name = self.name;
        let unfinished = || format!("topic {name} is incomplete and unavailable; run the command again to continue");
        let config = self.retention_config().await.with_context(unfinished)?;
        if let Some(warning) = self.partitioning_warning(&begun) {
            self.warn(warning, &mut warnings);
        }

        let restored = self.complete(&begun, groups, losses).await.with_context(unfinished)?;
        // A resumed run has not seen all records, but the backup's own times can still give them away.
        let rules = config.rules();
        if is_expired(restored.oldest_ms, rules) || has_expired(&self.choice.backup, self.original, rules) {
            let warning = "retention will soon delete the oldest records again; to keep them, restore the topic once \
                           more with --replace, --backup and --config retention.ms=-1";
            self.warn(warning.to_owned(), &mut warnings);
        }
        self.report(&begun, restored, warnings)
    }

    /// Prints a warning now, or keeps it for the JSON report.
    fn warn(&self, warning: String, warnings: &mut Vec<String>) {
        if !self.json {
            print_warning(&warning);
        }
        warnings.push(warning);
    }

    /// Returns the groups to restore. Those of another topic or cluster have nothing to do with the groups here.
    async fn read_groups(
        &self,
        warnings: &mut Vec<String>,
        losses: &mut Faults,
    ) -> Result<BTreeMap<String, GroupPositions>> {
        let Self { source, args, choice: Choice { listed, backup, .. }, original, .. } = *self;
        let is_same = self.name == original.name && self.admin.cluster_id().await? == listed.cluster.to_string();
        if args.no_groups || !(args.groups || is_same) {
            return Ok(BTreeMap::new());
        }

        let read = read_group_positions(&source.bucket, backup, original, losses).await;
        let groups = read.map_err(|error| source.failure(&error))?;
        let logs = backup.image.topic_named(OFFSETS_TOPIC).into_iter().flat_map(|topic| &topic.partitions);
        for id in logs.map(|partition| partition.partition_id) {
            ensure!(
                args.accept_loss || !losses.contains(id),
                "the positions of some groups cannot be read from the backup, so nothing was changed; `ouzel backup \
                 verify` lists the objects to put back, or add --accept-loss to restore the positions that are left"
            );
            warnings
                .extend(PartitionFault::omitted_from(backup, id).map(|fault| format!("groups may be behind: {fault}")));
        }
        Ok(groups)
    }

    /// Says what is about to happen, and asks before it replaces a topic.
    async fn announce(&self, warnings: &[String]) -> Result<()> {
        let Self { original, name, choice, .. } = *self;
        if !self.json {
            let verb = if choice.is_resumed { "resuming the restore of" } else { "restoring" };
            let partitions = counted(original.partitions.len(), "partition");
            let backup = name_of(choice.listed.label);
            print_note(&format!("{verb} {} ({partitions}) from {backup} in {}", original.name, self.source.url));
            warnings.iter().for_each(|warning| print_warning(warning));
        }

        let Some(replaced) = &choice.plan.replaces else { return Ok(()) };
        let prompt = self.args.confirm.prompt(self.admin, &self.args.source.port.broker, self.json).await?;
        prompt.confirm(&format!("Replace topic {name}, and keep its current records as {}?", replaced.kept_name))
    }

    /// Creates the hidden topic, or finds that of an interrupted run.
    async fn begin(&self) -> Result<BeginRestoreResponse> {
        let Self { admin, args, choice, original, name, .. } = *self;
        // Throttles name the replicas of the old topic.
        let kept = original.config.overrides().filter(|(key, _)| !key.ends_with(".throttled.replicas"));
        let mut configs = BTreeMap::from_iter(kept.map(|(key, value)| (key.to_owned(), value.to_owned())));
        configs.extend(args.config.iter().cloned());

        let factor = if original.has_default_factor { 0 } else { original.replication_factor };
        let request = BeginRestoreRequest {
            name: name.to_owned(),
            partitions: original.partitions.len() as u32,
            replication_factor: args.replication_factor.unwrap_or(factor),
            configs: configs.into_iter().collect(),
            plan: choice.plan.clone(),
            original_id: (name == original.name).then_some(original.topic_id),
        };
        let begun = admin.begin_restore(&request).await.with_context(|| format!("cannot restore topic {name}"))?;
        ensure!(begun.deleted_ends.len() >= original.partitions.len(), "topic {name} has too few partitions");

        if let Some(replaced) = choice.plan.replaces.as_ref().filter(|_| !self.json) {
            print_note(&format!(
                "the records that {name} had until now stay in topic {} until you delete it",
                replaced.kept_name
            ));
        }
        if choice.is_resumed && !args.config.is_empty() {
            let configs = args.config.iter().cloned().map(|(key, value)| (key, Some(value)));
            admin.alter_topic(name, TopicChange::default().configs(configs.collect())).await?;
        }
        Ok(begun)
    }

    /// Returns the retention that the topic has now, which may come from the cluster's defaults or from `--config`.
    async fn retention_config(&self) -> Result<TopicConfig> {
        let configs = self.admin.describe_topic(self.name).await?.configs;
        let relevant = configs.iter().filter(|(key, ..)| ["cleanup.policy", "retention.ms"].contains(&key.as_str()));
        Ok(TopicConfig::from_entries(relevant.map(|(key, value, _)| (key.as_str(), value.as_str())))?)
    }

    /// Warns if running producers may know the topic with another number of partitions.
    fn partitioning_warning(&self, begun: &BeginRestoreResponse) -> Option<String> {
        let count = self.choice.replaced_partition_count.filter(|count| *count != begun.deleted_ends.len())?;
        Some(format!(
            "the replaced topic has {}, and producers may go on using that number until they refresh their metadata, \
             usually within five minutes; restart them if the order of their keys matters",
            counted(count, "partition")
        ))
    }

    /// Fills the hidden topic, and makes it visible.
    async fn complete(
        &self,
        begun: &BeginRestoreResponse,
        groups: BTreeMap<String, GroupPositions>,
        losses: Faults,
    ) -> Result<Restored> {
        let Self { source, admin, args, choice: Choice { backup, .. }, original, name, .. } = *self;
        let topic_id = begun.topic_id;
        let mut gaps = gaps::plan(backup, original, &begun.deleted_ends, now_ms());

        let import = TopicImport {
            source,
            admin,
            backup,
            name,
            topic_id,
            accept_loss: args.accept_loss,
            record_count: Cell::new(0),
            bytes: Cell::new(0),
            oldest_ms: Cell::new(i64::MAX),
            losses: RefCell::new(losses),
            progress: RefCell::new(Progress::new(self.json)),
        };
        let losses = import.run(original, &mut gaps).await?;

        let wait = Duration::from_millis(args.wait_for_groups);
        let group_restore =
            GroupRestore { admin, backup, original, topic_id, gaps: &gaps, accept_loss: args.accept_loss };
        let groups = group_restore.run(groups, wait, &mut import.progress.into_inner()).await;
        let groups = groups.context("cannot restore the groups")?;

        let remembered = gaps::with_earlier(backup, original, &gaps);
        admin.finish_restore(&FinishRestoreRequest { topic_id, gaps: remembered }).await?;
        Ok(Restored {
            record_count: import.record_count.get(),
            bytes: import.bytes.get(),
            oldest_ms: import.oldest_ms.get(),
            gaps,
            groups,
            losses,
        })
    }

    fn report(&self, begun: &BeginRestoreResponse, restored: Restored, mut warnings: Vec<String>) -> Result<()> {
        let Restored { record_count, bytes, gaps, groups, losses, .. } = restored;
        if self.json {
            warnings.extend(groups.warnings);
            let gap = |gap: &OffsetGap| json!({ "partition": gap.partition.0, "start": gap.start.0, "end": gap.end.0 });
            return print_json(&json!({
                "topic": self.name,
                "backup": identity_json(&self.choice.listed, json!({})),
                "kept_as": self.choice.plan.replaces.as_ref().map(|replaced| &replaced.kept_name),
                "records": record_count,
                "bytes": bytes,
                "gaps": Vec::from_iter(gaps.iter().map(gap)),
                "groups": groups.names,
                "warnings": warnings,
                "losses": losses,
            }));
        }

        groups.warnings.iter().for_each(|warning| print_warning(warning));
        losses.iter().try_for_each(|loss| print_line(&format!("lost: {loss}")))?;
        let records = counted(record_count, if self.choice.is_resumed { "more record" } else { "record" });
        print_line(&format!("restored {records} ({}) to {}", human_bytes(bytes), self.name))?;
        if !groups.names.is_empty() {
            print_line(&format!("restored the positions of {}", printable(&groups::named(&groups.names))))?;
        }
        gaps::describe(&gaps, &begun.deleted_ends).iter().try_for_each(|line| print_line(line))
    }
}

fn print_warning(warning: &str) {
    print_note(&format!("warning: {}", printable(warning)));
}

//! Gives the mirrors the effective settings of their sources, so that a standby behaves the same once it is promoted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ouzel_client::TopicChange;
use ouzel_migration::settings::{NOT_COMPARED, is_same, items};
use ouzel_migration::topics::{Settings, settings};
use ouzel_protocol::kafka::config_source;
use ouzel_protocol::native::MirrorProblemKind;

use crate::copier::Copier;
use crate::endpoint::Endpoint;
use crate::error::MirrorError;
use crate::reports;

/// The settings that belong to a cluster rather than to its topics. The source must not choose our durability, our
/// backups or what we keep in the bucket. `write.caching` is another name for a lower `ouzel.durability`.
const OWN_PREFIXES: [&str; 4] = ["ouzel.", "write.caching", "remote.", "local.retention."];
const TOPICS_PER_REQUEST: usize = 100;
/// How long we rely on a topic still being a mirror when we change its settings.
const MIRRORS_AGE_MAX: Duration = Duration::from_secs(1);

/// The topics whose settings may be changed. The source decides how long a round takes, so without a recent look it
/// could set the retention of a topic that has been promoted in the meantime.
#[derive(Default)]
struct CurrentMirrors {
    names: BTreeSet<String>,
    read_at: Option<Instant>,
}

impl CurrentMirrors {
    async fn contains(&mut self, copier: &Copier, topic: &str) -> Result<bool, MirrorError> {
        if self.read_at.is_none_or(|at| at.elapsed() >= MIRRORS_AGE_MAX) {
            let mirrors = copier.admin.mirrors().await?.into_iter();
            self.names = mirrors.filter(|mirror| copier.follows(mirror)).map(|mirror| mirror.name).collect();
            self.read_at = Some(Instant::now());
        }
        Ok(self.names.contains(topic))
    }
}

/// Copies the settings of these mirrors, and records which of them are compacted.
pub(crate) async fn copy(copier: &Copier, names: &[String]) -> Result<(), MirrorError> {
    let mut mirrors = CurrentMirrors::default();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let mut of_source = read(&copier.source, names).await?;
        let mut of_target = read(&copier.target, names).await?;
        for name in names {
            let problem = match (of_source.remove(name), of_target.remove(name)) {
                (Some(Ok(source)), Some(Ok(target))) => copy_one(copier, &mut mirrors, name, &source, &target).await?,
                (Some(Err(reason)), _) => Some(format!("cannot read its settings on the source: {reason}")),
                (_, Some(Err(reason))) => Some(format!("cannot read its settings here: {reason}")),
                _ => Some("a cluster does not list its settings".to_owned()),
            };
            copier.set_problem(name, MirrorProblemKind::Setting, problem);
        }
    }
    Ok(())
}

/// Returns the settings of each topic, or the reason why they cannot be read.
pub(crate) async fn read(
    cluster: &Endpoint,
    names: &[String],
) -> Result<BTreeMap<String, Result<Settings, String>>, MirrorError> {
    settings(&mut cluster.lease(), names.iter().map(String::as_str)).await.map_err(|error| cluster.failed(error))
}

pub(crate) fn is_compacted(settings: &Settings) -> bool {
    settings.get("cleanup.policy").is_some_and(|policy| items(&policy.value).contains("compact"))
}

/// Changes the settings of one mirror that differ. Returns a description of those that cannot be copied.
async fn copy_one(
    copier: &Copier,
    mirrors: &mut CurrentMirrors,
    topic: &str,
    source: &Settings,
    target: &Settings,
) -> Result<Option<String>, MirrorError> {
    if is_compacted(target) && !is_compacted(source) && copier.selection.has_setting("cleanup.policy") {
        report_compaction(copier, topic).await?;
    }

    let mut changes = Vec::new();
    for (name, setting) in source {
        let is_own = NOT_COMPARED.contains(&name.as_str()) || OWN_PREFIXES.iter().any(|own| name.starts_with(own));
        let differs = match target.get(name) {
            Some(ours) => !is_same(&setting.value, &ours.value),
            // Other brokers have settings that we don't list, which only matter if somebody has chosen their value.
            None => setting.source == config_source::TOPIC,
        };
        if differs && !is_own && copier.selection.has_setting(name) {
            changes.push((name.clone(), Some(setting.value.clone())));
        }
    }

    // Some settings are only valid together, so they are first tried all at once.
    let mut problem = None;
    if !changes.is_empty() && alter(copier, mirrors, topic, changes.clone()).await?.is_err() {
        for change in changes {
            let name = change.0.clone();
            if let Err(reason) = alter(copier, mirrors, topic, vec![change]).await? {
                problem = Some(format!("cannot copy {name}: {reason}; use --skip-setting to leave it out"));
            }
        }
    }

    if let Some(mirror) = copier.topics.borrow_mut().get_mut(topic) {
        mirror.is_compacted =
            Some(is_compacted(source) || is_compacted(target) && !copier.selection.has_setting("cleanup.policy"));
    }
    Ok(problem)
}

/// Stores that a mirror is compacted although its source is not, unless the source has only just stopped compacting.
async fn report_compaction(copier: &Copier, topic: &str) -> Result<(), MirrorError> {
    let has_records = copier.topics.borrow().get(topic).is_some_and(|one| one.description.report.reported_ms > 0);
    if !has_records || copier.is_compacted(topic) {
        return Ok(());
    }

    let text =
        "compaction was on here but not on the source, so records may be missing; delete the topic to copy it again";
    copier.set_problem(topic, MirrorProblemKind::Lost, Some(text.to_owned()));
    reports::store_findings(copier, topic).await
}

/// Changes settings, unless the topic is no longer a mirror. The inner error is the broker's reason for refusing them.
async fn alter(
    copier: &Copier,
    mirrors: &mut CurrentMirrors,
    topic: &str,
    configs: Vec<(String, Option<String>)>,
) -> Result<Result<(), String>, MirrorError> {
    if !mirrors.contains(copier, topic).await? {
        return Ok(Ok(()));
    }
    match copier.admin.alter_topic(topic, TopicChange::default().configs(configs)).await {
        Err(error) if error.is_retriable() => Err(error.into()),
        result => Ok(result.map_err(|error| error.to_string())),
    }
}

//! Works out what a change of settings would delete, so that the HTTP API, the console and the CLI can ask first.
//!
//! The check only makes the requests of an ordinary client, which lets the CLI run it without the admin port. It never
//! fails: a topic that it cannot look at is reported as one that may lose records.

mod estimate;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ouzel_broker_core::metadata::internal::is_internal;
use ouzel_broker_core::{ClusterKey, ClusterSettings, MetadataImage, TopicConfig};
use ouzel_client::{Admin, ClientError, PartitionDescription, SourceValue, TopicState};
use ouzel_protocol::kafka::config_source;
use ouzel_protocol::units::{counted, human_bytes};
use tokio::time::{Instant, timeout_at};

use self::estimate::{Cause, TOPIC_KEYS, TopicLoss};
use crate::durations::with_unit;
use crate::limits::{RETENTION_CHECK_MS_MAX, RETENTION_REQUEST_COUNT_MAX, RETENTION_TOPIC_COUNT_MAX};

/// A key with its new value. `None` removes an override.
pub type Change = (String, Option<String>);

/// The owner of the settings that are being changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'a> {
    /// One topic.
    Topic(&'a str),
    /// The whole cluster.
    Cluster,
    /// One node. The nodes have to share their retention, so we assume that the value applies to all of them.
    Node,
}

impl Scope<'_> {
    /// Returns whether the changes need a check at all.
    #[must_use]
    pub fn needs_check(self, changes: &[Change]) -> bool {
        changes.iter().any(|(key, _)| match self {
            Self::Topic(_) => TOPIC_KEYS.contains(&key.as_str()),
            Self::Cluster | Self::Node => ClusterSettings::defaults().any(|(name, _)| name == key),
        })
    }
}

/// The data that a change would delete.
#[derive(Debug, Default)]
pub struct Losses {
    /// A sentence for each cluster setting that is shortened, and for each topic that loses records.
    pub sentences: Vec<String>,
    /// Whether data may be deleted right away. If not, the change only affects records as they get older.
    pub is_immediate: bool,
}

impl Losses {
    fn add(&mut self, sentence: String) {
        self.sentences.push(sentence);
        self.is_immediate = true;
    }
}

/// Returns what `changes` would delete. Topics that fail `may_name` are only counted.
pub async fn check(
    admin: &Admin,
    scope: Scope<'_>,
    changes: &[Change],
    may_name: impl Fn(&str) -> bool + Send + Sync,
) -> Losses {
    let mut losses = Losses::default();
    if !scope.needs_check(changes) {
        return losses;
    }

    let mut check = Check {
        admin,
        deadline: Instant::now() + Duration::from_millis(RETENTION_CHECK_MS_MAX),
        source: config_source::TOPIC,
        changes: changes.iter().cloned().collect(),
        assumes_loss: true,
    };
    let mut topics = match scope {
        Scope::Topic(name) => vec![name.to_owned()],
        Scope::Cluster | Scope::Node => check.cluster(scope, &mut losses).await.unwrap_or_else(|_| {
            losses.add("the cluster's settings could not be checked, so this change may delete data".to_owned());
            Vec::new()
        }),
    };
    topics.retain(|name| !is_internal(name));

    let checks = stream::iter(topics).map(|name| check.topic(name));
    let outcomes = checks.buffer_unordered(RETENTION_REQUEST_COUNT_MAX).collect().await;
    summarize(outcomes, may_name).into_iter().for_each(|sentence| losses.add(sentence));
    losses
}

/// The reason why we don't know what a topic would lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unknown {
    Denied,
    Unavailable,
}

impl From<ClientError> for Unknown {
    fn from(error: ClientError) -> Self {
        if error.is_denied() { Self::Denied } else { Self::Unavailable }
    }
}

/// The name of a topic, and what it would lose.
type Outcome = (String, Result<Option<TopicLoss>, Unknown>);

/// One run of the check.
struct Check<'a> {
    admin: &'a Admin,
    deadline: Instant,
    /// Kafka's number for the source that is being changed.
    source: i8,
    /// The changes, by the names that topics have for the settings.
    changes: BTreeMap<String, Option<String>>,
    /// Whether to report a topic whose settings we cannot read.
    assumes_loss: bool,
}

impl Check<'_> {
    /// Reports the cluster settings that get shorter, and translates the changes for topics. Returns the topics that
    /// have to be checked.
    async fn cluster(&mut self, scope: Scope<'_>, losses: &mut Losses) -> Result<Vec<String>, Unknown> {
        let settings = self.in_time(self.admin.setting_sources(None)).await??;
        let changes = std::mem::take(&mut self.changes);
        self.source = config_source::BROKER_DEFAULT;
        self.assumes_loss = false;

        for (key, default) in ClusterSettings::defaults() {
            let (Some(change), Some(values)) = (changes.get(key), settings.get(key)) else { continue };
            let values = values.iter().filter(|value| value.key == key && value.source != config_source::BROKER);
            let values = Vec::from_iter(values);
            let current = values.first().map_or(&default, |first| &first.value);
            // A node without its own value follows the cluster.
            let change = if scope == Scope::Node { change.as_ref().or(Some(current)) } else { change.as_ref() };
            let next = value_after(&values, self.source, change).unwrap_or(&default);

            let is_shorter = shortens_retention(key, next, current);
            if is_shorter {
                losses
                    .sentences
                    .push(format!("with {key}={}, the cluster will delete data sooner", with_unit(key, next)));
                // We cannot tell how old backups, committed offsets and transactional ids are.
                losses.is_immediate |= ClusterKey::named(key).is_some_and(|key| key != ClusterKey::DeleteTopics);
            }
            if let Some(setting) = TopicConfig::setting_of_broker(key).filter(|one| TOPIC_KEYS.contains(&one.name)) {
                self.changes.insert(setting.name.to_owned(), change.cloned());
                self.assumes_loss |= is_shorter;
            }
        }

        if self.changes.is_empty() {
            return Ok(Vec::new());
        }
        Ok(self.in_time(self.admin.all_topic_names()).await??)
    }

    async fn topic(&self, name: String) -> Outcome {
        let loss = self.loss(&name).await;
        (name, loss)
    }

    async fn loss(&self, topic: &str) -> Result<Option<TopicLoss>, Unknown> {
        let settings = match self.in_time(self.admin.setting_sources(Some(topic))).await {
            Ok(Ok(settings)) => settings,
            Ok(Err(ClientError::UnknownTopic { .. })) => return Ok(None),
            _ if !self.assumes_loss => return Ok(None),
            Ok(Err(error)) => return Err(error.into()),
            Err(unknown) => return Err(unknown),
        };
        let mut causes = self.causes(&settings).unwrap_or_default();
        if causes.is_empty() {
            return Ok(None);
        }

        let described = self.in_time(self.admin.describe_topic(topic)).await??;
        // Retention is paused on a mirror, while compaction and tiering continue.
        if described.state == TopicState::Mirror {
            causes.retain(|cause| !matches!(cause, Cause::Age { .. } | Cause::Size { .. }));
            if causes.is_empty() {
                return Ok(None);
            }
        }

        let is_offline = |partition: &PartitionDescription| partition.leader.is_none() || partition.state == "offline";
        if described.is_restoring() || described.partitions.iter().any(is_offline) {
            return Err(Unknown::Unavailable);
        }
        Ok(self.in_time(TopicLoss::largest(self.admin, &described, causes)).await??)
    }

    /// Compares a topic's rules before and after the change. Returns `None` for an invalid value, which is refused.
    fn causes(&self, settings: &BTreeMap<String, Vec<SourceValue>>) -> Option<Vec<Cause>> {
        let mut before = TopicConfig::default();
        let mut after = TopicConfig::default();
        for key in TOPIC_KEYS {
            // This leaves out the synonyms in other units, such as `log.retention.hours`.
            let names = [Some(key), TopicConfig::setting(key)?.broker_name];
            let values = settings.get(key).into_iter().flatten().filter(|value| names.contains(&Some(&*value.key)));
            let values = Vec::from_iter(values);

            let current = values.first().map(|first| &first.value);
            let next = self.changes.get(key).map_or(current, |new| value_after(&values, self.source, new.as_ref()));
            before.set(key, current.map(String::as_str)).ok()?;
            after.set(key, next.map(String::as_str)).ok()?;
        }
        Some(Cause::between(before.rules(), after.rules()))
    }

    async fn in_time<T>(&self, request: impl Future<Output = T>) -> Result<T, Unknown> {
        if Instant::now() >= self.deadline {
            return Err(Unknown::Unavailable);
        }
        timeout_at(self.deadline, request).await.map_err(|_| Unknown::Unavailable)
    }
}

/// Returns the value that is in force once `source` has the value `new`, or `None` if that is the built-in default.
fn value_after<'a>(values: &[&'a SourceValue], source: i8, new: Option<&'a String>) -> Option<&'a String> {
    let stronger = values.iter().copied().find(|value| value.source < source).map(|found| &found.value);
    let weaker = values.iter().copied().find(|value| value.source > source).map(|found| &found.value);
    stronger.or(new).or(weaker)
}

/// Returns whether `next` shortens the retention of a cluster in which a setting has the value `current`.
fn shortens_retention(key: &str, next: &str, current: &str) -> bool {
    let mut settings = ClusterSettings::default();
    if settings.set(key, Some(current)).is_err() {
        return false;
    }
    let mut image = MetadataImage::new();
    image.set_node_settings(settings);
    image.with_own_settings().shortens_retention(key, next)
}

/// Returns a sentence for each of the topics that lose the most, and sums up the others.
fn summarize(outcomes: Vec<Outcome>, may_name: impl Fn(&str) -> bool) -> Vec<String> {
    let mut lost = Vec::new();
    let mut unavailable = Vec::new();
    let mut denied_count = 0_usize;
    for (name, outcome) in outcomes {
        match outcome {
            Ok(None) => {}
            Ok(Some(loss)) if may_name(&name) => lost.push((name, loss)),
            Err(Unknown::Unavailable) if may_name(&name) => unavailable.push(name),
            Ok(Some(_)) | Err(_) => denied_count += 1,
        }
    }
    lost.sort_by_key(|(name, loss)| (Reverse(loss.bytes), name.clone()));
    let others = lost.split_off(lost.len().min(RETENTION_TOPIC_COUNT_MAX));

    let mut sentences = Vec::from_iter(lost.iter().map(|(name, loss)| format!("topic {name} {loss}")));
    if !others.is_empty() {
        let bytes = human_bytes(others.iter().map(|(_, loss)| loss.bytes).sum());
        sentences.push(format!("{} may lose up to {bytes} in total", counted(others.len(), "more topic")));
    }
    if let Some(first) = unavailable.iter().min() {
        let topics = match unavailable.len() {
            1 => format!("topic {first}"),
            count => format!("{count} topics, such as {first},"),
        };
        sentences.push(format!("{topics} could not be checked, and may lose records"));
    }
    if denied_count > 0 {
        let topics = counted(denied_count, "topic");
        sentences.push(format!("{topics} that you are not allowed to describe may lose records"));
    }
    sentences
}

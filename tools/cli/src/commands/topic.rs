//! `ouzel topic`: creates, lists, describes, alters and deletes topics. This module formats the output; the broker
//! decides which requests are legal. Runs on the CLI's main thread.

pub(crate) mod args;
mod delete_records;
mod reassign;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use ouzel_admin::durations::{setting_duration, with_unit};
use ouzel_admin::retention_check::Scope;
use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, SCHEMAS_TOPIC, TRANSACTIONS_TOPIC, is_internal};
use ouzel_client::{
    Admin, ClientError, ErrorCode, NewTopic, Offset, OffsetSpec, PartitionDescription, Replicas, TopicChange,
    TopicDescription, TopicState,
};
use ouzel_protocol::native::TopicHealth;
use ouzel_protocol::units::counted;
use ouzel_protocol::{PartitionIndex, check_topic_name};
use ouzel_toolkit::host::now_ms;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use self::args::{TopicAlterArgs, TopicCommand, TopicCreateArgs, TopicDeleteArgs};
use crate::connect::{BrokerArgs, block_on, connect};
use crate::output::{listed, print_json, print_line, print_note, table, warn};
use crate::refusal::{explained, is_broken_pipe};
use crate::selection::{Selection, is_pattern};
use crate::units::{human_age, human_bytes};

/// Time for the leaders to report their last stable offsets. A topic is described without them too.
const STABLE_WAIT_MAX: Duration = Duration::from_secs(3);

/// Warnings about a topic, by the name of their setting.
type Warnings = BTreeMap<String, String>;

pub(crate) fn run(command: TopicCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    // Arguments that no broker could accept are refused without a connection.
    match &command {
        TopicCommand::List => {}
        TopicCommand::Create(args) => args.topics.iter().try_for_each(|topic| check_name(topic))?,
        TopicCommand::Alter(args) => check_topic_name(&args.topic)?,
        TopicCommand::Reassign(args) => check_topic_name(&args.topic)?,
        TopicCommand::Describe(args) => drop(Selection::parse(args.topics.iter())?),
        TopicCommand::DeleteRecords(args) => check_topic_name(&args.topic)?,
        TopicCommand::Delete(args) => {
            let mut names = args.topics.iter().filter(|word| !is_pattern(word));
            names.try_for_each(|topic| check_delete(topic, args.force))?;
        }
    }
    block_on(async {
        let admin = connect(broker).await?.admin();
        match command {
            TopicCommand::List => list(&admin, json).await,
            TopicCommand::Create(args) => for_each(&args.topics, |name| create(&admin, name, &args, json)).await,
            TopicCommand::Describe(args) => describe_all(&admin, &args.topics, json).await,
            TopicCommand::Alter(args) => alter(&admin, broker, args, json).await,
            TopicCommand::Reassign(args) => reassign::run(&admin, &args, json).await,
            TopicCommand::Delete(args) => delete_all(&admin, broker, &args, json).await,
            TopicCommand::DeleteRecords(args) => delete_records::run(&admin, broker, &args, json).await,
        }
    })
}

/// Changes each topic. A topic that the broker refuses does not keep the others from being changed.
async fn for_each<'a, F: Future<Output = Result<()>>>(
    topics: &'a [String],
    change: impl Fn(&'a str) -> F,
) -> Result<()> {
    let mut refusals = Vec::new();
    for topic in topics {
        let Err(error) = change(topic).await else { continue };
        match error.downcast_ref() {
            Some(ClientError::UnknownTopic { .. }) => {
                refusals.push(format!("topic {topic} does not exist; see `ouzel topic list`"));
            }
            Some(refusal @ ClientError::Topic { .. }) => refusals.push(explained(refusal)),
            _ if is_broken_pipe(&error) => {}
            _ => return Err(error),
        }
    }
    ensure!(refusals.is_empty(), "{}", refusals.join("; "));
    Ok(())
}

fn check_name(topic: &str) -> Result<()> {
    check_topic_name(topic).with_context(|| format!("invalid name `{topic}`"))
}

/// Refuses to delete one of the broker's own topics without `--force`.
pub(crate) fn check_delete(topic: &str, force: bool) -> Result<()> {
    check_name(topic)?;
    // The broker refuses to delete the schemas, and says what to do instead.
    if is_internal(topic) && topic != SCHEMAS_TOPIC && !force {
        let lost = match topic {
            OFFSETS_TOPIC => "all groups and their offsets",
            TRANSACTIONS_TOPIC => "the state of all transactions",
            _ => "state that the broker needs",
        };
        bail!(
            "topic {topic} is internal, and deleting it deletes {lost}; to delete it anyway: \
             `ouzel topic delete {topic} --force`"
        );
    }
    Ok(())
}

async fn list(admin: &Admin, json: bool) -> Result<()> {
    let topics = match admin.topic_health().await {
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            return list_without_health(admin, json).await;
        }
        topics => topics?,
    };
    if json {
        let row = |topic: &TopicHealth| {
            json!({
                "topic": topic.name,
                "topic_id": topic.topic_id.to_string(),
                "partitions": topic.partitions,
                "replicas": topic.replicas,
                "health": topic.state(),
                "mirror": topic.topic_state == TopicState::Mirror,
            })
        };
        return print_json(&json!({ "topics": topics.iter().map(row).collect::<Value>() }));
    }
    let rows = topics.iter().map(|topic| {
        let TopicHealth { name, partitions, replicas, topic_id, .. } = topic;
        let mirror = if topic.topic_state == TopicState::Mirror { " (mirror)" } else { "" };
        let health = format!("{}{mirror}", topic.state());
        vec![name.clone(), partitions.to_string(), replicas.to_string(), health, topic_id.to_string()]
    });
    print_line(&table(&["topic", "partitions", "replicas", "health", "id"], &[1, 2], rows))
}

/// Lists the topics for a user who may not describe the cluster.
async fn list_without_health(admin: &Admin, json: bool) -> Result<()> {
    let mut topics = admin.list_topics().await?;
    topics.sort_by(|one, other| one.0.cmp(&other.0));
    if json {
        let rows = topics.iter().map(|(name, id, partitions)| {
            let id = id.to_string();
            json!({
                "topic": name,
                "topic_id": id,
                "partitions": partitions,
                "replicas": null,
                "health": null,
                "mirror": null,
            })
        });
        return print_json(&json!({ "topics": rows.collect::<Value>() }));
    }
    let rows = topics.into_iter().map(|(name, id, partitions)| vec![name, partitions.to_string(), id.to_string()]);
    print_line(&table(&["topic", "partitions", "id"], &[1], rows))
}

async fn create(admin: &Admin, name: &str, args: &TopicCreateArgs, json: bool) -> Result<()> {
    let mut topic = NewTopic::named(name);
    if let Some(partitions) = args.partitions {
        topic = topic.partitions(partitions);
    }
    if let Some(replication_factor) = args.replication_factor {
        topic = topic.replication_factor(replication_factor);
    }
    for (key, value) in &args.configs {
        topic = topic.config(key, without_brackets(value));
    }
    match admin.create_topic(topic).await {
        Ok(topic_id) => {
            let mut warnings = warnings_after_change(admin, name).await;
            warnings.extend(rounded_factor(args.replication_factor));
            if json {
                let topic_id = topic_id.to_string();
                return print_json(
                    &json!({ "topic": name, "topic_id": topic_id, "created": true, "warnings": warnings }),
                );
            }
            print_warnings(name, &warnings);
            print_line(&format!("created topic {name} ({topic_id}){}", durations(&args.configs)))
        }
        Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            if json {
                return print_json(&json!({ "topic": name, "created": false }));
            }
            print_line(&format!("topic {name} already exists"))
        }
        Err(error) => Err(error.into()),
    }
}

/// Repeats the durations among the settings with their units, as a suffix for a command's result.
pub(crate) fn durations(configs: &[(String, String)]) -> String {
    let durations =
        configs.iter().filter_map(|(key, value)| Some(format!("{key} is {}", setting_duration(key, value)?)));
    let durations = Vec::from_iter(durations).join(", ");
    if durations.is_empty() { durations } else { format!("; {durations}") }
}

/// Drops the brackets around a list, as Kafka's tools do. `[]` is the empty list.
pub(crate) fn without_brackets(value: &str) -> &str {
    value.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(value)
}

/// Returns the warnings for a topic that was just changed. The change is made, so a failure is no error of the command.
async fn warnings_after_change(admin: &Admin, name: &str) -> Warnings {
    permitted_warnings(admin, name).await.unwrap_or_else(|error| {
        print_note(&format!("warning: the settings of topic {name} were not checked: {error}"));
        Warnings::new()
    })
}

/// Returns the warnings for a topic; none if the user may not describe its configuration.
async fn permitted_warnings(admin: &Admin, name: &str) -> Result<Warnings, ClientError> {
    match admin.topic_warnings(name).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(Warnings::new()),
        warnings => warnings,
    }
}

/// Returns a warning if a topic gets more replicas than were requested.
fn rounded_factor(requested: Option<u16>) -> Option<(String, String)> {
    let requested = requested.filter(|factor| factor.is_multiple_of(2))?;
    let count = requested + 1;
    let warning = format!(
        "a replication factor of {requested} keeps {count} replicas, because writes are committed by a majority; \
         Kafka clients see {requested}"
    );
    Some(("replication.factor".to_owned(), warning))
}

fn print_warnings(name: &str, warnings: &Warnings) {
    for warning in warnings.values() {
        print_note(&format!("warning: topic {name}: {warning}"));
    }
}

/// Settings that are shown even if they have their defaults.
const MAIN_CONFIGS: [&str; 7] = [
    "cleanup.policy",
    "max.message.bytes",
    "ouzel.durability",
    "replication.factor",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
];

async fn describe_all(admin: &Admin, words: &[String], json: bool) -> Result<()> {
    for (index, name) in Selection::parse(words.iter())?.existing(admin).await?.keys().enumerate() {
        if index > 0 && !json {
            print_line("")?;
        }
        describe(admin, name, json).await?;
    }
    Ok(())
}

async fn describe(admin: &Admin, name: &str, json: bool) -> Result<()> {
    let topic = admin.describe_topic(name).await?;
    if let Some(warning) = unknown_state_warning(name, topic.state) {
        warn(&warning, json);
    }

    let replicas = admin.replicas(topic.topic_id).await?;
    let warnings = permitted_warnings(admin, name).await?;
    let stable = if topic.is_restoring() { BTreeMap::new() } else { stable_offsets(admin, &topic).await };
    if json {
        return print_json(&as_json(&topic, &replicas, &stable, &warnings));
    }
    let mut partitions = partitions_table(&topic, &replicas, &stable);
    if topic.is_restoring() {
        partitions += "\n\nthe topic is being restored, so clients cannot use it yet; if `ouzel backup restore` was \
                       interrupted, run it again";
    }
    if topic.state == TopicState::Mirror {
        partitions += "\n\nthe topic is a read-only mirror, and its retention is paused; see `ouzel mirror status`";
    }
    if topic.configs.is_empty() {
        let hidden = "you need the describe-configs permission to see the configuration";
        return print_line(&format!("{} ({})\n\n{partitions}\n\n{hidden}", topic.name, topic.topic_id));
    }
    let is_shown = |(key, _, is_default): &&(String, String, bool)| !is_default || MAIN_CONFIGS.contains(&&**key);
    let shown: Vec<_> = topic.configs.iter().filter(is_shown).collect();
    let left_out = topic.configs.len() - shown.len();
    let has_write_caching = topic.configs.iter().any(|(key, value, _)| key == "write.caching" && value == "true");
    let configs = shown.into_iter().map(|(key, value, is_default)| {
        let source = match (key.as_str(), value.as_str(), is_default) {
            (.., false) => "topic",
            ("ouzel.durability", "replicated", true) if has_write_caching => "write.caching",
            _ => "default",
        };
        vec![key.clone(), with_unit(key, value), source.to_string()]
    });
    let configs = table(&["config", "value", "from"], &[], configs);
    print_line(&format!("{} ({})\n\n{partitions}\n\n{configs}", topic.name, topic.topic_id))?;
    print_line(&format!("\n{left_out} more settings are at their defaults; use --json to see them"))?;
    print_warnings(name, &warnings);
    Ok(())
}

/// Returns a warning if a newer broker has reported a topic state that this version does not know.
fn unknown_state_warning(name: &str, state: TopicState) -> Option<String> {
    let TopicState::Unknown(number) = state else { return None };
    Some(format!("topic {name} is in a state that this version of ouzel does not know ({number}); upgrade the CLI"))
}

fn partitions_table(
    topic: &TopicDescription,
    replicas: &BTreeMap<PartitionIndex, Replicas>,
    stable: &BTreeMap<PartitionIndex, Offset>,
) -> String {
    let is_behind =
        |partition: &PartitionDescription| stable.get(&partition.index).is_some_and(|at| *at < partition.end_offset);
    let is_held_back = topic.partitions.iter().any(is_behind);
    let policy = topic.configs.iter().find(|(key, ..)| key == "cleanup.policy").map_or("", |(_, value, _)| value);
    let is_compacted = policy.split(',').any(|part| part == "compact");
    let now_ms = now_ms();
    let age = |ms: Option<i64>| {
        let age_ms = ms.map(|ms| u64::try_from(now_ms - ms).unwrap_or(0));
        age_ms.map_or_else(|| "-".to_string(), |ms| human_age(ms).split(' ').next().unwrap_or_default().to_string())
    };
    let share = |partition: &PartitionDescription| {
        format!("{:.0}%", 100.0 * partition.uncompacted_bytes as f64 / partition.bytes.max(1) as f64)
    };
    let is_replicated = replicas.values().any(|replicas| replicas.nodes.len() > 1);
    let is_tiered = topic.partitions.iter().any(|partition| partition.remote_end.is_some());

    let rows = topic.partitions.iter().map(|partition| {
        let mut row = vec![
            partition.index.to_string(),
            partition.shard.to_string(),
            partition.leader.map_or_else(|| "-".to_string(), |node| node.to_string()),
            partition.log_start.to_string(),
            partition.end_offset.to_string(),
            partition.segments.to_string(),
            human_bytes(partition.bytes),
            if is_compacted { share(partition) } else { age(partition.newest_ms) },
            partition.state.clone(),
        ];
        if !is_online(partition) {
            row[3..8].fill("-".to_string());
        }
        row.extend(nodes_of(replicas, partition).iter().filter(|_| is_replicated).map(|nodes| listed(nodes)));
        if is_tiered {
            row.insert(7, human_bytes(partition.remote_bytes));
        }
        if is_held_back {
            row.insert(4, stable.get(&partition.index).map_or_else(|| "-".to_string(), Offset::to_string));
        }
        row
    });

    // The share of bytes that are not compacted yet, or the age of the newest record.
    let last = if is_compacted { "new" } else { "newest" };
    let mut header = vec!["partition", "shard", "leader", "log start", "end", "segments", "bytes", last, "state"];
    header.extend(["replicas", "in sync"].iter().filter(|_| is_replicated));
    if is_tiered {
        header.insert(7, "in bucket");
    }
    if is_held_back {
        header.insert(4, "stable");
    }

    let numbers = Vec::from_iter(0..8 + usize::from(is_tiered) + usize::from(is_held_back));
    let mut partitions = table(&header, &numbers, rows);
    if is_held_back {
        partitions += "\n\n\
             read_committed consumers stop at the stable offset; `ouzel transaction list` shows the open transactions";
    }
    partitions
}

/// Returns whether the numbers of a partition are known.
pub(super) fn is_online(partition: &PartitionDescription) -> bool {
    partition.leader.is_some() && partition.state != "offline"
}

/// Returns the last stable offset of each partition that is online; none if a leader does not respond in time.
async fn stable_offsets(admin: &Admin, topic: &TopicDescription) -> BTreeMap<PartitionIndex, Offset> {
    let online = topic.partitions.iter().filter(|partition| is_online(partition));
    let wanted: Vec<_> = online.clone().map(|partition| (partition.index, OffsetSpec::Latest)).collect();
    let Ok(Ok(offsets)) = timeout(STABLE_WAIT_MAX, admin.stable_offsets(&topic.name, &wanted)).await else {
        return BTreeMap::new();
    };
    // The partitions may have grown since they were described.
    online.zip(offsets).map(|(partition, offset)| (partition.index, offset.min(partition.end_offset))).collect()
}

fn as_json(
    topic: &TopicDescription,
    replicas: &BTreeMap<PartitionIndex, Replicas>,
    stable: &BTreeMap<PartitionIndex, Offset>,
    warnings: &Warnings,
) -> Value {
    let partitions: Vec<Value> = topic
        .partitions
        .iter()
        .map(|partition| {
            let [nodes, in_sync] = nodes_of(replicas, partition);
            let log = Some(partition).filter(|partition| is_online(partition));
            json!({
                "partition": partition.index.0,
                "shard": partition.shard.0,
                "leader": partition.leader.map(|node| node.0),
                "leader_epoch": partition.leader_epoch.0,
                "replicas": nodes,
                "in_sync": in_sync,
                "log_start_offset": log.map(|log| log.log_start.0),
                "end_offset": log.map(|log| log.end_offset.0),
                "last_stable_offset": stable.get(&partition.index).map(|offset| offset.0),
                "bytes": log.map(|log| log.bytes),
                "remote_bytes": partition.remote_bytes,
                "remote_end": partition.remote_end.map(|offset| offset.0),
                "segments": log.map(|log| log.segments),
                "oldest_ms": log.and_then(|log| log.oldest_ms),
                "newest_ms": log.and_then(|log| log.newest_ms),
                "uncompacted_bytes": log.map(|log| log.uncompacted_bytes),
                "state": partition.state,
            })
        })
        .collect();
    let configs: Map<String, Value> =
        topic.configs.iter().map(|(key, value, _)| (key.clone(), value.clone().into())).collect();
    json!({
        "topic": topic.name,
        "topic_id": topic.topic_id.to_string(),
        "restoring": topic.is_restoring(),
        "mirror": topic.state == TopicState::Mirror,
        "configs": configs,
        "warnings": warnings,
        "partitions": partitions,
    })
}

/// Returns the ids of a partition's nodes, and of those that are in sync.
fn nodes_of(replicas: &BTreeMap<PartitionIndex, Replicas>, partition: &PartitionDescription) -> [Vec<u32>; 2] {
    let Replicas { nodes, in_sync } = replicas.get(&partition.index).cloned().unwrap_or_default();
    [nodes, in_sync].map(|nodes| nodes.iter().map(|node| node.0).collect())
}

/// Returns the change that `KEY=VALUE` asks for. An empty value removes the setting.
pub(crate) fn config_change((key, value): (String, String)) -> (String, Option<String>) {
    (key, (!value.is_empty()).then(|| without_brackets(&value).to_owned()))
}

async fn alter(admin: &Admin, broker: &BrokerArgs, args: TopicAlterArgs, json: bool) -> Result<()> {
    let configs: Vec<_> = args.configs.iter().cloned().map(config_change).collect();
    args.confirm.confirm_settings(admin, broker, Scope::Topic(&args.topic), &configs, json).await?;

    if let Some(factor) = args.replication_factor {
        admin.set_replication_factor(&args.topic, factor).await?;
    }
    if args.replication_factor.is_none() || args.partitions.is_some() || !configs.is_empty() {
        let may_switch_off = configs.iter().any(|(key, _)| key == "remote.storage.enable");
        let change = TopicChange::default().partitions(args.partitions).configs(configs);
        while let Err(error) = admin.alter_topic(&args.topic, change.clone()).await {
            // Before tiered storage is switched off, every replica reads its records, which can outlast a request.
            if !may_switch_off || error.code() != Some(ErrorCode::RequestTimedOut) {
                return Err(error.into());
            }
            print_note("waiting until every replica has verified its records on disk");
        }
    }
    let mut warnings = warnings_after_change(admin, &args.topic).await;
    warnings.extend(rounded_factor(args.replication_factor));
    if json {
        return print_json(&json!({ "topic": args.topic, "altered": true, "warnings": warnings }));
    }
    print_warnings(&args.topic, &warnings);
    print_line(&format!("altered topic {}{}", args.topic, durations(&args.configs)))
}

async fn delete_all(admin: &Admin, broker: &BrokerArgs, args: &TopicDeleteArgs, json: bool) -> Result<()> {
    let selection = Selection::parse(args.topics.iter())?;
    let mut topics = args.topics.clone();
    if selection.has_patterns() {
        topics = selection.existing(admin).await?.into_keys().collect();
    }

    let what = format!("{}, including all records: {}", counted(topics.len(), "topic"), topics.join(", "));
    args.confirm.prompt(admin, broker, json).await?.confirm_deletion(&what, selection.has_patterns())?;
    for_each(&topics, |name| delete(admin, name, json)).await
}

async fn delete(admin: &Admin, name: &str, json: bool) -> Result<()> {
    admin.delete_topic(name).await?;
    if json {
        return print_json(&json!({ "topic": name, "deleted": true }));
    }
    print_line(&format!("deleted topic {name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_only_warns_about_a_state_that_it_does_not_know() {
        assert_eq!(unknown_state_warning("orders", TopicState::Active), None);
        assert_eq!(unknown_state_warning("orders", TopicState::Restoring), None);
        assert_eq!(
            unknown_state_warning("orders", TopicState::Unknown(7)).as_deref(),
            Some("topic orders is in a state that this version of ouzel does not know (7); upgrade the CLI")
        );
    }
}

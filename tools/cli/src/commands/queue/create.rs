//! `ouzel queue create`. Every step skips what already exists, so running the command again completes an interrupted
//! run. The settings come first, so that an invalid flag leaves nothing behind, and so that a worker which is already
//! waiting for the topic never runs without them.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use ouzel_admin::durations::{exact_duration, setting_duration, with_unit};
use ouzel_broker_core::GroupSetting;
use ouzel_broker_core::metadata::internal::is_internal;
use ouzel_client::{Admin, ErrorCode, NewTopic, TopicChange, TopicDescription};
use ouzel_protocol::check_topic_name;
use ouzel_protocol::units::counted;
use serde_json::json;

use super::args::QueueCreateArgs;
use super::{dead_letter_topic, find_group, reads_other_topics};
use crate::commands::topic::durations;
use crate::connect::{BrokerArgs, connect};
use crate::output::{print_json, print_line, warn};

const PARTITION_COUNT_DEFAULT: u32 = 6;
/// With five attempts, this gives a dependency two and a half minutes to recover.
const BACKOFF_MS_DEFAULT: &str = "10000";
/// Retention also deletes unfinished jobs, so this is far above any healthy backlog. Keeping all jobs would be worse,
/// because finished ones would eventually fill the disk.
const RETENTION_MS_DEFAULT: u64 = 30 * 24 * 60 * 60 * 1000;
/// More than the default limit of the queue's topic, because a letter adds headers to its job and is not compressed.
const DEAD_LETTER_BYTES_MAX: &str = "4194304";
const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
const UNLIMITED: &str = "-1";

/// A queue that `create` has set up.
pub(crate) struct CreatedQueue {
    is_new: bool,
    /// The dead-letter topic.
    pub(crate) letters: Option<String>,
    retention_ms: String,
    warnings: Vec<String>,
}

pub(super) async fn run(args: &QueueCreateArgs, broker: &BrokerArgs, json: bool) -> Result<()> {
    let queue = &args.queue;
    for name in [queue, &dead_letter_topic(queue)] {
        check_topic_name(name).with_context(|| format!("invalid name `{name}`"))?;
    }
    ensure!(!is_internal(queue), "{queue} is an internal topic, so a queue cannot have that name");

    let admin = connect(broker).await?.admin();
    let CreatedQueue { is_new, letters, retention_ms, warnings } = create(&admin, args).await?;
    warnings.iter().for_each(|warning| warn(warning, json));

    let partitions = admin.partition_count(queue).await?;
    if json {
        let created =
            json!({ "queue": queue, "created": is_new, "partitions": partitions, "dead_letter_topic": letters });
        return print_json(&created);
    }
    let done =
        if is_new { format!("created queue {queue}") } else { format!("updated queue {queue}, which already exists") };
    let letters = letters.map_or_else(|| "no dead-letter topic".to_owned(), |name| format!("dead letters in {name}"));
    print_line(&format!("{done} with {} and {letters}", counted(partitions, "partition")))?;
    print_durations(args, &retention_ms)
}

/// Creates the missing parts of a queue, and prints nothing.
pub(crate) async fn create(admin: &Admin, args: &QueueCreateArgs) -> Result<CreatedQueue> {
    let queue = &args.queue;
    let is_new = find_group(admin, queue).await?.is_none();
    ensure!(
        is_new || !reads_other_topics(admin, queue).await?,
        "share group {queue} already exists and reads other topics; choose another name, or see `ouzel queue describe \
         {queue}`"
    );

    let letters = configure_group(admin, args, dead_letter_topic(queue)).await?;
    if !letters.is_empty() {
        create_dead_letter_topic(admin, args, &letters).await?;
    }
    let mut retention_ms = args.retention.unwrap_or(RETENTION_MS_DEFAULT).to_string();
    let mut warnings = Vec::new();
    let topic = new_topic(args, queue, &retention_ms).partitions(args.partitions.unwrap_or(PARTITION_COUNT_DEFAULT));
    if let Some(existing) = create_topic(admin, topic).await? {
        warnings = differences(args, &existing, &retention_ms);
        retention_ms = retention_of(&existing).to_owned();
    }
    admin.start_queue(queue, queue).await?;
    Ok(CreatedQueue { is_new, letters: Some(letters).filter(|name| !name.is_empty()), retention_ms, warnings })
}

/// Prints the queue's retention and the durations in the flags, so that a forgotten unit is noticed.
fn print_durations(args: &QueueCreateArgs, retention_ms: &str) -> Result<()> {
    let mut line = match setting_duration("retention.ms", retention_ms) {
        Some(age) => format!("jobs are deleted after {age}, even if they are unfinished"),
        None if retention_ms.is_empty() => "jobs are kept for as long as the topic's retention".to_owned(),
        None => "jobs do not expire".to_owned(),
    };
    for (name, ms) in [("lock duration", args.lock_duration), ("backoff", args.backoff)] {
        line.extend(ms.map(|ms| format!("; the {name} is {}", exact_duration(ms))));
    }
    print_line(&(line + &durations(&args.configs)))
}

/// Applies the flags, and our defaults for the settings that the group has no value of its own for. Returns the
/// dead-letter topic that results.
async fn configure_group(admin: &Admin, args: &QueueCreateArgs, letters: String) -> Result<String> {
    let defaults = [
        (GroupSetting::START.name, "earliest"),
        (GroupSetting::ISOLATION.name, "read_committed"),
        (GroupSetting::BACKOFF.name, BACKOFF_MS_DEFAULT),
        (GroupSetting::DEAD_LETTER_TOPIC.name, &letters),
        (GroupSetting::DEAD_LETTER_COPY.name, "true"),
    ];
    let flags = [
        (GroupSetting::DELIVERY_COUNT.name, args.attempts.map(|count| count.to_string())),
        (GroupSetting::LOCK_DURATION.name, args.lock_duration.map(|ms| ms.to_string())),
        (GroupSetting::BACKOFF.name, args.backoff.map(|ms| ms.to_string())),
        (GroupSetting::ORDER.name, args.order_by_key.then(|| "key".to_owned())),
    ];
    let own = admin.group_settings(&args.queue).await?.into_iter().filter(|setting| !setting.is_default);

    let mut settings = BTreeMap::from(defaults.map(|(key, value)| (key.to_owned(), value.to_owned())));
    settings.extend(own.map(|setting| (setting.key, setting.value)));
    let key = GroupSetting::DEAD_LETTER_TOPIC.name;
    let stored = &settings[key];
    // Whoever has configured the group before must not decide where we copy its jobs.
    ensure!(
        *stored == letters || args.configs.iter().any(|(given, _)| given == key),
        "group {} already sends its dead letters to {stored}; pass `-c {key}={stored}` to keep that, or name {letters} \
         instead",
        args.queue
    );

    settings.extend(args.configs.iter().cloned());
    settings.extend(flags.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));

    let letters = settings[key].clone();
    let changes = settings.into_iter().map(|(key, value)| (key, Some(value).filter(|value| !value.is_empty())));
    admin.alter_group(&args.queue, &Vec::from_iter(changes)).await?;
    Ok(letters)
}

async fn create_dead_letter_topic(admin: &Admin, args: &QueueCreateArgs, name: &str) -> Result<()> {
    let topic = new_topic(args, name, UNLIMITED)
        .partitions(1)
        .config(TAKES_DEAD_LETTERS, "true")
        .config("max.message.bytes", DEAD_LETTER_BYTES_MAX);
    if let Some(existing) = create_topic(admin, topic).await?
        && config(&existing, TAKES_DEAD_LETTERS) == Some("false")
    {
        let change = TopicChange::default().configs(vec![(TAKES_DEAD_LETTERS.to_owned(), Some("true".to_owned()))]);
        admin.alter_topic(name, change).await?;
    }
    Ok(())
}

/// Returns a topic whose records only expire after `retention_ms`, whatever the cluster's defaults are.
fn new_topic(args: &QueueCreateArgs, name: &str, retention_ms: &str) -> NewTopic {
    NewTopic::named(name)
        .replication_factor(args.replication_factor.unwrap_or(0))
        .config("cleanup.policy", "delete")
        .config("retention.ms", retention_ms)
        .config("retention.bytes", UNLIMITED)
}

/// Creates a topic, or returns its description if it already exists.
async fn create_topic(admin: &Admin, topic: NewTopic) -> Result<Option<TopicDescription>> {
    let name = topic.name.clone();
    match admin.create_topic(topic).await {
        Ok(_) => Ok(None),
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            Ok(Some(admin.describe_topic(&name).await?))
        }
        Err(error) => Err(error.into()),
    }
}

/// Returns a warning for each way in which an existing topic differs from the one that we would have created. We don't
/// change it, because it may have other readers.
fn differences(args: &QueueCreateArgs, topic: &TopicDescription, retention_ms: &str) -> Vec<String> {
    let name = &topic.name;
    let mut warnings = Vec::new();
    if args.partitions.is_some_and(|count| count as usize != topic.partitions.len()) {
        let partitions = counted(topic.partitions.len(), "partition");
        warnings
            .push(format!("topic {name} already exists with {partitions}; you can add more with `ouzel topic alter`"));
    }

    for (key, wanted) in [("retention.ms", retention_ms), ("retention.bytes", UNLIMITED), ("cleanup.policy", "delete")]
    {
        if let Some(value) = config(topic, key).filter(|value| *value != wanted) {
            let value = with_unit(key, value);
            let unit = setting_duration(key, wanted).map_or_else(String::new, |age| format!(" to {age}"));
            warnings.push(format!(
                "topic {name} already exists with {key}={value}, which decides when even unfinished jobs are deleted; \
                 to change that{unit}, run `ouzel topic alter {name} -c {key}={wanted}`"
            ));
        }
    }
    warnings
}

/// Returns the `retention.ms` that applies to a topic, or an empty string if the user may not see it.
fn retention_of(topic: &TopicDescription) -> &str {
    match config(topic, "cleanup.policy") {
        Some(policy) if !policy.contains("delete") => UNLIMITED,
        _ => config(topic, "retention.ms").unwrap_or_default(),
    }
}

fn config<'a>(topic: &'a TopicDescription, key: &str) -> Option<&'a str> {
    topic.configs.iter().find(|(name, ..)| name == key).map(|(_, value, _)| value.as_str())
}

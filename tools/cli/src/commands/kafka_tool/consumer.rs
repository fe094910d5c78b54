//! `kafka-console-consumer`, translated to `ouzel consume`.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use ouzel_toolkit::kafka::{Connection, RunError};
use tokio::time::sleep;

use super::bootstrap::{Bootstrap, BootstrapArgs, RETRY_EVERY, request_brokers, request_topic};
use super::properties::{Properties, parse_untrimmed};
use super::translation::translate;
use crate::commands::consume::{self, args::ConsumeArgs};
use crate::connect::block_on;
use crate::output::print_note;

const COMMAND: &str = "`ouzel consume`";
/// Time for a broker to respond, even with a shorter `--timeout-ms`.
const BROKER_WAIT_MIN: Duration = Duration::from_secs(5);
/// The property and the format string of each field, in the order of Kafka's output.
const FIELDS: [(&str, &str); 6] = [
    ("print.timestamp", "CreateTime:%T"),
    ("print.partition", "Partition:%p"),
    ("print.offset", "Offset:%o"),
    ("print.headers", "%h"),
    ("print.key", "%k"),
    ("print.value", "%v"),
];

/// `kafka-console-consumer`.
#[derive(Args)]
pub(crate) struct ConsumerArgs {
    /// Name of the topic
    #[arg(long, required_unless_present = "include")]
    topic: Option<String>,
    /// Regular expression that selects the topics to read
    #[arg(long, alias = "whitelist", value_name = "PATTERN", conflicts_with = "topic")]
    include: Option<String>,
    /// Start at the first record, unless the group has an offset
    #[arg(long)]
    from_beginning: bool,
    /// Read as a member of this group
    #[arg(long)]
    group: Option<String>,
    /// Read only this partition
    #[arg(long)]
    partition: Option<String>,
    /// Where to start in that partition: an offset, earliest or latest
    #[arg(long, requires = "partition", conflicts_with = "from_beginning")]
    offset: Option<String>,
    /// Exit after this many records
    #[arg(long, value_name = "N")]
    max_messages: Option<u64>,
    /// Exit when no record arrives for this long
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
    /// read_committed or read_uncommitted [default: read_uncommitted]
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// Formatter property such as print.key=true, may be repeated
    #[arg(long, visible_alias = "formatter-property", value_name = "KEY=VALUE", value_parser = parse_untrimmed)]
    property: Vec<(String, String)>,
    #[command(flatten)]
    bootstrap: BootstrapArgs,
}

/// Waits for the broker and the topic, and prints records. As in Kafka's tool, too few records are no failure.
pub(super) fn run(args: &ConsumerArgs) -> Result<()> {
    let formatter = Properties::read(None, &args.property)?;
    let format = format_string(&formatter)?;
    let bootstrap = Bootstrap::new(&args.bootstrap)?;
    let client = &bootstrap.properties;
    let group = args.group.as_deref().or(client.get("group.id").filter(|_| args.partition.is_none()));
    ensure!(
        group.is_none() || client.switch("enable.auto.commit", true),
        "{COMMAND} always commits offsets when it reads in a group; remove either the group or enable.auto.commit"
    );

    let start = args.offset.as_deref().or(args.from_beginning.then_some("earliest"));
    let isolation = args.isolation_level.as_deref().or(client.get("isolation.level"));
    let flags = [
        ("topic", args.topic.as_deref().or(args.include.as_deref())),
        ("group", group),
        ("partition", args.partition.as_deref()),
        ("from", start.or(client.get("auto.offset.reset"))),
        ("isolation", isolation.or(Some("read_uncommitted"))),
        ("null", formatter.get("null.literal").or(Some("null"))),
    ];
    let translated = ConsumeArgs {
        format,
        count: args.max_messages,
        timeout_ms: args.timeout_ms,
        raw: true,
        quiet: true,
        has_kafka_headers: true,
        broker: bootstrap.broker.clone(),
        ..translate(COMMAND, &flags)?
    };

    let exists = block_on(wait_for_topic(&bootstrap, args))?;
    let count = if exists { consume::print(&translated, false, false)? } else { 0 };
    print_note(&format!("Processed a total of {count} messages"));
    Ok(())
}

fn format_string(formatter: &Properties) -> Result<String> {
    let known = [&FIELDS.map(|(key, _)| key)[..], &["key.separator", "line.separator", "null.literal"]].concat();
    formatter.check_keys(&known, COMMAND)?;

    let literal = |key, default| formatter.get(key).unwrap_or(default).replace('\\', r"\\").replace('%', "%%");
    let fields = FIELDS.iter().filter(|(key, _)| formatter.switch(key, *key == "print.value"));
    let fields: Vec<_> = fields.map(|(_, field)| *field).collect();
    Ok(fields.join(&literal("key.separator", "\t")) + &literal("line.separator", "\n"))
}

/// Returns whether the topic exists within `--timeout-ms`. Fails if no broker responds.
async fn wait_for_topic(bootstrap: &Bootstrap, args: &ConsumerArgs) -> Result<bool> {
    let may_create = bootstrap.properties.switch("allow.auto.create.topics", true);
    let exists = async |connection: &mut Connection| {
        let Some(name) = &args.topic else { return request_brokers(connection).await.map(|_| true) };
        match request_topic(connection, name, may_create).await {
            Err(RunError::Refused { code, .. }) if code.is_retriable() => Ok(false),
            outcome => outcome.map(|()| true),
        }
    };

    let limit = args.timeout_ms.map_or(Duration::MAX, Duration::from_millis);
    let started = Instant::now();
    while !bootstrap.retry_for(limit.max(BROKER_WAIT_MIN), &exists).await? {
        if started.elapsed() >= limit {
            return Ok(false);
        }
        sleep(RETRY_EVERY).await;
    }
    Ok(true)
}

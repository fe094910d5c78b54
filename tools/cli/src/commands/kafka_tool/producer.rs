//! `kafka-console-producer`, translated to `ouzel produce`.

use anyhow::Result;
use clap::Args;
use ouzel_client::Acks;

use super::bootstrap::{Bootstrap, BootstrapArgs, request_topic};
use super::properties::{Properties, parse_untrimmed};
use super::translation::translate;
use crate::commands::produce::{self, args::ProduceArgs};
use crate::connect::block_on;

const COMMAND: &str = "`ouzel produce`";

/// `kafka-console-producer`.
#[derive(Args)]
pub(crate) struct ProducerArgs {
    /// Name of the topic
    #[arg(long)]
    topic: String,
    /// parse.key or key.separator, may be repeated
    #[arg(long, visible_alias = "reader-property", value_name = "KEY=VALUE", value_parser = parse_untrimmed)]
    property: Vec<(String, String)>,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<String>,
    /// 0, 1 or all
    #[arg(long, value_name = "ACKS", allow_negative_numbers = true)]
    request_required_acks: Option<String>,
    /// Ignored, because the exit code always tells you whether every record was sent
    #[arg(long = "sync")]
    _sync: bool,
    #[command(flatten)]
    bootstrap: BootstrapArgs,
}

/// Waits for the broker and the topic, and sends the lines of stdin.
pub(super) fn run(args: &ProducerArgs) -> Result<()> {
    let reader = Properties::read(None, &args.property)?;
    reader.check_keys(&["parse.key", "key.separator"], COMMAND)?;
    let separator = reader.get("key.separator").unwrap_or("\t").replace('\\', r"\\");

    let bootstrap = Bootstrap::new(&args.bootstrap)?;
    let flags = [
        ("topic", Some(args.topic.as_str())),
        ("key-separator", reader.switch("parse.key", false).then_some(separator.as_str())),
        ("compression", args.compression_codec.as_deref().or(bootstrap.properties.get("compression.type"))),
        ("acks", args.request_required_acks.as_deref().or(bootstrap.properties.get("acks"))),
    ];
    let mut translated: ProduceArgs = translate(COMMAND, &flags)?;
    translated.no_idempotence = !bootstrap.properties.switch("enable.idempotence", translated.acks == Acks::All);
    translated.quiet = true;
    translated.broker = bootstrap.broker.clone();

    let limit = bootstrap.time_limit("max.block.ms")?;
    block_on(bootstrap.retry_for(limit, async |connection| request_topic(connection, &args.topic, true).await))?;
    produce::run(&translated, false)
}

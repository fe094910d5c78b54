//! The command line of `ouzel transaction`: its subcommands, flags and examples. This module only parses;
//! `transaction.rs` runs the commands. Runs on the CLI's main thread before anything else.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use ouzel_client::TransactionPhase;
use ouzel_protocol::units::parse_ms;
use strum::VariantNames;

/// `ouzel transaction ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum TransactionCommand {
    /// List transactions with their states and how long they have been open
    #[command(after_help = "Examples:\n  ouzel transaction list\n  ouzel transaction list --state ongoing --json\n  \
                            ouzel transaction list --older-than 5m")]
    List(TransactionListArgs),
    /// Show a transaction's state, producer, timeout and partitions
    #[command(after_help = "Example:\n  ouzel transaction describe billing-0 --json")]
    Describe(TransactionIdArgs),
    /// Abort an open transaction and fence its producer
    #[command(after_help = "Example:\n  ouzel transaction abort billing-0")]
    Abort(TransactionIdArgs),
}

/// `ouzel transaction list`.
#[derive(Debug, Args)]
pub(crate) struct TransactionListArgs {
    /// Filter by state, ignoring case (can be repeated)
    #[arg(long = "state", value_name = "STATE", ignore_case = true, value_parser = phase())]
    pub(crate) phases: Vec<TransactionPhase>,
    /// Only show transactions that have been open for this long, such as 30s or 5m
    #[arg(long = "older-than", value_name = "TIME", value_parser = parse_ms)]
    pub(crate) age_ms_min: Option<u64>,
}

/// A transactional id.
#[derive(Debug, Args)]
pub(crate) struct TransactionIdArgs {
    /// Transactional id
    #[arg(value_name = "ID")]
    pub(crate) id: String,
}

fn phase() -> impl TypedValueParser<Value = TransactionPhase> {
    PossibleValuesParser::new(TransactionPhase::VARIANTS).try_map(|text| {
        let name = TransactionPhase::VARIANTS.iter().find(|name| name.eq_ignore_ascii_case(&text));
        name.copied().unwrap_or_default().parse::<TransactionPhase>()
    })
}

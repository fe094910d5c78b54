//! `ouzel quota`: sets, lists and deletes the quotas of users and client ids. Runs on the CLI's main thread.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::{ArgGroup, Args, Subcommand};
use ouzel_admin_api::ListedQuota;
use ouzel_protocol::access::{QuotaEntity, QuotaKey, QuotaName};
use serde_json::json;

use crate::confirm::ConfirmArgs;
use crate::connect::{BrokerArgs, block_on, connect};
use crate::login::parse_user;
use crate::output::{print_json, print_line, table};
use crate::units::{human_bytes, parse_bytes};

pub(super) const KEYS: [QuotaKey; 2] = [QuotaKey::ProducerByteRate, QuotaKey::ConsumerByteRate];

/// `ouzel quota ...`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// List quotas
    ///
    /// Only byte rates are listed, because ouzel enforces no other quotas. Use `kafka-configs --describe` to see those
    /// that are merely stored, such as `request_percentage`.
    #[command(after_help = "Example:\n  ouzel quota list --json")]
    List,
    /// Limit the produce or consume throughput of a user or client id
    ///
    /// Quotas are in bytes per second, and apply to each node separately.
    #[command(after_help = "Examples:\n  ouzel quota set --user alice --produce 10MiB --consume 50MiB\n  \
                            ouzel quota set --each-client-id --produce 1MiB")]
    #[command(group = ArgGroup::new("rate").required(true).multiple(true))]
    Set {
        #[command(flatten)]
        clients: QuotaClients,
        /// Produce limit in bytes per second, such as 10MiB
        #[arg(long, group = "rate", value_name = "RATE", value_parser = parse_rate)]
        produce: Option<u64>,
        /// Consume limit in bytes per second, such as 10MiB
        #[arg(long, group = "rate", value_name = "RATE", value_parser = parse_rate)]
        consume: Option<u64>,
    },
    /// Delete the quotas of a user or client id
    #[command(after_help = "Examples:\n  ouzel quota delete --user alice\n  \
                            ouzel quota delete --each-client-id --produce")]
    Delete {
        #[command(flatten)]
        clients: QuotaClients,
        /// Only delete the produce quota
        #[arg(long)]
        produce: bool,
        /// Only delete the consume quota
        #[arg(long)]
        consume: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// The clients of a quota.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct QuotaClients {
    /// User that the quota applies to
    #[arg(long, value_name = "USER", value_parser = parse_user, conflicts_with = "each_user")]
    pub(crate) user: Option<String>,
    /// Apply to every user that has no quota of its own
    #[arg(long)]
    pub(crate) each_user: bool,
    /// Client id that the quota applies to
    #[arg(long, value_name = "ID", conflicts_with = "each_client_id")]
    pub(crate) client_id: Option<String>,
    /// Apply to every client id that has no quota of its own
    #[arg(long)]
    pub(crate) each_client_id: bool,
}

/// Runs the command, and prints the quotas as they are afterwards. Without `json`, a deletion names the deleted ones.
pub(crate) fn run(command: &QuotaCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    block_on(async {
        let admin = connect(broker).await?.admin();
        // The changes are repeated here, because another node may not know them yet.
        let mut quotas: BTreeMap<_, _> = admin.quotas().await?.into_iter().collect();
        let mut deleted = Vec::new();
        match command {
            QuotaCommand::List => {}
            QuotaCommand::Set { clients, produce, consume } => {
                let entity = entity(clients);
                for (key, rate) in KEYS.into_iter().zip([produce, consume]) {
                    let Some(rate) = *rate else { continue };
                    admin.set_quota(&entity, key, Some(rate)).await?;
                    quotas.entry(entity.clone()).or_default().insert(key, rate);
                }
            }
            QuotaCommand::Delete { clients, produce, consume, confirm } => {
                let entity = entity(clients);
                let rates = quotas.entry(entity.clone()).or_default();
                let keys = KEYS.into_iter().zip([*produce || !consume, *consume || !produce]);
                let keys: Vec<_> = keys.filter(|(key, is_named)| *is_named && rates.remove(key).is_some()).collect();
                ensure!(!keys.is_empty(), "{entity} has no such quota; see `ouzel quota list`");
                confirm.prompt(&admin, broker, json).await?.confirm(&format!("Delete the quota for {entity}?"))?;
                for (key, _) in keys {
                    admin.set_quota(&entity, key, None).await?;
                    deleted.push(format!("deleted {key} for {entity}"));
                }
            }
        }
        quotas.retain(|_, rates| !rates.is_empty());
        if json || deleted.is_empty() { print(&quotas, json) } else { print_line(&deleted.join("\n")) }
    })
}

fn entity(clients: &QuotaClients) -> QuotaEntity {
    let part = |name: &Option<String>, is_each: bool| {
        name.clone().map(QuotaName::Named).or(is_each.then_some(QuotaName::Default))
    };
    QuotaEntity {
        user: part(&clients.user, clients.each_user),
        client_id: part(&clients.client_id, clients.each_client_id),
        ip: None,
    }
}

fn print(quotas: &BTreeMap<QuotaEntity, BTreeMap<QuotaKey, u64>>, json: bool) -> Result<()> {
    if json {
        return print_json(&json!({ "quotas": Vec::from_iter(quotas.iter().map(ListedQuota::from)) }));
    }
    let rows = quotas.iter().map(|(entity, rates)| {
        let rate = |key| rates.get(&key).map_or("-".to_owned(), |rate| format!("{}/s", human_bytes(*rate)));
        [entity.to_string()].into_iter().chain(KEYS.map(rate)).collect()
    });
    print_line(&table(&["clients", "produce", "consume"], &[1, 2], rows))
}

pub(super) fn parse_rate(text: &str) -> Result<u64, &'static str> {
    let rate = parse_bytes(text.strip_suffix("/s").unwrap_or(text)).ok();
    rate.filter(|rate| *rate > 0).ok_or("expected bytes per second above 0, like 10MiB")
}

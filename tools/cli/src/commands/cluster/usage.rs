//! `ouzel cluster usage`: shows the use of each shared table, and its largest holders. Runs on the CLI's main thread.

use anyhow::Result;
use ouzel_admin_api::{HeldTopics, TableUsage, Usage, UsageUnit};
use serde_json::Value;

use super::args::UsageArgs;
use crate::connect::{block_on, parse};
use crate::output::{print_json, print_line, print_note, table};
use crate::units::human_bytes;

const USAGE_PATH: &str = "/api/v1/cluster/usage";
const TOPICS_PATH: &str = "/api/v1/cluster/usage/topics";

/// Prints the tables of the cluster and of each node that has reported, or the topics.
pub(crate) fn run(args: &UsageArgs, json: bool) -> Result<()> {
    let path = if args.topics { TOPICS_PATH } else { USAGE_PATH };
    let body = block_on(async { Ok(args.port.http().await?.get(path).await?) })?;
    if json {
        return print_json(&serde_json::from_slice::<Value>(&body)?);
    }
    if args.topics {
        return print_topics(parse(&body)?);
    }

    let usage: Usage = parse(&body)?;
    for node in usage.missing_nodes {
        print_note(&format!("warning: node {node} is down or slow; see `ouzel cluster status`"));
    }
    let header = ["table", "of", "used", "limit", "full", "holder", "holds"];
    print_line(&table(&header, &[2, 3, 4, 6], usage.tables.iter().flat_map(rows)))
}

fn print_topics(HeldTopics { topics, left_out }: HeldTopics) -> Result<()> {
    if left_out > 0 {
        print_note(&format!("{left_out} more topics are not shown"));
    }
    let rows = topics.into_iter().map(|held| vec![held.holder, held.topic, held.partitions.to_string()]);
    print_line(&table(&["holder", "topic", "partitions"], &[2], rows))
}

/// Returns one row for each holder of a table, or one row without a holder.
fn rows(usage: &TableUsage) -> Vec<Vec<String>> {
    let amount = |value: u64| if usage.unit == UsageUnit::Bytes { human_bytes(value) } else { value.to_string() };
    let row = |holder: &str, held: String| {
        let owner = usage.node.map_or("cluster".to_owned(), |node| format!("node {node}"));
        let full = format!("{} %", usage.used.saturating_mul(100) / usage.limit.max(1));
        vec![usage.table.clone(), owner, amount(usage.used), amount(usage.limit), full, holder.to_owned(), held]
    };
    if usage.holders.is_empty() {
        return vec![row("-", "-".to_owned())];
    }
    usage.holders.iter().map(|holding| row(&holding.holder, amount(holding.held))).collect()
}

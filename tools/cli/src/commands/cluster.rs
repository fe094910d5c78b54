//! `ouzel cluster status`: shows the health of a cluster, its nodes and replica sets, and the shards of one node with
//! their counters since its start. This module only formats; the broker judges and counts. Runs on the main thread.

pub(crate) mod args;
mod child;
mod demo;
pub(crate) mod lag;
pub(crate) mod log_level;
pub(crate) mod maintenance;
pub(crate) mod moves;
pub(crate) mod nodes;
pub(crate) mod recover;
mod replication;
pub(crate) mod rescue;
pub(crate) mod settings;
pub(crate) mod trial;
pub(crate) mod usage;
pub(crate) mod verify;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use ouzel_admin_api::client::{CLUSTER_PATH, HttpError};
use ouzel_admin_api::{Bucket, ClusterStatus, NodeStatus, ShardStatus};
use ouzel_protocol::counters;
use serde_json::Value;

use self::args::StatusArgs;
use crate::connect::{AdminArgs, block_on, parse};
use crate::output::{print_json, print_line, table};
use crate::refusal::Reported;
use crate::units::{human_age, human_bytes};

/// Pause between two requests of `--wait`.
const ASK_EVERY: Duration = Duration::from_millis(200);

/// Runs `ouzel cluster status`. Fails unless the cluster is healthy.
pub(crate) fn status(args: &StatusArgs, json: bool) -> Result<()> {
    // No wait helps against an unknown profile.
    args.port.cluster()?;

    let deadline = Instant::now() + Duration::from_secs(args.wait.into());
    let (body, cluster) = block_on(async {
        loop {
            let status = ask(&args.port).await;
            if status.as_ref().is_ok_and(|(_, seen)| seen.health.is_healthy) || Instant::now() >= deadline {
                return status;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    })?;
    let printed = if json {
        print_json(&serde_json::from_slice::<Value>(&body)?)
    } else {
        print_line(&format!("{}\n\n{}", replication::text(&cluster), as_text(&cluster)))
    };
    // The exit code counts even if a reader has taken only the first line.
    ensure!(cluster.health.is_healthy, Reported);
    printed
}

async fn ask(args: &AdminArgs) -> Result<(Bytes, ClusterStatus)> {
    // The login is chosen each time, because the token appears only with the first secure start of a node.
    let mut port = args.http().await?;
    let body = match port.get(CLUSTER_PATH).await {
        // A node that starts or stops explains itself better there.
        Err(error @ HttpError::Refused { .. }) => Err(port.get("/ready").await.err().unwrap_or(error)),
        response => response,
    }?;
    let cluster = parse(&body)?;
    Ok((body, cluster))
}

fn as_text(cluster: &ClusterStatus) -> String {
    let cluster_id = cluster.cluster_id.as_deref().unwrap_or("-");
    let node = cluster.own().map(|node| format!("\n{}", node_text(node)));
    let bucket = cluster.bucket.as_ref().map(|bucket| format!("\n{}", bucket_text(bucket)));
    format!("cluster {cluster_id}{}{}", bucket.unwrap_or_default(), node.unwrap_or_default())
}

fn bucket_text(Bucket { url, remote_bytes, last_backup_age_ms, .. }: &Bucket) -> String {
    let backup = last_backup_age_ms.map_or("none known".to_owned(), |ms| format!("{} ago", human_age(ms)));
    format!("bucket {url}, {} of tiered records, last backup: {backup}", human_bytes(*remote_bytes))
}

fn node_text(node: &NodeStatus) -> String {
    let counter = |name| node.counters.get(name).copied().unwrap_or(0);
    let head = format!(
        "node {}, up {:.1} s, {:.2} s of CPU, {} of memory",
        node.node,
        node.uptime_ms as f64 / 1e3,
        (counter(counters::CPU_USER_US) + counter(counters::CPU_SYSTEM_US)) as f64 / 1e6,
        human_bytes(counter(counters::RSS_BYTES)),
    );
    let numbers: Vec<usize> = [0].into_iter().chain(2..COLUMNS.len()).collect();
    let rows = node.shards.iter().map(|shard| COLUMNS.iter().map(|(_, cell)| cell(shard)).collect());
    let shards = table(&COLUMNS.map(|(name, _)| name), &numbers, rows);
    let reasons: String = node
        .shards
        .iter()
        .filter(|shard| !shard.reason.is_empty())
        .map(|shard| format!("\nshard {} is {}: {}", shard.shard, shard.state, shard.reason))
        .collect();
    format!("{head}\n\n{shards}{reasons}")
}

/// The name of a column, and the cell of a shard in it.
type Column = (&'static str, fn(&ShardStatus) -> String);

/// The columns of the table of shards.
const COLUMNS: [Column; 14] = [
    ("shard", |shard| shard.shard.to_string()),
    ("state", |shard| shard.state.to_string()),
    ("partitions", |shard| counter(shard, counters::PARTITIONS).to_string()),
    ("connections", |shard| counter(shard, counters::CONNECTIONS).to_string()),
    ("payload", |shard| human_bytes(counter(shard, counters::PAYLOAD_BYTES))),
    ("journal", |shard| human_bytes(counter(shard, counters::JOURNAL_BYTES))),
    ("segments", |shard| human_bytes(counter(shard, counters::SEGMENT_BYTES))),
    ("commits", |shard| counter(shard, counters::JOURNAL_COMMITS).to_string()),
    ("syncs", |shard| (counter(shard, counters::JOURNAL_SYNCS) + counter(shard, counters::SEGMENT_SYNCS)).to_string()),
    ("wraps", |shard| format!("{:.1}", share(shard, counters::JOURNAL_FILES_TAKEN, counters::JOURNAL_FILES))),
    ("in journal", |shard| {
        format!("{:.0} %", 100.0 * share(shard, counters::JOURNAL_USED_BYTES, counters::JOURNAL_BYTES_MAX))
    }),
    ("dirty", |shard| human_bytes(counter(shard, counters::DIRTY_BYTES))),
    ("cache", |shard| human_bytes(counter(shard, counters::CACHE_BYTES))),
    ("requests", |shard| {
        let requests = shard.counters.iter().filter(|(name, _)| name.starts_with(counters::REQUESTS_PREFIX));
        requests.map(|(_, value)| value).sum::<u64>().to_string()
    }),
];

fn counter(shard: &ShardStatus, name: &str) -> u64 {
    shard.counters.get(name).copied().unwrap_or(0)
}

fn share(shard: &ShardStatus, part: &str, whole: &str) -> f64 {
    counter(shard, part) as f64 / counter(shard, whole).max(1) as f64
}

#[cfg(test)]
mod tests {
    use ouzel_admin_api::Node;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_table_shows_ratios_and_why_a_shard_is_not_online() {
        let shard = json!({
            "shard": 0,
            "state": "poisoned",
            "reason": "journal write: no",
            "counters": {
                "journal_files_taken": 5,
                "journal_files": 2,
                "journal_used_bytes": 1,
                "journal_bytes_max": 4,
                "requests.produce": 40,
                "requests.fetch": 2,
            },
        });
        let status = NodeStatus {
            node: 7,
            uptime_ms: 1500,
            counters: [("cpu_user_us".to_owned(), 250_000)].into(),
            shards: vec![serde_json::from_value(shard).expect("a shard")],
            ..NodeStatus::default()
        };
        let nodes = vec![Node { status: Some(status), ..Node::default() }];
        let cluster = ClusterStatus { cluster_id: Some("AQ".to_owned()), nodes, ..ClusterStatus::default() };
        let text = as_text(&cluster);
        assert!(text.starts_with("cluster AQ\nnode 7, up 1.5 s, 0.25 s of CPU"), "{text}");
        for shown in ["2.5", "25 %", "42", "shard 0 is poisoned: journal write: no"] {
            assert!(text.contains(shown), "{shown} is not in {text}");
        }
    }
}

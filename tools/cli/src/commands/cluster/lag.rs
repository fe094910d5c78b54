//! `ouzel cluster lag` and `ouzel queue list`: show the lag of all groups and the jobs of share groups, the
//! largest lag first. Runs on the CLI's main thread.

use std::cmp::Reverse;

use anyhow::{Result, bail, ensure};
use ouzel_admin_api::{GroupSummaries, GroupSummary, Jobs};

use crate::connect::{AdminArgs, block_on, parse};
use crate::output::{print_json, print_line, table};
use crate::units::human_age;

pub(crate) fn run(args: &AdminArgs, json: bool) -> Result<()> {
    let listed = ask(args)?;
    let text = table(&["group", "state", "members", "lag", "behind"], &[2, 3, 4], listed.groups.iter().map(row));
    print(listed, &text, json)
}

pub(crate) fn queues(args: &AdminArgs, json: bool) -> Result<()> {
    let mut listed = ask(args)?;
    listed.groups.retain(|group| group.jobs.is_some());
    listed.groups.sort_by(|one, other| one.group.cmp(&other.group));

    let columns = ["queue", "workers", "waiting", "locked", "retried", "blocked", "dead", "expired", "oldest"];
    let text = table(&columns, &Vec::from_iter(1..columns.len()), listed.groups.iter().map(queue_row));
    print(listed, &text, json)
}

fn ask(args: &AdminArgs) -> Result<GroupSummaries> {
    let mut listed: GroupSummaries =
        parse(&block_on(async { Ok(args.http().await?.get("/api/v1/cluster/groups").await?) })?)?;
    listed.groups.sort_by_key(|group| Reverse(group.lag));
    Ok(listed)
}

/// Prints the known groups. Then fails if a part is missing.
fn print(listed: GroupSummaries, text: &str, json: bool) -> Result<()> {
    if json {
        print_json(&listed)?;
    } else {
        print_line(text)?;
    }

    if let Some(missing) = listed.missing {
        bail!(missing.message);
    }
    ensure!(listed.complete, "some groups are not shown; see `ouzel group list`");
    Ok(())
}

fn row(group: &GroupSummary) -> Vec<String> {
    vec![
        group.group.clone(),
        group.state.to_string(),
        group.members.to_string(),
        bounded(group, group.lag.map(|lag| lag.to_string()), group.uncommitted_partitions),
        age(group),
    ]
}

fn queue_row(group: &GroupSummary) -> Vec<String> {
    let Jobs { waiting, locked, retried, key_blocked, dead, expired } = group.jobs.unwrap_or_default();
    let counts = [Some(group.members as u64), waiting, locked, retried, key_blocked, dead, expired];
    let counts = counts.map(|count| count.map_or_else(|| "unknown".to_owned(), |count| count.to_string()));
    [group.group.clone()].into_iter().chain(counts).chain([age(group)]).collect()
}

fn age(group: &GroupSummary) -> String {
    let age = group.lag_seconds.map(|seconds| human_age((seconds * 1e3) as u64));
    bounded(group, age, group.untimed_partitions + group.uncommitted_partitions)
}

/// Formats a value that leaves out `uncovered_count` partitions.
fn bounded(group: &GroupSummary, value: Option<String>, uncovered_count: u64) -> String {
    match value {
        Some(value) if uncovered_count > 0 => format!("at least {value}"),
        Some(value) => value,
        None if group.unknown_partitions + group.untimed_partitions > 0 => "unknown".to_owned(),
        None => "-".to_owned(),
    }
}

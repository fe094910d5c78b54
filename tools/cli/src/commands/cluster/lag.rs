//! `ouzel cluster lag`: shows the lag of all groups, the largest first. Runs on the CLI's main thread.

use std::cmp::Reverse;

use anyhow::{Result, bail, ensure};
use ouzel_admin_api::{GroupSummaries, GroupSummary};

use crate::connect::{AdminArgs, block_on, parse};
use crate::output::{print_json, print_line, table};
use crate::units::human_age;

/// Prints the known groups. Then fails if a part is missing.
pub(crate) fn run(args: &AdminArgs, json: bool) -> Result<()> {
    let mut port = args.http()?;
    let mut listed: GroupSummaries = parse(&block_on(async { Ok(port.get("/api/v1/cluster/groups").await?) })?)?;
    listed.groups.sort_by_key(|group| Reverse(group.lag));

    if json {
        print_json(&listed)?;
    } else {
        print_line(&table(&["group", "state", "members", "lag", "behind"], &[2, 3, 4], listed.groups.iter().map(row)))?;
    }

    if let Some(missing) = listed.missing {
        bail!(missing.message);
    }
    ensure!(listed.complete, "further groups are left out; see `ouzel group list`");
    Ok(())
}

fn row(group: &GroupSummary) -> Vec<String> {
    let absent = || if group.unknown_partitions + group.untimed_partitions > 0 { "unknown" } else { "-" }.to_owned();
    let at_least = |uncovered_count| if uncovered_count > 0 { "at least " } else { "" };
    let bound = at_least(group.untimed_partitions + group.uncommitted_partitions);
    vec![
        group.listed.group.clone(),
        group.listed.state.clone(),
        group.listed.members.to_string(),
        group.lag.map_or_else(absent, |lag| format!("{}{lag}", at_least(group.uncommitted_partitions))),
        group.lag_seconds.map_or_else(absent, |seconds| format!("{bound}{}", human_age((seconds * 1e3) as u64))),
    ]
}

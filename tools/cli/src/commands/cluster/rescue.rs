//! `ouzel cluster rescue`: prints the data that may be lost, and then lets the cluster run exactly the plan that
//! it has printed. Runs on the CLI's main thread.

use anyhow::{Result, bail, ensure};
use ouzel_admin_api::{ElectedPartition, NewUncleanElection, UncleanElection};
use ouzel_protocol::units::counted;
use serde_json::Value;

use super::args::RescueArgs;
use super::moves::ROW_COUNT_MAX;
use crate::connect::{block_on, parse};
use crate::output::{listed, print_json, print_line, table};

/// Runs the command. Without `--accept-loss` and `--plan`, it only prints, and fails if a partition has no leader.
pub(crate) fn run(args: &RescueArgs, json: bool) -> Result<()> {
    let accept_loss = args.accept_loss && args.plan.is_some();
    let request =
        NewUncleanElection { lost_nodes: args.lost.iter().copied().collect(), accept_loss, plan: args.plan.clone() };
    let body = block_on(async {
        let mut http = if accept_loss {
            args.confirm.confirmed_http(&args.port, "Run the unclean election and accept its data loss?", json).await?
        } else {
            args.port.http().await?
        };
        Ok(http.post("/api/v1/cluster/rescue", &request).await?)
    })?;
    let rescue: UncleanElection = parse(&body)?;
    if json { print_json(&parse::<Value>(&body)?) } else { print_line(&in_words(&rescue)) }?;
    if rescue.rescued {
        return Ok(());
    }

    if let Some(plan) = &rescue.plan {
        bail!("nothing was rescued; to accept this plan, run `{} --accept-loss --plan {plan}`", command(&args.lost));
    }
    ensure!(
        rescue.awaited_nodes.is_empty(),
        "nothing was rescued: start every node that can still run, and list only the permanently lost ones; if none \
         of the nodes that are down will come back, run `{}`",
        command(&[&args.lost[..], &rescue.awaited_nodes[..]].concat())
    );
    ensure!(
        rescue.skipped == 0,
        "nothing was rescued: for partitions whose nodes are all running, use `{}`",
        command(&[])
    );
    Ok(())
}

fn command(lost: &[u32]) -> String {
    lost.iter().fold("ouzel cluster rescue".to_owned(), |words, node| format!("{words} {node}"))
}

fn in_words(rescue: &UncleanElection) -> String {
    let mut lines = Vec::new();
    if rescue.count > 0 {
        let row = |one: &ElectedPartition| {
            let kept = one.end_offset.map_or("nothing".to_owned(), |end| format!("offsets below {end}"));
            vec![one.topic.clone(), one.partition.to_string(), listed(&one.from), one.node.to_string(), kept]
        };
        let rows = rescue.partitions.iter().take(ROW_COUNT_MAX).map(row);
        lines.push(table(&["topic", "partition", "nodes", "new node", "keeps"], &[1, 3], rows).to_string());
        lines.extend(rescue.count.checked_sub(ROW_COUNT_MAX + 1).map(|more| format!("and {} more", more + 1)));
        lines.push(String::new());
    }
    if rescue.without_copy > 0 {
        lines.push(format!(
            "lost: all records of {} with no replica on a running node",
            counted(rescue.without_copy, "partition")
        ));
    }
    if rescue.count > rescue.without_copy {
        lines.push(format!(
            "may be lost: the last records of {}",
            counted(rescue.count - rescue.without_copy, "partition")
        ));
    }
    if !rescue.replica_sets.is_empty() {
        lines.push(format!(
            "replaced by the unclean election: {} without a leader",
            counted(rescue.replica_sets.len(), "replica set")
        ));
    }
    if rescue.skipped > 0 {
        lines.push(format!("skipped: {} without a leader", counted(rescue.skipped, "partition")));
    }
    if !rescue.awaited_nodes.is_empty() {
        lines.push(format!("nodes that are down but not listed as lost: {}", listed(&rescue.awaited_nodes)));
    }
    if rescue.rescued {
        let next = "now remove each lost node with `ouzel cluster remove`, then check `ouzel cluster status`";
        lines.push(format!("\nrescued; {next}"));
    }
    if lines.is_empty() {
        lines.push("nothing to rescue: all partitions have leaders".to_owned());
    }
    lines.join("\n")
}

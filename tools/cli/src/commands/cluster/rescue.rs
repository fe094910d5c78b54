//! `ouzel cluster rescue`: prints the data that may be lost, and then lets the cluster run exactly the plan that
//! it has printed. Runs on the CLI's main thread.

use anyhow::{Result, bail, ensure};
use ouzel_protocol::units::counted;
use serde::Deserialize;
use serde_json::{Value, json};

use super::args::RescueArgs;
use super::moves::{ROW_COUNT_MAX, parse};
use crate::connect::block_on;
use crate::output::{listed, print_json, print_line, table};

#[derive(Debug, Deserialize)]
struct Rescue {
    rescued: bool,
    /// `None` if there is nothing to rescue.
    plan: Option<String>,
    left_alone: usize,
    awaited_nodes: Vec<u32>,
    count: usize,
    without_copy: usize,
    replica_sets: Vec<u32>,
    partitions: Vec<Partition>,
}

#[derive(Debug, Deserialize)]
struct Partition {
    topic: String,
    partition: u32,
    from: Vec<u32>,
    node: u32,
    end_offset: Option<u64>,
}

/// Runs the command. Without `--accept-loss` and `--plan`, it only prints, and fails if a partition has no leader.
pub(crate) fn run(args: &RescueArgs, json: bool) -> Result<()> {
    let accept_loss = args.accept_loss && args.plan.is_some();
    let request = json!({ "lost_nodes": args.lost, "accept_loss": accept_loss, "plan": args.plan }).to_string();
    let body = block_on(async { Ok(args.port.http()?.post("/api/v1/cluster/rescue", request).await?) })?;
    let rescue: Rescue = parse(&body)?;
    if json { print_json(&parse::<Value>(&body)?) } else { print_line(&rescue.in_words()) }?;
    if rescue.rescued {
        return Ok(());
    }

    if let Some(plan) = &rescue.plan {
        bail!("nothing was rescued; to accept this plan, run `{} --accept-loss --plan {plan}`", command(&args.lost));
    }
    ensure!(
        rescue.awaited_nodes.is_empty(),
        "nothing was rescued: start every node that can run, and name only those that are lost for good; for all that \
         are down, that is `{}`",
        command(&[&args.lost[..], &rescue.awaited_nodes[..]].concat())
    );
    ensure!(rescue.left_alone == 0, "nothing was rescued: for partitions whose nodes all run, see `{}`", command(&[]));
    Ok(())
}

fn command(lost: &[u32]) -> String {
    lost.iter().fold("ouzel cluster rescue".to_owned(), |words, node| format!("{words} {node}"))
}

impl Rescue {
    fn in_words(&self) -> String {
        let mut lines = Vec::new();
        if self.count > 0 {
            let row = |one: &Partition| {
                let kept = one.end_offset.map_or("nothing".to_owned(), |end| format!("offsets below {end}"));
                vec![one.topic.clone(), one.partition.to_string(), listed(&one.from), one.node.to_string(), kept]
            };
            let rows = self.partitions.iter().take(ROW_COUNT_MAX).map(row);
            lines.push(table(&["topic", "partition", "nodes", "new node", "keeps"], &[1, 3], rows).to_string());
            lines.extend(self.count.checked_sub(ROW_COUNT_MAX + 1).map(|more| format!("and {} more", more + 1)));
            lines.push(String::new());
        }
        if self.without_copy > 0 {
            lines.push(format!(
                "lost: all records of {} that no running node has",
                counted(self.without_copy, "partition")
            ));
        }
        if self.count > self.without_copy {
            lines.push(format!(
                "may be lost: the last records of {}",
                counted(self.count - self.without_copy, "partition")
            ));
        }
        if !self.replica_sets.is_empty() {
            lines.push(format!(
                "dissolved by a rescue: {} without a leader",
                counted(self.replica_sets.len(), "replica set")
            ));
        }
        if self.left_alone > 0 {
            lines.push(format!("left alone: {} without a leader", counted(self.left_alone, "partition")));
        }
        if !self.awaited_nodes.is_empty() {
            lines.push(format!("nodes that are down, but not named as lost: {}", listed(&self.awaited_nodes)));
        }
        if self.rescued {
            let next = "now remove each lost node with `ouzel cluster remove`, and wait for `ouzel cluster status`";
            lines.push(format!("\nrescued; {next}"));
        }
        if lines.is_empty() {
            lines.push("all partitions have leaders: nothing needs a rescue".to_owned());
        }
        lines.join("\n")
    }
}

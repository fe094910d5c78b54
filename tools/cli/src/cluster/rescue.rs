//! `ouzel cluster rescue`: prints the data that may be lost, and then lets the cluster rescue its partitions without a
//! leader. Runs on the CLI's main thread.

use anyhow::{Result, ensure};
use ouzel_protocol::units::counted;
use serde::Deserialize;
use serde_json::{Value, json};

use super::moves::{ROW_COUNT_MAX, parse};
use crate::cluster_args::RescueArgs;
use crate::connect::block_on;
use crate::output::{listed, print_json, print_line, table};

#[derive(Debug, Deserialize)]
struct Rescue {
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

/// Runs the command. Without `--accept-loss`, it only prints, and fails if there is anything to rescue.
pub(crate) fn run(args: &RescueArgs, json: bool) -> Result<()> {
    let request = json!({ "accept_loss": args.accept_loss }).to_string();
    let body = block_on(async { Ok(args.port.http()?.post("/api/v1/cluster/rescue", request).await?) })?;
    let rescue: Rescue = parse(&body)?;
    let is_needed = rescue.count > 0 || !rescue.replica_sets.is_empty();
    match is_needed {
        _ if json => print_json(&parse::<Value>(&body)?)?,
        false => print_line("all partitions and replica sets have leaders: nothing needs a rescue")?,
        true if args.accept_loss => print_line(&format!(
            "{}\n\nrescued; now remove each lost node with `ouzel cluster remove`, and wait for `ouzel cluster status`",
            rescue.in_words()
        ))?,
        true => print_line(&rescue.in_words())?,
    }
    ensure!(
        args.accept_loss || !is_needed,
        "nothing was rescued: start every node that can run, stop the others for good, and repeat the command with \
         --accept-loss"
    );
    Ok(())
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
        lines.join("\n")
    }
}

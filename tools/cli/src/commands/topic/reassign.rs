//! `ouzel topic reassign`: moves one partition to other nodes. Runs on the CLI's main thread.

use anyhow::{Context, Result, ensure};
use ouzel_client::{Admin, Reassignment};
use ouzel_protocol::{NodeId, PartitionIndex};
use serde_json::json;

use super::args::ReassignArgs;
use crate::output::{listed, print_json, print_line};
use crate::progress::Progress;

const UNDER_WAY: &str = "moves; `ouzel cluster moves` shows the progress";

pub(super) async fn run(admin: &Admin, args: &ReassignArgs, json: bool) -> Result<()> {
    let ReassignArgs { topic, partition, .. } = args;
    let index = PartitionIndex(*partition);
    let subject = format!("topic {topic} partition {partition}");
    if args.cancel {
        admin.cancel_reassignment(topic, index).await?;
    } else {
        admin.reassign(topic, index, &Vec::from_iter(args.nodes.iter().copied().map(NodeId))).await?;
    }

    let is_queued = args.no_wait && !args.cancel;
    let is_own = |one: &Reassignment| one.topic == *topic && one.partition == index;
    let mut progress = Progress::new(json);
    while !args.no_wait && !args.cancel && admin.reassignments().await?.iter().any(is_own) {
        progress.pause(format!("{subject} {UNDER_WAY}")).await;
    }

    let nodes = replicas(admin, topic, index).await?;
    let place = format!("{subject} has the replicas {}", listed(&nodes));
    ensure!(is_queued || nodes.starts_with(&args.nodes), "the reassignment was cancelled or replaced: {place}");
    if json {
        return print_json(&json!({ "topic": topic, "partition": partition, "replicas": nodes, "done": !is_queued }));
    }
    print_line(&if is_queued { format!("{subject} {UNDER_WAY}") } else { place })
}

async fn replicas(admin: &Admin, topic: &str, partition: PartitionIndex) -> Result<Vec<u32>> {
    let gone = || format!("topic {topic} was deleted");
    let topics = admin.metadata(Some(vec![topic.to_owned()])).await?.topics;
    let mut all = admin.replicas(topics.first().with_context(gone)?.topic_id).await?;
    Ok(all.remove(&partition).with_context(gone)?.nodes.iter().map(|node| node.0).collect())
}

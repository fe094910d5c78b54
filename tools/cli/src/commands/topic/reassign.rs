//! `ouzel topic reassign`: moves one partition to other nodes. Runs on the CLI's main thread.

use anyhow::{Context, Result, bail, ensure};
use ouzel_client::{Admin, ClientError, ErrorCode, Reassignment};
use ouzel_protocol::{NodeId, PartitionIndex};
use serde_json::json;

use super::args::ReassignArgs;
use crate::output::{listed, print_json, print_line};
use crate::progress::Progress;

const UNDER_WAY: &str = "is moving; run `ouzel cluster moves` to see the progress";

pub(super) async fn run(admin: &Admin, args: &ReassignArgs, json: bool) -> Result<()> {
    let ReassignArgs { topic, partition, .. } = args;
    let index = PartitionIndex(*partition);
    let subject = format!("topic {topic} partition {partition}");

    // The broker has one code for an unknown topic and an unknown partition.
    let present = replicas(admin, topic, index).await?;
    let is_own = |one: &Reassignment| one.topic == *topic && one.partition == index;
    if args.cancel {
        admin.cancel_reassignment(topic, index).await?;
    } else {
        let adding = admin.reassignments().await?.into_iter().find(is_own).map_or(0, |own| own.adding.len());
        // An even number of nodes gets one more.
        ensure!(
            args.fewer_replicas || (args.nodes.len() | 1) + adding >= present.len(),
            "{subject} has replicas {}, and this would leave it with fewer; list all the nodes it should be on, or \
             add --fewer-replicas",
            listed(&present)
        );
        admin.reassign(topic, index, &Vec::from_iter(args.nodes.iter().copied().map(NodeId))).await?;
    }

    let is_queued = args.no_wait && !args.cancel;
    let mut progress = Progress::new(json);
    while !args.no_wait && !args.cancel && admin.reassignments().await?.iter().any(is_own) {
        progress.pause(format!("{subject} {UNDER_WAY}")).await;
    }

    let nodes = replicas(admin, topic, index).await?;
    let place = format!("{subject} has replicas {}", listed(&nodes));
    ensure!(is_queued || nodes.starts_with(&args.nodes), "the reassignment was cancelled or replaced: {place}");
    if json {
        return print_json(&json!({ "topic": topic, "partition": partition, "replicas": nodes, "done": !is_queued }));
    }
    print_line(&if is_queued { format!("{subject} {UNDER_WAY}") } else { place })
}

async fn replicas(admin: &Admin, topic: &str, partition: PartitionIndex) -> Result<Vec<u32>> {
    let topics = admin.metadata(Some(vec![topic.to_owned()])).await?.topics;
    let found = topics.first().context("the topic is missing from the broker's response")?;
    let topic = topic.to_owned();
    match found.error {
        ErrorCode::None => {}
        ErrorCode::UnknownTopicOrPartition => bail!(ClientError::UnknownTopic { topic }),
        code => bail!(ClientError::Topic { topic, code, message: String::new() }),
    }

    let all = admin.replicas(found.topic_id).await?;
    let unknown = ClientError::UnknownPartition { topic, partition, count: all.len() as u32 };
    Ok(all.get(&partition).ok_or(unknown)?.nodes.iter().map(|node| node.0).collect())
}

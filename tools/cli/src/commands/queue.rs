//! `ouzel queue`: manages job queues. A queue NAME consists of the topic NAME, the share group NAME, and the
//! dead-letter topic `dlq.NAME`. Apart from `create`, the commands also work on share groups that were set up by hand.

pub(crate) mod args;
pub(super) mod create;
mod delete;
mod delivery;
mod describe;
mod endpoint;
mod job_command;
mod outage;
mod redrive;
mod request_headers;
mod work;

use anyhow::{Context, Result, anyhow, ensure};
use ouzel_client::{Admin, Client, ErrorCode, GroupDescription, SHARE_GROUP_KIND};

use self::args::QueueCommand;
use super::cluster::lag;
use crate::connect::{AdminArgs, BrokerArgs, block_on, connect};

pub(crate) fn run(command: QueueCommand, broker: &BrokerArgs, json: bool) -> Result<()> {
    match command {
        QueueCommand::Create(args) => block_on(create::run(&args, broker, json)),
        QueueCommand::List { admin } => lag::queues(&AdminArgs { broker: broker.clone(), admin }, json),
        QueueCommand::Describe { queue } => {
            block_on(async { describe::run(&connect(broker).await?, &queue, json).await })
        }
        QueueCommand::Work(args) => work::run(&args, broker, json),
        QueueCommand::Redrive(args) => block_on(async { redrive::run(&connect(broker).await?, &args, json).await }),
        QueueCommand::Delete(args) => block_on(delete::run(&args, broker, json)),
    }
}

/// Returns the name that `create` gives to a queue's dead-letter topic.
fn dead_letter_topic(queue: &str) -> String {
    format!("dlq.{queue}")
}

/// Returns the topics that the user has named, or else the queue's own. The group must exist or at least have settings,
/// so that a misspelt name never creates one.
async fn topics_of(client: &Client, queue: &str, named: &[String]) -> Result<Vec<String>> {
    let admin = client.admin();
    if find_group(&admin, queue).await?.is_none() {
        let settings = admin.group_settings(queue).await.unwrap_or_default();
        ensure!(!named.is_empty() && settings.iter().any(|setting| !setting.is_default), no_queue(queue));
    }
    if !named.is_empty() {
        return Ok(named.to_vec());
    }

    let topic = admin.queue_topic(queue).await?.with_context(|| {
        format!(
            "queue {queue} has no position in a topic named {queue}, or you have no permission on that topic; if it \
             reads other topics, name them with --topic, and if its topic was deleted and recreated, run `ouzel queue \
             create {queue}`"
        )
    })?;
    Ok(vec![topic])
}

/// Returns whether a share group only has positions in topics with other names, as one that was set up by hand may.
async fn reads_other_topics(admin: &Admin, queue: &str) -> Result<bool> {
    let positions = admin.queue_positions(queue).await?;
    Ok(!positions.is_empty() && positions.keys().all(|at| *at.topic != *queue))
}

/// Describes the share group of a queue, and fails if there is none.
async fn existing_group(admin: &Admin, queue: &str) -> Result<GroupDescription> {
    find_group(admin, queue).await?.ok_or_else(|| no_queue(queue))
}

/// Describes the share group of a queue, if it exists. Fails if another kind of group has its name.
async fn find_group(admin: &Admin, queue: &str) -> Result<Option<GroupDescription>> {
    let group = match admin.describe_group(queue).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => return Ok(None),
        described => described?,
    };
    ensure!(
        group.kind == SHARE_GROUP_KIND,
        "{queue} is a consumer group, so a queue cannot have that name; see `ouzel group describe {queue}`"
    );
    Ok(Some(group))
}

fn no_queue(queue: &str) -> anyhow::Error {
    anyhow!("queue {queue} does not exist; see `ouzel queue list`, or create it with `ouzel queue create {queue}`")
}

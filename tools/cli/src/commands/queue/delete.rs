//! `ouzel queue delete`. The topics go first, because if that is not allowed, the group must still know which of their
//! jobs are finished. The settings go last, because they tell a repeated command which topics an interrupted one has
//! left behind.

use anyhow::{Result, ensure};
use ouzel_broker_core::GroupSetting;
use ouzel_client::{ClientError, ErrorCode, GroupDescription};
use serde_json::json;

use super::args::QueueDeleteArgs;
use super::{dead_letter_topic, find_group, no_queue, reads_other_topics};
use crate::connect::{BrokerArgs, connect};
use crate::output::{print_json, print_line};
use crate::printable::printable;

pub(super) async fn run(args: &QueueDeleteArgs, broker: &BrokerArgs, json: bool) -> Result<()> {
    let queue = &args.queue;
    let admin = connect(broker).await?.admin();
    let group = find_group(&admin, queue).await?;
    let mut settings = admin.group_settings(queue).await?;
    settings.retain(|setting| !setting.is_default);
    if group.is_none() && settings.is_empty() {
        return Err(no_queue(queue));
    }
    let is_foreign = group.is_some() && reads_other_topics(&admin, queue).await?;
    check_idle(queue, group)?;

    // Topics only belong to the queue if they have the names that `create` gives them.
    let letters = dead_letter_topic(queue);
    let owns_topics = !is_foreign
        && settings
            .iter()
            .any(|setting| setting.key == GroupSetting::DEAD_LETTER_TOPIC.name && setting.value == letters);
    let topics = if owns_topics && !args.keep_topics { vec![queue.clone(), letters] } else { Vec::new() };

    let what = match topics.as_slice() {
        [] => format!("queue {queue}, but keep its topics"),
        _ => format!("queue {queue}, including all records in the topics {}", topics.join(" and ")),
    };
    args.confirm.prompt(&admin, broker, json).await?.confirm_deletion(&what, false)?;

    // A worker may have started while we waited for the confirmation.
    check_idle(queue, find_group(&admin, queue).await?)?;
    for topic in &topics {
        match admin.delete_topic(topic).await {
            Ok(()) | Err(ClientError::UnknownTopic { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    if let Err(error) = admin.delete_group(queue).await
        && error.code() != Some(ErrorCode::GroupIdNotFound)
    {
        return Err(error.into());
    }
    if !settings.is_empty() {
        admin.alter_group(queue, &Vec::from_iter(settings.into_iter().map(|setting| (setting.key, None)))).await?;
    }

    if json {
        return print_json(&json!({ "queue": queue, "deleted": true, "deleted_topics": topics }));
    }
    print_line(&match topics.as_slice() {
        [] => format!("deleted queue {}, and kept its topics", printable(queue)),
        _ => format!("deleted queue {queue} and the topics {}", topics.join(" and ")),
    })
}

fn check_idle(queue: &str, group: Option<GroupDescription>) -> Result<()> {
    ensure!(
        group.is_none_or(|group| group.members.is_empty()),
        "queue {queue} still has workers; stop them first (`ouzel queue describe {queue}` lists them)"
    );
    Ok(())
}

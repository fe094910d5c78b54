//! Moves a queue's dead letters back to its topics, as `ouzel queue redrive` does.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use ouzel_admin_api as api;
use ouzel_broker_core::access::Resource;
use ouzel_client::Redrive;
use ouzel_protocol::access::Operation;

use super::Admin;
use super::changes::{audit, failed};
use super::gate::HttpClient;
use super::remote::RemoteClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody, PathParams};
use crate::limits::ADMIN_TASK_MS_MAX;

/// The most letters that one request moves, so that it finishes within its time limit.
const LETTER_COUNT_MAX: u64 = 1_000;
const TOPIC_SETTING: &str = "errors.deadletterqueue.topic.name";

pub(super) async fn run(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(group): PathParams<String>,
    body: JsonBody<api::Redrive>,
) -> HandlerResult<api::Redriven> {
    let authorizer = &client.authorizer;
    authorizer.check(Operation::Describe, Resource::group(&group))?;
    let api::Redrive { count, topics, dead_letter_topic, dry_run } = body.parse("redrive dead letters")?;
    let count_max = count.unwrap_or(LETTER_COUNT_MAX).min(LETTER_COUNT_MAX);

    let remote = RemoteClient::new(&admin, ADMIN_TASK_MS_MAX).on_behalf_of(&client);
    let subject = format!("the dead letters of group {group}");
    let name = &group;
    let settings = remote.look(&subject, |remote| async move { remote.admin().group_settings(name).await }).await?;
    let setting = settings.into_iter().find(|setting| setting.key == TOPIC_SETTING && !setting.value.is_empty());
    let no_topic = || {
        let what = format!("group {group} has no dead-letter topic");
        HttpError::of(StatusCode::BAD_REQUEST, what, format!("set {TOPIC_SETTING} in its settings"))
    };
    let topic = setting.ok_or_else(no_topic)?.value;

    // Our client is a superuser, so its errors would tell the caller about a topic that they may not see.
    authorizer.check(Operation::Read, Resource::topic(&topic))?;
    authorizer.check(Operation::Delete, Resource::topic(&topic))?;
    let letters = remote.look(&subject, |remote| remote.dead_letters(&group)).await?;
    // The setting may have changed since the checks.
    let letters = letters.filter(|letters| letters.topic == topic).ok_or_else(no_topic)?;

    let mut letters = letters.to_topics(topics);
    if !authorizer.allows(Operation::Write, Resource::topic(&topic)) {
        letters = letters.without_skipping();
    }
    if let Some(named) = dead_letter_topic {
        letters = letters.expect_topic(named);
    }
    if !letters.is_expected_topic() {
        let what = format!("the dead-letter topic of group {group} is {topic}");
        let why = "if you trust everyone who can write to that topic, name it in `dead_letter_topic`";
        return Err(HttpError::of(StatusCode::BAD_REQUEST, what, why));
    }

    let topics = Vec::from_iter(letters.queue_topics.iter().cloned());
    if topics.is_empty() {
        let what = format!("group {group} has no position in a topic named {group}");
        return Err(HttpError::of(
            StatusCode::BAD_REQUEST,
            what,
            "list the topics that its jobs go back to in `topics`",
        ));
    }
    for name in &topics {
        authorizer.check(Operation::Write, Resource::topic(name))?;
    }

    authorizer.audit_read(&topic);
    let result = if dry_run {
        remote.ask(|_| letters.dry_run(count_max)).await
    } else {
        // This is logged in advance, because a redrive that fails or is cancelled may still have moved some letters.
        let targets = topics.join(", topic ");
        audit(&client, format_args!("redrive dead letters of group {group} from topic {topic} to topic {targets}"));
        remote.ask(|_| letters.redrive(count_max)).await
    };
    let Redrive { moved, left, stuck, .. } =
        result.map_err(|failure| failed(&format!("the redrive of group {group}"), "completed", failure))?;

    let stuck = stuck.into_iter().map(|letter| api::StuckLetter {
        partition: letter.partition.0,
        offset: letter.offset.0,
        reason: letter.reason,
    });
    Ok(Json(api::Redriven { group, dead_letter_topic: topic, topics, dry_run, moved, left, stuck: stuck.collect() }))
}

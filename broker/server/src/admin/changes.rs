//! Creates and deletes topics over HTTP. Proposes the same commands as clients do, on shard 0. Owns their JSON and the
//! status codes of refusals. The metadata state machine decides whether a command is possible.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use ouzel_broker_core::Command;
use ouzel_protocol::{ErrorCode, ShardIndex, TopicId};
use serde::Deserialize;
use serde_json::json;

use super::Admin;
use super::answer::{Answer, Named, Refusal, json_of, with_status};
use super::lane::Observed;
use crate::limits;
use crate::shard::calls::Call;
use crate::shard::metadata_changes;

/// A topic to create. Absent fields have their defaults.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewTopic {
    topic: String,
    #[serde(default)]
    partitions: u32,
    #[serde(default)]
    configs: BTreeMap<String, String>,
}

pub(super) async fn create(State(admin): State<Arc<Admin>>, body: Bytes) -> Answer {
    let NewTopic { topic, partitions, configs } = serde_json::from_slice(&body).map_err(|error| {
        let what = "the request to create a topic is invalid";
        Refusal::of(StatusCode::BAD_REQUEST, what, format!("{error}; valid fields are topic, partitions and configs"))
    })?;
    let topic_id = TopicId(rand::random::<u128>().max(1));
    let command = Command::CreateTopic {
        name: topic.clone(),
        topic_id,
        partitions,
        replication_factor: 0,
        configs: configs.into_iter().collect(),
    };
    let shortfall = propose(&admin, command, &topic, "created").await?;
    let created = json!({ "topic": topic, "topic_id": topic_id.to_string(), "created": true, "shortfall": shortfall });
    Ok(with_status(StatusCode::CREATED, &created))
}

pub(super) async fn delete(State(admin): State<Arc<Admin>>, Named(topic): Named<String>) -> Answer {
    let command = Command::DeleteTopic { name: topic.clone() };
    let shortfall = propose(&admin, command, &topic, "deleted").await?;
    Ok(json_of(&json!({ "topic": topic, "deleted": true, "shortfall": shortfall })))
}

/// Proposes a command. Returns the part of the change that failed after the commit, as text for a person, usually
/// empty. If the response does not arrive in time, the change may still be made.
async fn propose(admin: &Admin, command: Command, topic: &str, done: &str) -> Result<String, Refusal> {
    let within = Duration::from_millis(limits::ADMIN_TASK_MS_MAX);
    let question = Call::<Observed>::in_task(async |here| metadata_changes::propose(&here.state, command).await);
    let answer = admin.shards.ask_within(within, ShardIndex(0), question).await;
    let outcome = answer.map_err(|why| {
        Refusal::unavailable(
            format!("it is not known whether topic {topic} was {done}"),
            format!("{why}; check the topic before you retry"),
        )
    })?;
    outcome.map_err(|(error, why)| Refusal::of(status(error), format!("topic {topic} was not {done}"), why))
}

fn status(error: ErrorCode) -> StatusCode {
    match error {
        ErrorCode::TopicAlreadyExists => StatusCode::CONFLICT,
        ErrorCode::UnknownTopicOrPartition => StatusCode::NOT_FOUND,
        error if error.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
        ErrorCode::Unknown | ErrorCode::StorageError => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

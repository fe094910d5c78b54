//! Comparisons of replicas over HTTP, for `ouzel cluster verify`. One request begins a verification, and further ones
//! read its progress. Shard 0 does the work.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use ouzel_protocol::{ErrorCode, ShardIndex};
use serde::Deserialize;
use serde_json::json;

use super::Admin;
use super::changes::parse;
use super::gate::HttpClient;
use super::responses::{HandlerResult, PathParams, Refusal, json_of};

/// A verification to begin.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewVerification {
    /// The topic; `None` for all.
    topic: Option<String>,
    /// Whether replicas that differ are rewritten.
    #[serde(default)]
    repair: bool,
}

pub(super) async fn begin(State(admin): State<Arc<Admin>>, client: HttpClient, body: Bytes) -> HandlerResult {
    let NewVerification { topic, repair } = parse(&body, "compare replicas")?;
    match admin.calls().one_slow(ShardIndex(0), |shard| shard.verify(topic.clone(), repair)).await? {
        Ok(report) => {
            if repair {
                let topics = topic.map_or("all topics".to_owned(), |topic| format!("topic {topic}"));
                client.requester().log(format_args!("replace the records that differ in {topics}"));
            }
            Ok(json_of(&json!(report)))
        }
        Err(ErrorCode::UnknownTopicOrPartition) => Err(Refusal::no_topic(&topic.unwrap_or_default())),
        Err(_) => Err(Refusal::unavailable("too many verifications run on this node", "try again when one has ended")),
    }
}

pub(super) async fn report(State(admin): State<Arc<Admin>>, PathParams(id): PathParams<u64>) -> HandlerResult {
    let report = admin.calls().one_slow(ShardIndex(0), |shard| shard.verification(id)).await?;
    let why = "the node has restarted, or nobody has asked for its progress for ten seconds; begin another one";
    Ok(json_of(&json!(report.ok_or_else(|| Refusal::not_found(format!("there is no verification {id}"), why))?)))
}

//! Changes to topics, records and groups over HTTP. Topic changes are proposed on shard 0. Records go through the
//! node's shared producer (`producer.rs`), and groups through a client (`remote.rs`), so they get the same checks as
//! for any other client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use bytes::Bytes;
use ouzel_admin_api::{self as api, ResetTarget};
use ouzel_broker_core::Command;
use ouzel_broker_core::access::Resource;
use ouzel_client::{Client, ClientError, OffsetReset, ResetTo, SHARE_GROUP_KIND, TopicPartition};
use ouzel_protocol::access::Operation;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, Offset, OffsetSpec, PartitionIndex, ShardIndex, TopicId};
use tokio::time::timeout;

use super::Admin;
use super::gate::HttpClient;
use super::producer::{self, NewRecord};
use super::remote::{Failure, LOOK_MS_MAX, RemoteClient};
use super::responses::{Created, HandlerResult, HttpError, Json, JsonBody, PathParams};
use super::retention_check::{self, Change, Scope};
use super::topics;
use crate::limits;

pub(super) async fn create(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::NewTopic>,
) -> Result<Created<api::TopicCreated>, HttpError> {
    let api::NewTopic { topic, partitions, replication_factor, configs } = body.parse("create a topic")?;
    client.authorizer.check_cluster_or_topic(Operation::Create, &topic)?;
    let topic_id = TopicId(rand::random::<u128>().max(1));
    let command = Command::CreateTopic {
        name: topic.clone(),
        topic_id,
        partitions,
        replication_factor,
        configs: configs.into_iter().collect(),
        holder: Holder::UNKNOWN,
    };
    let partial_failure = propose(&admin, &client, command, &topic, "created").await?;
    let warnings = warnings(&admin, &client, &topic).await;
    Ok(Created(api::TopicCreated { topic, topic_id: topic_id.to_string(), created: true, partial_failure, warnings }))
}

pub(super) async fn delete(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(topic): PathParams<String>,
) -> HandlerResult<api::TopicDeleted> {
    let command = Command::DeleteTopic { name: topic.clone() };
    let partial_failure = propose(&admin, &client, command, &topic, "deleted").await?;
    Ok(Json(api::TopicDeleted { topic, deleted: true, partial_failure }))
}

pub(super) async fn alter(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(topic): PathParams<String>,
    body: JsonBody<api::TopicChange>,
) -> HandlerResult<api::TopicChanged> {
    let api::TopicChange { partitions, configs, accept_loss } = body.parse("change a topic")?;
    if partitions.is_some() {
        client.authorizer.check(Operation::Alter, Resource::topic(&topic))?;
    }
    if partitions.is_none() || !configs.is_empty() {
        client.authorizer.check(Operation::AlterConfigs, Resource::topic(&topic))?;
    }

    let configs = Vec::from_iter(configs);
    if !accept_loss {
        refuse_losses(&admin, &client, Scope::Topic(&topic), &configs).await?;
    }

    let command = Command::AlterTopic { name: topic.clone(), partitions, configs };
    let partial_failure = propose(&admin, &client, command, &topic, "changed").await?;
    let warnings = warnings(&admin, &client, &topic).await;
    Ok(Json(api::TopicChanged { topic, changed: true, partial_failure, warnings }))
}

pub(super) async fn produce(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(topic): PathParams<String>,
    body: JsonBody<api::NewRecord>,
) -> Result<Created<api::RecordProduced>, HttpError> {
    let api::NewRecord { partition, key, value, headers } = body.parse("produce a record")?;
    let record = NewRecord {
        partition: partition.map(PartitionIndex),
        key: key.map(Bytes::from),
        value: value.map(Bytes::from),
        headers: headers.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
    };

    let mut write = AuditedWrite { client: &client, topic: &topic, is_done: false };
    let producing = producer::produce(&admin, &client, &topic, || Ok(vec![record]));
    let result = match timeout(Duration::from_millis(limits::ADMIN_TASK_MS_MAX), producing).await {
        Ok(produced) => produced?.results.remove(0).map_err(Failure::from),
        Err(_) => Err(Failure { code: None, message: "the partition's leader did not respond in time".to_owned() }),
    };
    write.is_done = result.is_ok();
    drop(write);

    let stored = result.map_err(|failure| failed("the record", "produced", failure))?;
    Ok(Created(api::RecordProduced { topic, partition: stored.partition.0, offset: stored.offset.0 }))
}

/// Deletes all records of a topic. Deletes none unless each partition has a leader that tells its end.
pub(super) async fn empty(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(topic): PathParams<String>,
) -> HandlerResult<api::TopicEmptied> {
    let subject = format!("topic {topic}");
    let refused =
        |code, message: &str| failed(&subject, "emptied", Failure { code: Some(code), message: message.into() });

    let view = admin.calls().view().await?;
    let found = view.image.topic_named(&topic).ok_or_else(|| HttpError::no_topic(&topic))?;
    if found.partitions.iter().any(|partition| view.resolve(partition).leader.is_none()) {
        return Err(refused(ErrorCode::NotLeader, "a partition has no leader; start the nodes that are down"));
    }

    let remote = RemoteClient::new(&admin, limits::ADMIN_TASK_MS_MAX).on_behalf_of(&client);
    let latest = Vec::from_iter(found.indexed().map(|(index, _)| (index, OffsetSpec::Latest)));
    let ends = remote.ask(|client| async { client.admin().list_offsets(&topic, &latest).await }).await;
    let ends = ends.map_err(|failure| refused(failure.code.unwrap_or(ErrorCode::Unknown), &failure.message))?;

    let ends = Vec::from_iter((0..).map(PartitionIndex).zip(ends));
    let starts = remote.ask(|client| async { client.admin().delete_records(&topic, &ends).await }).await;
    let starts = starts.map_err(|failure| match failure.code {
        Some(code @ ErrorCode::PolicyViolation) => {
            refused(code, "it is compacted; first set retention.ms=-1, and then cleanup.policy=compact,delete")
        }
        Some(code @ ErrorCode::InvalidTopic) => {
            refused(code, "only the broker can delete records from an internal topic")
        }
        // Other partitions may have lost their records.
        _ => failed(&subject, "emptied", Failure { code: None, ..failure }),
    })?;

    audit(&client, format_args!("delete all records of topic {topic}"));
    Ok(Json(api::TopicEmptied { topic, log_start_offsets: starts.iter().map(|start| start.0).collect() }))
}

pub(super) async fn reset_group(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(group): PathParams<String>,
    body: JsonBody<api::Reset>,
) -> HandlerResult<api::MovedOffsets> {
    let reset = body.parse("reset offsets")?;
    if reset.partition.is_some() && reset.topic.is_none() {
        return Err(HttpError::of(
            StatusCode::BAD_REQUEST,
            "a partition was specified without a topic",
            "specify a topic too",
        ));
    }
    let may_read = |topic: &str| client.authorizer.check(Operation::Read, Resource::topic(topic));
    reset.topic.as_deref().map_or(Ok(()), may_read)?;
    if !reset.dry_run {
        client.authorizer.check_group_reset(&admin.calls().view().await?.image, &group)?;
    }

    let remote = RemoteClient::new(&admin, limits::ADMIN_TASK_MS_MAX).on_behalf_of(&client);
    let not_reset = |failure| failed(&format!("group {group}"), "reset", failure);
    // Hidden topics are left out before we plan, because one that is offline would fail the plan, and be named.
    let mut topics = remote.ask(|remote| topics_to_reset(remote, &group, &reset)).await.map_err(not_reset)?;
    topics.retain(|topic| client.authorizer.sees_topic(topic));
    let topics = Vec::from_iter(topics.iter().map(String::as_str));
    topics.iter().copied().try_for_each(may_read)?;

    let plan = remote.ask(|remote| plan_reset(remote, &group, &topics, &reset)).await.map_err(not_reset)?;
    if !reset.dry_run && !plan.is_empty() {
        remote.ask(|remote| async { remote.admin().reset_offsets(&group, &plan).await }).await.map_err(not_reset)?;
        audit(&client, format_args!("set offsets of group {group} in topic {}", topics.join(", topic ")));
    }
    let moved = plan.iter().map(|change| api::MovedOffset {
        topic: change.topic_partition.topic.to_string(),
        partition: change.topic_partition.partition.0,
        from: change.from.map(|offset| offset.0),
        to: change.to.0,
    });
    let mut moved = Vec::from_iter(moved);
    let left_out = moved.len().saturating_sub(limits::ADMIN_ROW_COUNT_MAX);
    moved.truncate(limits::ADMIN_ROW_COUNT_MAX);
    Ok(Json(api::MovedOffsets { group, dry_run: reset.dry_run, offsets: moved, left_out }))
}

pub(super) async fn delete_group(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(group): PathParams<String>,
) -> HandlerResult<api::GroupDeleted> {
    client.authorizer.check_group_reset(&admin.calls().view().await?.image, &group)?;
    let remote = RemoteClient::new(&admin, limits::ADMIN_TASK_MS_MAX).on_behalf_of(&client);
    let deleted = remote.ask(|client| async { client.admin().delete_group(&group).await }).await;
    deleted.map_err(|failure| failed(&format!("group {group}"), "deleted", failure))?;
    audit(&client, format_args!("delete group {group}"));
    Ok(Json(api::GroupDeleted { group, deleted: true }))
}

/// A guard that puts a write into the audit log, also if its client disconnects before the acknowledgement.
struct AuditedWrite<'a> {
    client: &'a HttpClient,
    topic: &'a str,
    is_done: bool,
}

impl Drop for AuditedWrite<'_> {
    fn drop(&mut self) {
        self.client.authorizer.audit_write(self.topic, self.is_done);
    }
}

/// Returns the topic that a reset names, or else all topics in which the group has offsets.
async fn topics_to_reset(client: &Client, group: &str, reset: &api::Reset) -> Result<BTreeSet<String>, ClientError> {
    if let Some(topic) = &reset.topic {
        return Ok([topic.clone()].into());
    }

    let admin = client.admin();
    let name = |at: TopicPartition| at.topic.to_string();
    if admin.describe_group(group).await?.kind == SHARE_GROUP_KIND {
        return Ok(admin.queue_positions(group).await?.into_keys().map(name).collect());
    }
    Ok(admin.committed_offsets(group).await?.into_keys().map(name).collect())
}

/// Plans a reset of a group without members, in exactly these topics.
async fn plan_reset(
    client: &Client,
    group: &str,
    topics: &[&str],
    reset: &api::Reset,
) -> Result<Vec<OffsetReset>, ClientError> {
    let to = match reset.to {
        ResetTarget::Earliest => ResetTo::Earliest,
        ResetTarget::Latest => ResetTo::Latest,
        ResetTarget::Offset(offset) => ResetTo::Offset(Offset(offset)),
        ResetTarget::Timestamp(ms) => ResetTo::Timestamp(i64::try_from(ms).unwrap_or(i64::MAX)),
        ResetTarget::Shift(by) => ResetTo::Shift(by),
    };
    match (topics, reset.partition) {
        (&[topic], Some(index)) => {
            client.admin().plan_partition_reset(group, &[TopicPartition::new(topic, PartitionIndex(index))], to).await
        }
        // To `plan_offset_reset`, an empty list would mean all topics.
        ([], _) => client.admin().plan_partition_reset(group, &[], to).await,
        _ => client.admin().plan_offset_reset(group, topics, to).await,
    }
}

/// Responds with 409 if changed settings would delete records now, or shorten one of the cluster's retentions.
pub(super) async fn refuse_losses(
    admin: &Admin,
    client: &HttpClient,
    scope: Scope<'_>,
    changes: &[Change],
) -> Result<(), HttpError> {
    if !scope.needs_check(changes) {
        return Ok(());
    }

    let remote = RemoteClient::new(admin, LOOK_MS_MAX);
    let connected = remote.look("what this change would delete", |remote| async { Ok::<_, Failure>(remote.admin()) });
    let may_name = |topic: &str| client.authorizer.sees_topic(topic);
    let losses = retention_check::check(&connected.await?, scope, changes, may_name).await;
    if losses.sentences.is_empty() {
        return Ok(());
    }
    Err(HttpError::conflict("this change requires accept_loss", losses.sentences))
}

/// Proposes a command. Returns the part of the change that failed after the commit, as text for a person, usually
/// empty. If the response does not arrive in time, the change may still be made.
async fn propose(
    admin: &Admin,
    client: &HttpClient,
    command: Command,
    topic: &str,
    done: &str,
) -> Result<String, HttpError> {
    propose_about(admin, client, command, &format!("topic {topic}"), done).await
}

/// Does the same as [`propose`], for any subject.
pub(super) async fn propose_about(
    admin: &Admin,
    client: &HttpClient,
    command: Command,
    subject: &str,
    done: &str,
) -> Result<String, HttpError> {
    let requester = client.requester();
    let response = admin.calls().one_slow(ShardIndex(0), |shard| shard.propose(requester, command)).await;
    let refusal = |code, message| failed(subject, done, Failure { code, message });
    response.map_err(|why| refusal(None, why.to_string()))?.map_err(|(error, why)| refusal(Some(error), why))
}

/// Returns the warnings for the settings of a topic that was just changed; `None` if they cannot be read.
async fn warnings(admin: &Admin, client: &HttpClient, topic: &str) -> Option<BTreeMap<String, String>> {
    let image = admin.calls().view().await.ok()?.image;
    image.topic_named(topic).filter(|_| client.sees_settings(topic)).map(|topic| topics::warnings(topic))
}

/// Records the person behind a change of the remote client. The coordinator records only the user of the token.
pub(super) fn audit(client: &HttpClient, change: std::fmt::Arguments<'_>) {
    if client.authorizer.audited_principal().is_some() {
        client.requester().log(change);
    }
}

pub(super) fn failed(subject: &str, done: &str, Failure { code, message }: Failure) -> HttpError {
    match code {
        None | Some(ErrorCode::RequestTimedOut) => HttpError::unavailable(
            format!("it is not known whether {subject} was {done}"),
            format!("{message}; check before you retry"),
        ),
        Some(code) => HttpError::of_code(code, format!("{subject} was not {done}"), message),
    }
}

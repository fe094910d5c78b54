//! The groups of all nodes as JSON, each with its topics and its total lag. Asks for one group after the other, for a
//! limited time. Groups without details are still named.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::handle::GroupDetail;

use super::Admin;
use super::gate::HttpClient;
use super::groups::{Sources, lag, of_node};
use super::remote::LOOK_MS_MAX;
use super::responses::{HandlerResult, HttpError, Json, PathParams, json_bytes};
use crate::limits::{ADMIN_LIST_BYTES_MAX, ADMIN_ROW_COUNT_MAX};

/// Topics that the summary of one group names.
const TOPIC_COUNT_MAX: usize = 8;

pub(super) async fn all(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::GroupSummaries> {
    list(&admin, &client, None).await
}

/// Returns the groups that have offsets or members in a topic, with their lag in that topic.
pub(super) async fn of_topic(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(topic): PathParams<String>,
) -> HandlerResult<api::GroupSummaries> {
    list(&admin, &client, Some(&topic)).await
}

async fn list(admin: &Admin, client: &HttpClient, topic: Option<&str>) -> HandlerResult<api::GroupSummaries> {
    let mut sources = Sources::new(admin, client).await?;
    if let Some(name) = topic {
        sources.view.image.topic_named(name).ok_or_else(|| HttpError::no_topic(name))?;
    }
    let own = of_node(admin, client).await?;
    let mut is_complete = own.unread_count == 0 && own.group_count == own.groups.len();
    let mut names: BTreeSet<String> = own.groups.into_iter().map(|group| group.group_id).collect();
    if sources.view.image.members().len() > 1 {
        let listed = sources.remote.ask(|client| async { client.admin().list_groups(&[], &[]).await }).await;
        is_complete &= listed.is_ok() && sources.view.sets().all(|set| set.leader.is_some());
        names.extend(listed.into_iter().flatten().map(|group| group.group_id).filter(|name| client.sees_group(name)));
    }
    is_complete &= names.len() <= ADMIN_ROW_COUNT_MAX;
    let mut groups = Vec::new();
    let mut unexamined = Vec::new();
    let ends = Instant::now() + Duration::from_millis(LOOK_MS_MAX);
    let mut bytes = 0;
    for name in names.into_iter().take(ADMIN_ROW_COUNT_MAX) {
        if bytes > ADMIN_LIST_BYTES_MAX {
            is_complete = false;
            break;
        }
        let detail = if Instant::now() < ends { sources.group(&name).await.ok() } else { None };
        match detail {
            Some(detail) => {
                let row = summary(admin, &mut sources, &name, detail, topic).await;
                bytes += row.as_ref().map_or(0, json_bytes);
                groups.extend(row);
            }
            None => {
                bytes += name.len();
                unexamined.push(name);
            }
        }
    }
    Ok(Json(api::GroupSummaries { groups, unexamined, complete: is_complete }))
}

/// Returns `None` if the group does not read `topic`. The lag is null unless all end offsets are known.
async fn summary(
    admin: &Admin,
    sources: &mut Sources<'_>,
    name: &str,
    detail: GroupDetail,
    topic: Option<&str>,
) -> Option<api::GroupSummary> {
    let GroupDetail { describe, committed, committed_count } = detail;
    let (described, _) = describe(&sources.view.image, ADMIN_ROW_COUNT_MAX);
    let mut topics: BTreeSet<&str> = committed.iter().map(|commit| commit.topic.as_str()).collect();
    topics.extend(described.members.iter().flat_map(|member| &member.assignment).map(|assigned| &*assigned.name));
    if topic.is_some_and(|topic| !topics.contains(topic)) {
        return None;
    }
    let mut calls = admin.calls();
    let mut lags = Vec::new();
    for commit in &committed {
        if topic.is_none_or(|topic| topic == commit.topic.as_str()) {
            lags.push(sources.end(&mut calls, commit.at()).await.map(|end| lag(commit.offset, end)));
        }
    }
    let total = lags.into_iter().reduce(|sum, lag| Some(sum?.saturating_add(lag?))).flatten();
    Some(api::GroupSummary {
        listed: api::ListedGroup {
            group: name.to_owned(),
            kind: described.kind,
            state: described.state,
            protocol_type: described.protocol_type,
            members: described.members.len(),
        },
        topics: topics.iter().take(TOPIC_COUNT_MAX).map(ToString::to_string).collect(),
        topics_left_out: topics.len().saturating_sub(TOPIC_COUNT_MAX),
        lag: total.filter(|_| committed_count == committed.len()),
    })
}

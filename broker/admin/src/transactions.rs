//! The unfinished transactions of all nodes as JSON, and their abort. Both go through a client (`remote.rs`).

use std::sync::Arc;

use axum::extract::State;
use futures_util::{StreamExt, stream};
use ouzel_admin_api as api;
use ouzel_broker_core::access::Resource;
use ouzel_client::{ErrorCode, Listing, TransactionPhase};
use ouzel_protocol::access::{Operation, ResourceType};

use super::Admin;
use super::changes::{audit, failed};
use super::gate::HttpClient;
use super::remote::{LOOK_MS_MAX, RemoteClient};
use super::responses::{HandlerResult, HttpError, Json, PathParams, age_ms, first_rows};
use crate::limits::{ADMIN_TASK_MS_MAX, TRANSACTION_COUNT_MAX, TRANSACTION_REQUEST_COUNT_MAX};

/// The phases in which a transaction may hold back consumers.
pub const UNFINISHED_PHASES: &[TransactionPhase] =
    &[TransactionPhase::Ongoing, TransactionPhase::PrepareCommit, TransactionPhase::PrepareAbort];

/// Returns whether a transaction in this phase may hold back consumers. We have to assume that it may if the phase
/// comes from a later version.
#[must_use]
pub fn is_unfinished(phase: TransactionPhase) -> bool {
    phase == TransactionPhase::Unknown || UNFINISHED_PHASES.contains(&phase)
}

/// Lists the unfinished transactions whose ids the client may describe, the oldest first.
pub(super) async fn list(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::Transactions> {
    let remote = &RemoteClient::new(&admin, LOOK_MS_MAX);
    let Listing { items, missing } = remote
        .look("the transactions", |client| async { client.admin().available_transactions(UNFINISHED_PHASES).await })
        .await?;
    let sees = |id: &str| client.authorizer.allows(Operation::Describe, Resource(ResourceType::TransactionalId, id));
    let listings = items.into_iter().filter(|listing| sees(&listing.id));
    let mut ids: Vec<String> = listings.map(|listing| listing.id).collect();
    let excess_count = ids.len().saturating_sub(TRANSACTION_COUNT_MAX);
    ids.truncate(TRANSACTION_COUNT_MAX);
    let describe = |id: String| remote.ask(move |client| async move { client.admin().describe_transaction(&id).await });
    let responses: Vec<_> = stream::iter(ids).map(describe).buffered(TRANSACTION_REQUEST_COUNT_MAX).collect().await;
    let mut found = Vec::new();
    for response in responses {
        match response {
            Ok(described) => found.push(described),
            // The id has expired since the list was made.
            Err(failure) if failure.code == Some(ErrorCode::TransactionalIdNotFound) => {}
            Err(failure) => {
                let why = format!("{}; `ouzel cluster status` shows the nodes that are down", failure.message);
                return Err(HttpError::unavailable("cannot list transactions", why));
            }
        }
    }
    found.retain(|described| is_unfinished(described.phase));
    found.sort_by_key(|described| described.started_ms.unwrap_or(i64::MAX));
    let rows = first_rows(found.iter_mut().map(|described| {
        described.partitions.retain(|(topic, _)| client.authorizer.sees_topic(topic));
        described.partitions.sort();
        api::OpenTransaction { transaction: (&*described).into(), open_for_ms: described.started_ms.map(age_ms) }
    }));

    let missing = missing.map(|part| api::Missing {
        nodes: part.nodes.iter().map(|node| node.0).collect(),
        partitions: 0,
        coordinators: part.partitions.iter().map(|index| index.0).collect(),
        message: part.to_string(),
    });
    Ok(Json(api::Transactions { left_out: excess_count + found.len() - rows.len(), transactions: rows, missing }))
}

/// Aborts the open transaction of an id, and fences its producer.
pub(super) async fn abort(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(id): PathParams<String>,
) -> HandlerResult<api::TransactionAborted> {
    let remote = RemoteClient::new(&admin, ADMIN_TASK_MS_MAX).on_behalf_of(&client);
    let aborted = remote.ask(|client| async { client.admin().abort_transaction(&id).await }).await;
    let is_aborted = aborted.map_err(|failure| failed(&format!("the transaction of {id}"), "aborted", failure))?;
    if is_aborted {
        audit(&client, format_args!("abort the transaction of {id}"));
    }
    let described = remote.ask(|client| async { client.admin().describe_transaction(&id).await }).await;
    let state = described.ok().map(|described| api::TransactionState::from(<&str>::from(described.phase)));
    Ok(Json(api::TransactionAborted { transactional_id: id, aborted: is_aborted, state }))
}

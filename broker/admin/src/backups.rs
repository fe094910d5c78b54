//! Lists the backups for the console, and makes one for `ouzel backup create`. A backup can take longer than an HTTP
//! request may, so one request starts it and later ones wait for the result. Shard 0 does the work.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use axum::extract::State;
use futures_util::future::{BoxFuture, FutureExt, Shared};
use ouzel_admin_api as api;
use ouzel_broker::admin::{DescribedBackup, MadeBackup, NoResponse};
use tokio::time::timeout;

use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody, PathParams};
use super::{Admin, bucket};

/// Requests that run, or whose outcomes are kept.
const BACKUP_REQUEST_COUNT_MAX: usize = 16;
/// Time for which a response waits for the outcome.
const OUTCOME_WAIT: Duration = Duration::from_secs(1);
/// The most backups in a list. Each one costs a request to the bucket.
const LISTED_COUNT_MAX: usize = 100;
/// How long a list may take.
const LIST_WAIT: Duration = Duration::from_secs(8);

/// A backup, or the reason why it failed.
type Outcome = Shared<BoxFuture<'static, Result<MadeBackup, String>>>;

/// The last requests, by their rising ids.
#[derive(Debug, Default)]
pub(super) struct Requests(Mutex<BTreeMap<u64, Outcome>>);

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Backups> {
    if admin.bucket.is_none() {
        return Err(bucket::absent());
    }

    let response = admin.broker.shards().first().ok_or(NoResponse::Gone)?.backups(LISTED_COUNT_MAX)?;
    let listed = match timeout(LIST_WAIT, response).await {
        Ok(listed) => listed.map_err(|_| NoResponse::Gone)?,
        Err(_) => Err("the bucket did not respond in time".to_owned()),
    };
    let (backups, left_out) = listed.map_err(|why| HttpError::unavailable("cannot list the backups", why))?;
    Ok(Json(api::Backups { backups: backups.into_iter().map(row).collect(), left_out }))
}

fn row(DescribedBackup { listed, header }: DescribedBackup) -> api::Backup {
    let known = header.as_ref().ok();
    api::Backup {
        number: listed.label.number,
        time_ms: listed.label.time_ms,
        expires_ms: listed.label.expires_ms,
        topics: known.map(|header| header.topic_count),
        partitions: known.map(|header| header.partition_count),
        packed_bytes: known.map(|header| header.packed_bytes),
        tiered_bytes: known.map(|header| header.tiered_bytes),
        token: known.and_then(|header| header.token.clone()),
        warnings: known.map(|header| header.omissions.warnings("the backup")).unwrap_or_default(),
        error: header.err(),
    }
}

pub(super) async fn begin(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::NewBackup>,
) -> HandlerResult<api::RequestedBackup> {
    let api::NewBackup { full } = body.parse("create a backup")?;
    if admin.bucket.is_none() {
        return Err(bucket::absent());
    }

    let id = admin.backups.add(|| {
        let response = admin.broker.shards().first().ok_or(NoResponse::Gone)?.create_backup(full)?;
        Ok(response.map(|outcome| outcome.unwrap_or_else(|_| Err(NoResponse::Gone.to_string()))).boxed().shared())
    })?;
    client.requester().log(format_args!("create a backup"));
    report(State(admin), PathParams(id)).await
}

pub(super) async fn report(
    State(admin): State<Arc<Admin>>,
    PathParams(id): PathParams<u64>,
) -> HandlerResult<api::RequestedBackup> {
    let outcome = admin.backups.lock().get(&id).cloned().ok_or_else(|| {
        let why = "the node restarted, or newer requests have replaced this one; see `ouzel backup list`";
        HttpError::not_found(format!("backup request {id} was not found"), why)
    })?;

    let outcome = timeout(OUTCOME_WAIT, outcome).await.ok();
    let made = outcome.clone().and_then(Result::ok);
    let omissions = made.map(|made| made.omissions).unwrap_or_default();
    Ok(Json(api::RequestedBackup {
        id,
        is_done: outcome.is_some(),
        number: made.map(|made| made.label.number),
        time_ms: made.map(|made| made.label.time_ms),
        expires_ms: made.map(|made| made.label.expires_ms),
        overtaken_partitions: omissions.overtaken_count,
        stale_partitions: omissions.stale_count,
        unpaused_coordinators: omissions.unpaused_count,
        error: outcome.and_then(Result::err),
    }))
}

impl Requests {
    /// Begins a backup, and returns the id of the request. A full table forgets the oldest request that has ended.
    fn add(&self, begin: impl FnOnce() -> Result<Outcome, NoResponse>) -> Result<u64, HttpError> {
        let mut all = self.lock();
        // The first id is the time, so that no id returns after a restart.
        let first_id = UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64;
        let id = all.keys().next_back().map_or(first_id, |last| last + 1);

        if all.len() == BACKUP_REQUEST_COUNT_MAX {
            let ended = all.iter().find_map(|(id, outcome)| outcome.clone().now_or_never().map(|_| *id));
            let busy = || {
                HttpError::unavailable("too many backups are queued on this node", "try again when one has finished")
            };
            all.remove(&ended.ok_or_else(busy)?);
        }
        all.insert(id, begin()?);
        Ok(id)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Outcome>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use ouzel_broker::admin::{BackupLabel, Omissions};

    use super::*;

    #[test]
    fn a_full_table_forgets_only_requests_that_have_ended() {
        let requests = Requests::default();
        let add_running = || requests.add(|| Ok(pending().boxed().shared())).ok();
        let oldest = add_running().expect("room");
        let made = MadeBackup { label: BackupLabel::default(), omissions: Omissions::default() };
        assert_eq!(requests.add(|| Ok(ready(Ok(made)).boxed().shared())).ok(), Some(oldest + 1));

        assert_eq!(std::iter::from_fn(add_running).take(100).count(), BACKUP_REQUEST_COUNT_MAX - 1);
        assert!(requests.lock().contains_key(&oldest));
        assert!(!requests.lock().contains_key(&(oldest + 1)));
    }
}

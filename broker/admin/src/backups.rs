//! On-demand backups, for `ouzel backup create`. A backup can take longer than an HTTP request may, so one request
//! starts it and later ones wait for the result. Shard 0 does the work.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use axum::extract::State;
use futures_util::future::{BoxFuture, FutureExt, Shared};
use ouzel_admin_api as api;
use ouzel_broker::admin::{MadeBackup, NoResponse};
use tokio::time::timeout;

use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody, PathParams};
use super::{Admin, bucket};

/// Requests that run, or whose outcomes are kept.
const BACKUP_REQUEST_COUNT_MAX: usize = 16;
/// Time for which a response waits for the outcome.
const OUTCOME_WAIT: Duration = Duration::from_secs(1);

/// A backup, or the reason why it failed.
type Outcome = Shared<BoxFuture<'static, Result<MadeBackup, String>>>;

/// The last requests, by their rising ids.
#[derive(Debug, Default)]
pub(super) struct Requests(Mutex<BTreeMap<u64, Outcome>>);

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
    Ok(Json(api::RequestedBackup {
        id,
        is_done: outcome.is_some(),
        time_ms: made.map(|made| made.time_ms),
        overtaken_partitions: made.map_or(0, |made| made.overtaken_count),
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

    use super::*;

    #[test]
    fn a_full_table_forgets_only_requests_that_have_ended() {
        let requests = Requests::default();
        let add_running = || requests.add(|| Ok(pending().boxed().shared())).ok();
        let oldest = add_running().expect("room");
        let made = MadeBackup { time_ms: 7, overtaken_count: 0 };
        assert_eq!(requests.add(|| Ok(ready(Ok(made)).boxed().shared())).ok(), Some(oldest + 1));

        assert_eq!(std::iter::from_fn(add_running).take(100).count(), BACKUP_REQUEST_COUNT_MAX - 1);
        assert!(requests.lock().contains_key(&oldest));
        assert!(!requests.lock().contains_key(&(oldest + 1)));
    }
}

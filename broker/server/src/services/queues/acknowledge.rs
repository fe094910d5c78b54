//! Ends deliveries: by the acknowledgements of a request, or with their session. The public functions run on the
//! connection's shard, and call all owners at once.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_groups::queue::{AcknowledgeError, Acknowledgements, AcquiredRange, Receipt, SessionEnd};
use ouzel_protocol::{ErrorCode, ShardIndex};
use ouzel_runtime::{Instant, pace, timeout_at};

use super::keeper;
use super::share_partitions::LedShare;
use super::worker::{CallKind, Worker};
use crate::partitions::owners::{by_shard, routes};
use crate::requests::paced::Paced;
use crate::requests::partition_requests::PartitionRef;
use crate::services::coordinators::now;
use crate::shard::state::ShardState;

/// Longest wait of a request for the coordinator. It outlasts an election, and ends before clients give up.
const STORE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The reason why the acknowledgements for a partition are not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconfirmed {
    /// The acknowledgements had no effect.
    #[error(transparent)]
    Refused(#[from] AcknowledgeError),
    #[error("the request renews a lock, so it must set is_renew_ack")]
    UndeclaredRenewal,
    #[error("the group has no locks in this partition; unfinished records will be redelivered")]
    NoLocks,
    /// After an error that passes, the acknowledgements may be stored all the same.
    #[error("{}", .0.sentence())]
    Failed(ErrorCode),
}

/// The outcome of the acknowledgements for one partition.
pub(crate) type Confirmation = Result<(), Unconfirmed>;

/// Applies acknowledgements, and waits until they are stored (rule S4). Returns the outcomes in their order.
pub(crate) async fn acknowledge(
    state: &Rc<ShardState>,
    worker: &Worker,
    mut requests: Vec<(PartitionRef, Acknowledgements)>,
) -> Vec<Confirmation> {
    let routes = routes(state, requests.iter().map(|(at, _)| *at)).await;
    let errors = routes.iter().map(|route| route.as_ref().err().copied().unwrap_or(ErrorCode::ShardUnavailable));
    let mut outcomes = errors.map(|error| Err(Unconfirmed::Failed(error))).collect_paced().await;

    let owners = by_shard(&routes);
    let calls = owners.iter().map(|(shard, indices)| {
        let own = indices.iter().map(|&index| (requests[index].0, std::mem::take(&mut requests[index].1))).collect();
        worker.call(state, (*shard, CallKind::Parked), move |owner, worker| acknowledge_here(owner, worker, own))
    });
    for (of_shard, (_, indices)) in join_all(calls).await.into_iter().zip(&owners) {
        for (outcome, index) in of_shard.into_iter().flatten().zip(indices) {
            outcomes[*index] = outcome;
        }
    }
    outcomes
}

/// Releases the locks of a session on all shards. No request of the session may be in flight.
pub(crate) async fn end_session(state: &Rc<ShardState>, worker: &Worker, end: SessionEnd) {
    let release = move |owner, worker| release_here(owner, worker, end);
    let shards = (0..state.links.len() as u16).map(ShardIndex);
    // A shard that has ended has no locks.
    join_all(shards.map(|shard| worker.call(state, (shard, CallKind::Parked), release))).await;
}

/// Takes back acquired records that the response leaves out.
pub(crate) async fn withdraw(state: &Rc<ShardState>, worker: &Worker, at: PartitionRef, ranges: Vec<AcquiredRange>) {
    let withdraw = move |state: Rc<ShardState>, worker: Worker| async move {
        let share = state.share_partitions.find(worker.group.as_str(), at)?;
        let now = now(&state);
        share.update(|machine| ranges.into_iter().for_each(|range| machine.withdraw(worker.owner, range.offsets, now)))
    };
    // The locks end with the leadership, and with their shard.
    if let Ok(partition) = state.topics.route(at) {
        let _ = worker.call(state, (partition.shard, CallKind::Short), withdraw).await;
    }
}

/// Takes each step for all partitions before the next one, so that their loads and their stores overlap.
async fn acknowledge_here(
    state: Rc<ShardState>,
    worker: Worker,
    requests: Vec<(PartitionRef, Acknowledgements)>,
) -> Vec<Confirmation> {
    let deadline = state.shard.now() + STORE_WAIT_MAX;
    let attached = requests.iter().map(|(at, _)| keeper::attach(&state, &worker, *at)).collect_paced().await;

    let mut applied = Vec::with_capacity(requests.len());
    for (attached, (_, acknowledgements)) in attached.into_iter().zip(requests) {
        pace().await;
        applied.push(match attached {
            Ok(Some((share, check))) => apply(&state, &worker, (share, check), &acknowledgements, deadline).await,
            Ok(None) => Err(Unconfirmed::NoLocks),
            Err(error) => Err(Unconfirmed::Failed(error)),
        });
    }

    let mut outcomes = Vec::with_capacity(applied.len());
    for applied in applied {
        outcomes.push(match applied {
            Ok((share, receipt)) => until_stored(&state, &share, receipt, deadline).await.map_err(Unconfirmed::Failed),
            Err(error) => Err(error),
        });
    }
    outcomes
}

/// Applies acknowledgements once the session's ticket is checked. Returns the store that confirms them.
async fn apply(
    state: &ShardState,
    worker: &Worker,
    (share, check): (Rc<LedShare>, Receipt),
    acknowledgements: &Acknowledgements,
    deadline: Instant,
) -> Result<(Rc<LedShare>, Receipt), Unconfirmed> {
    until_stored(state, &share, check, deadline).await.map_err(|_| Unconfirmed::NoLocks)?;
    let receipt = share.update(|machine| machine.acknowledge(worker.owner, acknowledgements, now(state)));
    Ok((share, receipt.ok_or(Unconfirmed::NoLocks)??))
}

async fn release_here(state: Rc<ShardState>, worker: Worker, end: SessionEnd) {
    let mut released = Vec::new();
    for share in state.share_partitions.of_group(worker.group.as_str()) {
        pace().await;
        if share.remove_session(worker.owner) {
            let receipt = share.update(|machine| machine.release_all(worker.owner, end, now(&state)));
            released.extend(receipt.filter(|_| end == SessionEnd::Closed).map(|receipt| (share, receipt)));
        }
    }

    let deadline = state.shard.now() + STORE_WAIT_MAX;
    for (share, receipt) in released {
        // A release that is not stored loses only a count (rule S5).
        let _ = until_stored(&state, &share, receipt, deadline).await;
    }
}

async fn until_stored(
    state: &ShardState,
    share: &LedShare,
    receipt: Receipt,
    deadline: Instant,
) -> Result<(), ErrorCode> {
    match timeout_at(&state.shard, deadline, share.confirms(receipt)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(ErrorCode::NotLeader),
        Err(_) => Err(ErrorCode::RequestTimedOut),
    }
}

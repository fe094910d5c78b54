//! Verifies the replicas that remain, for each partition that a move takes away from this shard (rule V10).
//!
//! The driver waits for that, so a damaged replica is repaired while its sources still exist. Safety does not depend on
//! the driver, though: without a verification of its own, a shard sets its copy aside instead of deleting it.

use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ouzel_protocol::PartitionId;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::MoveProgress;
use ouzel_runtime::timeout_at;

use crate::services::comparisons::{StopReason, remaining};
use crate::shard::leaving::{LeavingReplica, VERIFICATION_LIFETIME};
use crate::shard::state::ShardState;

/// Pause after a round in which no verification had more to read, and the time that each of them adds to it.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(1);
/// Time after which the status shows why a verification is stuck. Most reasons pass within moments.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// Runs until the stop.
pub(super) async fn verify(state: Rc<ShardState>) {
    loop {
        let version = state.topics.version();
        let changed = state.topics.until(|| state.topics.version() > version);
        let unverified = unverified(&state);
        if state.topics.leaving.0.borrow().is_empty() {
            changed.await;
            continue;
        }

        let pause = PAUSE + PAUSE_PER_PARTITION * state.topics.leaving.0.borrow().len() as u32;
        let steps = stream::iter(unverified).map(|id| advance(&state, id));
        let outcomes: Vec<bool> = steps.buffer_unordered(remaining::CONCURRENT_COUNT_MAX).collect().await;
        if !outcomes.contains(&true) {
            let _ = timeout_at(&state.shard, state.shard.now() + pause, changed).await;
        }
    }
}

/// Returns the progress of each leaving replica of this shard, for the driver.
pub(super) fn progress(state: &ShardState) -> Vec<MoveProgress> {
    let known = state.topics.leaving.0.borrow();
    let report = |partition| {
        let Some(leaving) = known.get(&partition) else { return MoveProgress { partition, ..MoveProgress::default() } };
        let obstacle = match &leaving.failure {
            Some((since, reason)) if state.shard.now() >= *since + REPORT_AFTER => {
                format!("the remaining replicas cannot be verified, because {reason}")
            }
            _ => String::new(),
        };
        MoveProgress { partition, is_ready: leaving.is_ready, obstacle, ..MoveProgress::default() }
    };
    leaving(state).into_iter().map(report).collect()
}

/// Returns the partitions that a move takes away from this shard.
fn leaving(state: &ShardState) -> Vec<PartitionId> {
    let image = state.topics.image();
    let is_stored_here = |id| image.locate(id).is_some_and(|(.., partition)| state.topics.stores(partition));
    let ids = image.begun_moves().map(|(id, _)| id);
    ids.filter(|id| is_stored_here(*id) && image.leaving(*id).any(|node| node == state.node)).collect()
}

/// Begins a verification for each new move, and extends the others to the records that have arrived since. Returns the
/// partitions whose verification is not complete.
fn unverified(state: &ShardState) -> Vec<PartitionId> {
    let image = state.topics.image();
    let mut known = state.topics.leaving.0.borrow_mut();
    let mut unverified = Vec::new();
    for id in leaving(state) {
        let end = state.store.offsets(id).map(|offsets| offsets.high_watermark).unwrap_or_default();
        let leaving = known.entry(id).or_insert_with(|| {
            let nodes = image.begun_move(id).expect("the partition is moving").nodes.clone();
            let verification = remaining::begin(&image, id, nodes, end);
            LeavingReplica { verification, verified_at: None, is_ready: false, failure: None }
        });

        if leaving.verification.is_complete() {
            leaving.verification.extend(end);
        }
        if leaving.verified_at.take_if(|at| state.shard.now() >= *at + VERIFICATION_LIFETIME).is_some() {
            leaving.verification.restart();
            leaving.is_ready = false;
        }
        if leaving.verified_at.is_none() || !leaving.verification.is_complete() {
            unverified.push(id);
        }
    }
    unverified
}

/// Continues one verification. Returns whether it has more to read right away.
async fn advance(state: &ShardState, id: PartitionId) -> bool {
    let Some(before) = state.topics.leaving.0.borrow().get(&id).map(|known| known.verification.clone()) else {
        return false;
    };
    let mut verification = before.clone();
    let outcome = if Mutation::MoveWithoutVerification.is_active() {
        Ok(true)
    } else {
        remaining::advance(state, &mut verification).await
    };

    // The move may have ended or changed meanwhile.
    let mut known = state.topics.leaving.0.borrow_mut();
    let Some(leaving) = known.get_mut(&id).filter(|known| known.verification == before) else { return false };
    let now = state.shard.now();
    leaving.verification = verification;
    match &outcome {
        // Checking the newest records does not renew the result for the older ones.
        Ok(true) => (leaving.verified_at, leaving.is_ready) = (leaving.verified_at.or(Some(now)), true),
        // While producers write, the newest records are always still on their way. Rule V3 covers those.
        Err(StopReason::Behind(_)) => {}
        // One cut link must not stop a drain. This shard sets its copy aside, and verifies once the link is back.
        Err(StopReason::Unreachable(node)) => {
            (leaving.verified_at, leaving.is_ready) = (None, state.topics.leaders().relayed.contains(node));
        }
        Ok(false) | Err(_) => (leaving.verified_at, leaving.is_ready) = (None, false),
    }
    leaving.failure = match &outcome {
        // A new copy is behind for as long as it copies, and the driver knows of other replicas that lag.
        Ok(_) | Err(StopReason::Behind(_)) => None,
        Err(reason) => Some((leaving.failure.as_ref().map_or(now, |(since, _)| *since), reason.to_string())),
    };
    outcome == Ok(false)
}

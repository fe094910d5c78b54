//! Verifies the remaining replicas of each partition that a move is taking away from this shard (rule V10).
//!
//! The driver waits for this, so that a damaged replica is repaired while its sources still exist. Safety does not
//! depend on the driver, though: a shard that has not completed its own verification sets its copy aside instead of
//! deleting it.

use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ouzel_protocol::PartitionId;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::MoveProgress;
use ouzel_runtime::timeout_at;

use crate::services::comparisons::{StopReason, remaining};
use crate::shard::leaving::{LeavingReplica, VERIFICATION_LIFETIME, VerificationFailure};
use crate::shard::state::ShardState;

/// The pause after a round in which no verification had more to read. It grows with the number of partitions.
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_PER_PARTITION: Duration = Duration::from_millis(1);
/// How long a verification must be stuck before the status shows why. Most problems resolve themselves sooner.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// Keeps the verifications of all leaving replicas up to date.
pub(super) async fn verify(state: Rc<ShardState>) {
    loop {
        let version = state.topics.version();
        let changed = state.topics.until(|| state.topics.version() > version);
        let unverified = update_verifications(&state);
        if state.topics.leaving.by_partition.borrow().is_empty() {
            changed.await;
            continue;
        }

        let pause = PAUSE + PAUSE_PER_PARTITION * state.topics.leaving.by_partition.borrow().len() as u32;
        let steps = stream::iter(unverified).map(|id| advance(&state, id));
        let outcomes: Vec<bool> = steps.buffer_unordered(remaining::CONCURRENT_COUNT_MAX).collect().await;
        if !outcomes.contains(&true) {
            let _ = timeout_at(&state.shard, state.shard.now() + pause, changed).await;
        }
    }
}

/// Returns the progress of each replica that is leaving this shard, for the driver.
pub(super) fn progress(state: &ShardState) -> Vec<MoveProgress> {
    let known = state.topics.leaving.by_partition.borrow();
    let mut all = Vec::new();
    for partition in leaving_partitions(state) {
        let mut progress = MoveProgress { partition, ..MoveProgress::default() };
        if let Some(leaving) = known.get(&partition) {
            progress.is_ready = leaving.is_ready;
            if let Some(VerificationFailure { since, last_reason }) = &leaving.failure
                && state.shard.now() >= *since + REPORT_AFTER
            {
                progress.blocker = format!("the remaining replicas cannot be verified, because {last_reason}");
            }
        }
        all.push(progress);
    }
    all
}

/// Returns the partitions that a move is taking away from this shard.
fn leaving_partitions(state: &ShardState) -> Vec<PartitionId> {
    let image = state.topics.image();
    let mut ids = Vec::new();
    for (id, _) in image.begun_moves() {
        let is_stored_here = image.locate(id).is_some_and(|(.., partition)| state.topics.stores(partition));
        if is_stored_here && image.leaving(id).any(|node| node == state.node) {
            ids.push(id);
        }
    }
    ids
}

/// Starts a verification for each new move, and extends the others to the records that have arrived since. Returns the
/// partitions whose verification is not complete.
fn update_verifications(state: &ShardState) -> Vec<PartitionId> {
    let image = state.topics.image();
    let mut known = state.topics.leaving.by_partition.borrow_mut();
    let mut unverified = Vec::new();
    for id in leaving_partitions(state) {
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
    let Some(before) = state.topics.leaving.by_partition.borrow().get(&id).map(|known| known.verification.clone())
    else {
        return false;
    };
    let mut verification = before.clone();
    let outcome = if Mutation::MoveWithoutVerification.is_active() {
        Ok(true)
    } else {
        remaining::advance(state, &mut verification).await
    };

    // The move may have ended or changed in the meantime.
    let mut known = state.topics.leaving.by_partition.borrow_mut();
    let Some(leaving) = known.get_mut(&id) else { return false };
    if leaving.verification != before {
        return false;
    }

    let now = state.shard.now();
    leaving.verification = verification;
    match &outcome {
        Ok(true) => {
            // Checking the newest records does not renew the result for the older ones.
            leaving.verified_at.get_or_insert(now);
            leaving.is_ready = true;
        }
        // While producers write, the newest records are always still on their way. The cutover checks those (rule V3).
        Err(StopReason::Behind(_)) => {}
        // One cut link must not stop a drain. This shard sets its copy aside, and verifies once the link is back.
        Err(StopReason::Unreachable(node)) => {
            leaving.verified_at = None;
            leaving.is_ready = state.topics.leaders().relayed.contains(node);
        }
        Ok(false) | Err(_) => {
            leaving.verified_at = None;
            leaving.is_ready = false;
        }
    }

    leaving.failure = match &outcome {
        // A new replica is behind for as long as it is copying, and the driver already knows about others that lag.
        Ok(_) | Err(StopReason::Behind(_)) => None,
        Err(reason) => {
            let since = leaving.failure.as_ref().map_or(now, |failure| failure.since);
            Some(VerificationFailure { since, last_reason: reason.to_string() })
        }
    };
    outcome == Ok(false)
}

//! Begins a round whenever the newest backup is older than `backup.interval.ms`, while this node leads the metadata.
//! Lives on shard 0 of every node with a bucket.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::ClusterKey;
use ouzel_protocol::peer::BackupStatus;
use ouzel_remote::{Bucket, BucketError, list_backups};
use ouzel_runtime::Instant;

use super::{pinning, round};
use crate::shard::state::ShardState;

/// Longest time between two looks at the schedule.
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(1);
/// Longest rest after a round. Compaction catches up meanwhile, and a failed round is repeated afterwards.
const REST_MAX: Duration = Duration::from_secs(30);

/// Makes backups until the broker stops.
pub(crate) async fn make_backups(state: Rc<ShardState>) {
    let bucket = state.bucket.clone().expect("the task runs only with a bucket");
    let backups = &state.backups;
    // The end of the last round, and the start of the last one that has succeeded. The interval may change after both.
    let mut ended_at = None;
    let mut made_at = None;
    loop {
        let interval_ms = state.topics.setting(ClusterKey::BackupIntervalMs);
        let interval = Duration::from_millis(interval_ms);
        let rest = if interval_ms == 0 { REST_MAX } else { (interval / 4).min(REST_MAX) };
        // The bucket logs its own failures.
        if !backups.is_listed.get() {
            backups.is_listed.set(note_newest(&state, &*bucket).await.is_ok());
        }

        let begun = state.shard.now();
        let is_old = |newest_ms: i64| state.shard.wall_ms().abs_diff(newest_ms) >= interval_ms;
        let has_passed = |time: Duration, since: Option<Instant>| since.is_none_or(|since| begun >= since + time);
        let has_rested = has_passed(rest, ended_at) && has_passed(interval, made_at);
        let is_due = interval_ms > 0 && has_rested && backups.status().newest_ms.is_none_or(is_old);
        let is_able = backups.is_listed.get() && bucket.may_write() && backups.turn.available() > 0;
        if state.rpc().metadata_leader() != Some(state.node) {
            backups.plans.take();
        } else if is_due && is_able {
            if Box::pin(round::run(&state, round::Trigger::Schedule)).await.is_ok() {
                made_at = Some(begun);
            }
            ended_at = Some(state.shard.now());
        }
        if state.stops_within(rest.min(LOOK_PAUSE_MAX)).await {
            return;
        }
    }
}

/// Expires pins until the broker stops.
pub(crate) async fn expire_pins(state: Rc<ShardState>) {
    while !state.stops_within(pinning::PIN_TIME_MAX / 4).await {
        // A shard that has gone has no pins.
        let _ = pinning::expire(&state).await;
    }
}

/// Finds the newest backup from before the start of this node.
async fn note_newest(state: &ShardState, bucket: &dyn Bucket) -> Result<(), BucketError> {
    if let Some(newest) = list_backups(bucket, Some(state.cluster_id())).await?.pop() {
        // A sweep reports a damaged backup.
        let overtaken_count = newest.header(bucket).await?.map_or(0, |header| header.overtaken_count);
        state.backups.hear(BackupStatus { newest_ms: Some(newest.time_ms), ..state.backups.status() }, overtaken_count);
    }
    Ok(())
}

//! Starts a round whenever the newest backup is older than `backup.interval.ms`. The task runs on shard 0 of every node
//! with a bucket, but only the metadata leader starts rounds.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::ClusterKey;
use ouzel_remote::{Bucket, BucketError, describe_backups, list_backups};
use ouzel_runtime::Instant;

use super::round::{Rounds, Trigger};
use super::status::KnownStatus;
use crate::peers::calls::{BackupStatus, MadeBackup};
use crate::shard::bucket::ShardBucket;
use crate::shard::state::ShardState;

/// The longest time between two checks of the schedule.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The longest rest between two rounds.
const REST_MAX: Duration = Duration::from_secs(30);

/// The times that decide when the next round is due. These are past events rather than a deadline, because an operator
/// can change the interval at any time.
#[derive(Debug, Default)]
struct Schedule {
    /// The setting `backup.interval.ms`. Zero switches scheduled backups off.
    interval: Duration,
    /// When the last round ended, whether or not it succeeded.
    last_ended_at: Option<Instant>,
    /// When the last successful round started.
    last_success_at: Option<Instant>,
}

/// Makes backups until the broker stops.
pub(super) async fn run(state: Rc<ShardState>, bucket: Rc<ShardBucket>, rounds: Rc<Rounds>, status: Rc<KnownStatus>) {
    let mut schedule = Schedule::default();
    let mut is_listed = false;
    loop {
        schedule.interval = Duration::from_millis(state.topics.setting(ClusterKey::BackupIntervalMs));
        if !is_listed {
            // The bucket logs its own failures.
            is_listed = load_newest(&state, &*bucket, &status).await.is_ok();
        }

        let now = state.shard.now();
        let newest_backup_age = status
            .get()
            .newest
            .map(|newest| Duration::from_millis(state.shard.wall_ms().abs_diff(newest.label.time_ms)));
        let can_start = is_listed && bucket.may_write() && rounds.is_idle();
        if state.rpc().metadata_leader() != Some(state.node) {
            rounds.forget_plans();
        } else if can_start && schedule.is_due(now, newest_backup_age) {
            if Box::pin(rounds.run(Trigger::Schedule)).await.is_ok() {
                schedule.last_success_at = Some(now);
            }
            schedule.last_ended_at = Some(state.shard.now());
        }

        if state.stops_within(schedule.rest().min(POLL_INTERVAL_MAX)).await {
            return;
        }
    }
}

/// Looks in the bucket for the newest backup from before this node started.
async fn load_newest(state: &ShardState, bucket: &dyn Bucket, status: &KnownStatus) -> Result<(), BucketError> {
    let Some(listed) = list_backups(bucket, Some(state.cluster_id())).await?.pop() else { return Ok(()) };
    // If the backup is damaged, the next sweep reports it.
    let header = describe_backups(bucket, &[listed]).await?.pop().and_then(|described| described.header.ok());
    let found =
        MadeBackup { label: listed.label, omissions: header.map(|header| header.omissions).unwrap_or_default() };

    // The metadata leader may have announced a newer one meanwhile.
    let known = status.get();
    status.set(BackupStatus { newest: known.newest.or(Some(found)), ..known });
    Ok(())
}

impl Schedule {
    fn is_due(&self, now: Instant, newest_backup_age: Option<Duration>) -> bool {
        if self.interval.is_zero() {
            return false;
        }

        // Let compaction catch up between rounds, even after a failed one.
        if self.last_ended_at.is_some_and(|at| now < at + self.rest()) {
            return false;
        }

        // A backup's age comes from the wall clock, so a wrong clock could make every backup look old.
        if self.last_success_at.is_some_and(|at| now < at + self.interval) {
            return false;
        }

        newest_backup_age.is_none_or(|age| age >= self.interval)
    }

    /// Returns the shortest time between the end of one round and the start of the next.
    fn rest(&self) -> Duration {
        if self.interval.is_zero() { REST_MAX } else { (self.interval / 4).min(REST_MAX) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_due_once_the_newest_backup_is_old_and_the_node_has_rested() {
        let start = Instant::from_nanos(0);
        let now_s = 10_000;
        // All numbers are seconds. The three optional ones count back from now.
        for (case, interval, ended, succeeded, backup_age, expected) in [
            ("the schedule is off", 0, None, None, None, false),
            ("there is no backup yet", 60, None, None, None, true),
            ("the backup is recent", 60, None, None, Some(59), false),
            ("the backup is one interval old", 60, None, None, Some(60), true),
            ("a round has just failed", 60, Some(14), None, Some(600), false),
            ("the rest is a quarter of the interval", 60, Some(15), None, Some(600), true),
            ("a long interval needs a rest too", 3_600, Some(29), None, None, false),
            ("the rest is at most 30 seconds", 3_600, Some(30), None, None, true),
            ("a slow round is followed by a rest", 60, Some(1), Some(600), Some(600), false),
            ("a wrong clock makes a recent backup look old", 60, Some(50), Some(59), Some(600), false),
            ("the interval counts from the start of a round", 60, Some(50), Some(60), Some(60), true),
            ("an operator has made a backup since", 60, Some(50), Some(60), Some(5), false),
        ] {
            let schedule = Schedule {
                interval: Duration::from_secs(interval),
                last_ended_at: ended.map(|ago: u64| start + Duration::from_secs(now_s - ago)),
                last_success_at: succeeded.map(|ago: u64| start + Duration::from_secs(now_s - ago)),
            };
            let is_due = schedule.is_due(start + Duration::from_secs(now_s), backup_age.map(Duration::from_secs));
            assert_eq!(is_due, expected, "{case}");
        }
    }
}

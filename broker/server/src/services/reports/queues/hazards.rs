//! Finds settings of a share group that do not go well with one of its topics.

use ouzel_broker_core::{GroupRules, Topic};
use ouzel_protocol::native::Finding;

/// How far ahead a producer's clock may be without causing a warning.
const CLOCK_LEAD_MS_MAX: i64 = 60_000;

/// A reason for a warning. The most harmful one is first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hazard {
    DelayBeyondRetention,
    FutureTimestamp,
    OwnDeadLetters,
}

impl Hazard {
    /// Checks one partition of a group. `newest_ms` is its newest timestamp, if it has unfinished jobs.
    pub(super) fn find(group: &GroupRules, topic: &Topic, newest_ms: Option<i64>, now_ms: i64) -> Option<Self> {
        let delay_ms = u64::from(group.share.delay_ms);
        let rules = topic.config.rules();
        if delay_ms > 0 && rules.is_deleting && rules.retention_ms.is_some_and(|ms| ms <= delay_ms) {
            Some(Self::DelayBeyondRetention)
        } else if delay_ms > 0 && newest_ms.is_some_and(|ms| ms > now_ms + CLOCK_LEAD_MS_MAX) {
            Some(Self::FutureTimestamp)
        } else {
            (*group.dead_letters.as_ref()?.topic == *topic.name).then_some(Self::OwnDeadLetters)
        }
    }

    pub(super) fn finding(self, group_id: &str) -> Finding {
        let (what, advice) = match self {
            Self::DelayBeyondRetention => (
                "delays jobs for at least their topic's retention time",
                "retention can delete them before they are delivered; raise retention.ms, or lower \
                 ouzel.share.delay.ms",
            ),
            Self::FutureTimestamp => (
                "has a delivery delay and a job with a timestamp in the future",
                "all later jobs are blocked until then; fix the producer's clock, or set \
                 message.timestamp.type=LogAppendTime on the topic",
            ),
            Self::OwnDeadLetters => (
                "reads its own dead letters",
                "a failing job will loop forever; read them with another group, and see `ouzel group delete-offsets`",
            ),
        };
        Finding { what: format!("group {} {what}", group_id.escape_debug()), advice: advice.to_owned() }
    }
}

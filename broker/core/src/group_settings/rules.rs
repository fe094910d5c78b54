//! The rules that follow from the settings of a group, as coordinators and leaders need them. Plain values.

use std::sync::Arc;

use ouzel_protocol::IsolationLevel;

use super::{GroupSetting, GroupSettings, ShareStart, Values};
use crate::cluster_settings::ClusterKey;

/// The rules of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRules {
    /// The heartbeats of a KIP-848 group.
    pub consumer: Heartbeats,
    /// The heartbeats of a share group.
    pub share_heartbeats: Heartbeats,
    /// The deliveries of a share group.
    pub share: ShareRules,
    /// `None` if a share group writes no dead letters.
    pub dead_letters: Option<DeadLetterRules>,
}

/// The times of a group's heartbeats. `None` stands for the cluster's default for that kind of group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heartbeats {
    /// Time without a heartbeat after which a member expires, in ms.
    pub session_timeout_ms: Option<u32>,
    /// Longest time between two heartbeats, in ms.
    pub interval_ms: Option<u32>,
}

/// The rules for the deliveries of a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareRules {
    /// The first record in a topic that is new to the group.
    pub start: ShareStart,
    /// Time for which an acquired record is locked, in ms.
    pub lock_duration_ms: u32,
    /// Largest number of deliveries of one record.
    pub delivery_count_max: u16,
    /// Largest number of unfinished records in one partition (rule S8).
    pub lock_count_max: u32,
    /// The records of transactions that the group gets.
    pub isolation: IsolationLevel,
    /// Whether a member may renew its locks.
    pub allows_renewal: bool,
    /// Wait after the first failed delivery, in ms; 0 for no back-off.
    pub backoff_ms: u32,
    /// Longest wait after a failed delivery, in ms. It is never below `backoff_ms`.
    pub backoff_ms_max: u32,
    /// Age below which a batch is not delivered, in ms.
    pub delay_ms: u32,
    /// Whether a record waits for all earlier records of its key.
    pub is_ordered_by_key: bool,
}

/// The rules for the dead letters of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterRules {
    /// The name of their topic, which may not exist.
    pub topic: Arc<str>,
    /// Whether a dead letter has the key, the value and the headers of its record.
    pub copies_record: bool,
}

impl GroupRules {
    /// Derives the rules from a group's own values. `cluster` looks up the cluster-wide defaults.
    pub(super) fn of(values: &Values, cluster: impl Fn(ClusterKey) -> u64) -> Self {
        let text = |setting| values.effective(&setting).text;
        let number = |setting: GroupSetting| match setting.cluster_key {
            Some(key) if !values.0.contains_key(setting.name) => cluster(key) as u32,
            _ => values.effective(&setting).number as u32,
        };
        let own_number = |setting: GroupSetting| values.0.get(setting.name).map(|value| value.number as u32);
        let heartbeats = |session, interval| Heartbeats {
            session_timeout_ms: own_number(session),
            interval_ms: own_number(interval),
        };

        let share = ShareRules {
            start: ShareStart::parse(&text(GroupSetting::START)).expect("a stored value is legal"),
            lock_duration_ms: number(GroupSetting::LOCK_DURATION),
            delivery_count_max: number(GroupSetting::DELIVERY_COUNT) as u16,
            lock_count_max: number(GroupSetting::LOCK_COUNT),
            isolation: text(GroupSetting::ISOLATION).parse().expect("a stored value is legal"),
            allows_renewal: number(GroupSetting::RENEWAL) == 1,
            backoff_ms: number(GroupSetting::BACKOFF),
            backoff_ms_max: number(GroupSetting::BACKOFF_MAX).max(number(GroupSetting::BACKOFF)),
            delay_ms: number(GroupSetting::DELAY),
            is_ordered_by_key: text(GroupSetting::ORDER) == "key",
        };
        let topic = text(GroupSetting::DEAD_LETTER_TOPIC);
        let copies_record = number(GroupSetting::DEAD_LETTER_COPY) == 1;
        Self {
            consumer: heartbeats(GroupSetting::CONSUMER_SESSION, GroupSetting::CONSUMER_HEARTBEAT),
            share_heartbeats: heartbeats(GroupSetting::SHARE_SESSION, GroupSetting::SHARE_HEARTBEAT),
            share,
            dead_letters: (!topic.is_empty()).then(|| DeadLetterRules { topic: topic.into(), copies_record }),
        }
    }
}

impl Default for GroupRules {
    fn default() -> Self {
        GroupSettings::unset().rules.clone()
    }
}

impl Default for ShareRules {
    fn default() -> Self {
        GroupSettings::unset().rules.share
    }
}

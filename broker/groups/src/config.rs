//! The settings of groups and their defaults. Except for the largest number of members, the defaults are Kafka's. Plain
//! values, any core.

use super::consumer::ConsumerGroupConfig;
use super::limits::{
    INITIAL_REBALANCE_DELAY_MS_DEFAULT, MEMBER_COUNT_DEFAULT, OFFSETS_RETENTION_CHECK_INTERVAL_MS_DEFAULT,
    OFFSETS_RETENTION_MS_DEFAULT, SESSION_TIMEOUT_MS_MAX, SESSION_TIMEOUT_MS_MIN,
};

/// The settings of all groups of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// Shortest session timeout that a member may ask for, in ms.
    pub session_timeout_ms_min: u32,
    /// Longest session timeout that a member may ask for, in ms.
    pub session_timeout_ms_max: u32,
    /// Time for which the first member of an empty group waits for others, in ms. Consumers that start together then
    /// cause one rebalance instead of one for each of them. A lone consumer pays for this with the delay, once. The
    /// default is Kafka's, because clients and their tests are tuned to it. Set 0 if consumers start one at a time.
    pub initial_rebalance_delay_ms: u32,
    /// Largest number of members in one classic group.
    pub member_count_max: usize,
    /// Time for which offsets are kept after their last use, in ms.
    pub offsets_retention_ms: u64,
    /// Interval between two searches for expired offsets, in ms.
    pub offsets_retention_check_interval_ms: u32,
    /// Settings of KIP-848 groups.
    pub consumer: ConsumerGroupConfig,
    /// Settings of share groups, whose membership works like that of KIP-848 groups. `migration` does not apply.
    pub share: ConsumerGroupConfig,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms_min: SESSION_TIMEOUT_MS_MIN,
            session_timeout_ms_max: SESSION_TIMEOUT_MS_MAX,
            initial_rebalance_delay_ms: INITIAL_REBALANCE_DELAY_MS_DEFAULT,
            member_count_max: MEMBER_COUNT_DEFAULT,
            offsets_retention_ms: OFFSETS_RETENTION_MS_DEFAULT,
            offsets_retention_check_interval_ms: OFFSETS_RETENTION_CHECK_INTERVAL_MS_DEFAULT,
            consumer: ConsumerGroupConfig::default(),
            share: ConsumerGroupConfig::default(),
        }
    }
}

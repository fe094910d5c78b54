//! The settings of KIP-848 groups and their defaults. Except for the largest number of members, the defaults are
//! Kafka's. Plain values, any core.

use ouzel_broker_core::Heartbeats;

use crate::limits::{
    CONSUMER_HEARTBEAT_INTERVAL_MS_DEFAULT, CONSUMER_SESSION_TIMEOUT_MS_DEFAULT, MEMBER_COUNT_DEFAULT,
};

/// The settings of all KIP-848 groups of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// Time without a heartbeat after which a member expires, in ms.
    pub session_timeout_ms: u32,
    /// Longest heartbeat interval of members, in ms. It is shorter while there are few members.
    pub heartbeat_interval_ms: u32,
    /// Largest number of members in one group.
    pub member_count_max: usize,
    /// Directions in which a group with members may change its kind.
    pub migration: Migration,
}

/// The directions in which a group with members may change its kind (Kafka's `group.consumer.migration.policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Migration {
    /// From classic to KIP-848 and back.
    #[default]
    Bidirectional,
    /// Only from classic to KIP-848.
    Upgrade,
    /// Only from KIP-848 to classic.
    Downgrade,
    /// In no direction.
    Disabled,
}

impl Migration {
    /// Returns whether a classic group with members may become a KIP-848 group.
    #[must_use]
    pub const fn upgrades(self) -> bool {
        matches!(self, Migration::Bidirectional | Migration::Upgrade)
    }

    /// Returns whether a KIP-848 group with members may become a classic group.
    #[must_use]
    pub const fn downgrades(self) -> bool {
        matches!(self, Migration::Bidirectional | Migration::Downgrade)
    }
}

impl ConsumerGroupConfig {
    /// Returns the settings for a group that may have times of its own.
    #[must_use]
    pub fn with(self, own: Heartbeats) -> Self {
        let session_timeout_ms = own.session_timeout_ms.unwrap_or(self.session_timeout_ms);
        let interval_ms = own.interval_ms.unwrap_or(self.heartbeat_interval_ms);
        // One time of the cluster may have changed since the group has set the other.
        let heartbeat_interval_ms = if interval_ms < session_timeout_ms { interval_ms } else { session_timeout_ms / 3 };
        Self { session_timeout_ms, heartbeat_interval_ms, ..self }
    }
}

impl Default for ConsumerGroupConfig {
    fn default() -> Self {
        Self {
            session_timeout_ms: CONSUMER_SESSION_TIMEOUT_MS_DEFAULT,
            heartbeat_interval_ms: CONSUMER_HEARTBEAT_INTERVAL_MS_DEFAULT,
            member_count_max: MEMBER_COUNT_DEFAULT,
            migration: Migration::default(),
        }
    }
}

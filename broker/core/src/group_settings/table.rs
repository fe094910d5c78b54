//! The table of the group settings that have an effect. Kafka's other group keys are only stored, and are listed in
//! `kafka_keys`. A new setting takes one row here, its rule in `rules.rs`, and a feature level in
//! `metadata/setting_levels.rs`.

use ouzel_protocol::check_topic_name;
use ouzel_protocol::share::LOCK_COUNT_MAX;

use super::ShareStart;
use crate::cluster_settings::ClusterKey;
use crate::topic_config::{ConfigKind, Domain};

/// One setting of groups.
#[derive(Debug)]
pub struct GroupSetting {
    /// Name of the setting.
    pub name: &'static str,
    /// The built-in default.
    pub default: &'static str,
    /// The setting of the cluster that replaces the built-in default.
    pub cluster_key: Option<ClusterKey>,
    /// Its effect, in a sentence.
    pub about: &'static str,
    pub(crate) domain: Domain,
}

impl GroupSetting {
    /// Returns the setting with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        Self::ALL.iter().find(|setting| setting.name == name)
    }

    /// Returns the type of its values.
    pub fn kind(&self) -> ConfigKind {
        self.domain.kind()
    }

    /// Describes the legal values.
    pub fn expected(&self) -> String {
        self.domain.expected()
    }

    /// Returns a value as it is stored; `None` if it is not legal.
    pub fn normalized(&self, text: &str) -> Option<String> {
        self.domain.parse(text).map(|value| value.text)
    }

    const fn new(name: &'static str, default: &'static str, domain: Domain, about: &'static str) -> Self {
        Self { name, default, cluster_key: None, about, domain }
    }
}

macro_rules! settings {
    ($($id:ident = $name:literal, $default:literal, $domain:expr, $about:literal $(, $key:ident: $value:expr)?;)*) => {
        impl GroupSetting {
            $(
                #[doc = $about]
                pub const $id: Self = Self { $($key: Some($value),)? ..Self::new($name, $default, $domain, $about) };
            )*

            /// All settings, ordered by name.
            pub const ALL: &'static [Self] = &[$(Self::$id),*];
        }
    };
}

const HOUR_MS: i64 = 3_600_000;
const SESSIONS: Domain = Domain::Time(1_000, HOUR_MS / 2);
const INTERVALS: Domain = Domain::Time(10, HOUR_MS / 2);
const WAITS: Domain = Domain::Time(0, 7 * 24 * HOUR_MS);
const STARTS: Domain =
    Domain::Checked("latest, earliest, or a duration like by_duration:PT1H", |text| ShareStart::parse(text).is_some());
const DEAD_LETTER_TOPICS: Domain = Domain::Checked("an empty value, or a topic name that begins with `dlq.`", |name| {
    name.is_empty() || (name.starts_with("dlq.") && check_topic_name(name).is_ok())
});

settings! {
    CONSUMER_HEARTBEAT = "consumer.heartbeat.interval.ms", "5000", INTERVALS,
        "Maximum time between heartbeats for members with group.protocol=consumer, in milliseconds.",
        cluster_key: ClusterKey::ConsumerHeartbeatMs;
    CONSUMER_SESSION = "consumer.session.timeout.ms", "45000", SESSIONS,
        "How long a member with group.protocol=consumer can go without a heartbeat, in milliseconds.",
        cluster_key: ClusterKey::ConsumerSessionMs;
    DEAD_LETTER_COPY = "errors.deadletterqueue.copy.record.enable", "false", Domain::Switch,
        "Whether a dead letter includes the key, value and headers of the original record.";
    DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name", "", DEAD_LETTER_TOPICS,
        "The dead-letter topic for records that are rejected or reach the delivery limit.";
    DELAY = "ouzel.share.delay.ms", "0", WAITS,
        "How old a record must be before it is first delivered, in milliseconds.";
    ORDER = "ouzel.share.order", "none", Domain::Word(&["none", "key"]),
        "If set to key, a record is delivered only after all earlier records with the same key are finished.";
    BACKOFF_MAX = "ouzel.share.retry.backoff.max.ms", "900000", WAITS,
        "The limit at which the retry backoff stops doubling, in milliseconds.";
    BACKOFF = "ouzel.share.retry.backoff.ms", "0", WAITS,
        "Backoff after a record's first failed delivery, in milliseconds. It doubles with each further failure.";
    START = "share.auto.offset.reset", "latest", STARTS,
        "Where a share group starts in a topic that it has not read before.";
    DELIVERY_COUNT = "share.delivery.count.limit", "5", Domain::Number(2, 100),
        "Maximum number of delivery attempts per record.",
        cluster_key: ClusterKey::ShareDeliveryCountMax;
    SHARE_HEARTBEAT = "share.heartbeat.interval.ms", "5000", INTERVALS,
        "Maximum time between heartbeats for share group members, in milliseconds.",
        cluster_key: ClusterKey::ShareHeartbeatMs;
    ISOLATION = "share.isolation.level", "read_uncommitted", Domain::Word(&["read_uncommitted", "read_committed"]),
        "Whether a share group also receives records from open and aborted transactions.";
    LOCK_COUNT = "share.partition.max.record.locks", "2000", Domain::Number(100, LOCK_COUNT_MAX as i64),
        "Maximum number of records per partition that workers hold at one time.",
        cluster_key: ClusterKey::ShareLockCountMax;
    LOCK_DURATION = "share.record.lock.duration.ms", "30000", Domain::Time(1_000, 12 * HOUR_MS),
        "How long a member has to acknowledge a record or renew its lock, in milliseconds.",
        cluster_key: ClusterKey::ShareLockDurationMs;
    RENEWAL = "share.renew.acknowledge.enable", "true", Domain::Switch,
        "Whether a member may renew its locks.";
    SHARE_SESSION = "share.session.timeout.ms", "45000", SESSIONS,
        "How long a share group member can go without a heartbeat before it expires, in milliseconds.",
        cluster_key: ClusterKey::ShareSessionMs;
}

//! The table of cluster settings. The configuration file, `ouzel config`, DescribeConfigs and the metadata all read it,
//! so a new setting only needs a [`ClusterKey`], a row here, the code for its effect, and a feature level in
//! `metadata/setting_levels.rs`.

use std::ops::RangeInclusive;

use ouzel_protocol::share::LOCK_COUNT_MAX;

use super::ClusterKey::{self, *};
use crate::limits::{TOPIC_PARTITION_COUNT_DEFAULT, TOPIC_PARTITION_COUNT_MAX};
use crate::topic_config::Domain;

/// The declaration of one cluster setting.
#[derive(Debug)]
pub struct ClusterSetting {
    /// The key with which code reads the value.
    pub key: ClusterKey,
    /// The name in configuration files and in Kafka's requests.
    pub name: &'static str,
    /// The unit of a number, such as `ms`. It is empty for a switch.
    pub unit: &'static str,
    /// The effect of the setting, without a full stop.
    pub explain: &'static str,
    /// The reason for the default, without a full stop.
    pub why: &'static str,
    pub(super) default: u64,
    pub(crate) domain: Domain,
    pub(super) needs_bucket: bool,
}

impl ClusterSetting {
    /// All settings, in the order in which `ouzel config` lists them.
    pub const ALL: &[Self] = SETTINGS;

    /// Returns the legal values of a number, or `None` for a switch.
    pub fn range(&self) -> Option<RangeInclusive<u64>> {
        let (Domain::Number(least, most) | Domain::Time(least, most) | Domain::Bytes(least, most)) = self.domain else {
            return None;
        };
        Some(least as u64..=most as u64)
    }

    const fn new(key: ClusterKey, name: &'static str, default: u64, domain: Domain) -> Self {
        let unit = match domain {
            Domain::Time(..) => "ms",
            Domain::Bytes(..) => "bytes",
            _ => "",
        };
        Self { key, name, unit, explain: "", why: "", default, domain, needs_bucket: false }
    }

    const fn unit(self, unit: &'static str) -> Self {
        Self { unit, ..self }
    }

    const fn needs_bucket(self) -> Self {
        Self { needs_bucket: true, ..self }
    }

    const fn explain(self, explain: &'static str) -> Self {
        Self { explain, ..self }
    }

    const fn why(self, why: &'static str) -> Self {
        Self { why, ..self }
    }
}

const INT_MAX: i64 = i32::MAX as i64;
const HALF_AN_HOUR_MS: i64 = 30 * 60 * 1_000;
const TEN_YEARS_MS: i64 = 3_650 * 86_400_000;

const SETTINGS: &[ClusterSetting] = &[
    ClusterSetting::new(AutoCreate, "auto.create.topics.enable", 1, Domain::Switch)
        .explain("Whether to create a missing topic when a Kafka client requests it; does not apply to native clients")
        .why("Kafka's default: many programs rely on it"),
    ClusterSetting::new(DeleteTopics, "delete.topic.enable", 1, Domain::Switch)
        .explain("Whether topics can be deleted; false in a node's own configuration overrides the cluster's value")
        .why("Kafka's default; use ACLs to let only some users delete topics"),
    ClusterSetting::new(
        Partitions,
        "num.partitions",
        TOPIC_PARTITION_COUNT_DEFAULT as u64,
        Domain::Number(1, TOPIC_PARTITION_COUNT_MAX as i64),
    )
    .unit("partitions")
    .explain("Default number of partitions for a new topic")
    .why("Kafka's default; one partition keeps all records in order, and more can be added"),
    ClusterSetting::new(ReplicationFactor, "default.replication.factor", 0, Domain::Number(1, 5))
        .unit("replicas")
        .explain("Default replication factor for a new topic; in a cluster, topic creation waits for enough nodes")
        .why("auto is 3 if the cluster or its `join` list has at least three nodes, and 1 otherwise"),
    ClusterSetting::new(Balance, "balance.enable", 1, Domain::Switch)
        .explain(
            "Whether to reassign partitions automatically when the nodes are unbalanced; draining a node and adding \
             replicas work either way",
        )
        .why("a new node should take its share of the load automatically"),
    ClusterSetting::new(BalanceRate, "balance.bytes.per.second", 100 << 20, Domain::Bytes(1_024, i64::MAX))
        .explain("Maximum rate at which balancing copies data to one node, in bytes per second")
        .why("balancing is never urgent, so it leaves most of the disk and network bandwidth to clients"),
    ClusterSetting::new(BalanceWindowMs, "balance.window.ms", 300_000, Domain::Time(1_000, INT_MAX))
        .explain("How long traffic must be uneven across nodes or cores before partitions are moved")
        .why("five minutes is long enough to ignore most bursts, or a consumer catching up after a restart"),
    ClusterSetting::new(RetentionCheckMs, "log.retention.check.interval.ms", 300_000, Domain::Time(1, INT_MAX))
        .explain(
            "Maximum interval between retention checks; also how long newly written records with old timestamps are \
             kept",
        )
        .why("Kafka's default, five minutes; with up to 10,000 partitions, retention runs every second"),
    ClusterSetting::new(RebalanceDelayMs, "group.initial.rebalance.delay.ms", 3_000, Domain::Time(0, HALF_AN_HOUR_MS))
        .explain(
            "How long an empty group waits for more members before its first rebalance; use 0 for single consumers",
        )
        .why("Kafka's default: consumers that start together cause one rebalance instead of one each"),
    ClusterSetting::new(SessionMsMin, "group.min.session.timeout.ms", 6_000, Domain::Time(0, INT_MAX))
        .explain("Minimum session timeout that a member of a classic group can request")
        .why("Kafka's default: a shorter pause does not indicate that a consumer died"),
    ClusterSetting::new(SessionMsMax, "group.max.session.timeout.ms", 1_800_000, Domain::Time(1, INT_MAX))
        .explain(
            "Maximum session timeout that a member of a classic group can request; cannot be less than the minimum",
        )
        .why("Kafka's default, half an hour: a dead consumer's partitions can go unread for that long"),
    ClusterSetting::new(GroupSizeMax, "group.max.size", 1_000, Domain::Number(1, 10_000))
        .unit("members")
        .explain("Maximum number of members in one consumer group")
        .why(
            "more than a typical topic can keep busy; Kafka has no limit, so a client that joins in a loop fills its \
             memory",
        ),
    ClusterSetting::new(
        ConsumerSessionMs,
        "group.consumer.session.timeout.ms",
        45_000,
        Domain::Time(1, HALF_AN_HOUR_MS),
    )
    .explain("Time without a heartbeat after which a member of a consumer-protocol group expires")
    .why("Kafka's default: nine missed heartbeats, which is longer than a GC pause or a restart"),
    ClusterSetting::new(
        ConsumerHeartbeatMs,
        "group.consumer.heartbeat.interval.ms",
        5_000,
        Domain::Time(1, HALF_AN_HOUR_MS),
    )
    .explain(
        "Maximum heartbeat interval in a consumer-protocol group (one second is used while there are few members); \
             must be less than the session timeout",
    )
    .why("Kafka's default: however many members there are, each learns of its new partitions within five seconds"),
    ClusterSetting::new(
        ShareLockDurationMs,
        "group.share.record.lock.duration.ms",
        30_000,
        Domain::Time(1_000, 24 * HALF_AN_HOUR_MS),
    )
    .explain("Default time that a member of a share group has to acknowledge a record or renew its lock")
    .why("Kafka's default: enough for most jobs, and the jobs of a stuck worker are soon delivered again"),
    ClusterSetting::new(ShareDeliveryCountMax, "group.share.delivery.count.limit", 5, Domain::Number(2, 100))
        .unit("deliveries")
        .explain("Default number of delivery attempts after which a share group gives up on a record")
        .why("Kafka's default: a job survives a few transient failures, but a broken one is not retried forever"),
    ClusterSetting::new(
        ShareLockCountMax,
        "group.share.partition.max.record.locks",
        2_000,
        Domain::Number(100, LOCK_COUNT_MAX as i64),
    )
    .unit("records")
    .explain("Default limit on the records per partition that the members of a share group hold at one time")
    .why("Kafka's default: four workers can each fetch 500 records from the same partition"),
    ClusterSetting::new(ShareSessionMs, "group.share.session.timeout.ms", 45_000, Domain::Time(1_000, HALF_AN_HOUR_MS))
        .explain("Default time without a heartbeat after which a member of a share group expires")
        .why("Kafka's default: nine missed heartbeats, which is longer than a GC pause or a restart"),
    ClusterSetting::new(
        ShareHeartbeatMs,
        "group.share.heartbeat.interval.ms",
        5_000,
        Domain::Time(10, HALF_AN_HOUR_MS),
    )
    .explain("Default maximum heartbeat interval in a share group; must be less than the session timeout")
    .why("Kafka's default: however many members there are, each learns of new partitions within five seconds"),
    ClusterSetting::new(ShareGroupSizeMax, "group.share.max.size", 1_000, Domain::Number(1, 10_000))
        .unit("members")
        .explain("Maximum number of members in one share group")
        .why("the same as for consumer groups; an autoscaled pool of workers can outgrow Kafka's default of 200"),
    ClusterSetting::new(OffsetsRetentionMinutes, "offsets.retention.minutes", 10_080, Domain::Number(1, INT_MAX))
        .unit("minutes")
        .explain("How long committed offsets are kept after the last member leaves the group")
        .why("Kafka's default, seven days: a consumer that was stopped over a weekend resumes where it stopped"),
    ClusterSetting::new(TransactionTimeoutMsMax, "transaction.max.timeout.ms", 900_000, Domain::Time(1, INT_MAX))
        .explain(
            "Maximum transaction timeout that a producer can request; an open transaction blocks read_committed \
             consumers",
        )
        .why("Kafka's default, 15 minutes; Flink asks for one hour unless its job sets transaction.timeout.ms"),
    ClusterSetting::new(
        TransactionalIdExpirationMs,
        "transactional.id.expiration.ms",
        604_800_000,
        Domain::Time(1, INT_MAX),
    )
    .explain("How long an idle transactional id is kept; after that, its producer must initialize again")
    .why("Kafka's default, seven days: a job that was stopped over a weekend can still retry its last commit"),
    ClusterSetting::new(BackupIntervalMs, "backup.interval.ms", 300_000, Domain::Time(0, INT_MAX))
        .needs_bucket()
        .explain("Interval between backups to the bucket; 0 means on demand only")
        .why("a restore loses about five minutes at most, and a quiet cluster makes few requests"),
    ClusterSetting::new(BackupRetentionMs, "backup.retention.ms", 86_400_000, Domain::Time(1, TEN_YEARS_MS))
        .needs_bucket()
        .explain("How long a backup and its records are kept; lowering it only affects later backups")
        .why("a day is long enough to notice a mistake, without keeping deleted records in the bucket for long"),
    ClusterSetting::new(ChunkBytes, "remote.storage.chunk.bytes", 4 << 20, Domain::Bytes(1_024, 16 << 20))
        .needs_bucket()
        .explain("How much new data a partition accumulates before its leader uploads a chunk")
        .why("object stores charge per request, but each chunk is held in memory while it is uploaded"),
    ClusterSetting::new(UploadIntervalMs, "remote.storage.upload.interval.ms", 10_000, Domain::Time(50, INT_MAX))
        .needs_bucket()
        .explain("How long a node waits before recording its uploaded chunks in the metadata")
        .why("updates are batched because every node has to apply each metadata change"),
    ClusterSetting::new(DeleteIntervalMs, "remote.storage.delete.interval.ms", 3_600_000, Domain::Time(100, INT_MAX))
        .needs_bucket()
        .explain("Interval between scans for objects that tiered storage and backups no longer need")
        .why("listings cost money, so a cluster with many chunks lists them in as few as one scan of 24"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_has_exactly_one_row() {
        let mut keys: Vec<_> = SETTINGS.iter().map(|setting| setting.key).collect();
        keys.sort();
        assert_eq!(keys, ClusterKey::ALL);
    }

    #[test]
    fn the_range_that_users_see_is_the_one_that_is_enforced() {
        for setting in SETTINGS {
            let Some(range) = setting.range() else { continue };
            let least = i128::from(*range.start());
            let most = i128::from(*range.end());

            let accepted =
                [least - 1, least, most, most + 1].map(|value| setting.key.parse(&value.to_string()).is_ok());
            assert_eq!(accepted, [false, true, true, false], "{}", setting.name);
        }
    }
}

//! Estimates how much of a topic is beyond its new limits. Retention deletes whole segments, so some of those records
//! may stay until their segment is rolled. We count them anyway, because that can happen at any moment.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use ouzel_broker_core::TopicRules;
use ouzel_client::{Admin, ClientError, PartitionDescription, TopicDescription};
use ouzel_protocol::units::{counted, human_bytes};
use ouzel_protocol::{Offset, OffsetSpec};

use crate::durations::exact_duration;

/// The settings that [`Cause::between`] depends on.
pub(super) const TOPIC_KEYS: [&str; 7] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "remote.log.delete.on.disable",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
];

/// Records that expire within this time count as expired, so that a retention of a few seconds is caught too.
const SOON_MS: u64 = 30_000;

/// A way in which new rules remove records that the old ones keep.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    /// Compaction may now remove records of this age.
    Compaction { age_ms: u64 },
    /// Tiered storage is switched off.
    TieringOff,
    /// A partition may only have this size.
    Size { bytes: u64 },
    /// Records of this age expire.
    Age { age_ms: u64 },
}

impl Cause {
    /// Returns the ways in which the rules `after` are stricter, from the vaguest to the most certain.
    pub(super) fn between(before: &TopicRules, after: &TopicRules) -> Vec<Self> {
        let compacted_ms = match (before.compaction, after.compaction) {
            (_, None) => None,
            (None, Some(new)) => Some(new.lag_ms_min),
            (Some(old), Some(new)) => {
                let lag_ms = lowered(Some(old.lag_ms_min), Some(new.lag_ms_min));
                lag_ms.into_iter().chain(lowered(Some(old.tombstone_ms), Some(new.tombstone_ms))).min()
            }
        };
        let drops_tier = before.tiering.is_enabled && !after.tiering.is_enabled && after.tiering.deletes_on_disable;
        let (old_bytes, old_ms) = retention(before);
        let (new_bytes, new_ms) = retention(after);

        let causes = [
            compacted_ms.map(|age_ms| Self::Compaction { age_ms }),
            drops_tier.then_some(Self::TieringOff),
            lowered(old_bytes, new_bytes).map(|bytes| Self::Size { bytes }),
            lowered(old_ms, new_ms).map(|age_ms| Self::Age { age_ms }),
        ];
        causes.into_iter().flatten().collect()
    }

    /// Returns the first offset of each partition that is safe from this cause.
    async fn first_kept(self, admin: &Admin, topic: &TopicDescription) -> Result<Vec<Offset>, ClientError> {
        let partitions = topic.partitions.iter();
        Ok(match self {
            Self::Compaction { age_ms } | Self::Age { age_ms } if age_ms <= SOON_MS => {
                partitions.map(|partition| partition.end_offset).collect()
            }
            Self::Compaction { age_ms } | Self::Age { age_ms } => first_younger(admin, topic, age_ms - SOON_MS).await?,
            Self::TieringOff => partitions.map(|partition| partition.remote_end.unwrap_or_default()).collect(),
            Self::Size { bytes } => partitions.map(|partition| first_within(partition, bytes)).collect(),
        })
    }
}

/// The records that a topic would lose. Its text is a sentence without its subject.
#[derive(Debug)]
pub(super) struct TopicLoss {
    cause: Cause,
    record_count: u64,
    total_count: u64,
    pub(super) bytes: u64,
}

impl TopicLoss {
    /// Returns the loss from the cause that affects the most records, or `None` if the topic keeps all of them.
    pub(super) async fn largest(
        admin: &Admin,
        topic: &TopicDescription,
        causes: Vec<Cause>,
    ) -> Result<Option<Self>, ClientError> {
        let mut losses = Vec::new();
        for cause in causes {
            let mut loss = Self { cause, record_count: 0, total_count: 0, bytes: 0 };
            for (partition, first_kept) in topic.partitions.iter().zip(cause.first_kept(admin, topic).await?) {
                let total_count = count_before(partition, partition.end_offset);
                let record_count = count_before(partition, first_kept);
                loss.record_count += record_count;
                loss.total_count += total_count;
                loss.bytes += scaled(size(partition), record_count, total_count);
            }
            losses.push(loss);
        }
        Ok(losses.into_iter().filter(|loss| loss.record_count > 0).max_by_key(|loss| loss.record_count))
    }
}

impl fmt::Display for TopicLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = counted(self.total_count, "record");
        let amount = format!("{} of its {total} ({})", self.record_count, human_bytes(self.bytes));
        match self.cause {
            Cause::Compaction { .. } => write!(f, "may lose up to {amount} to compaction"),
            Cause::TieringOff => write!(f, "may lose up to {amount}, because they are deleted from the bucket"),
            Cause::Size { bytes } => {
                write!(f, "will lose about {amount} to a limit of {} per partition", human_bytes(bytes))
            }
            Cause::Age { age_ms } => write!(f, "will lose about {amount} to a retention of {}", exact_duration(age_ms)),
        }
    }
}

/// Returns the limits on size and age that the cleanup policy enforces.
fn retention(rules: &TopicRules) -> (Option<u64>, Option<u64>) {
    if rules.is_deleting { (rules.retention_bytes, rules.retention_ms) } else { (None, None) }
}

/// Returns the new limit if it is lower than the old one. `None` means unlimited.
fn lowered(old: Option<u64>, new: Option<u64>) -> Option<u64> {
    new.filter(|new| old.is_none_or(|old| *new < old))
}

/// Returns the first offset of each partition whose record is younger than `age_ms`.
///
/// A record with a timestamp in the future ages from its append, which we cannot see. If the search ends at such a
/// record, we know nothing about the age of the rest, and count all of it as older.
async fn first_younger(admin: &Admin, topic: &TopicDescription, age_ms: u64) -> Result<Vec<Offset>, ClientError> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let now_ms = i64::try_from(now_ms).unwrap_or(i64::MAX);
    let young = first_since(admin, topic, now_ms.saturating_sub_unsigned(age_ms).max(0)).await?;
    let future = first_since(admin, topic, now_ms.saturating_add_unsigned(SOON_MS)).await?;

    let found = topic.partitions.iter().zip(young).zip(future);
    Ok(found.map(|((partition, young), future)| if young == future { partition.end_offset } else { young }).collect())
}

async fn first_since(admin: &Admin, topic: &TopicDescription, since_ms: i64) -> Result<Vec<Offset>, ClientError> {
    let wanted = topic.partitions.iter().map(|partition| (partition.index, OffsetSpec::Timestamp(since_ms)));
    admin.list_offsets(&topic.name, &Vec::from_iter(wanted)).await
}

/// Returns the first of the newest records that fit into `bytes_max`, assuming that all records have the same size.
fn first_within(partition: &PartitionDescription, bytes_max: u64) -> Offset {
    let bytes = size(partition);
    if bytes <= bytes_max {
        return partition.log_start;
    }
    Offset(partition.end_offset.0 - scaled(count_before(partition, partition.end_offset), bytes_max, bytes))
}

/// Returns the size of a partition. The disk and the bucket overlap, so we extrapolate from the part in the bucket.
fn size(partition: &PartitionDescription) -> u64 {
    let tiered_count = count_before(partition, partition.remote_end.unwrap_or_default());
    partition.bytes.max(scaled(partition.remote_bytes, count_before(partition, partition.end_offset), tiered_count))
}

fn count_before(partition: &PartitionDescription, offset: Offset) -> u64 {
    offset.min(partition.end_offset).0.saturating_sub(partition.log_start.0)
}

/// Returns `value * part / whole`, or 0 if `whole` is 0.
fn scaled(value: u64, part: u64, whole: u64) -> u64 {
    let scaled = (u128::from(value) * u128::from(part)).checked_div(u128::from(whole)).unwrap_or(0);
    u64::try_from(scaled).unwrap_or(u64::MAX)
}

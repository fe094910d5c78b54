//! Checks a request's records against their topic, and chooses their partitions.
//!
//! The broker would make the same checks, but it rejects whole batches, and a batch also holds the records of other
//! users' requests.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use ouzel_broker::admin::View;
use ouzel_broker_core::Topic;
use ouzel_protocol::PartitionIndex;
use ouzel_protocol::batch::BATCH_HEADER_BYTES;
use ouzel_protocol::partitioning::partition_for_key;
use ouzel_protocol::units::counted;

use super::record::NewRecord;
use crate::responses::HttpError;

/// The size of a batch, unless its topic's `max.message.bytes` is smaller.
const BATCH_BYTES: usize = 256 * 1024;
/// The most batches that one request may fill. Those of a partition are written one after the other, so a long run of
/// small ones would hold up the other users of that partition.
const BATCH_COUNT_MAX: usize = 128;
/// What each of these batches counts as in the budget, which limits a user's concurrent requests in the same way.
const BATCH_CHARGE_BYTES: usize = 32 * 1024;
/// How long records without a key keep going to one partition, so that concurrent requests share batches.
const STICKY_TIME: Duration = Duration::from_millis(10);

/// Where the records of one request go.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) topic: Arc<Topic>,
    /// One for each record.
    pub(super) partitions: Vec<PartitionIndex>,
    /// The size at which a batch is sent. It is a power of two, so that there are few different sizes.
    pub(super) batch_bytes: usize,
    /// The size of the records in the log, at most, which is what the quota is charged.
    pub(super) stored_bytes: usize,
    /// The number of partitions in the whole cluster.
    pub(super) cluster_partition_count: usize,
}

/// A random number that selects the partition for records without a key, and the time when it was drawn.
#[derive(Debug, Default)]
pub(super) struct StickyPartition(Mutex<Option<(u32, Instant)>>);

impl Plan {
    /// Plans a request, or explains why one of its records cannot be stored.
    pub(super) fn new(view: &View, name: &str, records: &[NewRecord], sticky: u32) -> Result<Self, HttpError> {
        let topic = view.image.topic_named(name).ok_or_else(|| unknown_topic(name))?;
        if topic.is_internal() {
            let why = format!("topic {name} is internal, and only the broker writes to it; choose another topic");
            return Err(rejected(StatusCode::BAD_REQUEST, why));
        }
        if topic.is_mirror() {
            let why = format!("topic {name} is a read-only mirror; produce to its source, or promote it first");
            return Err(rejected(StatusCode::CONFLICT, why));
        }
        if topic.is_restoring() {
            let why = format!("topic {name} is being restored; try again once that has finished");
            return Err(rejected(StatusCode::SERVICE_UNAVAILABLE, why));
        }

        let count = u32::try_from(topic.partitions.len()).expect("a topic has few partitions");
        let for_keyless = partition_with_leader(view, topic, sticky % count);
        let mut partitions = Vec::with_capacity(records.len());
        for (index, record) in records.iter().enumerate() {
            check(topic, index, record)?;
            partitions.push(match (record.partition, &record.key) {
                (Some(partition), _) => partition,
                (None, Some(key)) => partition_for_key(key, count),
                (None, None) => for_keyless,
            });
        }

        let batch_bytes = BATCH_BYTES.min(1 << topic.config.rules().message_bytes_max.max(1).ilog2());
        let record_bytes: usize = records.iter().map(NewRecord::stored_bytes).sum();
        if record_bytes > BATCH_COUNT_MAX * batch_bytes {
            let why = format!(
                "max.message.bytes of topic {name} is so small that a request can only have {} bytes of records; split it",
                BATCH_COUNT_MAX * batch_bytes
            );
            return Err(rejected(StatusCode::PAYLOAD_TOO_LARGE, why));
        }

        let stored_bytes = record_bytes + BTreeSet::from_iter(&partitions).len() * BATCH_HEADER_BYTES;
        let cluster_partition_count = view.image.partition_count();
        Ok(Self { topic: Arc::clone(topic), partitions, batch_bytes, stored_bytes, cluster_partition_count })
    }

    /// Returns the least that the request counts as in the budget.
    pub(super) fn charge_bytes(&self) -> usize {
        (self.stored_bytes * BATCH_CHARGE_BYTES / self.batch_bytes).min(BATCH_COUNT_MAX * BATCH_CHARGE_BYTES)
    }
}

impl StickyPartition {
    pub(super) fn current(&self) -> u32 {
        let mut drawn = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        drawn.take_if(|(_, at)| at.elapsed() > STICKY_TIME);
        drawn.get_or_insert_with(|| (rand::random(), Instant::now())).0
    }
}

fn check(topic: &Topic, index: usize, record: &NewRecord) -> Result<(), HttpError> {
    let name = &topic.name;
    let rules = topic.config.rules();
    if let Some(partition) = record.partition
        && topic.partition(partition).is_none()
    {
        let count = counted(topic.partitions.len() as u64, "partition");
        let why = format!("topic {name} has {count} and no partition {partition}");
        return Err(rejected(StatusCode::NOT_FOUND, why).with_code(40402));
    }
    if record.key.is_none() && rules.compaction.is_some() {
        let why = format!("record {index} has no key, and topic {name} is compacted; give every record a key");
        return Err(rejected(StatusCode::BAD_REQUEST, why));
    }
    let batch_bytes = BATCH_HEADER_BYTES + record.stored_bytes();
    if batch_bytes > rules.message_bytes_max as usize {
        let why = format!(
            "record {index} needs a batch of {batch_bytes} bytes, but max.message.bytes of topic {name} is {}",
            rules.message_bytes_max
        );
        return Err(rejected(StatusCode::PAYLOAD_TOO_LARGE, why));
    }
    Ok(())
}

/// Returns the first partition from `start` on that has a leader, or `start` itself if none has.
fn partition_with_leader(view: &View, topic: &Topic, start: u32) -> PartitionIndex {
    let mut candidates = (start..).map(PartitionIndex).zip(&topic.partitions[start as usize..]).chain(topic.indexed());
    let found = candidates.find(|(_, partition)| view.resolve(partition).leader.is_some());
    found.map_or(PartitionIndex(start), |(index, _)| index)
}

fn unknown_topic(name: &str) -> HttpError {
    let why = format!("there is no topic {name}; create it with `ouzel topic create`");
    rejected(StatusCode::NOT_FOUND, why).with_code(40401)
}

fn rejected(status: StatusCode, why: String) -> HttpError {
    HttpError::of(status, "no record was stored", why)
}

//! Builds the batch that replaces lost records in the internal topics that hold counters. It tells a transaction
//! coordinator to retire the earlier producer ids, whose latest epochs it may no longer know (rule X13), and the schema
//! registry to skip the ids that it may have issued (rule R3).

use ouzel_broker_core::metadata::internal::{SCHEMAS_TOPIC, TRANSACTIONS_TOPIC};
use ouzel_protocol::batch::{check_batch, patched_prefix};
use ouzel_protocol::peer::SCHEMA_LOSS_RECORD;
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{BatchHeader, Codec, LeaderEpoch, Offset};
use ouzel_transactions::TransactionRecord;

/// The topics that need to know about a loss.
pub(crate) const TOPICS_WITH_COUNTERS: [&str; 2] = [TRANSACTIONS_TOPIC, SCHEMAS_TOPIC];

/// Returns a batch with the loss record of one of those topics. It has no timestamp, so that all replicas build the
/// same bytes.
pub(crate) fn loss_batch(topic: &str, base_offset: Offset, leader_epoch: LeaderEpoch) -> (BatchHeader, Vec<u8>) {
    let mut key = Vec::new();
    let mut value = Vec::new();
    if topic == SCHEMAS_TOPIC {
        key.extend(SCHEMA_LOSS_RECORD.0.bytes());
        value.extend(SCHEMA_LOSS_RECORD.1.bytes());
    } else {
        TransactionRecord::loss().encode(&mut key, &mut value);
    }

    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(-1, Some(&key), Some(&value), &[]);
    let mut batch = builder.build().expect("one small record fits into a batch");

    let header = check_batch(&batch).expect("the builder makes valid batches");
    let prefix = patched_prefix(&header, base_offset, leader_epoch);
    batch[..prefix.len()].copy_from_slice(&prefix);
    (BatchHeader { base_offset, leader_epoch, ..header }, batch)
}

//! Builds the batch that replaces lost records in `__transaction_state`. It tells the coordinator that its log has a
//! gap, so that it retires the earlier producer ids, whose latest epochs it may no longer know (rule X13).

use ouzel_protocol::batch::{check_batch, patched_prefix};
use ouzel_protocol::records::{BatchBuilder, Dialect};
use ouzel_protocol::{BatchHeader, Codec, LeaderEpoch, Offset};
use ouzel_transactions::TransactionRecord;

/// Returns a batch with the loss record. It has no timestamp, so that all replicas build the same bytes.
pub(crate) fn loss_batch(base_offset: Offset, leader_epoch: LeaderEpoch) -> (BatchHeader, Vec<u8>) {
    let mut key = Vec::new();
    let mut value = Vec::new();
    TransactionRecord::loss().encode(&mut key, &mut value);
    let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
    builder.push(-1, Some(&key), Some(&value), &[]);
    let mut batch = builder.build().expect("one small record fits into a batch");

    let header = check_batch(&batch).expect("the builder makes valid batches");
    let prefix = patched_prefix(&header, base_offset, leader_epoch);
    batch[..prefix.len()].copy_from_slice(&prefix);
    (BatchHeader { base_offset, leader_epoch, ..header }, batch)
}

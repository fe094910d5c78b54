//! Expresses the producers of a partition as batches, for a cluster below feature level 7. Its nodes may have a binary
//! that takes no snapshot, and a rolling upgrade cannot wait with their catch-up. Remove this file with level 6.

use ouzel_protocol::producer::restamp;
use ouzel_protocol::{BatchHeader, LeaderEpoch, Marker, PartitionId, ProducerIdentity, ProducerStamp, parse_header};
use ouzel_storage::Store;
use ouzel_storage::format::producers::LastMarker;

/// Returns a batch without records for each remembered batch, and each last marker, in the order of the log.
pub(super) fn placeholders(store: &Store, partition: PartitionId) -> Vec<(BatchHeader, Vec<u8>)> {
    let mut placeholders = Vec::new();
    for (id, producer) in store.producers(partition).unwrap_or_default() {
        let epoch = producer.epoch;
        placeholders.extend(producer.batches().iter().map(|batch| {
            let mut bytes =
                BatchHeader::placeholder(batch.base_offset, batch.last_offset().next(), LeaderEpoch(0)).to_bytes();
            restamp(&mut bytes, ProducerStamp { id, epoch, base_sequence: batch.base_sequence });
            (parse_header(&bytes).expect("a placeholder is a batch"), bytes.to_vec())
        }));
        placeholders.extend(producer.marker.map(|LastMarker { offset, outcome, number }| {
            let marker = Marker { producer: ProducerIdentity { id, epoch }, outcome, number };
            let (header, bytes) = marker.to_batch(LeaderEpoch(0), -1);
            (BatchHeader { base_offset: offset, leader_epoch: LeaderEpoch(0), ..header }, bytes)
        }));
    }
    placeholders.sort_unstable_by_key(|(header, _)| header.base_offset);
    placeholders
}

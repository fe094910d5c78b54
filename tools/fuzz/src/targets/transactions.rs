//! Targets of the stored state of transactions: the record of a transactional id, and a partition's producer snapshot.

use ouzel_storage::format::producers::ProducerSnapshot;
use ouzel_storage::producers::ProducerState;
use ouzel_transactions::TransactionRecord;

use crate::oracle::{Heap, bounded, settles};

/// Memory of a record. A participant takes 8 bytes in the log, and a node of a tree in memory.
const RECORD: Heap = Heap { fixed: 1024, times: 16 };
/// Memory of a snapshot. A producer takes 24 bytes at least, and has room for all its batches in memory.
const SNAPSHOT: Heap = Heap { fixed: 256, times: 16 };

/// Checks a record: one byte for the length of the key, the key, and the value. An empty value is a tombstone.
pub(super) fn record(bytes: &[u8]) -> bool {
    let decode = |bytes: &[u8]| {
        let (key_bytes, rest) = bytes.split_first().ok_or(())?;
        let (key, value) = rest.split_at_checked(usize::from(*key_bytes)).ok_or(())?;
        TransactionRecord::decode(key, Some(value).filter(|value| !value.is_empty())).ok_or(())
    };
    settles(RECORD, bytes, decode, write_record)
}

/// Appends the input of [`record`] for a record with a short id.
pub(crate) fn write_record(record: &TransactionRecord, out: &mut Vec<u8>) {
    let (mut key, mut value) = (Vec::new(), Vec::new());
    record.encode(&mut key, &mut value);
    out.push(key.len().try_into().expect("the id is short"));
    out.extend(key.into_iter().chain(value));
}

/// Checks a snapshot, and that a partition can start from it.
pub(super) fn producer_snapshot(bytes: &[u8]) -> bool {
    let Ok(snapshot) = bounded(SNAPSHOT, bytes.len(), || ProducerSnapshot::decode(bytes)) else { return false };
    // Only the unused field of version 2 may change.
    let written = snapshot.encode();
    assert_eq!(written.len(), bytes.len());
    assert_eq!(ProducerSnapshot::decode(&written).as_ref(), Ok(&snapshot));
    drop(ProducerState::from_snapshot(snapshot));
    true
}

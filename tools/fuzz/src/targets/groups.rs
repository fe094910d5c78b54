//! Targets of the groups' data: stored records of `__consumer_offsets`, with a key and a value of any kind, and the
//! assignments that leaders of classic groups write in a format of their own.
//!
//! Reading a record needs no memory. A decoded record is encoded in the current version and decoded again, and then
//! stays the same. Fields that the current version does not have, and unknown tagged fields, are lost.

use ouzel_protocol::kafka::consumer_protocol::assigned_partitions;
use ouzel_protocol::kafka::{SharePageValue, SharePartitionValue, StoredGroupRecord};

use crate::oracle::{Heap, bounded};

/// Checks a stored record: one byte for the length of the key, the key, and the value. An empty value is a tombstone.
pub(super) fn record(bytes: &[u8]) -> bool {
    let Some((&key_bytes, rest)) = bytes.split_first() else { return false };
    let Some((key, value)) = rest.split_at_checked(usize::from(key_bytes)) else { return false };
    let value = (!value.is_empty()).then_some(value);
    let decoded = bounded(Heap::NONE, bytes.len(), || StoredGroupRecord::decode(key, value));
    let Ok(Some(record)) = decoded else { return false };
    if let StoredGroupRecord::SharePartition(_, Some(value)) = &record
        && let Some(stored) = value.to_stored()
    {
        assert_eq!(SharePartitionValue::from(&stored), *value);
    }
    if let StoredGroupRecord::SharePage(_, Some(value)) = &record
        && let Some(runs) = value.to_runs()
    {
        assert_eq!(SharePageValue::from(&*runs), *value);
    }

    let (key, value) = written(&record);
    let again = StoredGroupRecord::decode(&key, value.as_deref()).unwrap_or_else(|error| panic!("{record:?}: {error}"));
    let again = again.expect("a kind that was read");
    assert_eq!(written(&again), (key.clone(), value.clone()), "{record:?}");
    true
}

/// Checks an assignment. It is never written, so the check is that its content is not larger than the input.
pub(super) fn assignment(bytes: &[u8]) -> bool {
    let Ok(topics) = bounded(Heap::NONE, bytes.len(), || assigned_partitions(bytes)) else { return false };
    let least: usize = topics.iter().map(|named| named.topic.len() + 4 * named.partitions.len()).sum();
    assert!(least <= bytes.len(), "{topics:?}");
    true
}

fn written(record: &StoredGroupRecord<'_>) -> (Vec<u8>, Option<Vec<u8>>) {
    let mut key = Vec::new();
    let mut value = Vec::new();
    record.encode_key(&mut key).unwrap_or_else(|error| panic!("{record:?}: {error}"));
    let present = record.encode_value(&mut value).unwrap_or_else(|error| panic!("{record:?}: {error}"));
    (key, present.then_some(value))
}

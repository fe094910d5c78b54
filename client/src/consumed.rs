//! A consumed record. This module turns a batch into records whose bytes are slices: of the fetched frame or, if the
//! batch was compressed, of one buffer for each batch. Pure.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ouzel_protocol::{BatchError, CodecError, DecodeLimits, DecodedBatch, LeaderEpoch, Offset, PartitionIndex, Record};
use rkyv::util::AlignedVec;

use crate::error::{Cause, ClientError};
use crate::topic_partition::TopicPartition;
use crate::unmarked::Unmarked;

/// A record with its position in the log. Its bytes are slices, which keep the whole fetched frame in memory. To keep a
/// few records for long, copy them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumedRecord {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionIndex,
    /// The offset in the partition.
    pub offset: Offset,
    /// The epoch of the leader that appended the record, if the batch contains it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The value. `None` means that the record is a tombstone.
    pub value: Option<Bytes>,
    /// Names and values, in order.
    pub headers: Vec<ConsumedHeader>,
    /// The set that contains this record until it is marked as done.
    pub(crate) unmarked: NotCompared<Option<Unmarked>>,
    /// A copy of the value, if an archive cannot be read at its address.
    pub(crate) aligned: NotCompared<OnceLock<Box<AlignedVec>>>,
}

/// A field that is no part of a record's content. Comparisons and `Debug` ignore it.
#[derive(Clone, Default)]
pub(crate) struct NotCompared<T>(pub(crate) T);

impl<T> PartialEq for NotCompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for NotCompared<T> {}

impl<T> std::fmt::Debug for NotCompared<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

impl ConsumedRecord {
    /// Returns the topic and the partition, as `pause` and `seek` take them.
    #[must_use]
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(Arc::clone(&self.topic), self.partition)
    }

    /// Returns the key as text, if there is one and it is UTF-8.
    #[must_use]
    pub fn key_str(&self) -> Option<&str> {
        str::from_utf8(self.key.as_ref()?).ok()
    }

    /// Returns the value as text, if there is one and it is UTF-8.
    #[must_use]
    pub fn value_str(&self) -> Option<&str> {
        str::from_utf8(self.value.as_ref()?).ok()
    }

    /// Returns the value of the last header with this name, unless it is null.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|header| header.key == name)?.value.as_deref()
    }

    /// Marks the record as done, so that the next commit of its group may cover it. Only a consumer with
    /// [`Done::WhenMarked`](crate::Done::WhenMarked) looks at marks. A mark has no effect if the partition was revoked
    /// since the record was returned, or a seek has moved it back to this record or an earlier one. A record before the
    /// target of a seek still needs its mark.
    pub fn mark_done(&self) {
        if let Some(unmarked) = &self.unmarked.0 {
            unmarked.remove(self.offset);
        }
    }

    /// Returns the value, to be read as a `T`.
    pub(crate) fn value_for<T>(&self) -> Result<&[u8], ClientError> {
        self.value.as_deref().ok_or_else(|| self.unreadable::<T>("the record is a tombstone"))
    }

    pub(crate) fn unreadable<T>(&self, error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> ClientError {
        ClientError::Deserialize {
            topic: self.topic.to_string(),
            partition: self.partition,
            offset: self.offset,
            wanted: std::any::type_name::<T>(),
            source: Cause::new(error),
        }
    }
}

/// A header of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumedHeader {
    /// The name. It should be UTF-8, but not every producer ensures that.
    pub key: Bytes,
    /// The value, if any.
    pub value: Option<Bytes>,
}

impl ConsumedHeader {
    /// Returns the name as text, if it is UTF-8.
    #[must_use]
    pub fn key_str(&self) -> Option<&str> {
        std::str::from_utf8(&self.key).ok()
    }
}

/// Appends the records of one complete batch to `out`, from offset `from` on. Control batches and placeholder batches
/// contain none. If the batch is damaged, `out` gets none of its records.
pub(crate) fn read_batch(
    batch: &Bytes,
    from: Offset,
    topic: &Arc<str>,
    partition: PartitionIndex,
    out: &mut VecDeque<ConsumedRecord>,
) -> Result<(), BatchError> {
    let decoded = DecodedBatch::decode(batch, &DecodeLimits::default())?;
    let header = decoded.header();
    if header.is_control() || header.is_placeholder() {
        return Ok(());
    }
    let leader_epoch = Some(header.leader_epoch).filter(|epoch| *epoch != LeaderEpoch::NONE);
    // Reads the whole batch before the first record is appended. Otherwise a damaged batch would return some records
    // twice.
    let mut arena_bytes = 0;
    let mut count = 0;
    for record in decoded.records() {
        let record = record?;
        if record.offset >= from {
            count += 1;
            each_field(&record, |field| {
                if position(batch, field).is_none() {
                    arena_bytes += field.len();
                }
            });
        }
    }
    let mut arena = Vec::with_capacity(arena_bytes);
    if arena_bytes > 0 {
        for record in decoded.records() {
            let record = record?;
            if record.offset >= from {
                each_field(&record, |field| {
                    if position(batch, field).is_none() {
                        arena.extend_from_slice(field);
                    }
                });
            }
        }
    }
    let mut arena = Bytes::from(arena);
    out.reserve(count);
    for record in decoded.records() {
        let record = record?;
        if record.offset < from {
            continue;
        }
        // Uses the order of `each_field`.
        let mut own = |field: &[u8]| match position(batch, field) {
            Some(start) => batch.slice(start..start + field.len()),
            None => arena.split_to(field.len()),
        };
        out.push_back(ConsumedRecord {
            topic: Arc::clone(topic),
            partition,
            offset: record.offset,
            leader_epoch,
            timestamp: record.timestamp,
            key: record.key.map(&mut own),
            value: record.value.map(&mut own),
            headers: record
                .headers
                .map(|header| ConsumedHeader { key: own(header.key), value: header.value.map(&mut own) })
                .collect(),
            unmarked: NotCompared::default(),
            aligned: NotCompared::default(),
        });
    }
    Ok(())
}

/// Returns the error for a batch that cannot be read from `offset` on.
pub(crate) fn unreadable_batch(
    topic: &str,
    partition: PartitionIndex,
    offset: Offset,
    error: BatchError,
) -> ClientError {
    let topic = topic.to_owned();
    match error {
        BatchError::Codec(CodecError::Absent { codec }) => ClientError::CodecAbsent { topic, partition, offset, codec },
        error => ClientError::Corrupt { topic, partition, offset, source: Cause::new(error) },
    }
}

fn each_field(record: &Record<'_>, mut field: impl FnMut(&[u8])) {
    record.key.into_iter().for_each(&mut field);
    record.value.into_iter().for_each(&mut field);
    for header in record.headers.clone() {
        field(header.key);
        header.value.into_iter().for_each(&mut field);
    }
}

/// Returns the position of `field` in `batch`, or `None` if the field is in decompressed memory.
fn position(batch: &Bytes, field: &[u8]) -> Option<usize> {
    let start = field.as_ptr().addr().checked_sub(batch.as_ptr().addr())?;
    (start.checked_add(field.len())? <= batch.len()).then_some(start)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::{BatchBuilder, Codec, Dialect};

    use super::*;

    fn batch(dialect: Dialect, codec: Codec) -> Bytes {
        let mut builder = BatchBuilder::new(dialect, codec, None);
        for number in 0..100_i64 {
            let value = vec![b'v'; 100];
            let key = number.to_string();
            let headers: &[(&str, Option<&[u8]>)] =
                if number % 3 == 0 { &[("h", Some(b"x")), ("n", None)] } else { &[] };
            let key = (number % 2 == 0).then_some(key.as_bytes());
            builder.push(number, key, (number != 50).then_some(&value), headers);
        }
        builder.build().unwrap().into()
    }

    fn read(batch: &Bytes, from: u64) -> VecDeque<ConsumedRecord> {
        let mut out = VecDeque::new();
        let topic: Arc<str> = "t".into();
        read_batch(batch, Offset(from), &topic, PartitionIndex(1), &mut out).unwrap();
        out
    }

    #[test]
    fn both_dialects_and_all_codecs_read_the_same() {
        let expected = read(&batch(Dialect::Kafka2, Codec::None), 0);
        assert_eq!(expected.len(), 100);
        assert_eq!(expected[6].key.as_deref(), Some(&b"6"[..]));
        assert_eq!(expected[7].key, None);
        assert_eq!(expected[50].value, None);
        assert_eq!(expected[3].headers[0].key_str(), Some("h"));
        assert_eq!(expected[3].headers[1].value, None);
        for dialect in [Dialect::Kafka2, Dialect::Native] {
            for codec in Codec::ALL {
                assert_eq!(read(&batch(dialect, codec), 0), expected, "{dialect:?} {codec:?}");
            }
        }
    }

    #[test]
    fn uncompressed_bytes_are_not_copied() {
        for dialect in [Dialect::Kafka2, Dialect::Native] {
            let batch = batch(dialect, Codec::None);
            let record = &read(&batch, 0)[0];
            assert!(position(&batch, record.value.as_ref().unwrap()).is_some(), "{dialect:?}");
        }
    }

    #[test]
    fn records_below_the_position_are_skipped() {
        let records = read(&batch(Dialect::Native, Codec::Zstd), 98);
        assert_eq!(records.iter().map(|record| record.offset.0).collect::<Vec<_>>(), [98, 99]);
        assert_eq!(records[0].key.as_deref(), Some(&b"98"[..]));
    }

    #[test]
    fn a_damaged_batch_gives_an_error_and_no_record() {
        let mut damaged = batch(Dialect::Kafka2, Codec::None).to_vec();
        let last = damaged.len() - 1;
        damaged[last] ^= 1;
        let mut out = VecDeque::new();
        let topic: Arc<str> = "t".into();
        let read = read_batch(&damaged.into(), Offset(0), &topic, PartitionIndex(0), &mut out);
        assert!(read.is_err() && out.is_empty());
    }
}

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

/// A record that was read from a partition. Its key, value and headers are slices that keep the whole fetch response in
/// memory, so copy them if you keep a few records for a long time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumedRecord {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionIndex,
    /// The offset in the partition.
    pub offset: Offset,
    /// The epoch of the leader that appended the record, if the batch contains it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The value. `None` means that the record is a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in the order in which they were produced.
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

    /// Marks the record as processed, so that the group's next commit can include it. This only matters to a consumer
    /// with [`Done::WhenMarked`](crate::Done::WhenMarked).
    ///
    /// The mark is ignored if the partition has since been revoked, or if you have since seeked back to this record or
    /// an earlier one. Records before the target of a seek still need to be marked.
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
            expected: std::any::type_name::<T>(),
            source: Cause::new(error),
        }
    }
}

/// A record header.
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

/// A decoder of batches, with a budget for the memory that their records take.
///
/// A record or a header can take as little as two bytes in a batch, but takes many times that once it is decoded, so a
/// limit on the decompressed size is not enough.
pub(crate) struct BatchReader {
    bytes_max: usize,
    bytes_left: usize,
}

/// The part of a batch that fits into a [`BatchReader`]'s budget.
#[derive(Default)]
struct Portion {
    record_count: usize,
    /// The decompressed bytes that those records need a copy of.
    copied_bytes: usize,
    /// The first wanted record that does not fit.
    rest: Option<Offset>,
}

impl BatchReader {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, bytes_left: bytes_max }
    }

    /// Appends the wanted records of one complete batch to `out`, until the budget is used up. Returns the offset of
    /// the first one that is left, if any. Control batches and placeholder batches contain no records.
    ///
    /// Fails without appending anything if the batch is damaged, or if its first wanted record exceeds the whole
    /// budget. `from` is the lowest offset that may be wanted.
    pub(crate) fn read_batch(
        &mut self,
        batch: &Bytes,
        (topic, partition, from): (&Arc<str>, PartitionIndex, Offset),
        is_wanted: impl Fn(Offset) -> bool,
        out: &mut VecDeque<ConsumedRecord>,
    ) -> Result<Option<Offset>, ClientError> {
        let unreadable = |error| unreadable_batch(topic, partition, from, error);
        let limits = DecodeLimits { bytes_max: self.bytes_max, ..DecodeLimits::default() };
        let decoded = DecodedBatch::decode(batch, &limits).map_err(unreadable)?;
        let header = decoded.header();
        if header.is_control() || header.is_placeholder() {
            return Ok(None);
        }

        let had_whole_budget = self.bytes_left == self.bytes_max;
        let portion = self.charge(batch, &decoded, &is_wanted).map_err(unreadable)?;
        if let Some(offset) = portion.rest
            && portion.record_count == 0
            && had_whole_budget
        {
            let topic = topic.to_string();
            return Err(ClientError::DecodeLimit { topic, partition, offset, bytes_max: self.bytes_max });
        }

        // `charge` has already read these records without an error.
        let records =
            || decoded.records().flatten().filter(|record| is_wanted(record.offset)).take(portion.record_count);
        let mut arena = Vec::with_capacity(portion.copied_bytes);
        if portion.copied_bytes > 0 {
            for record in records() {
                each_field(&record, |field| {
                    if position(batch, field).is_none() {
                        arena.extend_from_slice(field);
                    }
                });
            }
        }

        let mut arena = Bytes::from(arena);
        let leader_epoch = Some(header.leader_epoch).filter(|epoch| *epoch != LeaderEpoch::NONE);
        out.reserve(portion.record_count);
        for record in records() {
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
        Ok(portion.rest)
    }

    /// Charges the budget for as many of the wanted records as fit. This reads all of them before the first one is
    /// returned, because a damaged batch would otherwise return some records twice.
    fn charge(
        &mut self,
        batch: &Bytes,
        decoded: &DecodedBatch<'_>,
        is_wanted: impl Fn(Offset) -> bool,
    ) -> Result<Portion, BatchError> {
        let mut portion = Portion::default();
        for record in decoded.records() {
            let record = record?;
            if !is_wanted(record.offset) {
                continue;
            }

            let mut copied_bytes = 0;
            each_field(&record, |field| {
                if position(batch, field).is_none() {
                    copied_bytes += field.len();
                }
            });
            let bytes = size_of::<ConsumedRecord>() + record.headers.len() * size_of::<ConsumedHeader>() + copied_bytes;
            let Some(bytes_left) = self.bytes_left.checked_sub(bytes) else {
                portion.rest = Some(record.offset);
                break;
            };

            self.bytes_left = bytes_left;
            portion.record_count += 1;
            portion.copied_bytes += copied_bytes;
        }
        Ok(portion)
    }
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
        BatchError::Codec(CodecError::Absent { codec }) => {
            ClientError::CodecDisabled { topic, partition, offset, codec }
        }
        BatchError::Codec(CodecError::TooLarge { bytes_max, .. }) => {
            ClientError::DecodeLimit { topic, partition, offset, bytes_max }
        }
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

    fn read_within(
        bytes_max: usize,
        batch: &Bytes,
        from: u64,
        out: &mut VecDeque<ConsumedRecord>,
    ) -> Result<Option<Offset>, ClientError> {
        let at = (&"t".into(), PartitionIndex(1), Offset(from));
        BatchReader::new(bytes_max).read_batch(batch, at, |offset| offset.0 >= from, out)
    }

    fn read(batch: &Bytes, from: u64) -> VecDeque<ConsumedRecord> {
        let mut out = VecDeque::new();
        assert_eq!(read_within(1 << 20, batch, from, &mut out).unwrap(), None);
        out
    }

    #[test]
    fn a_batch_whose_records_exceed_the_budget_is_read_in_parts() {
        for codec in Codec::ALL {
            let batch = batch(Dialect::Kafka2, codec);
            let mut out = VecDeque::new();
            let mut rest = read_within(16_000, &batch, 0, &mut out).unwrap();
            assert!(rest.is_some() && out.len() * size_of::<ConsumedRecord>() <= 16_000, "{codec:?}");

            while let Some(from) = rest {
                rest = read_within(16_000, &batch, from.0, &mut out).unwrap();
            }
            assert_eq!(out, read(&batch, 0), "{codec:?}");
        }
    }

    #[test]
    fn a_record_whose_headers_exceed_the_budget_is_an_error_once_it_is_reached() {
        for (dialect, codec) in [(Dialect::Kafka2, Codec::None), (Dialect::Native, Codec::Zstd)] {
            let mut builder = BatchBuilder::new(dialect, codec, None);
            for header_count in [0, 5_000, 0] {
                builder.push(0, None, None, &vec![("", None); header_count]);
            }
            let batch = Bytes::from(builder.build().unwrap());

            let mut out = VecDeque::new();
            assert_eq!(read_within(100_000, &batch, 0, &mut out).unwrap(), Some(Offset(1)));
            let error = read_within(100_000, &batch, 1, &mut out).unwrap_err();
            assert!(matches!(error, ClientError::DecodeLimit { offset: Offset(1), .. }), "{error}");
            assert_eq!((read_within(100_000, &batch, 2, &mut out).unwrap(), out.len()), (None, 2));
        }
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
        let read = read_within(1 << 20, &damaged.into(), 0, &mut out);
        assert!(read.is_err() && out.is_empty());
    }
}

//! Builds dead letters, which consist of Kafka's error headers and, if the group asks for it, a copy of the record.

use bytes::Bytes;
use ouzel_groups::queue::DeadRange;
use ouzel_protocol::batch::BATCH_HEADER_BYTES;
use ouzel_protocol::peer::BatchBytes;
use ouzel_protocol::share::DeadCause;
use ouzel_protocol::{BatchBuilder, BatchError, BatchHeader, Codec, Dialect, Header, Offset, PartitionIndex, Record};
use ouzel_storage::Workspace;

/// Once this many bytes have been copied for a batch, no more records are added to it.
pub(super) const COPIED_BYTES: usize = 256 * 1024;
/// An upper bound on the size of a letter's lengths, deltas and attributes.
const FRAMING_BYTES_MAX: usize = 40;
/// An upper bound on the size of the two length fields of a copied header.
const HEADER_FRAMING_BYTES_MAX: usize = 8;
/// A record with more headers is not copied, because the shard packs all of them without yielding.
const HEADER_COUNT_MAX: usize = 4096;

/// The dead letter of one record.
#[derive(Clone, Debug)]
pub(super) struct Letter {
    pub(super) offset: Offset,
    delivery_count: u16,
    cause: DeadCause,
    copy: RecordCopy,
}

/// The content of a record. A letter contains either all of it or none of it.
#[derive(Clone, Debug, Default)]
struct RecordCopy {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// An upper bound on the bytes that the copy adds to a letter.
    bytes: usize,
}

/// The share partition that letters come from.
pub(super) struct Origin<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) partition: PartitionIndex,
}

impl Letter {
    /// Returns the letters of a range, without copies.
    pub(super) fn from_range(range: DeadRange) -> impl Iterator<Item = Self> {
        let DeadRange { offsets, delivery_count, cause } = range;
        let offsets = (offsets.start.0..offsets.end.0).map(Offset);
        offsets.map(move |offset| Self { offset, delivery_count, cause, copy: RecordCopy::default() })
    }

    pub(super) fn record_bytes(&self) -> usize {
        self.copy.bytes
    }
}

impl RecordCopy {
    /// Copies a record, without the headers of an earlier dead letter. Returns `None` if the record is too large.
    fn new(record: &Record<'_>, bytes_max: usize) -> Option<Self> {
        let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let headers = record.headers.clone().filter(|header| !header.key.starts_with(b"__dlq.errors."));
        let sizes = headers.clone().map(|header| HEADER_FRAMING_BYTES_MAX + header.key.len() + length(header.value));
        let bytes = length(record.key) + length(record.value) + sizes.sum::<usize>();

        (bytes <= bytes_max && record.headers.len() <= HEADER_COUNT_MAX).then(|| Self {
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: headers.map(|header| (header.key.to_vec(), header.value.map(<[u8]>::to_vec))).collect(),
            bytes,
        })
    }
}

impl Origin<'_> {
    /// Returns a batch of the first letters, and the offsets of their records. If a copy is too large for any
    /// batch, the letter goes without it. Returns `None` if no letter fits.
    pub(super) fn pack(
        &self,
        letters: Vec<Letter>,
        bytes_max: usize,
        now_ms: i64,
    ) -> Option<(BatchBytes, Vec<Offset>)> {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        let mut offsets = Vec::new();
        for mut letter in letters {
            let headers = self.headers(&letter);
            let header_bytes: usize = headers.iter().map(|(name, text)| name.len() + text.len()).sum();
            let fixed_bytes = FRAMING_BYTES_MAX + header_bytes;
            if BATCH_HEADER_BYTES + fixed_bytes + letter.record_bytes() > bytes_max {
                letter.copy = RecordCopy::default();
            }
            if builder.bytes_estimate() + fixed_bytes + letter.record_bytes() > bytes_max {
                break;
            }

            let copied = letter.copy.headers.iter().map(|(key, value)| Header { key, value: value.as_deref() });
            let added =
                headers.iter().map(|(name, text)| Header { key: name.as_bytes(), value: Some(text.as_bytes()) });
            let headers = Vec::from_iter(copied.chain(added));
            builder.push_with(
                now_ms,
                letter.copy.key.as_deref(),
                letter.copy.value.as_deref(),
                headers.iter().copied(),
            );
            offsets.push(letter.offset);
        }
        builder.build().ok().map(|batch| (BatchBytes(batch), offsets))
    }

    fn headers(&self, letter: &Letter) -> [(&'static str, String); 6] {
        let message = match letter.cause {
            DeadCause::Rejected => "a consumer rejected the record",
            DeadCause::Exhausted => "the record reached share.delivery.count.limit",
        };
        [
            ("__dlq.errors.topic", self.topic.into()),
            ("__dlq.errors.partition", self.partition.to_string()),
            ("__dlq.errors.offset", letter.offset.to_string()),
            ("__dlq.errors.group", self.group.into()),
            ("__dlq.errors.delivery.count", letter.delivery_count.to_string()),
            ("__dlq.errors.message", message.into()),
        ]
    }
}

/// Copies records from a batch into their letters, except for records larger than `bytes_max`. Drops the remaining
/// letters once it has copied [`COPIED_BYTES`].
pub(super) async fn fill(
    mut workspace: Workspace,
    header: BatchHeader,
    batch: Bytes,
    mut letters: Vec<Letter>,
    bytes_max: usize,
) -> Result<Vec<Letter>, BatchError> {
    let unpacked = workspace.unpack(&header, &batch).await?;
    let mut copied_bytes = 0;
    for record in unpacked.decode()?.records() {
        let record = record?;
        workspace.admit(&record).await?;
        let Ok(index) = letters.binary_search_by_key(&record.offset, |letter| letter.offset) else { continue };

        letters[index].copy = RecordCopy::new(&record, bytes_max).unwrap_or_default();
        copied_bytes += letters[index].record_bytes();
        if copied_bytes >= COPIED_BYTES || index + 1 == letters.len() {
            letters.truncate(index + 1);
            break;
        }
    }
    Ok(letters)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::records::{DecodeLimits, DecodedBatch};

    use super::*;

    /// Packs letters with values of 3,000, 500 and 500 bytes. Returns the lengths of the values in the batch.
    fn packed_values(bytes_max: usize) -> Vec<Option<usize>> {
        let dead = DeadRange { offsets: Offset(7)..Offset(10), delivery_count: 1, cause: DeadCause::Rejected };
        let sized = Letter::from_range(dead).zip([3_000, 500, 500]);
        let copy = |bytes| RecordCopy { value: Some(vec![0; bytes]), bytes, ..RecordCopy::default() };
        let letters = sized.map(|(letter, bytes)| Letter { copy: copy(bytes), ..letter }).collect();
        let origin = Origin { group: "workers", topic: "jobs", partition: PartitionIndex(2) };
        let Some((BatchBytes(batch), offsets)) = origin.pack(letters, bytes_max, 1) else { return Vec::new() };

        let decoded = DecodedBatch::decode(&batch, &DecodeLimits::default()).unwrap();
        assert!(batch.len() <= bytes_max && offsets.len() == decoded.records().count());
        decoded.records().map(|record| record.unwrap().value.map(<[u8]>::len)).collect()
    }

    #[test]
    fn only_a_record_that_fits_into_no_batch_is_left_out() {
        assert_eq!(packed_values(5_000), [Some(3_000), Some(500), Some(500)]);
        assert_eq!(packed_values(3_600), [Some(3_000)]);
        assert_eq!(packed_values(1_300), [None, Some(500)]);
        assert!(packed_values(100).is_empty());
    }

    #[test]
    fn no_batch_exceeds_the_limit_of_its_topic() {
        assert!((300..5_000).all(|bytes_max| !packed_values(bytes_max).is_empty()));
    }
}

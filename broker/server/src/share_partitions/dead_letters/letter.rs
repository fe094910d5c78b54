//! The content of a dead letter: Kafka's headers, and on request the key and the value of its record. Any thread.

use bytes::Bytes;
use ouzel_groups::queue::DeadRange;
use ouzel_protocol::batch::BATCH_HEADER_BYTES;
use ouzel_protocol::peer::DeadLetterBatch;
use ouzel_protocol::share::DeadCause;
use ouzel_protocol::{BatchBuilder, BatchError, BatchHeader, Codec, Dialect, Offset, PartitionIndex};
use ouzel_storage::Workspace;

/// Bytes of keys and values after which no further record is copied for a batch.
pub(super) const COPIED_BYTES: usize = 256 * 1024;
/// Most bytes of a letter's lengths, deltas and attributes.
const FRAMING_BYTES_MAX: usize = 40;

/// The dead letter of one record.
#[derive(Clone, Debug)]
pub(super) struct Letter {
    pub(super) offset: Offset,
    delivery_count: u16,
    cause: DeadCause,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

/// The share partition that letters come from.
pub(super) struct Origin<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) partition: PartitionIndex,
}

impl Letter {
    /// Returns the letters of a range, without keys and values.
    pub(super) fn for_each_of(DeadRange { offsets, delivery_count, cause }: DeadRange) -> impl Iterator<Item = Self> {
        let letter = move |offset| Self { offset: Offset(offset), delivery_count, cause, key: None, value: None };
        (offsets.start.0..offsets.end.0).map(letter)
    }

    pub(super) fn record_bytes(&self) -> usize {
        self.key.iter().chain(&self.value).map(Vec::len).sum()
    }
}

impl Origin<'_> {
    /// Returns a batch of the first letters, and the offsets of their records. A key and a value that fit into no batch
    /// are left out. Returns `None` if no letter fits.
    pub(super) fn pack(
        &self,
        letters: Vec<Letter>,
        bytes_max: usize,
        now_ms: i64,
    ) -> Option<(DeadLetterBatch, Vec<Offset>)> {
        let mut builder = BatchBuilder::new(Dialect::Kafka2, Codec::None, None);
        let mut offsets = Vec::new();
        for mut letter in letters {
            let headers = self.headers(&letter);
            let header_bytes: usize = headers.iter().map(|(name, text)| name.len() + text.len()).sum();
            let bytes = |letter: &Letter| FRAMING_BYTES_MAX + header_bytes + letter.record_bytes();
            if BATCH_HEADER_BYTES + bytes(&letter) > bytes_max {
                letter = Letter { key: None, value: None, ..letter };
            }
            if builder.bytes_estimate() + bytes(&letter) > bytes_max {
                break;
            }

            let headers = headers.each_ref().map(|(name, text)| (*name, Some(text.as_bytes())));
            builder.push(now_ms, letter.key.as_deref(), letter.value.as_deref(), &headers);
            offsets.push(letter.offset);
        }
        builder.build().ok().map(|batch| (DeadLetterBatch(batch), offsets))
    }

    fn headers(&self, letter: &Letter) -> [(&'static str, String); 6] {
        let message = match letter.cause {
            DeadCause::Rejected => "a member has rejected the record",
            DeadCause::Exhausted => "the record has reached share.delivery.count.limit",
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

/// Copies the records of up to `bytes_max` from a batch into their letters. Drops the letters behind [`COPIED_BYTES`].
pub(super) async fn fill(
    mut workspace: Workspace,
    (header, batch): (BatchHeader, Bytes),
    mut letters: Vec<Letter>,
    bytes_max: usize,
) -> Result<Vec<Letter>, BatchError> {
    let unpacked = workspace.unpack(&header, &batch).await?;
    let mut copied_bytes = 0;
    for record in unpacked.decode()?.records() {
        let record = record?;
        workspace.admit(&record).await?;
        let Ok(index) = letters.binary_search_by_key(&record.offset, |letter| letter.offset) else { continue };

        let bytes = record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
        if bytes <= bytes_max {
            letters[index].key = record.key.map(<[u8]>::to_vec);
            letters[index].value = record.value.map(<[u8]>::to_vec);
            copied_bytes += bytes;
        }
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
        let sized = Letter::for_each_of(dead).zip([3_000, 500, 500]);
        let letters = sized.map(|(letter, bytes)| Letter { value: Some(vec![0; bytes]), ..letter }).collect();
        let origin = Origin { group: "workers", topic: "jobs", partition: PartitionIndex(2) };
        let Some((DeadLetterBatch(batch), offsets)) = origin.pack(letters, bytes_max, 1) else { return Vec::new() };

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

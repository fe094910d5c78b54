//! Import: appends batches at the offsets that they name, which is how a topic is restored from a backup.

use bytes::Bytes;

use super::field::Field;
use super::reader::Reader;
use super::table::structures;
use crate::batch::{BatchError, BatchHeader, CRC_COVERS_FROM, Magic, check_batch};
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::kafka::DecodeError;
use crate::limits::BATCH_RECORDS_MAX;
use crate::records::{DecodeLimits, native};
use crate::transaction::Marker;

/// Batches for one partition of a topic that is being restored. They are only appended if the log ends exactly where
/// the request says, so of several requests for the same offset, at most one succeeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportRequest {
    /// The topic, which must be in the middle of a restore.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionIndex,
    /// The offset at which the log must end.
    pub previous_end: Offset,
    /// The offset to which the log start is raised once the batches are durable. Unlike DeleteRecords, this cannot hit
    /// a later topic with the same name.
    pub log_start: Offset,
    /// The rest of the body: whole batches with rising offsets. Gaps between them stay empty.
    pub batches: Bytes,
}

structures! {
    /// The outcome of an import.
    #[derive(Copy)]
    ImportResponse = "import response" {
        /// Whether this request has appended all of its batches. If not, the log did not end where the next one
        /// expected it to, for example because an earlier attempt has appended the batches and its response was lost.
        is_appended: bool;
        /// The durable end of the log, according to a confirmed leader. It may lie within a gap.
        log_end: Offset;
    }
}

impl ImportRequest {
    /// Appends the body to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.topic_id.write(out);
        self.partition.write(out);
        self.previous_end.write(out);
        self.log_start.write(out);
        out.extend_from_slice(&self.batches);
    }

    /// Reads a body. The batches are a slice of it, and are not checked.
    ///
    /// # Errors
    /// The body is too short.
    pub fn decode(body: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new("import request", body);
        Ok(Self {
            topic_id: reader.read("topic id")?,
            partition: reader.read("partition")?,
            previous_end: reader.read("previous end")?,
            log_start: reader.read("log start")?,
            batches: body.slice(reader.location().1..),
        })
    }
}

/// Checks a batch that a client wants to [import](ImportRequest). Unlike a produced batch, it has its own
/// base offset, may have been compacted, and may have the attributes that brokers set. It must not have a producer,
/// unless it is the [filler](Marker::FILLER).
///
/// # Errors
/// The client broke a rule. The error names it.
pub fn check_imported(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = check_batch(bytes)?;
    if header.is_control() {
        let (_, filler) = Marker::FILLER.to_batch(LeaderEpoch(0), header.max_timestamp);
        let is_filler = header.magic == Magic::Kafka2 && bytes[CRC_COVERS_FROM..] == filler[CRC_COVERS_FROM..];
        return if is_filler { Ok(header) } else { Err(BatchError::Control) };
    }

    if !(1..=BATCH_RECORDS_MAX.min(header.last_offset_delta + 1)).contains(&header.record_count) {
        return Err(BatchError::Field { field: "record count", got: header.record_count.into() });
    }
    if header.producer_id >= 0 || header.is_transactional() {
        return Err(BatchError::Field { field: "producer id of an imported batch", got: header.producer_id });
    }
    header.codec()?;
    if header.magic == Magic::Native {
        native::check_archive(&header, bytes, &DecodeLimits::default())?;
    }
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::testing::hex;

    #[test]
    fn import_has_its_golden_bytes() {
        let request = ImportRequest {
            topic_id: TopicId(1),
            partition: PartitionIndex(2),
            previous_end: Offset(3),
            log_start: Offset(4),
            batches: Bytes::from_static(&[0xab]),
        };
        let mut body = Vec::new();
        request.encode(&mut body);
        assert_eq!(
            hex(&body),
            ["01000000000000000000000000000000", "02000000", "0300000000000000", "0400000000000000", "ab"].concat()
        );

        let body = Bytes::from(body);
        assert_eq!(ImportRequest::decode(&body), Ok(request));
        assert!((0..body.len() - 1).all(|cut| ImportRequest::decode(&body.slice(..cut)).is_err()));
    }
}

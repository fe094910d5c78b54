//! Import: appends batches at the offsets that they name, which is how a topic is restored or mirrored.

use bytes::Bytes;

use super::field::Field;
use super::reader::Reader;
use super::table::structures;
use crate::batch::{BatchError, BatchHeader, CRC_COVERS_FROM, Magic, check_batch};
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::kafka::DecodeError;
use crate::limits::BATCH_RECORDS_MAX;
use crate::records::{DecodeLimits, native};
use crate::transaction::Marker;

/// The most imports in one [`ImportManyRequest`].
pub const IMPORT_COUNT_MAX: usize = 1024;

/// Batches for one partition of a mirror, or of a topic that is being restored. They are only appended if the log ends
/// exactly where the request says, so of several requests for the same offset, at most one succeeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportRequest {
    /// The topic, which must be a mirror or in the middle of a restore.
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

/// Imports that run concurrently, so that they share commits. Each is encoded as a `u32` length and an ordinary body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportManyRequest {
    /// At most [`IMPORT_COUNT_MAX`] imports.
    pub imports: Vec<ImportRequest>,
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

    /// The outcomes of several imports, in the order of the request.
    ImportManyResponse = "import many response" {
        results: Vec<ImportResult>;
    }

    /// The outcome of one import among several.
    ImportResult, list IMPORT_COUNT_MAX {
        error: ErrorCode;
        message: String, cut TEXT_BYTES_MAX;
        /// `None` if there is an error.
        response: Option<ImportResponse>;
    }
}

impl ImportRequest {
    /// Returns the size of the encoded body.
    pub fn body_bytes(&self) -> usize {
        TopicId::BYTES_MIN + PartitionIndex::BYTES_MIN + 2 * Offset::BYTES_MIN + self.batches.len()
    }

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

impl ImportManyRequest {
    /// Appends the body to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(usize::BYTES_MIN + self.imports.iter().map(Self::entry_bytes).sum::<usize>());
        self.imports.len().write(out);
        for import in &self.imports {
            import.body_bytes().write(out);
            import.encode(out);
        }
    }

    /// Reads a body. The batches are slices of it, and are not checked.
    ///
    /// # Errors
    /// The body is malformed, or has too many imports.
    pub fn decode(body: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new("import many request", body);
        let mut imports = Vec::new();
        for _ in 0..reader.count("imports", usize::BYTES_MIN, IMPORT_COUNT_MAX)? {
            let length = reader.read("length")?;
            imports.push(ImportRequest::decode(&body.slice_ref(reader.take("import", length)?))?);
        }
        reader.finish()?;
        Ok(Self { imports })
    }

    /// Returns the number of bytes that an import adds to the body.
    pub fn entry_bytes(import: &ImportRequest) -> usize {
        usize::BYTES_MIN + import.body_bytes()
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
    use crate::native::testing::{check_golden, hex};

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

    #[test]
    fn several_imports_have_their_golden_bytes() {
        let import = ImportRequest {
            topic_id: TopicId(1),
            partition: PartitionIndex(2),
            previous_end: Offset(3),
            log_start: Offset(4),
            batches: Bytes::from_static(&[0xab]),
        };
        let entry = "25000000 01000000000000000000000000000000 02000000 0300000000000000 0400000000000000 ab";
        let request = ImportManyRequest { imports: vec![import; 2] };
        let decode = |body: &[u8]| ImportManyRequest::decode(&Bytes::copy_from_slice(body));
        check_golden(&request, &format!("02000000 {entry} {entry}"), ImportManyRequest::encode, decode);

        let appended = Some(ImportResponse { is_appended: true, log_end: Offset(5) });
        let results = vec![
            ImportResult { error: ErrorCode::None, message: String::new(), response: appended },
            ImportResult { error: ErrorCode::NotLeader, message: "m".into(), response: None },
        ];
        let golden = "02000000 0000 0000 01 01 0500000000000000 0600 0100 6d 00";
        check_golden(&ImportManyResponse { results }, golden, ImportManyResponse::encode, ImportManyResponse::decode);
    }
}

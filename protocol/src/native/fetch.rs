//! Fetch: the partitions to read, and their batches. Owns the layouts; never reads a batch and never copies one. Runs
//! on the core of the connection.

use bytes::Bytes;

use super::field::{Field, write_list};
use super::frame::{Api, FRAME_BYTES_MAX, FRAME_HEADER_BYTES, append_response};
use super::limits::{FETCH_BYTES_MAX, PARTITIONS_MAX};
use super::reader::Reader;
use super::table::structures;
use crate::error_code::ErrorCode;
use crate::ids::{CorrelationId, Offset, PartitionIndex, TopicId};
use crate::kafka::DecodeError;
use crate::limits::BATCH_BYTES_MAX;
use crate::transaction::{AbortedRange, IsolationLevel};

/// The byte at the end of a request for `read_committed`. A request for all records has none.
const READ_COMMITTED: u8 = 1;

/// A request for batches of partitions, each from an offset on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchRequest {
    /// Time that the broker may wait for `min_bytes`, in ms.
    pub max_wait_ms: u32,
    /// Bytes of records that are enough for a response before `max_wait_ms` has passed.
    pub min_bytes: u32,
    /// Target for the size of all records in the response. The first batch is sent even if it is larger.
    pub max_bytes: u32,
    /// Partitions to read, each with its first offset.
    pub partitions: Vec<FetchPartition>,
    /// `read_committed` needs [`FEATURE_TRANSACTIONS`](super::FEATURE_TRANSACTIONS).
    pub isolation: IsolationLevel,
}

impl FetchRequest {
    /// Appends the body to `out`. Panics when the list exceeds its limit.
    pub fn encode(&self, out: &mut Vec<u8>) {
        [self.max_wait_ms, self.min_bytes, self.max_bytes].iter().for_each(|number| number.write(out));
        self.partitions.write(out);
        out.extend((self.isolation == IsolationLevel::ReadCommitted).then_some(READ_COMMITTED));
    }

    /// Reads a body.
    ///
    /// # Errors
    /// The client sent a malformed body.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let view = FetchView::parse(bytes)?;
        let FetchView { max_wait_ms, min_bytes, max_bytes, isolation, .. } = view;
        Ok(Self { max_wait_ms, min_bytes, max_bytes, partitions: view.partitions().collect(), isolation })
    }
}

structures! {
    /// One partition to read.
    #[derive(Copy)]
    FetchPartition {
        topic_id: TopicId;
        partition: PartitionIndex;
        /// First offset to read. The batch with this offset is sent as a whole, from its own first record on.
        offset: Offset;
        /// Target for the size of this partition's records in bytes.
        max_bytes: u32;
    }

    /// The fixed part of a partition result: a [`FetchResult`] whose records are sent separately.
    #[derive(Copy)]
    FetchResultHeader {
        topic_id: TopicId;
        partition: PartitionIndex;
        /// `None`, or the reason why nothing was read.
        error: ErrorCode;
        /// High watermark: consumers can read the records below it.
        high_watermark: Offset;
        log_start: Offset;
        /// Size of the partition's records in bytes.
        records_bytes: usize;
    }
}

// A response fits one frame even with all partitions, a full byte budget and one oversized batch. The broker counts the
// aborted ranges of the trailer towards that budget.
const _: () = assert!(
    FRAME_HEADER_BYTES + 4 + PARTITIONS_MAX * (FetchResultHeader::BYTES_MIN + 16) + FETCH_BYTES_MAX + BATCH_BYTES_MAX
        <= FRAME_BYTES_MAX
);

/// A [`FetchRequest`] that is read in place, without an allocation.
#[derive(Debug, Clone, Copy)]
pub struct FetchView<'a> {
    /// As [`FetchRequest::max_wait_ms`].
    pub max_wait_ms: u32,
    /// As [`FetchRequest::min_bytes`].
    pub min_bytes: u32,
    /// As [`FetchRequest::max_bytes`].
    pub max_bytes: u32,
    /// As [`FetchRequest::isolation`].
    pub isolation: IsolationLevel,
    /// Number of the partitions.
    pub partition_count: usize,
    /// At the first partition of the table. All partitions were read once.
    table: Reader<'a>,
}

impl<'a> FetchView<'a> {
    /// Reads a body.
    ///
    /// # Errors
    /// The client sent a malformed body.
    pub fn parse(body: &'a [u8]) -> Result<FetchView<'a>, DecodeError> {
        let mut reader = Reader::new("fetch request", body);
        let max_wait_ms = reader.read("max_wait_ms")?;
        let min_bytes = reader.read("min_bytes")?;
        let max_bytes = reader.read("max_bytes")?;
        let partition_count = reader.count("partitions", FetchPartition::BYTES_MIN, PARTITIONS_MAX)?;
        let table = reader;
        for _ in 0..partition_count {
            reader.read::<FetchPartition>("partitions")?;
        }
        let mut rest = reader;
        let isolation = if rest.read("isolation") == Ok(READ_COMMITTED) {
            reader = rest;
            IsolationLevel::ReadCommitted
        } else {
            IsolationLevel::ReadUncommitted
        };
        reader.finish()?;
        Ok(FetchView { max_wait_ms, min_bytes, max_bytes, isolation, partition_count, table })
    }

    /// Iterates over the partitions in order.
    pub fn partitions(&self) -> impl Iterator<Item = FetchPartition> + Clone + use<'a> {
        let mut table = self.table;
        (0..self.partition_count).map_while(move |_| table.read("partitions").ok())
    }
}

/// The batches that were read. The headers of all results come first, and all records after them, in the same order.
/// The broker can therefore send one buffer of its own and then log memory without a copy, and the client reads all
/// headers at once. A response for `read_committed` may end with a trailer: see [`append_fetch_trailer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchResponse {
    /// One result for each partition of the request, in the same order.
    pub partitions: Vec<FetchResult>,
}

/// The batches of one partition: a [`FetchResultHeader`] with its records.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of the header")]
pub struct FetchResult {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub error: ErrorCode,
    pub high_watermark: Offset,
    pub log_start: Offset,
    /// The offset below which no transaction is open. For `read_uncommitted`, it is the high watermark.
    pub last_stable: Offset,
    /// The aborted transactions that `records` may have batches of. For `read_uncommitted`, it is empty.
    pub aborted: Vec<AbortedRange>,
    /// Whole batches in pieces. The wire does not separate the pieces. A decoded result has one piece, which is a slice
    /// of the frame, or none.
    pub records: Vec<Bytes>,
}

impl FetchResult {
    fn header(&self) -> FetchResultHeader {
        FetchResultHeader {
            topic_id: self.topic_id,
            partition: self.partition,
            error: self.error,
            high_watermark: self.high_watermark,
            log_start: self.log_start,
            records_bytes: self.records.iter().map(Bytes::len).sum(),
        }
    }
}

/// Appends a whole response without its records to `out`. The caller must send the records after it, partition by
/// partition, and then a trailer of `trailer_bytes`. Panics as [`FetchResponse::encode_parts`] does.
pub fn append_fetch_response(
    out: &mut Vec<u8>,
    correlation: CorrelationId,
    headers: impl ExactSizeIterator<Item = FetchResultHeader> + Clone,
    trailer_bytes: usize,
) {
    let records_bytes: usize = headers.clone().map(|header| header.records_bytes).sum();
    append_response(out, Api::Fetch, correlation, |out| {
        write_list(headers, out);
        records_bytes + trailer_bytes
    });
}

/// Appends the part of a response's trailer for the result with this index: the index (`u32`), the last stable offset,
/// and the list of aborted ranges. Appends nothing for a partition that has no transaction to report.
pub fn append_fetch_trailer(
    out: &mut Vec<u8>,
    index: usize,
    (last_stable, high_watermark): (Offset, Offset),
    aborted: &[AbortedRange],
) {
    if last_stable < high_watermark || !aborted.is_empty() {
        (index, last_stable).write(out);
        write_list(aborted.iter().copied(), out);
    }
}

impl FetchResponse {
    /// Appends the body to `out`, with a copy of the records. Panics when a list exceeds its limit.
    pub fn encode(&self, out: &mut Vec<u8>) {
        write_list(self.partitions.iter().map(FetchResult::header), out);
        for piece in self.partitions.iter().flat_map(|result| &result.records) {
            out.extend_from_slice(piece);
        }
        out.extend(self.trailer());
    }

    fn trailer(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (index, result) in self.partitions.iter().enumerate() {
            append_fetch_trailer(&mut out, index, (result.last_stable, result.high_watermark), &result.aborted);
        }
        out
    }

    /// Returns the whole frame as parts to be sent one after the other: all headers, then all pieces of records in
    /// order, without a copy. Panics when the frame exceeds its maximum. The broker limits the content by
    /// [`FETCH_BYTES_MAX`].
    #[must_use]
    pub fn encode_parts(&self, correlation: CorrelationId) -> Vec<Bytes> {
        let mut out = Vec::with_capacity(FRAME_HEADER_BYTES + 4 + self.partitions.len() * FetchResultHeader::BYTES_MIN);
        let trailer = Bytes::from(self.trailer());
        append_fetch_response(&mut out, correlation, self.partitions.iter().map(FetchResult::header), trailer.len());
        let pieces = self.partitions.iter().flat_map(|result| &result.records).chain([&trailer]);
        let pieces = pieces.filter(|piece| !piece.is_empty());
        std::iter::once(Bytes::from(out)).chain(pieces.cloned()).collect()
    }

    /// Reads a body. The records of the result are slices of it and are not checked.
    ///
    /// # Errors
    /// The broker sent a malformed body.
    pub fn decode(body: Bytes) -> Result<FetchResponse, DecodeError> {
        let mut reader = Reader::new("fetch response", &body);
        let headers: Vec<FetchResultHeader> = reader.read("partitions")?;
        let mut partitions = Vec::with_capacity(headers.len());
        for header in headers {
            let records = reader.take("records", header.records_bytes)?;
            partitions.push(FetchResult {
                topic_id: header.topic_id,
                partition: header.partition,
                error: header.error,
                high_watermark: header.high_watermark,
                log_start: header.log_start,
                last_stable: header.high_watermark,
                aborted: Vec::new(),
                records: if records.is_empty() { Vec::new() } else { vec![body.slice_ref(records)] },
            });
        }
        while reader.finish().is_err() {
            let start = reader;
            let index: u32 = reader.read("index in the trailer")?;
            let unknown = || start.unknown("index in the trailer", "the index of a result", index);
            let result = partitions.get_mut(index as usize).ok_or_else(unknown)?;
            result.last_stable = reader.read("last_stable")?;
            result.aborted = reader.read("aborted")?;
        }
        Ok(FetchResponse { partitions })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::native::testing::{check_golden, check_round_trip};

    fn decode_copied(bytes: &[u8]) -> Result<FetchResponse, DecodeError> {
        FetchResponse::decode(Bytes::copy_from_slice(bytes))
    }

    #[test]
    fn the_request_has_its_golden_bytes() {
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 0x0010_0000,
            partitions: vec![FetchPartition {
                topic_id: TopicId(1),
                partition: PartitionIndex(2),
                offset: Offset(3),
                max_bytes: 4,
            }],
            isolation: IsolationLevel::ReadUncommitted,
        };
        let golden = "f4010000 01000000 00001000 01000000
            01000000000000000000000000000000 02000000 0300000000000000 04000000";
        check_golden(&request, golden, FetchRequest::encode, FetchRequest::decode);
    }

    fn response(first: Vec<Bytes>) -> FetchResponse {
        let to_result = |partition, error, records| FetchResult {
            topic_id: TopicId(1),
            partition: PartitionIndex(partition),
            error,
            high_watermark: Offset(9),
            log_start: Offset(2),
            last_stable: Offset(9),
            aborted: Vec::new(),
            records,
        };
        FetchResponse {
            partitions: vec![
                to_result(0, ErrorCode::None, first),
                to_result(1, ErrorCode::OffsetOutOfRange, vec![]),
                to_result(2, ErrorCode::None, vec![Bytes::from_static(b"\xdd")]),
            ],
        }
    }

    #[test]
    fn the_response_has_its_golden_bytes() {
        let golden = "03000000
            01000000000000000000000000000000 00000000 0000 0900000000000000 0200000000000000 03000000
            01000000000000000000000000000000 01000000 0100 0900000000000000 0200000000000000 00000000
            01000000000000000000000000000000 02000000 0000 0900000000000000 0200000000000000 01000000
            aabbcc dd";
        let sample = response(vec![Bytes::from_static(b"\xaa\xbb\xcc")]);
        check_golden(&sample, golden, FetchResponse::encode, decode_copied);
    }

    #[test]
    fn only_a_partition_with_transactions_has_a_part_of_the_trailer() {
        let mut sample = response(vec![]);
        let mut plain = Vec::new();
        sample.encode(&mut plain);
        sample.partitions[2].last_stable = Offset(8);
        sample.partitions[2].aborted.push(AbortedRange { producer: 7.into(), first_offset: Offset(5) });
        let mut body = Vec::new();
        sample.encode(&mut body);
        let numbers: [&[u8]; 5] = [
            &2_u32.to_le_bytes(),
            &8_u64.to_le_bytes(),
            &1_u32.to_le_bytes(),
            &7_u64.to_le_bytes(),
            &5_u64.to_le_bytes(),
        ];
        assert_eq!(body, [plain.clone(), numbers.concat()].concat());
        assert_eq!(sample.encode_parts(CorrelationId(3)).concat()[FRAME_HEADER_BYTES..], body);
        assert!((plain.len() + 1..body.len()).all(|cut| decode_copied(&body[..cut]).is_err()));
        body[plain.len()] = 3;
        assert_eq!(decode_copied(&body).unwrap_err().what, "index in the trailer");
    }

    #[test]
    fn the_parts_in_order_are_the_frame_and_records_are_not_copied() {
        let pieces = vec![Bytes::from_static(b"\xaa\xbb"), Bytes::new(), Bytes::from_static(b"\xcc")];
        let sample = response(pieces.clone());
        let parts = sample.encode_parts(CorrelationId(3));
        let frame = crate::native::response_frame(Api::Fetch, CorrelationId(3), |out| sample.encode(out));
        assert_eq!(parts.concat(), frame);
        assert_eq!(parts.len(), 4, "empty pieces are not sent");
        assert_eq!(parts[1].as_ptr(), pieces[0].as_ptr());
        let decoded = decode_copied(&frame[FRAME_HEADER_BYTES..]).unwrap();
        assert_eq!(decoded.partitions[0].records, [Bytes::from_static(b"\xaa\xbb\xcc")]);
    }

    #[test]
    fn decoded_records_are_slices_of_the_frame() {
        let mut body = Vec::new();
        response(vec![Bytes::from_static(b"\xaa")]).encode(&mut body);
        let body = Bytes::from(body);
        let decoded = FetchResponse::decode(body.clone()).unwrap();
        assert_eq!(decoded.partitions[0].records[0].as_ptr(), body[body.len() - 2..].as_ptr());
    }

    #[test]
    fn an_offset_above_i64_is_refused() {
        let mut body = Vec::new();
        response(vec![]).encode(&mut body);
        body[33] = 0x80;
        assert_eq!(decode_copied(&body).unwrap_err().what, "high_watermark");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn messages_survive_a_round_trip(
            numbers: (u32, u32, u32),
            entries in vec((any::<u128>(), any::<u32>(), 0..=Offset::MAX.0, vec(any::<u8>(), 1..50)), 0..5),
        ) {
            let (max_wait_ms, min_bytes, max_bytes) = numbers;
            let partitions = entries
                .iter()
                .map(|entry| FetchPartition {
                    topic_id: TopicId(entry.0),
                    partition: PartitionIndex(entry.1),
                    offset: Offset(entry.2),
                    max_bytes,
                })
                .collect();
            let isolation = IsolationLevel::from_kafka((min_bytes % 2) as i8);
            let request = FetchRequest { max_wait_ms, min_bytes, max_bytes, partitions, isolation };
            check_round_trip(&request, FetchRequest::encode, FetchRequest::decode);
            let partitions = entries
                .into_iter()
                .map(|(topic_id, partition, offset, records)| FetchResult {
                    topic_id: TopicId(topic_id),
                    partition: PartitionIndex(partition),
                    error: ErrorCode::None,
                    high_watermark: Offset(offset),
                    log_start: Offset::ZERO,
                    last_stable: Offset(offset - offset % 2),
                    aborted: vec![AbortedRange { producer: 7.into(), first_offset: Offset(1) }; partition as usize % 3],
                    records: vec![records.into()],
                })
                .collect();
            check_round_trip(&FetchResponse { partitions }, FetchResponse::encode, decode_copied);
        }
    }
}

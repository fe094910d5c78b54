//! Produce: batches to append, and the result for each. Owns the layouts; never reads a batch, and never copies one
//! while decoding. Runs on the core of the connection.

use bytes::Bytes;

use super::field::{Field, write_count, write_list};
use super::frame::{Api, FRAME_HEADER_BYTES, PROTOCOL_VERSION, append_frame};
use super::limits::PARTITIONS_MAX;
use super::reader::Reader;
use super::table::structures;
use crate::durability::Durability;
use crate::error_code::ErrorCode;
use crate::ids::{CorrelationId, LeaderEpoch, Offset, PartitionIndex, TopicId};
use crate::kafka::DecodeError;
use crate::limits::BATCH_BYTES_MAX;

/// Batches to append, one for each partition. A table of the partitions comes first, and all batches after it. Both
/// sides can therefore read the table at once and pass on batches as slices.
///
/// | At | Bytes | Field |
/// |---|---|---|
/// | 0 | 1 | `acks`: 0, 1, or -1 = all |
/// | 1 | 4 | `timeout_ms` |
/// | 5 | 1 | `timings`: 1 asks for [`StageTimings`] |
/// | 6 | 4 | partition count |
/// | 10 | 24 each | `topic_id` 16, `partition` 4, `batch_bytes` 4 |
/// | | | the batches, in the order of the partitions |
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProduceRequest {
    /// Condition for a response: 0 for no response, 1 when the leader has reached its durability level, -1 when all
    /// in-sync replicas have reached it too.
    pub acks: i8,
    /// Time that the broker may wait for acknowledgements, in ms.
    pub timeout_ms: u32,
    /// Whether the response should have [`StageTimings`].
    pub timings: bool,
    /// Batches to append, at most one for each partition.
    pub partitions: Vec<ProducePartition>,
}

/// One batch for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the ids need no comment")]
pub struct ProducePartition {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// Exactly one batch. A decoded batch is a slice of the frame and keeps the frame in memory.
    pub batch: Bytes,
}

const TABLE_ENTRY_BYTES: usize = 16 + 4 + 4;
const FIXED_BYTES: usize = 1 + 4 + 1 + 4;

impl ProduceRequest {
    /// Appends the body to `out`, with a copy of the batches. Panics when a list exceeds its limit.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.encode_table(out);
        for partition in &self.partitions {
            out.extend_from_slice(&partition.batch);
        }
    }

    /// Returns the whole frame as parts to be sent one after the other: header and table, then each batch without a
    /// copy. Panics when the frame exceeds its maximum.
    #[must_use]
    pub fn encode_parts(&self, correlation: CorrelationId) -> Vec<Bytes> {
        let mut out = Vec::with_capacity(FRAME_HEADER_BYTES + FIXED_BYTES + self.partitions.len() * TABLE_ENTRY_BYTES);
        append_frame(&mut out, Api::Produce, PROTOCOL_VERSION, 0, ErrorCode::None, correlation, |out| {
            self.encode_table(out);
            self.partitions.iter().map(|partition| partition.batch.len()).sum()
        });
        let mut parts = Vec::with_capacity(1 + self.partitions.len());
        parts.push(Bytes::from(out));
        parts.extend(self.partitions.iter().map(|partition| partition.batch.clone()).filter(|batch| !batch.is_empty()));
        parts
    }

    fn encode_table(&self, out: &mut Vec<u8>) {
        self.acks.write(out);
        self.timeout_ms.write(out);
        self.timings.write(out);
        write_count(self.partitions.len(), PARTITIONS_MAX, out);
        for partition_request in &self.partitions {
            partition_request.topic_id.write(out);
            partition_request.partition.write(out);
            partition_request.batch.len().write(out);
        }
    }

    /// Reads a body. The batches of the result are slices of it and are not checked.
    ///
    /// # Errors
    /// The client sent a malformed body.
    pub fn decode(body: Bytes) -> Result<ProduceRequest, DecodeError> {
        let view = ProduceView::parse(&body)?;
        let partitions = view.partitions().map(|partition_request| ProducePartition {
            topic_id: partition_request.topic_id,
            partition: partition_request.partition,
            batch: body.slice_ref(partition_request.batch),
        });
        let acks = view.acks;
        let timeout_ms = view.timeout_ms;
        let timings = view.timings;
        Ok(ProduceRequest { acks, timeout_ms, timings, partitions: partitions.collect() })
    }
}

/// A [`ProduceRequest`] that is read in place, without an allocation.
#[derive(Debug, Clone, Copy)]
pub struct ProduceView<'a> {
    /// As [`ProduceRequest::acks`].
    pub acks: i8,
    /// As [`ProduceRequest::timeout_ms`].
    pub timeout_ms: u32,
    /// As [`ProduceRequest::timings`].
    pub timings: bool,
    /// Number of the partitions.
    pub partition_count: usize,
    /// At the first partition of the table. All partitions were read once.
    table: Reader<'a>,
    /// All batches, as long as the table says.
    batches: &'a [u8],
}

/// One partition of a [`ProduceView`], as [`ProducePartition`].
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the fields are those of the partition")]
pub struct ProducePartitionView<'a> {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    pub batch: &'a [u8],
}

impl<'a> ProduceView<'a> {
    /// Reads a body. The batches are not checked.
    ///
    /// # Errors
    /// The client sent a malformed body.
    pub fn parse(body: &'a [u8]) -> Result<ProduceView<'a>, DecodeError> {
        let mut reader = Reader::new("produce request", body);
        let start = reader;
        let acks: i8 = reader.read("acks")?;
        if !(-1..=1).contains(&acks) {
            return Err(start.unknown("acks", "0, 1 or -1 (255)", acks.cast_unsigned()));
        }
        let timeout_ms = reader.read("timeout_ms")?;
        let timings = reader.read("timings")?;
        let partition_count = reader.count("partitions", TABLE_ENTRY_BYTES, PARTITIONS_MAX)?;
        let table = reader;
        let mut batches_bytes = 0;
        for _ in 0..partition_count {
            let (_, _, batch_bytes) = read_table_entry(&mut reader)?;
            batches_bytes += batch_bytes;
        }
        let batches = reader.take("batches", batches_bytes)?;
        reader.finish()?;
        Ok(ProduceView { acks, timeout_ms, timings, partition_count, table, batches })
    }

    /// Iterates over the partitions in order.
    pub fn partitions(&self) -> impl Iterator<Item = ProducePartitionView<'a>> + use<'a> {
        let mut table = self.table;
        let mut batches = self.batches;
        (0..self.partition_count).map_while(move |_| {
            let (topic_id, partition, batch_bytes) = read_table_entry(&mut table).ok()?;
            let (batch, rest) = batches.split_at_checked(batch_bytes)?;
            batches = rest;
            Some(ProducePartitionView { topic_id, partition, batch })
        })
    }
}

fn read_table_entry(reader: &mut Reader<'_>) -> Result<(TopicId, PartitionIndex, usize), DecodeError> {
    Ok((reader.read("topic_id")?, reader.read("partition")?, reader.length("batch_bytes", BATCH_BYTES_MAX)?))
}

structures! {
    /// The result for each batch.
    ProduceResponse = "produce response" {
        /// Time spent in each stage, if the request asked for it.
        timings: Option<StageTimings>;
        /// One result for each partition of the request, in the same order.
        partitions: Vec<ProduceResult>;
    }

    /// The time that a produce request spent in each stage on the broker, in microseconds. The stages follow one
    /// another.
    #[derive(Copy, Default)]
    StageTimings {
        /// Time from the frame's header to its last byte.
        received_us: u32;
        /// Time until the owner of the partition started with the request.
        queued_us: u32;
        /// Time until the batch had its position in the log.
        appended_us: u32;
        /// Time until the batch reached its durability level.
        committed_us: u32;
    }

    /// The result for one batch.
    #[derive(Copy)]
    ProduceResult {
        topic_id: TopicId;
        partition: PartitionIndex;
        /// `None` if the batch is in the log at `durability`.
        error: ErrorCode;
        /// Offset of the batch's first record; without meaning after an error.
        base_offset: Offset;
        /// Leader epoch in which the batch was appended.
        leader_epoch: LeaderEpoch;
        /// Durability level that the batch has reached.
        durability: Durability;
        log_start: Offset;
    }
}

impl ProduceResponse {
    /// Appends the body of a response from single results, without a [`ProduceResponse`]. Panics when there are too
    /// many results.
    pub fn encode_results(
        out: &mut Vec<u8>,
        timings: Option<StageTimings>,
        results: impl ExactSizeIterator<Item = ProduceResult>,
    ) {
        timings.write(out);
        write_list(results, out);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::kafka::DecodeProblem;
    use crate::native::testing::{check_golden, check_round_trip};

    fn decode_copied(bytes: &[u8]) -> Result<ProduceRequest, DecodeError> {
        ProduceRequest::decode(Bytes::copy_from_slice(bytes))
    }

    fn request() -> ProduceRequest {
        let to_partition = |partition, batch| ProducePartition {
            topic_id: TopicId(1),
            partition: PartitionIndex(partition),
            batch: Bytes::from_static(batch),
        };
        ProduceRequest {
            acks: -1,
            timeout_ms: 30_000,
            timings: true,
            partitions: vec![to_partition(0, b"\xaa\xab\xac"), to_partition(7, b"\xbb\xbc")],
        }
    }

    #[test]
    fn the_request_has_its_golden_bytes() {
        let golden = "ff 30750000 01 02000000
            01000000000000000000000000000000 00000000 03000000
            01000000000000000000000000000000 07000000 02000000
            aaabac bbbc";
        check_golden(&request(), golden, ProduceRequest::encode, decode_copied);
    }

    #[test]
    fn decoded_batches_are_slices_of_the_frame() {
        let mut body = Vec::new();
        request().encode(&mut body);
        let body = Bytes::from(body);
        let decoded = ProduceRequest::decode(body.clone()).unwrap();
        assert_eq!(decoded.partitions[0].batch.as_ptr(), body[body.len() - 5..].as_ptr());
    }

    #[test]
    fn the_parts_in_order_are_the_frame() {
        let parts = request().encode_parts(CorrelationId(5));
        let frame = crate::native::request_frame(Api::Produce, CorrelationId(5), |out| request().encode(out));
        assert_eq!(parts.concat(), frame);
        assert_eq!(parts[1].as_ptr(), request().partitions[0].batch.as_ptr());
    }

    #[test]
    fn unknown_acks_are_refused() {
        let mut body = Vec::new();
        request().encode(&mut body);
        body[0] = 2;
        assert_eq!(decode_copied(&body).unwrap_err().what, "acks");
    }

    #[test]
    fn a_batch_above_the_limit_is_refused_before_its_bytes_are_read() {
        let mut body = Vec::new();
        request().encode(&mut body);
        body[30..34].copy_from_slice(&u32::try_from(BATCH_BYTES_MAX + 1).unwrap().to_le_bytes());
        let error = decode_copied(&body).unwrap_err();
        assert_eq!(error.problem, DecodeProblem::TooMany { max: BATCH_BYTES_MAX, got: BATCH_BYTES_MAX + 1 });
    }

    fn result(partition: u32) -> ProduceResult {
        ProduceResult {
            topic_id: TopicId(2),
            partition: PartitionIndex(partition),
            error: ErrorCode::DiskFull,
            base_offset: Offset(100),
            leader_epoch: LeaderEpoch(3),
            durability: Durability::Written,
            log_start: Offset(10),
        }
    }

    #[test]
    fn the_response_has_its_golden_bytes() {
        let timings = StageTimings { received_us: 1, queued_us: 2, appended_us: 3, committed_us: 4 };
        let response = ProduceResponse { partitions: vec![result(6)], timings: Some(timings) };
        let golden = "01 01000000 02000000 03000000 04000000  01000000
            02000000000000000000000000000000 06000000 e903 6400000000000000 03000000 01 0a00000000000000";
        check_golden(&response, golden, ProduceResponse::encode, ProduceResponse::decode);
        let response = ProduceResponse { partitions: vec![], timings: None };
        check_golden(&response, "00 00000000", ProduceResponse::encode, ProduceResponse::decode);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn messages_survive_a_round_trip(
            acks in -1_i8..=1,
            timeout_ms: u32,
            timings: bool,
            entries in vec((any::<u128>(), any::<u32>(), vec(any::<u8>(), 0..50)), 0..5),
        ) {
            let response = ProduceResponse {
                partitions: entries.iter().map(|entry| result(entry.1)).collect(),
                timings: timings.then(StageTimings::default),
            };
            check_round_trip(&response, ProduceResponse::encode, ProduceResponse::decode);
            let partitions = entries
                .into_iter()
                .map(|(topic_id, partition, batch)| ProducePartition {
                    topic_id: TopicId(topic_id),
                    partition: PartitionIndex(partition),
                    batch: batch.into(),
                })
                .collect();
            let request = ProduceRequest { acks, timeout_ms, timings, partitions };
            check_round_trip(&request, ProduceRequest::encode, decode_copied);
        }
    }
}

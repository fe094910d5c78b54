//! The bytes of a transactional client's requests, and the parts of their responses that the client needs.

use bytes::Bytes;
use ouzel_protocol::kafka::{self, KafkaError, Message, Records};
use ouzel_protocol::native::{self, Api, decode_control_response, encode_control};
use ouzel_protocol::{ErrorCode, Outcome, ProducerIdentity};

use super::test_cluster::{GROUP, Place};
use crate::cluster::connection::encoded;

/// A kind of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(super) enum Style {
    /// It adds partitions explicitly, and keeps its epoch over many transactions.
    Protocol1,
    /// The first write adds a partition, and each transaction has an epoch of its own (KIP-890).
    Protocol2,
    /// Protocol 2 on native connections, with native batches.
    Native,
}

/// A request that can be sent any number of times.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) api: Api,
    pub(super) bytes: Vec<u8>,
    version: i16,
    parse: fn(&[u8], i16) -> Response,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Response {
    pub(super) error: ErrorCode,
    /// The id and epoch that the producer must use from now on.
    pub(super) producer: Option<ProducerIdentity>,
    /// The first offset of a batch, or the offset of a group.
    pub(super) offset: Option<u64>,
}

/// The sender of a request.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) style: Style,
    pub(super) id: &'a str,
    pub(super) producer: Option<ProducerIdentity>,
}

impl Request {
    /// Returns an OffsetFetch for the stable offset of [`GROUP`].
    pub(super) fn stable_offset(place: Place) -> Self {
        let name = &format!("{:?}", place.kind);
        let partition_indexes = [place.index.0.cast_signed()].into();
        let topics = Some([kafka::OffsetFetchTopic { name, partition_indexes, ..Default::default() }].into());
        let request = kafka::OffsetFetchRequest { group_id: GROUP, topics, require_stable: true, ..Default::default() };
        Self::new(7, &request, |body, version| {
            let response: kafka::OffsetFetchResponse<'_> = decode(body, version);
            let result = response.topics.iter().find_map(|topic| topic.partitions.iter().next());
            match result.filter(|_| response.error_code.is_none()) {
                Some(result) => Response::at(result.error_code, result.committed_offset),
                None => Response::of(response.error_code),
            }
        })
    }

    /// Returns an OffsetCommit of [`GROUP`], without a member and without a transaction.
    pub(super) fn commit(place: Place, offset: u64) -> Self {
        let name = &format!("{:?}", place.kind);
        let partition = kafka::OffsetCommitPartition {
            partition_index: place.index.0.cast_signed(),
            committed_offset: offset.cast_signed(),
            ..Default::default()
        };
        let topics =
            [kafka::OffsetCommitTopic { name, topic_id: place.topic_id, partitions: [partition].into() }].into();
        let request = kafka::OffsetCommitRequest { group_id: GROUP, topics, ..Default::default() };
        Self::new(8, &request, |body, version| {
            let response: kafka::OffsetCommitResponse<'_> = decode(body, version);
            let result = response.topics.iter().find_map(|topic| topic.partitions.iter().next());
            Response::of(result.expect("each partition has a result").error_code)
        })
    }

    pub(super) fn parse(&self, response: &Bytes) -> Response {
        (self.parse)(response, self.version)
    }

    fn new<'a>(version: i16, message: &impl Message<'a>, parse: fn(&[u8], i16) -> Response) -> Self {
        Self { api: Api::Control, bytes: encode(version, message), version, parse }
    }
}

impl Response {
    fn of(error: KafkaError) -> Self {
        Self { error: code_of(error), ..Self::default() }
    }

    fn at(error: KafkaError, offset: i64) -> Self {
        Self { offset: offset.try_into().ok(), ..Self::of(error) }
    }

    fn with(error: KafkaError, id: i64, epoch: i16) -> Self {
        Self { producer: ProducerIdentity::from_wire(id, epoch), ..Self::of(error) }
    }
}

impl Sender<'_> {
    pub(super) fn init(self, transaction_timeout_ms: i32) -> Request {
        let (producer_id, producer_epoch) = self.wire();
        let transactional_id = Some(self.id);
        let request =
            kafka::InitProducerIdRequest { transactional_id, transaction_timeout_ms, producer_id, producer_epoch };
        Request::new(self.version(4, 5), &request, |body, version| {
            let response: kafka::InitProducerIdResponse = decode(body, version);
            Response::with(response.error_code, response.producer_id, response.producer_epoch)
        })
    }

    pub(super) fn add_partition(self, place: Place) -> Request {
        let (producer_id, producer_epoch) = self.wire();
        let name = &format!("{:?}", place.kind);
        let topics = [kafka::TransactionTopic { name, partitions: [place.index.0.cast_signed()].into() }].into();
        let request =
            kafka::AddPartitionsToTxnRequest { transactional_id: self.id, producer_id, producer_epoch, topics };
        Request::new(3, &request, |body, version| {
            let response: kafka::AddPartitionsToTxnResponse<'_> = decode(body, version);
            let result = response.topics.iter().find_map(|topic| topic.partitions.iter().next());
            Response::of(result.expect("each partition has a result").error_code)
        })
    }

    pub(super) fn add_offsets(self) -> Request {
        let (producer_id, producer_epoch) = self.wire();
        let request =
            kafka::AddOffsetsToTxnRequest { transactional_id: self.id, producer_id, producer_epoch, group_id: GROUP };
        Request::new(3, &request, |body, version| {
            Response::of(decode::<kafka::AddOffsetsToTxnResponse>(body, version).error_code)
        })
    }

    pub(super) fn commit_offset(self, place: Place, offset: u64) -> Request {
        let (producer_id, producer_epoch) = self.wire();
        let name = &format!("{:?}", place.kind);
        let partition = kafka::TxnOffsetCommitPartition {
            partition_index: place.index.0.cast_signed(),
            committed_offset: offset.cast_signed(),
            ..Default::default()
        };
        let topic = kafka::TxnOffsetCommitTopic { name, topic_id: place.topic_id, partitions: [partition].into() };
        let request = kafka::TxnOffsetCommitRequest {
            transactional_id: self.id,
            group_id: GROUP,
            producer_id,
            producer_epoch,
            topics: [topic].into(),
            ..Default::default()
        };
        Request::new(self.version(3, 5) + i16::from(self.style == Style::Native), &request, |body, version| {
            let response: kafka::TxnOffsetCommitResponse<'_> = decode(body, version);
            let result = response.topics.iter().find_map(|topic| topic.partitions.iter().next());
            Response::of(result.expect("each partition has a result").error_code)
        })
    }

    pub(super) fn end(self, outcome: Outcome) -> Request {
        let (producer_id, producer_epoch) = self.wire();
        let committed = outcome == Outcome::Commit;
        let request = kafka::EndTxnRequest { transactional_id: self.id, producer_id, producer_epoch, committed };
        Request::new(self.version(3, 5), &request, |body, version| {
            let response: kafka::EndTxnResponse = decode(body, version);
            Response::with(response.error_code, response.producer_id, response.producer_epoch)
        })
    }

    pub(super) fn produce(self, place: Place, batch: Vec<u8>) -> Request {
        if self.style == Style::Native {
            return produce_natively(place, batch);
        }
        let name = &format!("{:?}", place.kind);
        let partition = kafka::ProducePartition { index: place.index.0.cast_signed(), records: Records::Here(&batch) };
        let topic = kafka::ProduceTopic { name, topic_id: place.topic_id, partition_data: [partition].into() };
        let request = kafka::ProduceRequest {
            transactional_id: Some(self.id),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: [topic].into(),
        };
        Request::new(self.version(9, 12), &request, |body, version| {
            let response: kafka::ProduceResponse<'_> = decode(body, version);
            let result = response.responses.iter().find_map(|topic| topic.partition_responses.iter().next());
            let result = result.expect("each partition has a result");
            Response::at(result.error_code, result.base_offset)
        })
    }

    /// Returns the producer id and the epoch in Kafka's messages.
    pub(super) fn wire(self) -> (i64, i16) {
        self.producer.map_or((-1, -1), ProducerIdentity::to_wire)
    }

    fn version(self, of_protocol_1: i16, of_protocol_2: i16) -> i16 {
        if self.style == Style::Protocol1 { of_protocol_1 } else { of_protocol_2 }
    }
}

fn produce_natively(place: Place, batch: Vec<u8>) -> Request {
    let partition = native::ProducePartition { topic_id: place.topic_id, partition: place.index, batch: batch.into() };
    let request = native::ProduceRequest { acks: -1, timeout_ms: 30_000, timings: false, partitions: vec![partition] };
    let parse = |body: &[u8], _| {
        let result = native::ProduceResponse::decode(body).expect("a produce response").partitions[0];
        Response { error: result.error, producer: None, offset: Some(result.base_offset.0) }
    };
    Request { api: Api::Produce, bytes: encoded(|out| request.encode(out)), version: 0, parse }
}

/// Returns one of Kafka's requests with its header. A Control frame and a frame of Kafka have the same content.
pub(super) fn encode<'a>(version: i16, message: &impl Message<'a>) -> Vec<u8> {
    encoded(|out| encode_control(out, version, "sim", message).expect("the version has these fields"))
}

pub(super) fn decode<'a, M: Message<'a>>(body: &'a [u8], version: i16) -> M {
    decode_control_response(body, version).expect("a node sends well-formed responses")
}

/// Maps Kafka's error code to the native one with the same number.
pub(super) fn code_of(error: KafkaError) -> ErrorCode {
    ErrorCode::from_wire(error.0.cast_unsigned())
}

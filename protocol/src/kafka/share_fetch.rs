//! ShareFetch (78) and ShareAcknowledge (79): acquiring and acknowledging the records of a share group (KIP-932). Owns
//! their layouts; never reads a batch. Any core.
//!
//! Changes since version 1 (the oldest that is stable): 2 an exact limit of records (KIP-1206), and the renewal of
//! locks (KIP-1222).

use super::array::Array;
use super::consumer_group::MemberTopic;
use super::error::KafkaError;
use super::field::Records;
use super::leader::{CurrentLeader, NodeEndpoint};
use super::table::structures;
use crate::ids::TopicId;

/// The epochs of a share session that are no numbers of requests.
pub mod share_session_epoch {
    /// The request opens a session.
    pub const OPEN: i32 = 0;
    /// The request closes its session.
    pub const CLOSE: i32 = -1;
}

/// The meanings of `max_records` in a ShareFetch.
pub mod share_acquire_mode {
    /// The broker may round the limit up to the end of a batch.
    pub const BATCH_OPTIMIZED: i8 = 0;
    /// The broker keeps the limit exactly.
    pub const RECORD_LIMIT: i8 = 1;
}

structures! {
    /// A member's acknowledgements, and its request for more records.
    ShareFetchRequest<'a> {
        group_id: Option<&'a str> => 0..;
        member_id: Option<&'a str> => 0..;
        /// Number of the request in its session, or one of [`share_session_epoch`].
        share_session_epoch: i32 => 0..;
        /// Time that the broker may wait for records, in ms.
        max_wait_ms: i32 => 0..;
        min_bytes: i32 => 0..;
        max_bytes: i32 => 0.., default i32::MAX;
        max_records: i32 => 1..;
        /// The number of records that the member prefers in one acquired range.
        batch_size: i32 => 1..;
        /// One of [`share_acquire_mode`].
        share_acquire_mode: i8 => 2.., ignorable true;
        /// Set if an acknowledgement renews a lock. The request then acquires nothing.
        is_renew_ack: bool => 2..;
        /// Partitions that are new in the session, or have acknowledgements.
        topics: Array<'a, ShareTopic<'a>> => 0..;
        /// Partitions to remove from the session.
        forgotten_topics_data: Array<'a, MemberTopic<'a>> => 0..;
    }

    /// A member's acknowledgements.
    ShareAcknowledgeRequest<'a> {
        group_id: Option<&'a str> => 0..;
        member_id: Option<&'a str> => 0..;
        /// Number of the request in its session, or [`share_session_epoch::CLOSE`].
        share_session_epoch: i32 => 0..;
        /// Set if an acknowledgement renews a lock.
        is_renew_ack: bool => 2..;
        topics: Array<'a, ShareTopic<'a>> => 0..;
    }

    /// Partitions of one topic.
    ShareTopic<'a> {
        topic_id: TopicId => 0..;
        partitions: Array<'a, SharePartitionAcknowledgements<'a>> => 0..;
    }

    /// One partition, with its acknowledgements in the order of their offsets.
    SharePartitionAcknowledgements<'a> {
        partition_index: i32 => 0..;
        acknowledgement_batches: Array<'a, AcknowledgementBatch<'a>> => 0..;
    }

    /// The acknowledgement of consecutive offsets.
    AcknowledgementBatch<'a> {
        first_offset: i64 => 0..;
        last_offset: i64 => 0..;
        /// One [`AcknowledgeType`](crate::share::AcknowledgeType) for all offsets, or one for each. Kafka defines an
        /// array of `int8`, which has the encoding of bytes.
        acknowledge_types: &'a [u8] => 0..;
    }
}

structures! {
    /// The results of the acknowledgements, and the acquired records.
    ShareFetchResponse<'a> {
        throttle_time_ms: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
        /// Time for which the acquired records are locked, in ms.
        acquisition_lock_timeout_ms: i32 => 1..;
        responses: Array<'a, ShareFetchTopicResponse<'a>> => 0..;
        /// Addresses of the leaders that the results name.
        node_endpoints: Array<'a, NodeEndpoint<'a>> => 0..;
    }

    /// The results of one topic.
    ShareFetchTopicResponse<'a> {
        topic_id: TopicId => 0..;
        partitions: Array<'a, ShareFetchPartitionResponse<'a>> => 0..;
    }

    /// The results of one partition.
    ShareFetchPartitionResponse<'a> {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
        acknowledge_error_code: KafkaError => 0..;
        acknowledge_error_message: Option<&'a str> => 0..;
        /// Leader of the partition, if it is not this broker.
        current_leader: CurrentLeader => 0..;
        /// Batches with the acquired records. The member skips their other records. Java's client refuses null.
        records: Records<'a> => 0.., default Records::Here(&[]);
        /// The acquired offsets, in ascending order.
        acquired_records: Array<'a, AcquiredRecords> => 0..;
    }

    /// Consecutive offsets that are locked for the member.
    #[derive(Copy)]
    AcquiredRecords {
        first_offset: i64 => 0..;
        last_offset: i64 => 0..;
        /// Number of deliveries of each record, with this one.
        delivery_count: i16 => 0..;
    }
}

structures! {
    /// The results of the acknowledgements.
    ShareAcknowledgeResponse<'a> {
        throttle_time_ms: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
        /// Time for which the renewed records are locked, in ms.
        acquisition_lock_timeout_ms: i32 => 2.., ignorable true;
        responses: Array<'a, ShareAcknowledgeTopicResponse<'a>> => 0..;
        /// Addresses of the leaders that the results name.
        node_endpoints: Array<'a, NodeEndpoint<'a>> => 0..;
    }

    /// The results of one topic.
    ShareAcknowledgeTopicResponse<'a> {
        topic_id: TopicId => 0..;
        partitions: Array<'a, ShareAcknowledgePartitionResponse<'a>> => 0..;
    }

    /// The result of one partition.
    ShareAcknowledgePartitionResponse<'a> {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0..;
        /// Leader of the partition, if it is not this broker.
        current_leader: CurrentLeader => 0..;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::{DescribeShareOffsetsPartitionResponse, Field, Shape, Writer};

    fn assert_bytes<'a>(value: &impl Field<'a>, version: i16, golden: &str) {
        let mut out = Vec::new();
        value.write(&mut Writer::new("test", &mut out, Shape { version, flexible: true }, None), "test").unwrap();
        assert_eq!(crate::native::testing::hex(&out), golden.replace(' ', ""));
    }

    /// The implementation that checks the other versions lacks these. The bytes follow Kafka's definitions.
    #[test]
    fn the_fields_of_the_newest_versions_have_kafkas_positions() {
        let fetch = ShareFetchRequest { batch_size: 7, share_acquire_mode: 1, ..Default::default() };
        assert_bytes(&fetch, 2, "00 00 00000000 00000000 00000000 7fffffff 00000000 00000007 01 00 01 01 00");
        let acknowledge = ShareAcknowledgeRequest { share_session_epoch: 7, ..Default::default() };
        assert_bytes(&acknowledge, 2, "00 00 00000007 00 01 00");
        let renewed = ShareAcknowledgeResponse { acquisition_lock_timeout_ms: 7, ..Default::default() };
        assert_bytes(&renewed, 2, "00000000 0000 00 00000007 01 01 00");
        let described = DescribeShareOffsetsPartitionResponse { lag: 7, ..Default::default() };
        assert_bytes(&described, 1, "00000000 0000000000000000 00000000 0000000000000007 0000 00 00");
    }
}

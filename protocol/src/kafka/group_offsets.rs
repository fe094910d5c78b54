//! OffsetCommit (8), OffsetFetch (9) and OffsetDelete (47): the committed offsets of groups. Owns their layouts. Any
//! core.
//!
//! Changes by version. OffsetCommit since 2: 3 throttling; 5 no retention time; 6 leader epochs; 7 static members; 8
//! flexible; 9 members of the consumer protocol (KIP-848); 10 topic ids instead of names. OffsetFetch since 1: 2 all
//! topics, an error for the whole response; 3 throttling; 5 leader epochs; 6 flexible; 7 only offsets that no open
//! transaction can change (KIP-447); 8 several groups; 9 members of the consumer protocol; 10 topic ids instead of
//! names.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;
use crate::ids::TopicId;

structures! {
    /// The offsets that a group commits.
    OffsetCommitRequest<'a> {
        group_id: &'a str => 0..;
        /// Generation or epoch of the member; -1 for a client that is no member.
        generation_id_or_member_epoch: i32 => 1.., default -1, ignorable true;
        member_id: &'a str => 1.., ignorable true;
        group_instance_id: Option<&'a str> => 7.., default None;
        /// Time to keep the offsets, in ms; -1 for the broker's default.
        retention_time_ms: i64 => 2..=4, default -1, ignorable true;
        topics: Array<'a, OffsetCommitTopic<'a>> => 0..;
    }

    /// The offsets to commit in one topic.
    OffsetCommitTopic<'a> {
        name: &'a str => 0..=9, ignorable true;
        topic_id: TopicId => 10.., ignorable true;
        partitions: Array<'a, OffsetCommitPartition<'a>> => 0..;
    }

    /// The offset to commit in one partition.
    OffsetCommitPartition<'a> {
        partition_index: i32 => 0..;
        /// Next offset to read.
        committed_offset: i64 => 0..;
        /// Leader epoch of the last record that was read; -1 for none.
        committed_leader_epoch: i32 => 6.., default -1, ignorable true;
        committed_metadata: Option<&'a str> => 0.., default Some("");
    }

    /// The result for each partition.
    OffsetCommitResponse<'a> {
        throttle_time_ms: i32 => 3.., ignorable true;
        topics: Array<'a, OffsetCommitTopicResponse<'a>> => 0..;
    }

    /// The results for one topic.
    OffsetCommitTopicResponse<'a> {
        name: &'a str => 0..=9, ignorable true;
        topic_id: TopicId => 10.., ignorable true;
        partitions: Array<'a, OffsetCommitPartitionResponse> => 0..;
    }

    /// The result for one partition.
    OffsetCommitPartitionResponse {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
    }
}

structures! {
    /// The groups whose offsets to fetch.
    OffsetFetchRequest<'a> {
        group_id: &'a str => 0..=7;
        /// Topics; null for all.
        topics: Option<Array<'a, OffsetFetchTopic<'a>>> => 0..=7, null 2.., default Some(Array::EMPTY);
        groups: Array<'a, OffsetFetchGroup<'a>> => 8..;
        /// Whether the broker must ask the client to retry if an open transaction may change an offset.
        require_stable: bool => 7..;
    }

    /// One group and the partitions whose offsets to fetch.
    OffsetFetchGroup<'a> {
        group_id: &'a str => 8..;
        /// Id of the member; null for a client that is no member.
        member_id: Option<&'a str> => 9.., default None, ignorable true;
        /// Epoch of the member; -1 for a client that is no member.
        member_epoch: i32 => 9.., default -1, ignorable true;
        /// Topics; null for all.
        topics: Option<Array<'a, OffsetFetchTopic<'a>>> => 8.., default Some(Array::EMPTY);
    }

    /// Partitions of one topic.
    OffsetFetchTopic<'a> {
        name: &'a str => 0..=9, ignorable true;
        topic_id: TopicId => 10.., ignorable true;
        partition_indexes: Array<'a, i32> => 0..;
    }
}

structures! {
    /// The committed offsets.
    OffsetFetchResponse<'a> {
        throttle_time_ms: i32 => 3.., ignorable true;
        topics: Array<'a, OffsetFetchTopicResponse<'a>> => 0..=7;
        /// Reason why the whole request is refused, or `NONE`.
        error_code: KafkaError => 2..=7, ignorable true;
        groups: Array<'a, OffsetFetchGroupResponse<'a>> => 8..;
    }

    /// The offsets of one group.
    OffsetFetchGroupResponse<'a> {
        group_id: &'a str => 8..;
        topics: Array<'a, OffsetFetchTopicResponse<'a>> => 8..;
        /// Reason why the whole group is refused, or `NONE`.
        error_code: KafkaError => 8..;
    }

    /// The offsets in one topic.
    OffsetFetchTopicResponse<'a> {
        name: &'a str => 0..=9, ignorable true;
        topic_id: TopicId => 10.., ignorable true;
        partitions: Array<'a, OffsetFetchPartitionResponse<'a>> => 0..;
    }

    /// The offset in one partition.
    OffsetFetchPartitionResponse<'a> {
        partition_index: i32 => 0..;
        /// Next offset to read; -1 for none.
        committed_offset: i64 => 0..;
        /// Leader epoch of the last record that was read; -1 for none.
        committed_leader_epoch: i32 => 5.., default -1, ignorable true;
        metadata: Option<&'a str> => 0.., default Some("");
        error_code: KafkaError => 0..;
    }
}

structures! {
    /// The offsets to delete.
    OffsetDeleteRequest<'a> {
        group_id: &'a str => 0..;
        topics: Array<'a, OffsetDeleteTopic<'a>> => 0..;
    }

    /// The partitions of one topic whose offsets to delete.
    OffsetDeleteTopic<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, OffsetDeletePartition> => 0..;
    }

    /// One partition whose offset to delete.
    OffsetDeletePartition {
        partition_index: i32 => 0..;
    }

    /// The result for each partition.
    OffsetDeleteResponse<'a> {
        /// Reason why the whole request is refused, or `NONE`.
        error_code: KafkaError => 0..;
        throttle_time_ms: i32 => 0.., ignorable true;
        topics: Array<'a, OffsetDeleteTopicResponse<'a>> => 0..;
    }

    /// The results for one topic.
    OffsetDeleteTopicResponse<'a> {
        name: &'a str => 0..;
        partitions: Array<'a, OffsetDeletePartitionResponse> => 0..;
    }

    /// The result for one partition.
    OffsetDeletePartitionResponse {
        partition_index: i32 => 0..;
        error_code: KafkaError => 0..;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::Message;

    const TOPIC: TopicId = TopicId(u128::from_be_bytes([7; 16]));

    /// Returns the bytes were accepted and sent by Apache Kafka 4.4.0.
    #[test]
    fn a_topic_id_replaces_the_name_from_version_10_on() {
        let partition =
            OffsetCommitPartition { committed_offset: 5, committed_metadata: Some("m"), ..Default::default() };
        let topic = OffsetCommitTopic { topic_id: TOPIC, partitions: [partition].into(), ..Default::default() };
        let request = OffsetCommitRequest { group_id: "g", topics: [topic].into(), ..Default::default() };
        let id = [7; 16];
        let tags = [0; 3];
        let head = [&[2, b'g', 255, 255, 255, 255, 1, 0, 2][..], &id, &[2]].concat();
        let partition = [&[0; 4][..], &5_i64.to_be_bytes(), &[255; 4], &[2, b'm']].concat();
        check(&request, &[head, partition, tags.to_vec()].concat());

        let result = OffsetCommitPartitionResponse { partition_index: 0, error_code: KafkaError::UNKNOWN_TOPIC_ID };
        let topic = OffsetCommitTopicResponse { topic_id: TOPIC, partitions: [result].into(), ..Default::default() };
        let response = OffsetCommitResponse { topics: [topic].into(), ..Default::default() };
        check(&response, &[&[0, 0, 0, 0, 2][..], &id, &[2, 0, 0, 0, 0, 0, 100], &tags].concat());

        let topic = OffsetFetchTopic { topic_id: TOPIC, partition_indexes: [0].into(), ..Default::default() };
        let group = OffsetFetchGroup { group_id: "g", topics: Some([topic].into()), ..Default::default() };
        let request = OffsetFetchRequest { groups: [group].into(), ..Default::default() };
        let head = [&[2, 2, b'g', 0, 255, 255, 255, 255, 2][..], &id, &[2, 0, 0, 0, 0]].concat();
        check(&request, &[&head[..], &[0, 0, 0, 0]].concat());
    }

    fn check<'a>(message: &impl Message<'a>, expected: &[u8]) {
        let mut bytes = Vec::new();
        message.encode(10, &mut bytes).expect("the version carries it");
        assert_eq!(bytes, expected);
    }
}

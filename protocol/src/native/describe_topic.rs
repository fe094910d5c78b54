//! DescribeTopic: the settings and the partitions of a topic, with sizes and ages that no message of Kafka has. Owns
//! the layouts. Any core.

use super::field::Field;
use super::health::TopicState;
use super::limits::CONFIGS_MAX;
use super::reader::Reader;
use super::restore::RestoreStatus;
use super::table::structures;
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, ShardIndex, TopicId};
use crate::kafka::DecodeError;

structures! {
    /// The topic to describe.
    DescribeTopicRequest = "describe topic request" {
        name: String;
    }

    /// The description of a topic.
    DescribeTopicResponse = "describe topic response" {
        /// `None` if the topic exists.
        error: ErrorCode;
        /// Error message for people.
        message: String, cut TEXT_BYTES_MAX;
        name: String;
        /// Permanent id of the topic; zero after an error.
        topic_id: TopicId;
        /// The state of the topic as a whole. It is `Active` after an error.
        topic_state: TopicState;
        /// Key, value, and whether the value is the default.
        configs: Vec<(String, String, bool)>;
        /// Partitions of the topic, by index.
        partitions: Vec<DescribedPartition>;
        /// `None` unless a restore has created the topic.
        restore: Option<RestoreStatus>;
        /// Empty unless the connection has [`FEATURE_TIERS`](super::FEATURE_TIERS).
        tiers: DescribedTiers;
    }

    /// The description of one partition.
    DescribedPartition {
        index: PartitionIndex;
        /// Index of the shard that owns the partition on its leader.
        shard: ShardIndex;
        /// Node id of the leader; `None` if there is no leader.
        leader: Option<NodeId>;
        leader_epoch: LeaderEpoch;
        log_start: Offset;
        /// High watermark: the next offset that consumers will read.
        end_offset: Offset;
        /// Size of the stored records in bytes.
        bytes: u64;
        /// Number of segments.
        segments: u32;
        /// Timestamp of the newest record in the oldest segment, in milliseconds since 1970. Retention compares it with
        /// the age limit.
        oldest_ms: Option<i64>;
        /// Timestamp of the newest record, in milliseconds since 1970.
        newest_ms: Option<i64>;
        /// Bytes that were written since the last compaction; all bytes if there was none.
        uncompacted_bytes: u64;
        /// State in one word, such as `online`.
        state: String, cut TEXT_BYTES_MAX;
    }

    /// The records of one partition that are in the bucket.
    DescribedTier {
        index: PartitionIndex;
        /// The offset after the last of them.
        end: Offset;
        bytes: u64;
    }
}

/// The tiers that have records, by index. An empty list takes no bytes, so that older clients can read the response.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct DescribedTiers(pub Vec<DescribedTier>);

impl Field for DescribedTiers {
    const BYTES_MIN: usize = 0;

    fn read(reader: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        if reader.remaining() == 0 {
            return Ok(Self::default());
        }

        let tiers: Vec<_> = reader.read(field)?;
        if tiers.is_empty() { Err(reader.unknown(field, "at least one tier", 0u8)) } else { Ok(Self(tiers)) }
    }

    fn write(&self, out: &mut Vec<u8>) {
        if !self.0.is_empty() {
            self.0.write(out);
        }
    }
}

/// An element of [`DescribeTopicResponse::configs`].
impl Field for (String, String, bool) {
    const BYTES_MIN: usize = 2 * String::BYTES_MIN + bool::BYTES_MIN;
    const LIST_MAX: usize = CONFIGS_MAX;

    fn read(reader: &mut Reader<'_>, _: &'static str) -> Result<Self, DecodeError> {
        Ok((reader.read("config key")?, reader.read("config value")?, reader.read("is_default")?))
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
        self.2.write(out);
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::native::testing::{check_golden, check_round_trip, hex};

    #[test]
    fn describe_has_its_golden_bytes() {
        let request = DescribeTopicRequest { name: "t".into() };
        check_golden(&request, "0100 74", DescribeTopicRequest::encode, DescribeTopicRequest::decode);
        let response = DescribeTopicResponse {
            error: ErrorCode::None,
            message: String::new(),
            name: "t".into(),
            topic_id: TopicId(1),
            topic_state: TopicState::Active,
            configs: vec![("k".into(), "v".into(), true)],
            partitions: vec![DescribedPartition {
                index: PartitionIndex(2),
                shard: ShardIndex(3),
                leader: Some(NodeId(4)),
                leader_epoch: LeaderEpoch(5),
                log_start: Offset(6),
                end_offset: Offset(7),
                bytes: 8,
                segments: 9,
                oldest_ms: Some(10),
                newest_ms: None,
                uncompacted_bytes: 11,
                state: "on".into(),
            }],
            restore: None,
            tiers: DescribedTiers::default(),
        };
        let golden = "0000 0000 0100 74 01000000000000000000000000000000 00
            01000000 0100 6b 0100 76 01
            01000000 02000000 0300 01 04000000 05000000 0600000000000000 0700000000000000 0800000000000000
            09000000 01 0a00000000000000 00 0b00000000000000 0200 6f6e 00";
        check_golden(&response, golden, DescribeTopicResponse::encode, DescribeTopicResponse::decode);

        // A later version may report a state that this one does not know.
        let newer = DescribeTopicResponse { topic_state: TopicState::Unknown(0x7f), ..response.clone() };
        let newer_golden = golden.replacen(" 00\n", " 7f\n", 1);
        check_golden(&newer, &newer_golden, DescribeTopicResponse::encode, DescribeTopicResponse::decode);

        let tiers = DescribedTiers(vec![DescribedTier { index: PartitionIndex(2), end: Offset(7), bytes: 12 }]);
        let tiered = DescribeTopicResponse { tiers, ..response };
        let golden = format!("{golden} 01000000 02000000 0700000000000000 0c00000000000000");
        let mut bytes = Vec::new();
        tiered.encode(&mut bytes);
        assert_eq!(hex(&bytes), golden.replace([' ', '\n'], ""));
        assert_eq!(DescribeTopicResponse::decode(&bytes), Ok(tiered));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn messages_survive_a_round_trip(
            name in "[a-z]{0,12}",
            configs in vec(("[a-z.]{0,9}", ".{0,9}", any::<bool>()), 0..5),
            entries in vec((any::<u32>(), any::<Option<u32>>(), 0..=Offset::MAX.0), 0..5),
        ) {
            let describe = DescribeTopicResponse {
                error: ErrorCode::None,
                message: name.clone(),
                name,
                topic_id: TopicId(7),
                topic_state: TopicState::Restoring,
                configs,
                partitions: entries
                    .into_iter()
                    .map(|(number, leader, offset)| DescribedPartition {
                        index: PartitionIndex(number),
                        shard: ShardIndex(1),
                        leader: leader.map(NodeId),
                        leader_epoch: LeaderEpoch(number),
                        log_start: Offset::ZERO,
                        end_offset: Offset(offset),
                        bytes: offset,
                        segments: number,
                        oldest_ms: leader.map(i64::from),
                        newest_ms: None,
                        uncompacted_bytes: offset,
                        state: "online".into(),
                    })
                    .collect(),
                restore: None,
                tiers: DescribedTiers::default(),
            };
            check_round_trip(&describe, DescribeTopicResponse::encode, DescribeTopicResponse::decode);
        }
    }
}

//! Metadata: the nodes and shards of the cluster, and the leader of each partition. Owns the layouts; never selects a
//! leader. Any core.

use super::table::structures;
use crate::error_code::ErrorCode;
use crate::ids::{LeaderEpoch, MetadataVersion, NodeId, PartitionIndex, ShardIndex, TopicId};

structures! {
    /// A request for topics by name.
    MetadataRequest = "metadata request" {
        /// Names of the topics; `None` for all topics.
        topics: Option<Vec<String>>;
    }

    /// The cluster as one broker knows it. The nodes precede the topics because partitions refer to them.
    MetadataResponse = "metadata response" {
        version: MetadataVersion;
        nodes: Vec<NodeInfo>;
        /// Topics in the order of the request. Unknown topics have an error.
        topics: Vec<TopicInfo>;
    }

    /// One node.
    NodeInfo, list NODES_MAX {
        node: NodeId;
        /// Host name or address for clients.
        host: String;
        /// Public port of the native protocol. Any shard may accept connections there.
        port: u16;
        /// Port of each shard, by shard index.
        shard_ports: Vec<u16>;
    }

    /// One topic.
    TopicInfo, list TOPICS_MAX {
        /// `None`, or the reason why the other fields are empty.
        error: ErrorCode;
        name: String;
        /// Permanent id of the topic; zero after an error.
        topic_id: TopicId;
        /// Partitions of the topic, by index; empty after an error.
        partitions: Vec<PartitionInfo>;
    }

    /// One partition.
    #[derive(Copy)]
    PartitionInfo {
        index: PartitionIndex;
        /// Node id of the leader; `None` if there is no leader.
        leader: Option<NodeId>;
        /// Index of the shard that owns the partition on that node.
        shard: ShardIndex;
        leader_epoch: LeaderEpoch;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::native::testing::{check_golden, check_round_trip};

    #[test]
    fn the_request_has_its_golden_bytes() {
        let golden = "01 02000000 0100 61 0200 6263";
        let request = MetadataRequest { topics: Some(vec!["a".into(), "bc".into()]) };
        check_golden(&request, golden, MetadataRequest::encode, MetadataRequest::decode);
        check_golden(&MetadataRequest { topics: None }, "00", MetadataRequest::encode, MetadataRequest::decode);
    }

    #[test]
    fn the_response_has_its_golden_bytes() {
        let partition = |index, leader| PartitionInfo {
            index: PartitionIndex(index),
            leader,
            shard: ShardIndex(3),
            leader_epoch: LeaderEpoch(4),
        };
        let response = MetadataResponse {
            version: MetadataVersion(9),
            nodes: vec![NodeInfo { node: NodeId(1), host: "h".into(), port: 9192, shard_ports: vec![9193, 9194] }],
            topics: vec![TopicInfo {
                error: ErrorCode::None,
                name: "t".into(),
                topic_id: TopicId(0x0f),
                partitions: vec![partition(0, Some(NodeId(1))), partition(1, None)],
            }],
        };
        let golden = "0900000000000000
            01000000  01000000 0100 68 e823 02000000 e923 ea23
            01000000  0000 0100 74 0f000000000000000000000000000000
            02000000  00000000 01 01000000 0300 04000000  01000000 00 0300 04000000";
        check_golden(&response, golden, MetadataResponse::encode, MetadataResponse::decode);
    }

    fn node() -> impl Strategy<Value = NodeInfo> {
        (any::<u32>(), "[a-z.]{0,12}", any::<u16>(), vec(any::<u16>(), 0..5))
            .prop_map(|(node, host, port, shard_ports)| NodeInfo { node: NodeId(node), host, port, shard_ports })
    }

    fn topic() -> impl Strategy<Value = TopicInfo> {
        let partition = (any::<u32>(), any::<Option<u32>>(), any::<u16>(), any::<u32>()).prop_map(
            |(index, leader, shard, leader_epoch)| PartitionInfo {
                index: PartitionIndex(index),
                leader: leader.map(NodeId),
                shard: ShardIndex(shard),
                leader_epoch: LeaderEpoch(leader_epoch),
            },
        );
        let error = proptest::sample::select(ErrorCode::ALL);
        (error, "[a-z.]{0,12}", any::<u128>(), vec(partition, 0..5)).prop_map(|(error, name, topic_id, partitions)| {
            TopicInfo { error, name, topic_id: TopicId(topic_id), partitions }
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn messages_survive_a_round_trip(
            version: u64,
            nodes in vec(node(), 0..4),
            topics in vec(topic(), 0..4),
            names in proptest::option::of(vec("[a-z]{0,9}", 0..5)),
        ) {
            let response = MetadataResponse { version: MetadataVersion(version), nodes, topics };
            check_round_trip(&response, MetadataResponse::encode, MetadataResponse::decode);
            check_round_trip(&MetadataRequest { topics: names }, MetadataRequest::encode, MetadataRequest::decode);
        }
    }
}

//! Commands that change the metadata. Owns their fields; their rules are in `propose.rs`.

use ouzel_protocol::{ClusterId, Incarnation, NodeId, TopicId};

/// A request to change the metadata. The caller supplies newly drawn ids and facts about its host. In `configs`, `None`
/// returns a setting to its default.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields suffice")]
pub enum Command {
    /// Creates a topic. 0 partitions or replicas stand for the default. `configs` differ from the defaults.
    CreateTopic {
        name: String,
        topic_id: TopicId,
        partitions: u32,
        replication_factor: u16,
        configs: Vec<(String, String)>,
    },
    /// Deletes a topic and its partitions.
    DeleteTopic { name: String },
    /// Deletes the topic with this id and its partitions. The name of the topic does not matter.
    DeleteTopicById { topic_id: TopicId },
    /// Adds partitions to a topic or changes its settings. `partitions` is the new number in all, above the present
    /// one; `None` adds none.
    AlterTopic { name: String, partitions: Option<u32>, configs: Vec<(String, Option<String>)> },
    /// Changes settings of the cluster: `num.partitions` and the defaults of topic settings, by the names that Kafka's
    /// brokers have for them.
    AlterCluster { configs: Vec<(String, Option<String>)> },
    /// Reports that a node has recovered its storage and is about to serve. The incarnation is above every earlier one.
    NodeStarted { node: NodeId, incarnation: Incarnation, shards: u16 },
    /// Gives an id to a cluster that has none. The id never changes.
    NameCluster { cluster_id: ClusterId },
    /// Takes a block of ids for idempotent producers.
    AllocateProducerIds { count: u32 },
}

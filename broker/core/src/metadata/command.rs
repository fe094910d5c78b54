//! Commands that change the metadata. Owns their fields, and their bytes on the way to the leader of the metadata.
//! Their rules are in `propose.rs`.

use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::{ClusterId, Incarnation, NodeId, ReplicaId, TopicId};

use super::batch_limits::BatchLimits;
use super::cluster::Registration;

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
    /// Changes settings of the cluster, by the names that Kafka's brokers have for them.
    AlterCluster { configs: Vec<(String, Option<String>)> },
    /// Offers the configuration of a member as that of the cluster, by the same names.
    FoundSettings { node: NodeId, configs: Vec<(String, String)> },
    /// Reports that a node has recovered its storage and is about to serve. The incarnation is above every earlier one.
    NodeStarted { node: NodeId, incarnation: Incarnation, shards: u16 },
    /// Gives an id to a cluster that has none. The id never changes.
    NameCluster { cluster_id: ClusterId },
    /// Takes a block of ids for idempotent producers.
    AllocateProducerIds { count: u32 },
    /// Adds a node to the cluster, or updates its addresses. A new directory of a known node must name the present
    /// member in `replaces`, so that a late command cannot displace a newer member. Unless it `may_lose`
    /// records, it cannot replace a member that has the only replica of a partition.
    RegisterNode { node: NodeId, registration: Registration, replaces: Option<ReplicaId>, may_lose: bool },
    /// Reports the largest batches that the settings of a member allow.
    SetBatchLimits { node: NodeId, limits: BatchLimits },
}

impl Command {
    /// Returns whether the command can be encoded.
    pub fn is_encodable(&self) -> bool {
        let fits = |text: &String| text.len() <= ouzel_protocol::native::limits::STRING_BYTES_MAX;
        let few = |count| count <= crate::limits::CONFIG_ENTRY_COUNT_MAX;
        let all_fit = |configs: &[(String, Option<String>)]| {
            few(configs.len()) && configs.iter().all(|(key, value)| fits(key) && value.iter().all(fits))
        };
        match self {
            Self::CreateTopic { name, configs, .. } => {
                fits(name) && few(configs.len()) && configs.iter().all(|(key, value)| fits(key) && fits(value))
            }
            Self::DeleteTopic { name } => fits(name),
            Self::AlterTopic { name, configs, .. } => fits(name) && all_fit(configs),
            Self::AlterCluster { configs } => all_fit(configs),
            _ => true,
        }
    }
}

/// Encodes a command as one byte for its kind, and then its fields.
macro_rules! encodings {
    ($($number:literal $kind:ident: $($field:ident),*;)*) => {
        impl Field for Command {
            const BYTES_MIN: usize = 3;
            const LIST_MAX: usize = crate::limits::ENTRY_RECORD_COUNT_MAX;

            fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
                match reader.read::<u8>(what)? {
                    $($number => Ok(Self::$kind { $($field: reader.read(stringify!($field))?),* }),)*
                    // The first layout of a registration. It names no member, so it replaces none.
                    9 => {
                        let ((node, registration), _): (_, bool) = reader.read("registration")?;
                        Ok(Self::RegisterNode { node, registration, replaces: None, may_lose: false })
                    }
                    got => Err(reader.unknown(what, "a kind of command", got)),
                }
            }

            fn write(&self, out: &mut Vec<u8>) {
                match self {$(Self::$kind { $($field),* } => {
                    out.push($number);
                    $($field.write(out);)*
                })*}
            }
        }
    };
}

encodings! {
    1 CreateTopic: name, topic_id, partitions, replication_factor, configs;
    2 DeleteTopic: name;
    3 DeleteTopicById: topic_id;
    4 AlterTopic: name, partitions, configs;
    5 AlterCluster: configs;
    6 NodeStarted: node, incarnation, shards;
    7 NameCluster: cluster_id;
    8 AllocateProducerIds: count;
    10 RegisterNode: node, registration, replaces, may_lose;
    11 SetBatchLimits: node, limits;
    12 FoundSettings: node, configs;
}

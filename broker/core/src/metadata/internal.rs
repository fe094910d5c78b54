//! The internal topics of the broker: their names, and how they are created. A group finds its partition by the number
//! of partitions, and its records are acknowledged at the topic's durability level. Only the broker may therefore
//! choose these values, and nobody may change them.

use ouzel_protocol::TopicId;

use super::{Command, Topic};
use crate::error::MetadataError;
use crate::limits::MESSAGE_BYTES_MAX_MAX;
use crate::topic_config::ACCEPT_LOSS;

/// The topic that stores groups, with Kafka's name.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Number of partitions of [`OFFSETS_TOPIC`], as in Kafka (`offsets.topic.num.partitions`). It never changes, because a
/// group's partition follows from it.
pub const OFFSETS_PARTITION_COUNT: u32 = 50;

/// Names of internal topics, here and in Kafka.
const INTERNAL: [&str; 3] = [OFFSETS_TOPIC, "__transaction_state", "__share_group_state"];

/// Returns whether a topic with this name is internal.
pub fn is_internal(name: &str) -> bool {
    name.starts_with("__") && INTERNAL.contains(&name)
}

impl Topic {
    /// Returns whether the topic is internal. Clients can read it, but neither write to it nor change it.
    pub fn is_internal(&self) -> bool {
        is_internal(&self.name)
    }
}

impl Command {
    /// Returns the command that creates [`OFFSETS_TOPIC`].
    pub fn create_offsets_topic(topic_id: TopicId) -> Self {
        Self::CreateTopic {
            name: OFFSETS_TOPIC.to_owned(),
            topic_id,
            partitions: OFFSETS_PARTITION_COUNT,
            replication_factor: 0,
            configs: offsets_configs(),
        }
    }
}

/// Returns the settings of [`OFFSETS_TOPIC`]. The largest batches are allowed, because the record of a group has the
/// metadata of all its members. Segments are small, because compaction reaches only those that have ended; their size
/// is Kafka's.
fn offsets_configs() -> Vec<(String, String)> {
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("max.message.bytes", MESSAGE_BYTES_MAX_MAX.to_string()),
        ("segment.bytes", (100 * 1024 * 1024).to_string()),
    ];
    configs.map(|(key, value)| (key.to_owned(), value)).to_vec()
}

/// Refuses to create an internal topic, except for [`OFFSETS_TOPIC`] with the broker's own partitions and settings.
pub(super) fn check_create(name: &str, partitions: u32, configs: &[(String, String)]) -> Result<(), MetadataError> {
    let is_as_made_here =
        name == OFFSETS_TOPIC && partitions == OFFSETS_PARTITION_COUNT && configs == offsets_configs().as_slice();
    if is_internal(name) && !is_as_made_here { Err(refusal(name)) } else { Ok(()) }
}

/// Refuses to change an internal topic, except for the decision to give up its damaged records.
pub(super) fn check_alter(
    topic: &Topic,
    partitions: Option<u32>,
    configs: &[(String, Option<String>)],
) -> Result<(), MetadataError> {
    let is_about_loss = partitions.is_none() && matches!(configs, [(key, _)] if key == ACCEPT_LOSS);
    if topic.is_internal() && !is_about_loss { Err(refusal(&topic.name)) } else { Ok(()) }
}

fn refusal(name: &str) -> MetadataError {
    MetadataError::InternalTopic { name: name.to_owned() }
}

//! The internal topics of the broker: their names, and how they are created. A group finds its partition by the number
//! of partitions, and its records are acknowledged at the topic's durability level. Only the broker may therefore
//! choose these values, and nobody may change them.

use ouzel_protocol::TopicId;
use ouzel_protocol::holders::Holder;

use super::{Command, Record, Topic};
use crate::error::MetadataError;
use crate::limits::MESSAGE_BYTES_MAX_MAX;
use crate::topic_config::{ACCEPT_LOSS, TopicConfig, TopicSetting};

/// The topic that stores groups, with Kafka's name.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that stores transactional ids, with Kafka's name.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The topic that stores the schema registry. It has one partition.
pub const SCHEMAS_TOPIC: &str = "__ouzel_schemas";
/// Number of partitions of the coordinators' topics, as in Kafka. It never changes, because the partition of a group
/// or of a transactional id follows from it.
pub const INTERNAL_PARTITION_COUNT: u32 = 50;

/// Names of internal topics, here and in Kafka.
const INTERNAL: [&str; 3] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "__share_group_state"];
/// The prefix that is reserved for ouzel's own internal topics. If clients could create such a topic now, a
/// later version would take their records for its own state.
const RESERVED_PREFIX: &str = "__ouzel_";
/// The `max.compaction.lag.ms` of [`SCHEMAS_TOPIC`], which erases the text of a permanently deleted schema. A small
/// registry would otherwise never fill a segment, and so keep that text forever.
const SCHEMAS_COMPACTION_LAG_MS: u64 = 3_600_000;

/// Returns whether a topic with this name is internal.
pub fn is_internal(name: &str) -> bool {
    name.starts_with("__") && (INTERNAL.contains(&name) || name.starts_with(RESERVED_PREFIX))
}

impl Topic {
    /// Returns whether the topic is internal. Clients can read it, but not write to it.
    pub fn is_internal(&self) -> bool {
        is_internal(&self.name)
    }

    /// Returns whether this is an internal topic, and `key` is one of the settings that the broker created it with.
    pub fn is_set_by_broker(&self, key: &str) -> bool {
        self.is_internal() && internal_configs(&self.name).iter().any(|(name, _)| name == key)
    }
}

impl Command {
    /// Returns the command that creates [`OFFSETS_TOPIC`], [`TRANSACTIONS_TOPIC`] or [`SCHEMAS_TOPIC`].
    pub fn create_internal_topic(name: &str, topic_id: TopicId) -> Self {
        Self::CreateTopic {
            name: name.to_owned(),
            topic_id,
            partitions: internal_partition_count(name),
            replication_factor: 0,
            configs: internal_configs(name),
            holder: Holder::UNKNOWN,
        }
    }
}

fn internal_partition_count(name: &str) -> u32 {
    if name == SCHEMAS_TOPIC { 1 } else { INTERNAL_PARTITION_COUNT }
}

/// Returns the settings of an internal topic. The largest batches are allowed, because the record of a group has the
/// metadata of all its members. Segments are small, because compaction reaches only those that have ended. For groups,
/// their size is Kafka's. The other topics have far less live data.
fn internal_configs(name: &str) -> Vec<(String, String)> {
    let segment_mib = match name {
        TRANSACTIONS_TOPIC => 2,
        SCHEMAS_TOPIC => 16,
        _ => 100,
    };
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("max.message.bytes", MESSAGE_BYTES_MAX_MAX.to_string()),
        ("segment.bytes", (segment_mib * 1024 * 1024).to_string()),
    ];
    let lag = (name == SCHEMAS_TOPIC).then(|| ("max.compaction.lag.ms", SCHEMAS_COMPACTION_LAG_MS.to_string()));
    configs.into_iter().chain(lag).map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Refuses to create an internal topic, except for those that exist here, with the broker's own partitions,
/// replication factor and settings. A client that got there first could otherwise leave it with a single replica.
pub(super) fn check_create(
    name: &str,
    (partitions, replication_factor): (u32, u16),
    configs: &[(String, String)],
) -> Result<(), MetadataError> {
    if name.starts_with(RESERVED_PREFIX) && name != SCHEMAS_TOPIC {
        let detail = format!("names that start with {RESERVED_PREFIX} are reserved for ouzel's internal topics");
        return Err(MetadataError::IllegalTopicName { name: name.to_owned(), detail });
    }

    let is_as_made_here = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SCHEMAS_TOPIC].contains(&name)
        && partitions == internal_partition_count(name)
        && replication_factor == 0
        && configs == internal_configs(name).as_slice();
    if is_internal(name) && !is_as_made_here { Err(refusal(name)) } else { Ok(()) }
}

/// Refuses to add partitions to an internal topic, or to change a setting that its coordinators rely on. Clients may
/// set anything that has no effect, and anything that the topic could inherit from a cluster-wide default anyway.
pub(super) fn check_alter(topic: &Topic, partitions: Option<u32>, config: &TopicConfig) -> Result<(), MetadataError> {
    if !topic.is_internal() {
        return Ok(());
    }
    let is_harmless = |setting: &TopicSetting| match setting.name {
        "cleanup.policy" | "max.message.bytes" => false,
        ACCEPT_LOSS => true,
        _ => setting.has_no_effect() || setting.broker_name.is_some(),
    };
    let is_unchanged = |setting: &TopicSetting| config.override_of(setting) == topic.config.override_of(setting);
    let is_allowed = TopicConfig::settings().iter().all(|setting| is_unchanged(setting) || is_harmless(setting));
    if is_allowed && partitions.is_none() { Ok(()) } else { Err(refusal(&topic.name)) }
}

/// Returns the record that deletes a topic. Without its topic, the schema registry would issue the same ids again.
pub(super) fn deletion(topic: &Topic) -> Result<Record, MetadataError> {
    if topic.name == SCHEMAS_TOPIC {
        return Err(MetadataError::SchemasTopicNeeded);
    }
    Ok(Record::TopicDeleted { topic_id: topic.topic_id })
}

fn refusal(name: &str) -> MetadataError {
    MetadataError::InternalTopic { name: name.to_owned() }
}

//! Logs a warning for settings that do not have the effect that an operator would expect: settings and quotas that
//! ouzel accepts but does not honor as written, and values in the node's configuration that the cluster overrides.
//! Shard 0 of every node logs them at startup and whenever they change.

use std::collections::BTreeSet;

use ouzel_broker_core::access::AccessChange;
use ouzel_broker_core::{ClusterSettings, KafkaKey, MetadataImage, Record, Topic};

/// Largest number of topics whose warnings a start logs.
const TOPIC_COUNT_MAX: usize = 10;

/// Logs the warnings for the stored settings. An offline recovery does not call this, because it does not have the
/// node's configuration.
pub(crate) fn log_at_start(image: &MetadataImage) {
    log_defaults(image);
    // The only member of a cluster is about to record its configuration again.
    if image.members().len() != 1 {
        log_differences(image);
    }
    let mut warned = image.topics().filter(|topic| !topic.warnings().is_empty());
    warned.by_ref().take(TOPIC_COUNT_MAX).for_each(|topic| log_topic(topic));
    let topics = warned.count();
    if topics > 0 {
        tracing::warn!(topics, "more topics have settings that are not honored; `ouzel topic describe` shows them");
    }
}

/// Logs the warnings for the settings that `records` have changed. `image` contains the changes.
pub(super) fn log_changes(records: &[Record], image: &MetadataImage) {
    for record in records {
        if record.changes_settings() {
            log_defaults(image);
            log_differences(image);
        } else if let Some(topic) = record.topic_id().and_then(|topic_id| image.topic(topic_id)) {
            log_topic(topic);
        } else if let Record::AccessAltered { change: AccessChange::SetQuotas { entity, stored, .. } } = record {
            for (name, text) in stored {
                if let Some(warning) = KafkaKey::quota(entity, name).and_then(|key| key.warning(text.as_ref()?)) {
                    tracing::warn!(%entity, "{name} {warning}");
                }
            }
        }
    }
}

fn log_topic(topic: &Topic) {
    for warning in topic.warnings() {
        tracing::warn!(topic = %topic.name, "{}", warning.message);
    }
}

/// Logs the warnings for the broker settings that were changed at run time. The start logs those for this node's
/// configuration.
fn log_defaults(image: &MetadataImage) {
    let of_nodes = image.nodes().filter_map(|(node, _)| image.node_overrides(node));
    let stored = of_nodes.chain([image.changed_settings()]).flat_map(ClusterSettings::stored_warnings);
    for warning in BTreeSet::from_iter(stored.map(|(_, warning)| warning)) {
        tracing::warn!("{warning}");
    }

    let changed = image.changes_in_force().entries();
    for warning in image.topic_defaults().warnings_as_defaults() {
        if changed.contains_key(warning.key) {
            tracing::warn!("{}", warning.message);
        }
    }
}

/// Logs each value of this node's configuration that the cluster hides.
pub(super) fn log_differences(image: &MetadataImage) {
    image.differing_settings().iter().for_each(|differing| tracing::warn!("{differing}"));
}

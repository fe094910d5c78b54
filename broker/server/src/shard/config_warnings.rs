//! Logs the settings in the metadata that ouzel does not obey as written. Owns no state. Runs on shard 0 of every node,
//! in the controller.

use ouzel_broker_core::{ConfigOrigin, MetadataImage, Record, Topic, TopicConfig};

/// Largest number of topics whose warnings a start logs.
const TOPIC_COUNT_MAX: usize = 10;

/// Logs the warnings for the stored settings.
pub(super) fn log_at_start(image: &MetadataImage) {
    log_defaults(image);
    let mut warned = image.topics().filter(|topic| !topic.warnings().is_empty());
    warned.by_ref().take(TOPIC_COUNT_MAX).for_each(|topic| log_topic(topic));
    let topics = warned.count();
    if topics > 0 {
        tracing::warn!(topics, "more topics have settings that are not obeyed; `ouzel topic describe` shows them");
    }
}

/// Logs the warnings for the settings that `records` have changed. `image` contains the changes.
pub(super) fn log_changes(records: &[Record], image: &MetadataImage) {
    for record in records {
        if matches!(record, Record::ClusterConfigured { .. }) {
            log_defaults(image);
        } else if let Some(topic) = record.topic_id().and_then(|topic_id| image.topic(topic_id)) {
            log_topic(topic);
        }
    }
}

fn log_topic(topic: &Topic) {
    for warning in topic.warnings() {
        tracing::warn!(topic = %topic.name, "{}", warning.message);
    }
}

/// Logs the warnings for the cluster-wide defaults of topics, and each value of this node that one of them hides.
fn log_defaults(image: &MetadataImage) {
    let defaults = image.topic_defaults();
    let warnings = defaults.warnings_as_defaults();
    for setting in TopicConfig::settings() {
        let mut values = defaults.values(setting, ConfigOrigin::Cluster);
        let (Some(key), Some((of_cluster, ConfigOrigin::Cluster))) = (setting.broker_name, values.next()) else {
            continue;
        };
        if let Some(warning) = warnings.iter().find(|warning| warning.key == key) {
            tracing::warn!("{}", warning.message);
        }
        if let Some((of_node, ConfigOrigin::Node)) = values.next()
            && of_node != of_cluster
        {
            tracing::warn!(
                of_node,
                of_cluster,
                "{key} of this node has no effect: the cluster-wide default comes first"
            );
        }
    }
}

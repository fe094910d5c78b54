//! Converts between the configuration of a node and the settings of its cluster. Values only.

use ouzel_broker_core::{ClusterKey, ClusterSettings, MetadataImage, TopicConfig};
use ouzel_groups::GroupConfig;
use ouzel_transactions::TransactionConfig;

use crate::config::remote::RemoteConfig;
use crate::config::setup::TopicDefaults;

const MINUTE_MS: u64 = 60_000;

/// Returns the values of a node's configuration that are not built in. The error has the key of an illegal value.
pub(crate) fn of_node(
    topics: &TopicConfig,
    defaults: TopicDefaults,
    groups: GroupConfig,
    transactions: TransactionConfig,
    remote: &RemoteConfig,
) -> Result<ClusterSettings, (&'static str, String)> {
    let mut settings = ClusterSettings::of_topics(topics.clone());
    for key in ClusterKey::ALL.iter().copied() {
        let value = match key {
            ClusterKey::AutoCreate => defaults.auto_create.into(),
            ClusterKey::BackupIntervalMs => remote.backup_interval_ms,
            ClusterKey::BackupRetentionMs => remote.backup_retention_ms,
            ClusterKey::Balance => defaults.balances.into(),
            ClusterKey::BalanceRate => defaults.balance_rate,
            ClusterKey::BalanceWindowMs => defaults.balance_window_ms,
            ClusterKey::ChunkBytes => remote.chunk_bytes,
            ClusterKey::ConsumerHeartbeatMs => groups.consumer.heartbeat_interval_ms.into(),
            ClusterKey::ConsumerSessionMs => groups.consumer.session_timeout_ms.into(),
            ClusterKey::DeleteIntervalMs => remote.delete_interval_ms,
            ClusterKey::GroupSizeMax => groups.member_count_max as u64,
            ClusterKey::OffsetsRetentionMinutes => groups.offsets_retention_ms / MINUTE_MS,
            ClusterKey::Partitions => defaults.partitions.into(),
            ClusterKey::RebalanceDelayMs => groups.initial_rebalance_delay_ms.into(),
            ClusterKey::ReplicationFactor => defaults.replication_factor.into(),
            ClusterKey::RetentionCheckMs => defaults.retention_check_ms,
            ClusterKey::SessionMsMax => groups.session_timeout_ms_max.into(),
            ClusterKey::SessionMsMin => groups.session_timeout_ms_min.into(),
            ClusterKey::TransactionTimeoutMsMax => transactions.timeout_ms_max.into(),
            ClusterKey::TransactionalIdExpirationMs => transactions.id_expiration_ms.into(),
            ClusterKey::UploadIntervalMs => remote.upload_interval_ms,
        };
        if value != key.default_value() {
            settings.set(key.name(), Some(&key.text(value))).map_err(|error| (key.name(), error.to_string()))?;
        }
    }
    Ok(settings)
}

/// Returns the settings of groups that are in force. Those without a key come from `groups`.
pub(crate) fn of_groups(image: &MetadataImage, mut groups: GroupConfig) -> GroupConfig {
    let number = |key| u32::try_from(image.setting(key)).expect("the legal values have 31 bits");
    groups.consumer.heartbeat_interval_ms = number(ClusterKey::ConsumerHeartbeatMs);
    groups.consumer.session_timeout_ms = number(ClusterKey::ConsumerSessionMs);
    groups.member_count_max = number(ClusterKey::GroupSizeMax) as usize;
    groups.consumer.member_count_max = groups.member_count_max;
    groups.offsets_retention_ms = image.setting(ClusterKey::OffsetsRetentionMinutes) * MINUTE_MS;
    groups.initial_rebalance_delay_ms = number(ClusterKey::RebalanceDelayMs);
    groups.session_timeout_ms_max = number(ClusterKey::SessionMsMax);
    groups.session_timeout_ms_min = number(ClusterKey::SessionMsMin);
    groups
}

/// Returns the settings of transactions that are in force. Those without a key come from `transactions`.
pub(crate) fn of_transactions(image: &MetadataImage, transactions: TransactionConfig) -> TransactionConfig {
    let number = |key| u32::try_from(image.setting(key)).expect("the legal values have 31 bits");
    TransactionConfig {
        timeout_ms_max: number(ClusterKey::TransactionTimeoutMsMax),
        id_expiration_ms: number(ClusterKey::TransactionalIdExpirationMs),
        ..transactions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::settings::{Kind, SETTINGS, Scope};

    fn of_node_with(groups: GroupConfig) -> Result<ClusterSettings, (&'static str, String)> {
        of_node(&TopicConfig::default(), TopicDefaults::default(), groups, Default::default(), &RemoteConfig::default())
    }

    #[test]
    fn the_metadata_has_every_cluster_setting_with_the_same_default_and_range() {
        let rows = || SETTINGS.iter().filter(|setting| setting.scope == Scope::Cluster);
        assert_eq!(rows().count(), ClusterKey::ALL.len());
        for setting in rows() {
            let key = ClusterKey::named(setting.key).expect(setting.key);
            assert_eq!(key.text(key.default_value()), setting.default, "{key:?}");
            if let Kind::Number { least, most, .. } = setting.kind {
                let bounds = [i128::from(least) - 1, least.into(), most.into(), i128::from(most) + 1];
                assert_eq!(bounds.map(|value| key.parse(&value.to_string()).is_ok()), [false, true, true, false]);
            }
        }
        assert_eq!(of_node_with(GroupConfig::default()), Ok(ClusterSettings::default()));
    }

    #[test]
    fn every_setting_of_groups_reaches_the_coordinators() {
        for key in
            ClusterKey::ALL.iter().filter(|key| ["group.", "offsets."].iter().any(|of| key.name().starts_with(of)))
        {
            let mut settings = ClusterSettings::default();
            settings.set(key.name(), Some("7")).expect("legal");
            let mut image = MetadataImage::new();
            image.set_node_settings(settings.clone());
            let groups = of_groups(&image, GroupConfig::default());
            assert_eq!(of_node_with(groups), Ok(settings));
        }
    }
}

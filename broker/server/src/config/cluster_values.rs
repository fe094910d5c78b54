//! Builds the configuration of the group and transaction coordinators from the current cluster settings. These come
//! from the metadata rather than from the node's own configuration, because an operator can change them at runtime.

use ouzel_broker_core::{ClusterKey, MetadataImage};
use ouzel_groups::GroupConfig;
use ouzel_protocol::ProducerEpoch;
use ouzel_transactions::TransactionConfig;

const MINUTE_MS: u64 = 60_000;

/// Returns the current configuration of the group coordinators.
pub(crate) fn group_config(image: &MetadataImage) -> GroupConfig {
    let mut config = GroupConfig {
        // A minimum of 0 is legal, but a session of 0 ms would expire as it begins.
        session_timeout_ms_min: setting_u32(image, ClusterKey::SessionMsMin).max(1),
        session_timeout_ms_max: setting_u32(image, ClusterKey::SessionMsMax),
        initial_rebalance_delay_ms: setting_u32(image, ClusterKey::RebalanceDelayMs),
        member_count_max: setting_u32(image, ClusterKey::GroupSizeMax) as usize,
        offsets_retention_ms: image.setting(ClusterKey::OffsetsRetentionMinutes) * MINUTE_MS,
        ..GroupConfig::default()
    };

    config.consumer.heartbeat_interval_ms = setting_u32(image, ClusterKey::ConsumerHeartbeatMs);
    config.consumer.session_timeout_ms = setting_u32(image, ClusterKey::ConsumerSessionMs);
    config.consumer.member_count_max = config.member_count_max;

    config.share.heartbeat_interval_ms = setting_u32(image, ClusterKey::ShareHeartbeatMs);
    config.share.session_timeout_ms = setting_u32(image, ClusterKey::ShareSessionMs);
    config.share.member_count_max = setting_u32(image, ClusterKey::ShareGroupSizeMax) as usize;
    config
}

/// Returns the current configuration of the transaction coordinators.
pub(crate) fn transaction_config(image: &MetadataImage, epoch_max: ProducerEpoch) -> TransactionConfig {
    TransactionConfig {
        timeout_ms_max: setting_u32(image, ClusterKey::TransactionTimeoutMsMax),
        id_expiration_ms: setting_u32(image, ClusterKey::TransactionalIdExpirationMs),
        epoch_max,
    }
}

fn setting_u32(image: &MetadataImage, key: ClusterKey) -> u32 {
    u32::try_from(image.setting(key)).expect("the legal values have 31 bits")
}

#[cfg(test)]
mod tests {
    use ouzel_broker_core::{ClusterSetting, ClusterSettings};
    use ouzel_groups::limits::{MEMBER_COUNT_MAX, SESSION_TIMEOUT_MS_MAX};

    use super::*;

    fn group_settings() -> impl Iterator<Item = &'static ClusterSetting> {
        let all = ClusterSetting::ALL.iter();
        all.filter(|setting| setting.name.starts_with("group.") || setting.name.starts_with("offsets."))
    }

    fn image_with(settings: ClusterSettings) -> MetadataImage {
        let mut image = MetadataImage::new();
        image.set_node_settings(settings);
        image
    }

    #[test]
    fn the_built_in_values_are_the_defaults_of_the_coordinators() {
        let image = MetadataImage::new();
        assert_eq!(group_config(&image), GroupConfig::default());

        let transactions = TransactionConfig::default();
        assert_eq!(transaction_config(&image, transactions.epoch_max), transactions);
    }

    #[test]
    fn the_largest_values_match_the_limits_of_groups() {
        let mut settings = ClusterSettings::default();
        for setting in group_settings() {
            settings.set_number(setting.key, *setting.range().expect("a number").end());
        }

        let config = group_config(&image_with(settings));
        assert_eq!(config.member_count_max, MEMBER_COUNT_MAX);
        assert_eq!(config.share.member_count_max, MEMBER_COUNT_MAX);
        assert_eq!(config.initial_rebalance_delay_ms, SESSION_TIMEOUT_MS_MAX);
        assert_eq!(config.consumer.session_timeout_ms, SESSION_TIMEOUT_MS_MAX);
        assert_eq!(config.consumer.heartbeat_interval_ms, SESSION_TIMEOUT_MS_MAX);
        assert_eq!(config.offsets_retention_ms, i32::MAX as u64 * MINUTE_MS);
    }

    #[test]
    fn every_setting_of_groups_reaches_the_coordinators_or_the_rules() {
        let mut settings = ClusterSettings::default();
        for (setting, step) in group_settings().zip(1..) {
            settings.set_number(setting.key, setting.range().expect("a number").start() + step);
        }

        let image = image_with(settings.clone());
        let config = group_config(&image);
        let rules = image.group_rules("workers").share;
        for setting in group_settings() {
            let value = match setting.key {
                ClusterKey::ConsumerHeartbeatMs => config.consumer.heartbeat_interval_ms.into(),
                ClusterKey::ConsumerSessionMs => config.consumer.session_timeout_ms.into(),
                ClusterKey::GroupSizeMax => config.member_count_max as u64,
                ClusterKey::OffsetsRetentionMinutes => config.offsets_retention_ms / MINUTE_MS,
                ClusterKey::RebalanceDelayMs => config.initial_rebalance_delay_ms.into(),
                ClusterKey::SessionMsMax => config.session_timeout_ms_max.into(),
                ClusterKey::SessionMsMin => config.session_timeout_ms_min.into(),
                ClusterKey::ShareDeliveryCountMax => rules.delivery_count_max.into(),
                ClusterKey::ShareGroupSizeMax => config.share.member_count_max as u64,
                ClusterKey::ShareHeartbeatMs => config.share.heartbeat_interval_ms.into(),
                ClusterKey::ShareLockCountMax => rules.lock_count_max.into(),
                ClusterKey::ShareLockDurationMs => rules.lock_duration_ms.into(),
                ClusterKey::ShareSessionMs => config.share.session_timeout_ms.into(),
                _ => panic!("{} has no field", setting.name),
            };
            assert_eq!(value, settings.value(setting.key), "{}", setting.name);
        }
    }
}

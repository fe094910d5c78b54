//! Lists the cluster's Kafka features for ApiVersions, and handles UpdateFeatures, which cannot change any of them.
//!
//! Clients adapt their behaviour to this list, so it must only contain features that the broker really supports. For
//! example, a producer switches to the transaction protocol of KIP-890 when `transaction.version` is 2.

use ouzel_protocol::FeatureLevel;
use ouzel_protocol::kafka::{
    ApiVersionsResponse, FinalizedFeature, KafkaError, SupportedFeature, UpdateFeaturesRequest, UpdateFeaturesResponse,
    UpdatedFeature,
};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::refusal::ApiError;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};

/// A feature and the only version that this broker has of it.
const FEATURES: [(&str, i16); 2] = [
    // Groups whose broker assigns partitions (KIP-848).
    ("group.version", 1),
    // Transactions whose writes add their partitions, and whose ends raise the epoch (KIP-890).
    ("transaction.version", 2),
];
/// Share groups (KIP-932) with dead letters (KIP-1191).
const SHARE_FEATURE: (&str, i16) = ("share.version", 2);

/// Returns the features of a cluster at this level.
fn features(level: FeatureLevel) -> impl Iterator<Item = (&'static str, i16)> {
    FEATURES.into_iter().chain((level >= FeatureLevel::QUEUES).then_some(SHARE_FEATURE))
}

/// Adds the features to the API versions that are offered. Their epoch rises only with their number.
pub(super) fn listed(level: FeatureLevel, response: ApiVersionsResponse<'static>) -> ApiVersionsResponse<'static> {
    let supported =
        features(level).map(|(name, version)| SupportedFeature { name, min_version: version, max_version: version });
    let finalized = features(level).map(|(name, version)| FinalizedFeature {
        name,
        max_version_level: version,
        min_version_level: version,
    });
    ApiVersionsResponse {
        supported_features: supported.collect(),
        finalized_features_epoch: features(level).count() as i64 - 1,
        finalized_features: finalized.collect(),
        ..response
    }
}

/// Checks that the cluster has share groups. An older binary would skip their records.
pub(super) fn check_share_groups(connection: &KafkaConnection) -> Result<(), ApiError> {
    if connection.state.topics.image().level() >= FeatureLevel::QUEUES {
        return Ok(());
    }
    let message = format!("share groups need feature level {}; run `ouzel cluster upgrade`", FeatureLevel::QUEUES);
    Err(ApiError::new(KafkaError::UNSUPPORTED_VERSION, message))
}

/// Returns the reason why a feature cannot have this version, or `None` if the feature has it already.
fn refusal(level: FeatureLevel, name: &str, version: i16) -> Option<String> {
    match features(level).find(|(known, _)| *known == name) {
        None => Some(format!("This broker does not support the feature {name}.")),
        Some((_, only)) if only == version => None,
        Some((_, only)) => Some(format!("This broker only supports version {only} of {name}, not {version}.")),
    }
}

pub(super) fn update(connection: &KafkaConnection, request: &KafkaRequest, permit: ResponsePermit) -> HandlerResult {
    let body: UpdateFeaturesRequest<'_> = request.message()?;
    let level = connection.state.topics.image().level();
    // The request changes all features or none, so the first refusal applies to all of them.
    let refused =
        body.feature_updates.iter().find_map(|update| refusal(level, update.feature, update.max_version_level));
    let error_code = if refused.is_some() { KafkaError::INVALID_UPDATE_VERSION } else { KafkaError::NONE };
    let error_message = refused.as_deref();
    let updated = body.feature_updates.iter().filter(|_| refused.is_none());
    let results = updated.map(|update| UpdatedFeature {
        feature: update.feature,
        error_code: KafkaError::NONE,
        error_message: None,
    });
    let response = UpdateFeaturesResponse {
        error_code,
        error_message,
        results: results.collect(),
        ..UpdateFeaturesResponse::default()
    };
    permit.respond(connection, &response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_feature_can_only_be_set_to_its_one_version() {
        assert_eq!(refusal(FeatureLevel::NEWEST, "group.version", 1), None);
        assert_eq!(refusal(FeatureLevel::QUEUES, "share.version", 2), None);
        assert!(refusal(FeatureLevel::TIERS, "share.version", 2).is_some());
        for (name, version) in [("group.version", 0), ("group.version", 2), ("share.version", 1)] {
            assert!(
                refusal(FeatureLevel::NEWEST, name, version).is_some_and(|reason| reason.contains(name)),
                "{name} {version}"
            );
        }
    }
}

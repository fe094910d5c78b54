//! Lists the cluster's Kafka features for ApiVersions, and handles UpdateFeatures, which cannot change any of them.
//!
//! Clients adapt their behaviour to this list, so it must only contain features that the broker really supports. For
//! example, a producer switches to the transaction protocol of KIP-890 when `transaction.version` is 2.

use ouzel_broker_core::KAFKA_METADATA_LEVEL;
use ouzel_protocol::kafka::{
    ApiVersionsResponse, FinalizedFeature, KafkaError, SupportedFeature, UpdateFeaturesRequest, UpdateFeaturesResponse,
    UpdatedFeature,
};

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};

/// A feature and the only version that this broker has of it.
const FEATURES: [(&str, i16); 4] = [
    // Groups whose broker assigns partitions (KIP-848).
    ("group.version", 1),
    // Transactions whose writes add their partitions, and whose ends raise the epoch (KIP-890).
    ("transaction.version", 2),
    // Share groups (KIP-932) with dead letters (KIP-1191).
    ("share.version", 2),
    // Tools show this as the Kafka version. It is unrelated to the feature level of our own metadata.
    ("metadata.version", KAFKA_METADATA_LEVEL),
];

/// Adds the features to the API versions that are offered. Their epoch rises only with their number.
pub(super) fn listed(response: ApiVersionsResponse<'static>) -> ApiVersionsResponse<'static> {
    let supported = FEATURES.into_iter().map(|(name, version)| SupportedFeature {
        name,
        min_version: version,
        max_version: version,
    });
    let finalized = FEATURES.into_iter().map(|(name, version)| FinalizedFeature {
        name,
        max_version_level: version,
        min_version_level: version,
    });
    ApiVersionsResponse {
        supported_features: supported.collect(),
        finalized_features_epoch: FEATURES.len() as i64 - 1,
        finalized_features: finalized.collect(),
        ..response
    }
}

/// Returns the reason why a feature cannot have this version, or `None` if the feature has it already.
fn refusal(name: &str, version: i16) -> Option<String> {
    match FEATURES.into_iter().find(|(known, _)| *known == name) {
        None => Some(format!("This broker does not support the feature {name}.")),
        Some((_, only)) if only == version => None,
        Some((_, only)) => Some(format!("This broker only supports version {only} of {name}, not {version}.")),
    }
}

pub(super) fn update(connection: &KafkaConnection, request: &KafkaRequest, permit: ResponsePermit) -> HandlerResult {
    let body: UpdateFeaturesRequest<'_> = request.message()?;
    // The request changes all features or none, so the first refusal applies to all of them.
    let refused = body.feature_updates.iter().find_map(|update| refusal(update.feature, update.max_version_level));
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
        assert_eq!(refusal("group.version", 1), None);
        assert_eq!(refusal("share.version", 2), None);
        for (name, version) in [("group.version", 0), ("group.version", 2), ("share.version", 1)] {
            assert!(refusal(name, version).is_some_and(|reason| reason.contains(name)), "{name} {version}");
        }
    }
}

//! UpdateFeatures (key 57): the versions of Kafka's features that the cluster uses. Owns its layout. Any core.
//!
//! Changes by version: 1 requests that are only checked, and types of upgrades instead of a permission to downgrade; 2
//! no more entries in the response.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// Features to change.
    UpdateFeaturesRequest<'a> {
        timeout_ms: i32 => 0.., default 60_000;
        feature_updates: Array<'a, FeatureUpdate<'a>> => 0..;
        validate_only: bool => 1..;
    }

    /// A feature to change.
    FeatureUpdate<'a> {
        feature: &'a str => 0..;
        /// The version that the cluster should use; below 1 for none.
        max_version_level: i16 => 0..;
        allow_downgrade: bool => 0..=0;
        /// 1 for a higher version, 2 for a lower version without loss of data, 3 for a lower version with loss.
        upgrade_type: i8 => 1.., default 1;
    }

    /// The result for each feature.
    UpdateFeaturesResponse<'a> {
        throttle_time_ms: i32 => 0.., ignorable true;
        /// Reason why the whole request is refused, or `NONE`.
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        results: Array<'a, UpdatedFeature<'a>> => 0..=1, ignorable true;
    }

    /// The result for one feature.
    UpdatedFeature<'a> {
        feature: &'a str => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
    }
}

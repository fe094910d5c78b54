//! ApiVersions (key 18): the APIs and versions that a broker offers. Owns its layout, the response to an unknown
//! version, and the rule for names of client software. Any core.
//!
//! Changes by version: 1 throttling; 2 the broker responds before it throttles; 3 flexible, the client's software,
//! features (KIP-511, KIP-584); 4 features whose lowest version is 0; 5 the cluster and the node that the client
//! expects (KIP-1242). The header of the response is never flexible.

use super::api::ApiKey;
use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// The client's software, and the node that the client wants to reach.
    ApiVersionsRequest<'a> {
        client_software_name: &'a str => 3.., ignorable true;
        client_software_version: &'a str => 3.., ignorable true;
        /// Id of the cluster; null if the client does not know it yet.
        cluster_id: Option<&'a str> => 5.., default None, ignorable true;
        /// Id of the node; -1 if the client does not know it yet.
        node_id: i32 => 5.., default -1, ignorable true;
    }

    /// The APIs and features of the broker.
    ApiVersionsResponse<'a> {
        /// UNSUPPORTED_VERSION if the broker does not support the version of the request.
        error_code: KafkaError => 0..;
        api_keys: Array<'a, ApiVersion> => 0..;
        throttle_time_ms: i32 => 1.., ignorable true;
        supported_features: Array<'a, SupportedFeature<'a>> => 3.., tag 0, ignorable true;
        /// Number of changes of the cluster's features; -1 if not known.
        finalized_features_epoch: i64 => 3.., default -1, tag 1, ignorable true;
        finalized_features: Array<'a, FinalizedFeature<'a>> => 3.., tag 2, ignorable true;
        zk_migration_ready: bool => 3.., tag 3, ignorable true;
    }

    /// The versions of one API.
    ApiVersion {
        api_key: i16 => 0..;
        min_version: i16 => 0..;
        max_version: i16 => 0..;
    }

    /// A feature that the broker supports.
    SupportedFeature<'a> {
        name: &'a str => 3..;
        min_version: i16 => 3..;
        max_version: i16 => 3..;
    }

    /// A feature that the cluster uses.
    FinalizedFeature<'a> {
        name: &'a str => 3..;
        max_version_level: i16 => 3..;
        min_version_level: i16 => 3..;
    }
}

impl ApiVersion {
    /// Returns the entry of an API; `None` if a broker does not offer it.
    #[must_use]
    pub fn of(api: ApiKey) -> Option<ApiVersion> {
        let offered = api.api().offered.as_ref()?;
        Some(ApiVersion { api_key: api.to_wire(), min_version: *offered.start(), max_version: *offered.end() })
    }
}

impl ApiVersionsResponse<'_> {
    /// Returns a response with every offered API and no feature.
    #[must_use]
    pub fn offered() -> ApiVersionsResponse<'static> {
        let apis = ApiKey::ALL.iter().copied().filter_map(ApiVersion::of);
        ApiVersionsResponse { api_keys: apis.collect(), ..ApiVersionsResponse::default() }
    }

    /// Returns the response to an ApiVersions request of an unknown version, to be encoded in version 0. It carries
    /// UNSUPPORTED_VERSION and the versions of ApiVersions itself, so that the client can ask again (KIP-511).
    #[must_use]
    pub fn unsupported_version() -> ApiVersionsResponse<'static> {
        ApiVersionsResponse {
            error_code: KafkaError::UNSUPPORTED_VERSION,
            api_keys: ApiVersion::of(ApiKey::ApiVersions).into_iter().collect(),
            ..ApiVersionsResponse::default()
        }
    }
}

/// Returns whether a text is legal as the name or version of client software: letters and digits, with `-` and `.`
/// between them (KIP-511). Requests with other texts get INVALID_REQUEST.
#[must_use]
pub fn is_software_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let edges = [bytes.first(), bytes.last()];
    edges.iter().all(|byte| byte.is_some_and(u8::is_ascii_alphanumeric))
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::{Message, append_response};

    #[test]
    fn an_unknown_version_gets_a_response_in_version_0_with_the_range_to_use() {
        let mut out = Vec::new();
        append_response(&mut out, 0, 7, &ApiVersionsResponse::unsupported_version()).unwrap();
        assert_eq!(out, [0, 0, 0, 16, 0, 0, 0, 7, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5]);
    }

    #[test]
    fn offered_apis_are_listed_by_key_with_their_ranges() {
        let response = ApiVersionsResponse::offered();
        let apis: Vec<_> = response.api_keys.iter().collect();
        assert!(apis.is_sorted_by_key(|api| api.api_key));
        let versions =
            |key: ApiKey| apis.iter().find(|api| api.api_key == key.to_wire()).map(|r| (r.min_version, r.max_version));
        assert_eq!(versions(ApiKey::Produce), Some((0, 13)));
        assert_eq!(versions(ApiKey::Fetch), Some((4, 18)));
        let mut out = Vec::new();
        response.encode(3, &mut out).unwrap();
        assert_eq!(ApiVersionsResponse::decode(&out, 3), Ok(response));
    }

    #[test]
    fn software_names_are_letters_and_digits_with_dots_and_dashes_inside() {
        for name in ["a", "librdkafka", "apache-kafka-java", "2.15.0", "a..b--c"] {
            assert!(is_software_name(name), "{name}");
        }
        for name in ["", "-a", "a.", "a b", "é", "a_b"] {
            assert!(!is_software_name(name), "{name}");
        }
    }
}

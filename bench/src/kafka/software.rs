//! What a broker reveals about itself. The Kafka protocol has no request for a product name or a version, so both are
//! inferred: the product from the topic settings that the broker lists, and Apache Kafka's release from a feature level.
//! Only ouzel can be asked, because its Kafka port also accepts the native protocol.

use std::collections::BTreeMap;

use ouzel_client::Address;
use ouzel_client::wire::OpenStream;
use ouzel_protocol::kafka::{ApiVersionsRequest, ApiVersionsResponse};
use ouzel_toolkit::kafka::{Cluster, DURABILITY_KEY, Target};
use ouzel_toolkit::wire::{CLIENT_ID, client_config};

/// The settings of a topic that decide when a broker syncs: those of ouzel, Redpanda and Apache Kafka. A broker may
/// list the later ones without obeying them.
const SYNC_KEYS: [&str; 3] = [DURABILITY_KEY, "write.caching", "flush.messages"];

/// The highest `metadata.version` level of each Apache Kafka release.
const RELEASES: [(i16, &str); 12] = [
    (7, "3.3"),
    (8, "3.4"),
    (11, "3.5"),
    (14, "3.6"),
    (19, "3.7"),
    (20, "3.8"),
    (21, "3.9"),
    (25, "4.0"),
    (27, "4.1"),
    (29, "4.2"),
    (30, "4.3"),
    (33, "4.4"),
];

/// Returns the highest `metadata.version` that a broker supports, or `None` if it does not say.
pub(crate) async fn metadata_level(cluster: &mut Cluster) -> Option<i16> {
    let request = ApiVersionsRequest {
        client_software_name: CLIENT_ID,
        client_software_version: env!("CARGO_PKG_VERSION"),
        ..Default::default()
    };
    let response = cluster.call(&request).await.ok()?;
    let versions: ApiVersionsResponse<'_> = response.decode().ok()?;
    let feature = versions.supported_features.iter().find(|feature| feature.name == "metadata.version");
    feature.map(|feature| feature.max_version)
}

/// Returns the product and version of a broker, given the settings of one of its topics.
pub(crate) async fn identify(
    target: &Target,
    settings: &BTreeMap<String, String>,
    metadata_level: Option<i16>,
) -> String {
    // Any other broker would log a native request as an error.
    if settings.contains_key(DURABILITY_KEY)
        && let Some(software) = native_name(target).await
    {
        return software;
    }
    inferred(settings, metadata_level)
}

/// Returns the name and version with which a broker greets a native client.
async fn native_name(target: &Target) -> Option<String> {
    let address = Address::parse(target.bootstrap.split(',').next()?).ok()?;
    Some(OpenStream::connect(&address, &client_config(&target.security)).await.ok()?.hello.broker)
}

/// Guesses the product and version of a broker from the settings of one of its topics.
fn inferred(settings: &BTreeMap<String, String>, metadata_level: Option<i16>) -> String {
    if settings.contains_key(DURABILITY_KEY) {
        return "ouzel (inferred), version unknown".to_owned();
    }
    if settings.keys().any(|key| key.starts_with("redpanda.")) {
        return "Redpanda (inferred), version unknown".to_owned();
    }
    let Some(level) = metadata_level else { return "unknown".to_owned() };
    match RELEASES.iter().find(|(highest, _)| level <= *highest) {
        Some((_, release)) => format!("Apache Kafka {release} (inferred)"),
        None => format!("Apache Kafka after {} (inferred)", RELEASES[RELEASES.len() - 1].1),
    }
}

/// Describes what an acknowledgement means for a topic with these settings.
pub(crate) fn durability(settings: &BTreeMap<String, String>, replication_factor: i16) -> String {
    let sync = SYNC_KEYS.iter().find_map(|key| settings.get_key_value(*key));
    let Some((key, value)) = sync else { return "not listed by the broker".to_owned() };
    let meaning = match (key.as_str(), value.as_str()) {
        (DURABILITY_KEY, "replicated") if replication_factor > 1 => "in memory on all replicas",
        (DURABILITY_KEY, "replicated") => return format!("with fsync ({key}={value} has no effect on one replica)"),
        (DURABILITY_KEY, "disk") | ("write.caching", "false" | "disabled") | ("flush.messages", "1") => "with fsync",
        _ => "without fsync",
    };
    let setting = if *value == i64::MAX.to_string() { format!("{key} is not set") } else { format!("{key}={value}") };
    format!("{meaning} ({setting})")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: (&str, &str) = ("flush.messages", "9223372036854775807");

    fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_setting_that_a_broker_obeys_decides_whether_it_syncs() {
        for (pairs, replicas, expected) in [
            (&[NEVER, ("ouzel.durability", "disk")][..], 1, "with fsync (ouzel.durability=disk)"),
            (
                &[("ouzel.durability", "replicated")],
                1,
                "with fsync (ouzel.durability=replicated has no effect on one replica)",
            ),
            (&[("ouzel.durability", "replicated")], 3, "in memory on all replicas (ouzel.durability=replicated)"),
            (&[("write.caching", "true")], 3, "without fsync (write.caching=true)"),
            (&[("flush.messages", "1")], 1, "with fsync (flush.messages=1)"),
            (&[NEVER], 1, "without fsync (flush.messages is not set)"),
            (&[], 1, "not listed by the broker"),
        ] {
            assert_eq!(durability(&settings(pairs), replicas), expected);
        }
    }

    #[test]
    fn a_broker_that_imitates_a_kafka_release_is_recognized_by_its_own_settings() {
        for (pairs, level, expected) in [
            (&[NEVER, ("ouzel.durability", "disk")][..], Some(33), "ouzel (inferred), version unknown"),
            (&[("redpanda.remote.read", "false")], None, "Redpanda (inferred), version unknown"),
            (&[NEVER], Some(21), "Apache Kafka 3.9 (inferred)"),
            (&[NEVER], Some(99), "Apache Kafka after 4.4 (inferred)"),
            (&[NEVER], None, "unknown"),
        ] {
            assert_eq!(inferred(&settings(pairs), level), expected);
        }
    }
}

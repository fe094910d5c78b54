//! Collects Kafka's settings under Kafka's keys. As in its images, variables override the properties file.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use anyhow::Result;
use ouzel_broker::Setting;

use super::given::KafkaSetting;
use super::properties;
use super::remarks::{Remarks, Verdict};

const PREFIX: &str = "KAFKA_";
/// The prefix of Bitnami's image. Its variables override those with the plain prefix.
pub(super) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
/// Variables of the images that have no prefix. They count only beside others.
const WITHOUT_PREFIX: [&str; 2] = ["CLUSTER_ID", "ALLOW_PLAINTEXT_LISTENER"];

/// Returns whether `ouzel serve` reads this variable as one of Kafka's.
pub(crate) fn is_variable_of_kafka(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(PREFIX.as_bytes())
}

/// Returns the settings by key. Those that are empty, overridden or no settings get a remark instead.
pub(super) fn collect(
    file: Option<&Path>,
    environment: &BTreeMap<OsString, OsString>,
    remarks: &mut Remarks,
) -> Result<BTreeMap<String, KafkaSetting>> {
    let mut all = file.map(of_file).transpose()?.unwrap_or_default();
    all.extend(of_variables(environment));
    let mut by_key = BTreeMap::new();
    for (key, given) in all {
        if given.is_variable && is_of_a_service(&given) {
            remarks.add(Verdict::NotNeeded, &given, "Kubernetes or Docker describes a service with these variables");
        // An empty cleanup policy keeps all records.
        } else if given.text.is_empty() && key != "log.cleanup.policy" {
            remarks.add(Verdict::NotNeeded, &given, "the value is empty");
        } else if let Some(weaker) = by_key.insert(key, given.clone()) {
            remarks.overridden(&weaker, &given.source);
        }
    }
    Ok(by_key)
}

fn of_file(path: &Path) -> Result<Vec<(String, KafkaSetting)>> {
    let entries = properties::read(path)?.into_iter().map(|entry| {
        let place = format!("{}:{}", path.display(), entry.line);
        // A stray line may be a part of a secret.
        let has_form = entry.key.contains('.')
            && entry
                .key
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte));
        let is_key = has_form || ["listeners", "port"].contains(&&*entry.key) || Setting::find(&entry.key).is_some();
        let name = if is_key { format!("{} ({place})", entry.key) } else { place.clone() };
        (entry.key, KafkaSetting { name, source: format!("file {place}"), text: entry.text, is_variable: false })
    });
    Ok(entries.collect())
}

fn of_variables(environment: &BTreeMap<OsString, OsString>) -> Vec<(String, KafkaSetting)> {
    let has_any = environment.keys().any(|name| is_variable_of_kafka(name));
    let is_read =
        |name: &OsStr| is_variable_of_kafka(name) || (has_any && WITHOUT_PREFIX.iter().any(|other| name == *other));
    let variables = environment.iter().filter(|(name, _)| is_read(name)).map(|(name, text)| {
        let name = name.to_string_lossy().into_owned();
        let text = text.to_string_lossy().trim().to_owned();
        (key_of(&name), KafkaSetting { source: format!("environment {name}"), name, text, is_variable: true })
    });
    let mut variables: Vec<_> = variables.collect();
    variables.sort_by_key(|(_, given)| given.name.starts_with(BITNAMI_PREFIX));
    variables
}

/// Returns the key for a variable. One underscore is a dot, two are an underscore, and three are a dash.
fn key_of(name: &str) -> String {
    let rest = name.strip_prefix(BITNAMI_PREFIX).or(name.strip_prefix(PREFIX)).unwrap_or(name);
    rest.to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}

/// Returns whether a variable is one of those that a container gets for each service whose name begins with `kafka`.
fn is_of_a_service(KafkaSetting { name, text, .. }: &KafkaSetting) -> bool {
    let has_port = name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|letter: char| letter.is_ascii_digit()));
    let is_address = name.ends_with("_PORT") && ["tcp://", "udp://", "sctp://"].iter().any(|at| text.starts_with(at));
    has_port || is_address || name.ends_with("_SERVICE_HOST") || name.contains("_SERVICE_PORT")
}

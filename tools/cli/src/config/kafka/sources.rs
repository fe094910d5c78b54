//! Collects Kafka's settings under Kafka's keys. As in its images, variables override the properties file.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use anyhow::Result;
use ouzel_broker::Setting;

use super::given::{KafkaSetting, items};
use super::properties;
use super::protection::{ALLOW_EVERYONE, AUTHORIZER, asks_for_security};
use super::remarks::{Outcome, Remarks};
use crate::config::setting::is_of_a_service;

const PREFIX: &str = "KAFKA_";
/// The prefix of Bitnami's image. Its variables override those with the plain prefix.
pub(super) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
/// Variables of the images that have no prefix. They count only beside others.
const WITHOUT_PREFIX: [&str; 2] = ["CLUSTER_ID", "ALLOW_PLAINTEXT_LISTENER"];
const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// Returns whether `ouzel serve` reads this variable as one of Kafka's.
pub(crate) fn is_variable_of_kafka(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(PREFIX.as_bytes())
}

/// Returns the settings by key. Those that are empty, overridden or no settings get a remark instead.
pub(super) fn collect(
    files: &[PathBuf],
    environment: &BTreeMap<OsString, OsString>,
    remarks: &mut Remarks,
) -> Result<BTreeMap<String, KafkaSetting>> {
    let mut all = files.iter().map(|file| of_file(file)).collect::<Result<Vec<_>>>()?.concat();
    all.extend(of_variables(environment));
    guard_file_of_bitnami(&all, remarks);
    let mut by_key = BTreeMap::new();
    for (key, given) in all {
        if given.is_variable && is_of_a_service(&given.name, &given.text) {
            remarks.add(Outcome::NotNeeded, &given, "Kubernetes or Docker sets these variables for service discovery");
        // An empty cleanup policy keeps all records.
        } else if given.text.is_empty() && key != "log.cleanup.policy" {
            remarks.add(Outcome::NotNeeded, &given, "the value is empty");
        } else if let Some(weaker) = by_key.insert(key.clone(), given.clone()) {
            // Bitnami's image ignores the variables beside a mounted file, so the file's protection was in force.
            let was_in_force = given.is_variable && weaker.source.contains("/bitnami/") && weaker.text != given.text;
            if was_in_force && asks_for_security(&key, &weaker.text) {
                let reason = format!("{} would override this security setting; remove one of the two", given.name);
                remarks.add(Outcome::Refused, &weaker, reason);
            } else {
                remarks.overridden(&weaker, &given.source);
            }
        }
    }
    Ok(by_key)
}

/// Refuses the variables that could undo the protection in a file of Bitnami's image by another key.
fn guard_file_of_bitnami(all: &[(String, KafkaSetting)], remarks: &mut Remarks) {
    let in_file = all.iter().filter(|(_, given)| given.source.contains("/bitnami/"));
    let file: BTreeMap<&str, &str> = in_file.map(|(key, given)| (key.as_str(), given.text.as_str())).collect();
    let text = |key: &str| file.get(key).copied().unwrap_or_default();
    let protects_listener = asks_for_security("listeners", text("listeners"))
        || items(text(PROTOCOL_MAP))
            .filter_map(|item| item.split_once(':'))
            .any(|(name, protocol)| name != protocol && asks_for_security("listeners", protocol));

    for (key, given) in all {
        let is_guarded = match key.as_str() {
            "listeners" | PROTOCOL_MAP => protects_listener,
            "super.users" | ALLOW_EVERYONE => !text(AUTHORIZER).is_empty(),
            _ => false,
        };
        if is_guarded && given.is_variable && !given.text.is_empty() && given.text != text(key) {
            let reason =
                "this would change the security settings in server.properties; remove it, or move it into that file";
            remarks.add(Outcome::Refused, given, reason);
        }
    }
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

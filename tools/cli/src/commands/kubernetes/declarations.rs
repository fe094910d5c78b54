//! Parses and validates the settings, topics and users that are declared in the chart's values. Errors name the value.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Parser;
use ouzel_broker_core::TopicConfig;
use ouzel_broker_core::metadata::internal::is_internal;
use ouzel_protocol::access::{ADMIN_USER, AclBinding, QuotaKey, TOKEN_USER, USER_PREFIX, WILDCARD};
use ouzel_protocol::check_topic_name;
use ouzel_security::Secret;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::commands::acl::{AclArgs, bindings};
use crate::commands::quota::parse_rate;
use crate::config::{Scope, Setting, hint_for_unknown};
use crate::login::parse_user;

/// The validated declarations of a release.
pub(super) struct Declarations {
    pub(super) release: Release,
    /// The cluster-wide settings. The others only take effect when a node restarts.
    pub(super) settings: BTreeMap<String, String>,
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) users: Vec<User>,
}

/// The facts about a release that the chart computes.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Release {
    /// The prefix of the names of all Secrets.
    pub(super) name: String,
    /// The host of the bootstrap Service.
    pub(super) service: String,
    /// The number of nodes.
    pub(super) replicas: usize,
    /// Whether the nodes have certificates from a CA other than that of the token.
    pub(super) has_own_certificate: bool,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Topic {
    pub(super) partitions: Option<u32>,
    pub(super) replication_factor: Option<u16>,
    #[serde(default, deserialize_with = "texts")]
    pub(super) config: BTreeMap<String, String>,
}

pub(super) struct User {
    /// The user's key in the values, which is also the end of its Secret's name.
    pub(super) key: String,
    pub(super) name: String,
    pub(super) password: Password,
    pub(super) password_version: u32,
    pub(super) acls: BTreeSet<AclBinding>,
    /// Rates in bytes per second.
    pub(super) quota: BTreeMap<QuotaKey, u64>,
}

pub(super) enum Password {
    /// The user authenticates with a certificate or a bearer token.
    None,
    Generated,
    Given(Secret),
}

/// The JSON that the chart renders.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Values {
    release: Release,
    /// A directory with the password of each user that has a `passwordSecret`, under its key.
    password_dir: PathBuf,
    #[serde(deserialize_with = "texts")]
    settings: BTreeMap<String, String>,
    topics: BTreeMap<String, Topic>,
    users: BTreeMap<String, UserValues>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct UserValues {
    name: Option<String>,
    password: Option<bool>,
    password_secret: Option<String>,
    password_version: u32,
    acls: Vec<BTreeMap<String, Value>>,
    quota: QuotaValues,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct QuotaValues {
    produce: Option<Value>,
    consume: Option<Value>,
}

/// An ACL in the values has the flags of `ouzel acl add` as its keys, so it is parsed like that command.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct AclCommandLine {
    #[command(flatten)]
    args: AclArgs,
}

impl Declarations {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let json = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        Self::of_values(serde_json::from_slice(&json).context("the values are invalid")?)
    }

    pub(super) fn declares_user(&self, name: &str) -> bool {
        self.users.iter().any(|user| user.name == name)
    }

    fn of_values(values: Values) -> Result<Self> {
        let Values { release, password_dir, mut settings, topics, users } = values;
        if let Some(key) = settings.keys().find(|key| Setting::find(key).is_none()) {
            bail!("settings: unknown key `{key}`{}", hint_for_unknown(key));
        }
        settings.retain(|key, _| Setting::find(key).is_some_and(|setting| setting.scope != Scope::Node));
        for (name, topic) in &topics {
            check_topic(name, topic, release.replicas).with_context(|| format!("topics.{name}"))?;
        }

        let mut declared = Self { release, settings, topics, users: Vec::new() };
        for (key, values) in &users {
            let user = values.parse(key, &password_dir).with_context(|| format!("users.{key}"))?;
            ensure!(!declared.declares_user(&user.name), "users.{key}: the user {} is declared twice", user.name);
            declared.users.push(user);
        }
        Ok(declared)
    }
}

fn check_topic(name: &str, topic: &Topic, node_count: usize) -> Result<()> {
    check_topic_name(name)?;
    ensure!(!is_internal(name), "this is an internal topic, which cannot be declared");
    if let Some(factor) = topic.replication_factor {
        // An even factor keeps one more replica, because writes are committed by a majority.
        let needed = usize::from(factor | 1);
        ensure!(
            needed <= node_count,
            "a replicationFactor of {factor} needs {needed} nodes, but `replicas` is {node_count}"
        );
    }
    TopicConfig::from_entries(topic.config.iter().map(|(key, value)| (key.as_str(), value.as_str())))?;
    Ok(())
}

impl UserValues {
    fn parse(&self, key: &str, password_dir: &Path) -> Result<User> {
        let name = parse_user(self.name.as_deref().unwrap_or(key)).map_err(anyhow::Error::msg)?;
        for built_in in [ADMIN_USER, TOKEN_USER] {
            ensure!(name != built_in && key != built_in, "{built_in} is a built-in superuser; choose another name");
        }

        let password_secret = self.password_secret.as_ref().filter(|secret| !secret.is_empty());
        let password =
            match (password_secret, self.password.unwrap_or(name != WILDCARD)) {
                (_, true) if name == WILDCARD => bail!("'*' stands for all users, so it has no password"),
                (Some(_), false) => bail!("a user without a password cannot have a passwordSecret"),
                (Some(secret), true) => Password::Given(Secret::read(&password_dir.join(key)).with_context(|| {
                    format!("create the Secret {secret} with the key `password` before you run Helm")
                })?),
                (None, true) => Password::Generated,
                (None, false) => Password::None,
            };

        let mut acls = BTreeSet::new();
        for (index, flags) in self.acls.iter().enumerate() {
            let context = || format!("acls[{index}], whose keys are the flags of `ouzel acl add`");
            acls.extend(parse_acl(&name, flags).with_context(context)?);
        }

        let mut quota = BTreeMap::new();
        let QuotaValues { produce, consume } = &self.quota;
        for (quota_key, rate) in [(QuotaKey::ProducerByteRate, produce), (QuotaKey::ConsumerByteRate, consume)] {
            let Some(rate) = rate.as_ref().map(text_of) else { continue };
            quota.insert(quota_key, parse_rate(&rate).map_err(|expected| anyhow!("quota `{rate}`: {expected}"))?);
        }
        Ok(User { key: key.to_owned(), name, password, password_version: self.password_version, acls, quota })
    }
}

fn parse_acl(user: &str, flags: &BTreeMap<String, Value>) -> Result<Vec<AclBinding>> {
    let mut words = vec![format!("--user={USER_PREFIX}{user}")];
    for (key, value) in flags {
        let flag = kebab_case(key);
        match value {
            Value::Bool(is_set) => words.extend(is_set.then(|| format!("--{flag}"))),
            // Leaving out a flag such as --host would widen the ACL.
            Value::Array(values) if values.is_empty() => bail!("`{key}` is an empty list; fill it or remove it"),
            Value::Array(values) => words.extend(values.iter().map(|value| format!("--{flag}={}", text_of(value)))),
            value => words.push(format!("--{flag}={}", text_of(value))),
        }
    }

    let AclCommandLine { args } = AclCommandLine::try_parse_from(words).map_err(|error| {
        let message = error.to_string();
        anyhow!("{}", message.lines().next().unwrap_or_default().trim_start_matches("error: "))
    })?;
    ensure!(args.preset.is_some() || !args.operations.is_empty(), "add a `preset` or an `operation`");
    bindings(&args)
}

fn kebab_case(camel_case: &str) -> String {
    let mut words = String::new();
    for letter in camel_case.chars() {
        if letter.is_ascii_uppercase() {
            words.push('-');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}

/// Reads a map whose values YAML may have turned into numbers or booleans.
fn texts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    let values = BTreeMap::<String, Value>::deserialize(deserializer)?;
    Ok(values.into_iter().map(|(key, value)| (key, text_of(&value))).collect())
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn declare(key: &str, value: Value) -> Result<Declarations> {
        let release = json!({ "name": "ouzel", "service": "ouzel", "replicas": 3, "hasOwnCertificate": false });
        let mut values =
            json!({ "release": release, "passwordDir": "/missing", "settings": {}, "topics": {}, "users": {} });
        values[key] = value;
        Declarations::of_values(serde_json::from_value(values)?)
    }

    #[test]
    fn acls_take_the_flags_of_the_command_as_values_or_lists() {
        let acls = json!([
            { "preset": "consumer", "topicPrefix": ["shop.", "web."], "group": 7 },
            { "operation": "write", "topic": "audit", "deny": true, "cluster": false },
        ]);
        let declared =
            declare("users", json!({ "shop": { "acls": acls, "quota": { "produce": "1MiB", "consume": 500 } } }));
        let user = &declared.expect("valid").users[0];

        let described = Vec::from_iter(user.acls.iter().map(|acl| {
            format!("{} {} {} {} {}", acl.principal, acl.permission, acl.operation, acl.pattern_type, acl.name)
        }));
        for expected in ["allow read prefixed web.", "allow read literal 7", "deny write literal audit"] {
            assert!(described.contains(&format!("User:shop {expected}")), "{described:?}");
        }
        assert_eq!(user.quota, [(QuotaKey::ProducerByteRate, 1 << 20), (QuotaKey::ConsumerByteRate, 500)].into());
    }

    #[test]
    fn only_cluster_wide_settings_are_applied_at_run_time() {
        let settings = json!({ "num.partitions": 6, "log.retention.ms": "1d", "journal.bytes.max": "32MiB" });
        let declared = declare("settings", settings).expect("valid");
        assert_eq!(Vec::from_iter(declared.settings.values()), ["1d", "6"]);
    }

    #[test]
    fn a_mistake_names_its_value() {
        let acl = |acl| json!({ "shop": { "acls": [acl] } });
        for (key, value, expected) in [
            ("settings", json!({ "num.partitons": 1 }), "did you mean `num.partitions`"),
            ("users", json!({ "admin": {} }), "users.admin: admin is a built-in superuser"),
            ("users", json!({ "a": { "name": "User:b" }, "b": {} }), "users.b: the user b is declared twice"),
            ("users", json!({ "all": { "name": "*", "password": true } }), "it has no password"),
            ("users", json!({ "shop": { "passwordSecret": "mine" } }), "create the Secret mine"),
            ("users", json!({ "shop": { "quota": { "produce": "fast" } } }), "quota `fast`: expected bytes"),
            ("users", acl(json!({ "topic": "orders" })), "add a `preset` or an `operation`"),
            ("users", acl(json!({ "preset": "consumer", "topic": "orders" })), "a consumer needs --group"),
            ("users", acl(json!({ "preset": "producer", "topics": "orders" })), "unexpected argument '--topics'"),
            ("users", acl(json!({ "operation": "all", "topic": "a", "user": "eve" })), "users.shop: acls[0]"),
            ("users", acl(json!({ "operation": "all", "topic": "a", "host": [] })), "`host` is an empty list"),
            ("topics", json!({ "orders": { "replicationFactor": 4 } }), "needs 5 nodes, but `replicas` is 3"),
            ("topics", json!({ "a b": {} }), "topics.a b"),
            ("topics", json!({ "__consumer_offsets": {} }), "internal topic"),
            ("topics", json!({ "orders": { "config": { "retention.mss": 1 } } }), "retention.mss"),
        ] {
            let error = format!("{:#}", declare(key, value).err().expect(expected));
            assert!(error.contains(expected), "{error}");
        }
    }
}

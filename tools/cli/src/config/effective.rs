//! The effective value of each setting, with its source.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use ouzel_broker::{Concessions, Setting};
use ouzel_broker_core::ClusterSettings;
use ouzel_security::SecurityError;
use ouzel_security::server::keystore::StorePasswords;
use ouzel_security::server::listener::ClientAuth;

use super::kafka::Remarks;
use super::setting;
use crate::units::parse_bytes;
use crate::urls;

/// The source of a value that nobody has set.
pub(super) const DEFAULT: &str = "default";

/// The beginning of every token.
const TOKEN_PREFIX: &str = "ouzel-token-1-";

/// A value as given, and its source, such as `file ouzel.toml:3`, `environment OUZEL_SHARDS` or `flag --shards`.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) text: String,
    pub(crate) source: String,
    pub(super) layer: Layer,
}

impl Value {
    /// Returns the text without the secrets of a URL.
    pub(crate) fn shown(&self) -> String {
        urls::hide_in_value(&self.text)
    }
}

/// The kinds of sources. Each overrides those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Layer {
    Default,
    File,
    /// The variables of Kafka's images, and a properties file.
    Kafka,
    Environment,
    Flag,
}

/// The effective value of every setting.
#[derive(Clone, Debug)]
pub(crate) struct EffectiveSettings {
    pub(super) values: BTreeMap<&'static str, Value>,
    /// The remarks on Kafka's settings.
    pub(crate) remarks: Remarks,
    /// The exceptions from security that Kafka's settings ask for.
    pub(super) concessions: Concessions,
    /// Kafka's settings that have no effect, but are reported back to Kafka's tools.
    pub(super) stored: ClusterSettings,
    /// The passwords in Kafka's settings. They are kept out of `values`, because those are shown and logged.
    pub(super) store_passwords: StorePasswords,
    /// What Kafka's `ssl.client.auth` means for each listener, by ouzel's name for it.
    pub(super) client_auth: BTreeMap<String, ClientAuth>,
}

impl EffectiveSettings {
    /// Returns the value of a setting, and its source.
    pub(crate) fn value(&self, key: &str) -> &Value {
        self.values.get(key).expect("every setting has a value")
    }

    /// Returns a setting as a number of bytes or a count; `None` for `auto`.
    pub(crate) fn number(&self, key: &str) -> Option<u64> {
        let text = &self.value(key).text;
        if text == "auto" { None } else { Some(parse_bytes(text).expect("checked when it was read")) }
    }

    /// Returns a setting as a list of cores; empty for `any`.
    pub(crate) fn cores(&self, key: &str) -> Vec<usize> {
        setting::parse_cores(&self.value(key).text).expect("checked when it was read")
    }

    /// Returns a setting that is `true` or `false`.
    pub(crate) fn switch(&self, key: &str) -> bool {
        self.value(key).text.parse().expect("checked when it was read")
    }

    /// Sets a known key, or returns the fault of the value.
    pub(super) fn try_set(&mut self, key: &str, text: String, layer: Layer, source: String) -> Result<(), String> {
        let setting = Setting::find(key).expect("a known key");
        if is_token(&text) {
            return Err(SecurityError::TokenAsPath.to_string());
        }
        let text = setting::without_unit(setting, &text).unwrap_or(text);
        setting::check(setting, &text)?;
        self.values.insert(setting.key, Value { text, source, layer });
        Ok(())
    }
}

/// Returns whether a value has a cluster token in it. Values are shown and logged, so no setting may hold one.
fn is_token(text: &str) -> bool {
    text.contains(TOKEN_PREFIX) && !Path::new(text).exists()
}

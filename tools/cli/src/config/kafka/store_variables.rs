//! Rewrites the ways in which the Kafka images name their keystores into Kafka's own `ssl.*` keys, as the start scripts
//! of those images do. `stores.rs` then only has to deal with Kafka's keys.

use std::path::Path;

use super::given::{KafkaSetting, dotted};
use super::listeners::Protocol;
use super::sources::BITNAMI_PREFIX;
use super::translation::Translation;

pub(super) const CLIENT_AUTH: &str = "ssl.client.auth";
/// The directory in which the images of Apache and Confluent look for stores and password files.
pub(super) const SECRETS_DIR: &str = "/etc/kafka/secrets/";
pub(super) const KEYSTORE: &str = "ssl.keystore.location";
const KEYSTORE_TYPE: &str = "ssl.keystore.type";
const TRUSTSTORE: &str = "ssl.truststore.location";
/// Bitnami's image copies the first of these directories over the second when it starts.
const BITNAMI_MOUNTED: &str = "/bitnami/kafka/config/";
const BITNAMI_CONFIG: &str = "/opt/bitnami/kafka/config/";
/// The beginnings of the TLS variables that only Bitnami's image has.
const BITNAMI_VARIABLES: [&str; 3] = ["KAFKA_CFG_SSL_", "KAFKA_CERTIFICATE_PASSWORD", "KAFKA_TLS_"];

/// The key of an image's variable, Kafka's key, and the text that goes in front of the value.
const RENAMED: [(&str, &str, &str); 5] = [
    ("ssl.keystore.filename", KEYSTORE, SECRETS_DIR),
    ("ssl.truststore.filename", TRUSTSTORE, SECRETS_DIR),
    ("tls.truststore.file", TRUSTSTORE, ""),
    ("tls.type", KEYSTORE_TYPE, ""),
    ("tls.client.auth", CLIENT_AUTH, ""),
];

impl Translation<'_> {
    pub(super) fn store_variables(&mut self, protocols: &[Protocol]) {
        let has_bitnami_defaults = self.has_bitnami_defaults(protocols);
        for (from, to, prefix) in RENAMED {
            self.rename(from, to, prefix);
        }
        for protocol in protocols {
            let listener = dotted(&protocol.listener);
            self.rename(&format!("tls.{listener}.client.auth"), &format!("listener.name.{listener}.{CLIENT_AUTH}"), "");
        }

        if has_bitnami_defaults {
            self.bitnami_defaults(
                protocols.iter().any(|protocol| protocol.name == "SSL" && !protocol.is_of_controller),
            );
        }
        for (_, given) in self.given.iter_mut().filter(|(key, _)| key.ends_with(KEYSTORE) || key.ends_with(TRUSTSTORE))
        {
            if let Some(path) = given.text.strip_prefix(BITNAMI_CONFIG).and_then(find_bitnami_file) {
                given.text = path;
            }
        }
    }

    /// Returns whether Bitnami's image would set up TLS from variables. It also accepts some without its prefix, so we
    /// look for any TLS variable that only this image has.
    fn has_bitnami_defaults(&self, protocols: &[Protocol]) -> bool {
        let with_tls =
            protocols.iter().filter(|protocol| protocol.name.ends_with("SSL")).map(|protocol| &protocol.given);
        let with_tls: Vec<_> = with_tls.filter(|given| given.is_variable).collect();
        let is_bitnami = |given: &KafkaSetting| BITNAMI_VARIABLES.iter().any(|start| given.name.starts_with(start));
        with_tls.iter().any(|given| given.name.starts_with(BITNAMI_PREFIX))
            || (!with_tls.is_empty() && self.given.values().any(is_bitnami))
    }

    /// Moves a variable to Kafka's key. As in the images, it overrides that key, unless this could drop a protection.
    fn rename(&mut self, from: &str, to: &str, prefix: &str) {
        let Some(mut given) = self.take(from) else { return };
        if let Some(existing) = self.given.get(to)
            && (is_from_bitnami_file(existing) || existing.text.eq_ignore_ascii_case("required"))
        {
            return self.remarks.overridden(&given, &existing.source);
        }
        if let Some(weaker) = self.take(to) {
            self.remarks.overridden(&weaker, &given.source);
        }
        given.text.insert_str(0, prefix);
        self.given.insert(to.to_owned(), given);
    }

    /// Applies what Bitnami's image does without being told: it finds the stores by name, and requires certificates.
    fn bitnami_defaults(&mut self, has_ssl_listener: bool) {
        let is_pem = self.given.get(KEYSTORE_TYPE).is_some_and(|given| given.text.eq_ignore_ascii_case("PEM"));
        let extension = if is_pem { "pem" } else { "jks" };
        let find = |name: &str| find_bitnami_file(&format!("certs/kafka.{name}")).map(|path| implied(&path, &path));

        if !self.given.contains_key(KEYSTORE)
            && self.settings.value("tls.cert.file").text == "none"
            && let Some(keystore) = find(&format!("keystore.{extension}"))
        {
            self.given.insert(KEYSTORE.to_owned(), keystore);
            if is_pem && let Some(key) = find("keystore.key") {
                self.offer("tls.key.file", key.text.clone(), &key);
            }
        }
        if let Some(truststore) = find(&format!("truststore.{extension}")) {
            self.given.entry(TRUSTSTORE.to_owned()).or_insert(truststore);
        }
        // If the truststore is missing, this stops the start rather than letting everyone in.
        let store = self.given.get(TRUSTSTORE).or(self.given.get(KEYSTORE));
        if has_ssl_listener && store.is_some_and(|given| !is_from_bitnami_file(given)) {
            let default = implied("KAFKA_TLS_CLIENT_AUTH (required by default)", "required");
            self.given.entry(CLIENT_AUTH.to_owned()).or_insert(default);
        }
    }
}

/// Returns whether a setting is in a mounted file of Bitnami's image, which ignores variables if there is one.
pub(super) fn is_from_bitnami_file(given: &KafkaSetting) -> bool {
    given.source.contains("/bitnami/")
}

fn find_bitnami_file(name: &str) -> Option<String> {
    [BITNAMI_MOUNTED, BITNAMI_CONFIG]
        .map(|directory| format!("{directory}{name}"))
        .into_iter()
        .find(|path| Path::new(path).exists())
}

fn implied(name: &str, text: &str) -> KafkaSetting {
    let source = "default of Bitnami's image".to_owned();
    KafkaSetting { name: name.to_owned(), source, text: text.to_owned(), is_variable: true }
}

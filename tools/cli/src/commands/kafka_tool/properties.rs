//! The properties of a Kafka client, and the login that they describe. This module never connects.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use ouzel_security::Secret;
use ouzel_security::server::keystore::StorePasswords;

use crate::config::{client_option, client_section, read_properties};
use crate::environment::variable;
use crate::login::{InlinePassword, LoginArgs};

/// Properties by key. The type has no `Debug`, because it holds passwords.
pub(super) struct Properties(BTreeMap<String, String>);

impl Properties {
    /// Reads a file. The pairs override its values.
    pub(super) fn read(file: Option<&Path>, pairs: &[(String, String)]) -> Result<Properties> {
        let of_file = file.map(read_properties).transpose()?.unwrap_or_default();
        Ok(Properties(of_file.into_iter().chain(pairs.iter().cloned()).collect()))
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Returns the value of a boolean property.
    pub(super) fn switch(&self, key: &str, default: bool) -> bool {
        self.get(key).map_or(default, |value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// Refuses all other keys than the known ones. The error names ouzel's own command.
    pub(super) fn check_keys(&self, known: &[&str], command: &str) -> Result<()> {
        let Some(key) = self.0.keys().find(|key| !known.contains(&key.as_str())) else { return Ok(()) };
        bail!("--property {key} is not supported (supported: {}); use {command} for anything else", known.join(", "))
    }

    /// Returns the settings for TLS and SASL.
    pub(super) fn login(&self) -> Result<LoginArgs> {
        let protocol = self.get("security.protocol").unwrap_or("PLAINTEXT").to_ascii_uppercase();
        match protocol.as_str() {
            "PLAINTEXT" => Ok(LoginArgs::default()),
            "SSL" => self.tls(),
            "SASL_SSL" => self.with_sasl(self.tls()?),
            "SASL_PLAINTEXT" => self.with_sasl(LoginArgs { is_plaintext: true, ..LoginArgs::default() }),
            _ => bail!("security.protocol is {protocol}; use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"),
        }
    }

    fn tls(&self) -> Result<LoginArgs> {
        ensure!(self.get("ssl.keystore.key").is_none(), "ssl.keystore.key is not supported; use ssl.keystore.location");
        // Continued lines lose their line breaks, which PEM needs around its markers.
        let with_breaks = |pem: &str| {
            pem.replace("CERTIFICATE-----", "CERTIFICATE-----\n")
                .replace("-----BEGIN", "\n-----BEGIN")
                .replace("-----END", "\n-----END")
        };
        Ok(LoginArgs {
            tls: true,
            ca_file: self.get("ssl.truststore.location").map(PathBuf::from),
            authority: self.get("ssl.truststore.certificates").map(with_breaks),
            cert_file: self.get("ssl.keystore.location").map(PathBuf::from),
            store_passwords: StorePasswords {
                keystore: self.get("ssl.keystore.password").map(Secret::from),
                key: self.get("ssl.key.password").map(Secret::from),
                truststore: self.get("ssl.truststore.password").map(Secret::from),
            },
            ..LoginArgs::default()
        })
    }

    fn with_sasl(&self, login: LoginArgs) -> Result<LoginArgs> {
        let mechanism = self.get("sasl.mechanism").unwrap_or_default().to_ascii_uppercase();
        ensure!(
            ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].contains(&mechanism.as_str()),
            "set sasl.mechanism to PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512"
        );
        let jaas = self.get("sasl.jaas.config").map_or_else(read_client_section, |line| Ok(line.to_owned()))?;
        let option = |name| {
            client_option(&jaas, name).with_context(|| format!("SASL needs a {name}; add it to sasl.jaas.config"))
        };
        let user = Some(option("username")?);
        Ok(LoginArgs { user, password: Some(InlinePassword(option("password")?)), mechanism: Some(mechanism), ..login })
    }
}

/// Parses `KEY=VALUE`, and keeps the white space of the value: it may be a separator.
pub(super) fn parse_untrimmed(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
}

/// Returns the section `KafkaClient` of the JAAS file in `KAFKA_OPTS`; an empty text if there is none.
fn read_client_section() -> Result<String> {
    let options = variable("KAFKA_OPTS").unwrap_or_default();
    let path = options.split_whitespace().find_map(|word| word.strip_prefix("-Djava.security.auth.login.config="));
    let Some(path) = path else { return Ok(String::new()) };
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {path} (from KAFKA_OPTS)"))?;
    Ok(client_section(&text))
}

//! Translates Kafka's keystore, its truststore and `ssl.client.auth`. A setting that is not taken here is left for
//! `security.rs`, which stops the start.
//!
//! Kafka can have different stores for each listener, but a node has only one of each. We therefore accept the
//! `listener.name.NAME.` form of a key as long as all listeners that use the store agree on its value.

use std::path::Path;

use ouzel_security::server::listener::ClientAuth;
use ouzel_security::{Secret, SecurityError};

use super::given::{KafkaSetting, dotted};
use super::listeners::Protocol;
use super::remarks::Outcome;
use super::store_variables::{CLIENT_AUTH, KEYSTORE, SECRETS_DIR, is_from_bitnami_file};
use super::translation::Translation;
use crate::config::addresses;

const CERT_FILE: &str = "tls.cert.file";
const CA_FILE: &str = "tls.client.ca.file";
const STORE_TYPES: [&str; 3] = ["JKS", "PKCS12", "PEM"];
/// Bitnami's single password for both stores and the key.
const BITNAMI_PASSWORD: &str = "certificate.password";

const NOT_ASKED: &str = "clients are not asked for certificates";

/// The listeners that ask their clients for a certificate.
#[derive(Default)]
struct CertificateRequests<'a> {
    /// Those that Kafka's settings define.
    listeners: Vec<&'a Protocol>,
    /// The `ssl.client.auth` settings that make a listener ask.
    settings: Vec<KafkaSetting>,
}

impl Translation<'_> {
    /// Returns whether Kafka's settings name a keystore, for all listeners or for one.
    pub(super) fn has_keystore(&self) -> bool {
        self.given.keys().any(|key| key.ends_with(KEYSTORE))
    }

    /// Takes the settings of the stores. `clients` has ouzel's name and the protocol of each client listener.
    pub(super) fn stores(&mut self, protocols: &[Protocol], clients: &[(String, &Protocol)], is_token_generated: bool) {
        let with_tls: Vec<_> =
            clients.iter().map(|(_, protocol)| *protocol).filter(|one| one.name.ends_with("SSL")).collect();
        for protocol in protocols.iter().filter(|one| !is_among(one, &with_tls)) {
            let reason = "this listener does not serve clients over TLS, and nodes use the cluster token";
            // In a variable, the keys of the listener A_SSL look like `ssl.` keys of the listener A.
            let is_unused = |key: &str| {
                own_key(key, protocol).is_some_and(|key| key.starts_with("ssl."))
                    && with_tls.iter().all(|other| own_key(key, other).is_none())
            };
            self.dismiss(is_unused, reason);
        }

        let requests = self.client_auth(clients);
        if self.settings.value(CA_FILE).text == "none" && !requests.settings.is_empty() {
            self.ask_nowhere_else(clients, is_token_generated);
        }
        for protocol in with_tls.iter().filter(|one| !is_among(one, &requests.listeners)) {
            self.dismiss(|key| own_key(key, protocol).is_some_and(|key| key.starts_with("ssl.truststore.")), NOT_ASKED);
        }
        let is_needed = !requests.settings.is_empty() || self.settings.value(CA_FILE).text != "none";
        if !is_needed {
            self.dismiss(|key| key.starts_with("ssl.truststore."), NOT_ASKED);
        }

        let has_keystore = self.store_file("ssl.keystore.", CERT_FILE, &with_tls);
        let has_truststore = self.store_file("ssl.truststore.", CA_FILE, &requests.listeners);
        let mut fallback = None;
        if has_keystore || has_truststore {
            fallback = self.password(&[], BITNAMI_PASSWORD, "certificate.password.file", "");
        }
        if has_keystore {
            self.settings.store_passwords.keystore = self.store_password(&with_tls, "keystore").or(fallback.clone());
            self.settings.store_passwords.key = self.store_password(&with_tls, "key");
        }
        if has_truststore {
            self.settings.store_passwords.truststore =
                self.store_password(&requests.listeners, "truststore").or(fallback);
        } else {
            for given in &requests.settings {
                let reason = "client certificates cannot be checked without a truststore; set ssl.truststore.location";
                self.remarks.add(Outcome::Refused, given, reason);
            }
        }
    }

    /// Decides for each listener whether it asks for a certificate, and whether it insists on one.
    fn client_auth<'a>(&mut self, clients: &[(String, &'a Protocol)]) -> CertificateRequests<'a> {
        let general = self.take(CLIENT_AUTH);
        let mut requests = CertificateRequests::default();
        let bound = self.settings.value("kafka").text.clone();
        for name in addresses::named(&bound).map(|(name, _)| name.unwrap_or("kafka")) {
            let protocol = clients.iter().find(|(here, _)| here == name).map(|(_, protocol)| *protocol);
            let given = match protocol {
                None => general.clone(),
                Some(protocol) if protocol.name == "SSL" => self.take_for(protocol, CLIENT_AUTH, general.as_ref()),
                Some(protocol) => {
                    self.client_auth_with_sasl(protocol);
                    None
                }
            };
            let Some(given) = given else { continue };

            self.remarks.applied(&given);
            match client_auth_of(&given) {
                None => self.remarks.add(Outcome::Refused, &given, "the value must be required, requested or none"),
                Some(ClientAuth::None) => {}
                Some(mode) => {
                    self.ask_for_certificates(name, mode);
                    requests.listeners.extend(protocol);
                    requests.settings.push(given);
                }
            }
        }

        if let Some(general) = &general {
            let is_used = requests.settings.iter().any(|given| given.name == general.name);
            if is_used || client_auth_of(general) == Some(ClientAuth::None) {
                self.remarks.applied(general);
            } else {
                let reason =
                    "as in Kafka, this only applies to SSL listeners without a setting of their own, not to SASL_SSL";
                self.remarks.add(Outcome::NotApplied, general, reason);
            }
        }
        requests
    }

    fn ask_for_certificates(&mut self, listener: &str, mode: ClientAuth) {
        self.settings.client_auth.insert(listener.to_owned(), mode);
        if let Some(rules) = self.settings.concessions.listeners.get_mut(listener) {
            rules.is_anonymous_with_tls &= mode != ClientAuth::Required;
        }
    }

    /// Stops Kafka's truststore from admitting clients on listeners where Kafka would have asked for a password. That
    /// includes the native and HTTP listeners, unless the operator has supplied a token and so knows about them.
    fn ask_nowhere_else(&mut self, clients: &[(String, &Protocol)], is_token_generated: bool) {
        let native = self.settings.value("native").text.clone();
        let native = addresses::named(&native).map(|(name, _)| name.unwrap_or("native"));
        let own = native.chain(["http"]).filter(|_| is_token_generated);
        for name in clients.iter().map(|(name, _)| name.as_str()).chain(own) {
            self.settings.client_auth.entry(name.to_owned()).or_insert(ClientAuth::None);
        }
    }

    /// Takes the `ssl.client.auth` of a `SASL_SSL` listener. In Kafka, the certificate is then checked in addition to
    /// the password, whereas here it would replace the password.
    fn client_auth_with_sasl(&mut self, protocol: &Protocol) {
        let Some(given) = self.take_for(protocol, CLIENT_AUTH, None) else { return };
        if matches!(client_auth_of(&given), Some(ClientAuth::None | ClientAuth::Requested)) {
            return self.remarks.add(Outcome::NotNeeded, &given, "clients of this listener authenticate with SASL");
        }
        let reason =
            "ouzel cannot require both a certificate and SASL; remove this setting, or make it an SSL listener";
        self.remarks.add(Outcome::Refused, &given, reason);
    }

    /// Applies the location of a store to `setting`, unless that is already set. Returns whether there is a file.
    fn store_file(&mut self, prefix: &str, setting: &str, listeners: &[&Protocol]) -> bool {
        let current = self.settings.value(setting).clone();
        if current.text != "none" {
            // The passwords still apply, since the other file may be a store too.
            let is_replaced = |key: &str| {
                let key = listeners.iter().find_map(|protocol| own_key(key, protocol)).unwrap_or(key);
                (key.starts_with(prefix) && !key.ends_with(".password"))
                    || (setting == CERT_FILE && key == "ssl.key.credentials")
            };
            self.dismiss(is_replaced, &format!("overridden by {}", current.source));
            return true;
        }

        let Some(location) = self.take_shared(listeners, &format!("{prefix}location")) else { return false };
        self.offer(setting, location.text.clone(), &location);
        if let Some(kind) = self.take_shared(listeners, &format!("{prefix}type"))
            && !STORE_TYPES.iter().any(|known| kind.text.eq_ignore_ascii_case(known))
        {
            self.remarks.add(
                Outcome::Refused,
                &kind,
                "ouzel reads JKS, PKCS12 and PEM; convert the store to one of them",
            );
        }
        true
    }

    /// Takes `ssl.PART.password`, or the password file that the images of Apache and Confluent accept instead.
    fn store_password(&mut self, listeners: &[&Protocol], part: &str) -> Option<Secret> {
        self.password(listeners, &format!("ssl.{part}.password"), &format!("ssl.{part}.credentials"), SECRETS_DIR)
    }

    /// Takes the password in `key`, or else reads it from the file in `directory` that `file_key` names.
    fn password(&mut self, listeners: &[&Protocol], key: &str, file_key: &str, directory: &str) -> Option<Secret> {
        let file = self.take(file_key);
        if let Some(given) = self.take_shared(listeners, key) {
            file.iter().for_each(|file| self.remarks.overridden(file, &given.source));
            return Some(given.text.into());
        }

        let file = file?;
        // The error leaves out the path, because people put the password itself into these variables by mistake.
        let problem = match Secret::read(Path::new(&format!("{directory}{}", file.text))) {
            Ok(password) => {
                self.remarks.applied(&file);
                return Some(password);
            }
            Err(SecurityError::Read { source, .. }) => source.to_string(),
            Err(_) => "it is empty or is not a text file".to_owned(),
        };
        let place = if directory.is_empty() { String::new() } else { format!(" in {directory}") };
        let reason =
            format!("cannot read the password file{place}: {problem}; mount it and make it readable by the broker");
        self.remarks.add(Outcome::Refused, &file, reason);
        None
    }

    /// Takes a key in its general form and in that of each listener, and returns the value that they have in common.
    fn take_shared(&mut self, listeners: &[&Protocol], key: &str) -> Option<KafkaSetting> {
        let general = self.take(key);
        let in_force: Vec<_> = listeners.iter().filter_map(|one| self.take_for(one, key, general.as_ref())).collect();
        let first = in_force.first().or(general.as_ref())?.clone();
        self.remarks.applied(&first);

        for given in &in_force {
            if given.text == first.text {
                self.remarks.applied(given);
            } else {
                let reason = format!("all listeners share one keystore and one truststore, but {} differs", first.name);
                self.remarks.add(Outcome::Refused, given, reason);
            }
        }
        if let Some(general) = general
            && !in_force.is_empty()
            && in_force.iter().all(|given| given.name != general.name)
        {
            self.remarks.overridden(&general, &first.source);
        }
        Some(first)
    }

    /// Takes a listener's own form of a key, and returns the setting that is in force on that listener.
    fn take_for(&mut self, protocol: &Protocol, key: &str, general: Option<&KafkaSetting>) -> Option<KafkaSetting> {
        let found = self.given.keys().find(|full| own_key(full, protocol) == Some(key)).cloned();
        let Some(own) = found.and_then(|full| self.take(&full)) else { return general.cloned() };
        match general {
            Some(general) if own.is_variable && is_from_bitnami_file(general) => {
                self.remarks.overridden(&own, &general.source);
                Some(general.clone())
            }
            _ => Some(own),
        }
    }

    /// Takes the settings that have no effect.
    fn dismiss(&mut self, is_unused: impl Fn(&str) -> bool, reason: &str) {
        for (_, given) in self.given.extract_if(.., |key, _| is_unused(key)) {
            self.remarks.add(Outcome::NotNeeded, &given, reason);
        }
    }
}

/// Returns what follows `listener.name.NAME.` in a key, if `NAME` is this listener.
fn own_key<'a>(key: &'a str, protocol: &Protocol) -> Option<&'a str> {
    let (name, rest) = key.strip_prefix("listener.name.")?.split_at_checked(protocol.listener.len())?;
    if dotted(name) == dotted(&protocol.listener) { rest.strip_prefix('.') } else { None }
}

fn is_among(protocol: &Protocol, others: &[&Protocol]) -> bool {
    others.iter().any(|other| other.listener == protocol.listener)
}

/// Parses `ssl.client.auth`. Returns `None` if it is invalid.
fn client_auth_of(given: &KafkaSetting) -> Option<ClientAuth> {
    match &*given.text.to_ascii_lowercase() {
        "none" => Some(ClientAuth::None),
        "requested" => Some(ClientAuth::Requested),
        "required" => Some(ClientAuth::Required),
        _ => None,
    }
}

//! Finds out whether one of Kafka's settings asks for security, and which part of Kafka it protects. Pure.
//!
//! The table of Kafka's keys decides for every key that Kafka defines. Vendors and images add keys of their own, which
//! we cannot list, so for those we look for telltale words: a false alarm is better than a node that is silently open.

use ouzel_broker_core::{KafkaKey, Protects};

pub(super) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
pub(super) const ALLOW_PLAINTEXT: &str = "allow.plaintext.listener";
pub(super) const AUTHORIZER: &str = "authorizer.class.name";

/// The words that make us treat an unknown key as a security setting.
const WORDS: &str = "acl acls auth authentication authorization authorizer certificate credentials delegation \
                     encryption jaas kerberos keystore oauth oauthbearer password passwords principal reauth sasl \
                     secret security ssl tls truststore user username users";
/// Beginnings of the keys for the JVM and for ZooKeeper. ouzel has neither, so there is nothing to protect.
const OF_ABSENT_PARTS: [&str; 4] = ["zookeeper.", "jmx.", "log4j", "daemon."];
/// Ends of the keys whose values become a part of Kafka's command line.
const COMMAND_LINES: [&str; 3] = ["opts", "extra.args", "extra.flags"];
/// Options of the JVM that configure logins or TLS.
const JVM_OPTIONS: [&str; 3] = ["java.security.auth.login.config", "java.security.krb5", "javax.net.ssl"];
/// Beginnings of the keys with which Kafka logs in to other services. ouzel connects to none of these.
const OF_OUTGOING: [&str; 11] = [
    "confluent.telemetry.",
    "confluent.metrics.",
    "confluent.monitoring.",
    "confluent.license.",
    "confluent.support.",
    "confluent.basic.auth.",
    "confluent.schema.registry.",
    "schema.registry.",
    "cruise.control.",
    "producer.",
    "consumer.",
];

/// A part of Kafka's security. Its settings have no effect until a listener or an authorizer turns it on.
#[derive(Clone, Copy)]
pub(super) enum Protection {
    Tls,
    Sasl,
    Acls,
}

impl Protection {
    /// Returns the part that a setting of security configures; `None` if the setting may turn something on itself.
    pub(super) fn of(key: &str, text: &str) -> Option<Self> {
        if let Some(known) = KafkaKey::broker(key) {
            return match known.protects? {
                Protects::Tls => Some(Self::Tls),
                Protects::Sasl => Some(Self::Sasl),
                Protects::Acls => Some(Self::Acls),
                Protects::Node => None,
            };
        }
        let has = |words: &[&str]| key.split('.').any(|part| words.contains(&part));
        if is_command_line(key) {
            let part = if text.contains("java.security.") { Self::Sasl } else { Self::Tls };
            return (!text.contains("--override")).then_some(part);
        }
        match key {
            _ if key.starts_with("confluent.") => None,
            _ if has(&["jaas"]) => Some(Self::Sasl),
            _ if key.starts_with("listener.name.") => Self::of(key.splitn(4, '.').nth(3)?, text),
            _ if has(&["sasl"]) => Some(Self::Sasl),
            _ if has(&["ssl", "tls", "certificate"]) => Some(Self::Tls),
            _ if has(&["user", "users", "password", "passwords"]) => Some(Self::Sasl),
            _ => None,
        }
    }
}

pub(super) fn is_command_line(key: &str) -> bool {
    COMMAND_LINES.iter().any(|end| key.ends_with(end))
}

/// Returns whether Kafka uses a setting to log in to another service.
pub(super) fn is_outgoing(key: &str) -> bool {
    OF_OUTGOING.iter().any(|start| key.starts_with(start))
}

pub(super) fn asks_for_security(key: &str, text: &str) -> bool {
    let is_harmless = KafkaKey::broker(key).is_some_and(|known| known.protects.is_none() || known.is_built_in(text));
    if is_harmless || OF_ABSENT_PARTS.iter().any(|part| key.starts_with(part)) {
        return false;
    }
    if is_command_line(key) {
        let mut overrides = text.split("--override").skip(1).filter_map(|rest| {
            rest.trim_start_matches([' ', '=', '"', '\'']).split_whitespace().next()?.split_once('=')
        });
        return JVM_OPTIONS.iter().any(|option| text.contains(option))
            || overrides.any(|(key, text)| asks_for_security(key, text));
    }
    if key.ends_with("listeners") {
        return ["SSL", "SASL"].iter().any(|protocol| text.to_ascii_uppercase().contains(protocol));
    }
    if key == ALLOW_PLAINTEXT {
        return ["no", "false", "0"].contains(&&*text.to_ascii_lowercase());
    }
    // Confluent has internal topics with words of security in their names.
    if key.ends_with(".replicas") || key.ends_with(".replication.factor") {
        return false;
    }
    let key = key.to_ascii_lowercase();
    let asks_nothing = match &*text.to_ascii_lowercase() {
        "plaintext" => key.ends_with("protocol"),
        "none" => key.ends_with("client.auth"),
        "true" => key == ALLOW_EVERYONE,
        "0" => key.ends_with("reauth.ms"),
        "default" => key.ends_with("mapping.rules"),
        _ => false,
    };
    !asks_nothing && is_about_security(&key)
}

/// Returns whether a key configures security, whatever its value is.
pub(super) fn is_about_security(key: &str) -> bool {
    match KafkaKey::broker(key) {
        Some(known) => known.protects.is_some(),
        None => {
            key == ALLOW_PLAINTEXT || key.split(['.', '_', '-']).any(|part| WORDS.split(' ').any(|word| word == part))
        }
    }
}

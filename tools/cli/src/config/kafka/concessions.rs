//! Translates the settings by which Kafka has less security than a token gives: listeners without TLS or without
//! authentication, users in the settings, and `allow.everyone.if.no.acl.found` (`docs/design/kafka-compatibility.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ouzel_broker::{ListenerRules, WithoutTls};
use ouzel_protocol::access::{ANONYMOUS_USER, TOKEN_USER, WILDCARD};
use ouzel_security::Secret;
use ouzel_security::sasl::Mechanism;

use super::given::{KafkaSetting, dotted, items};
use super::jaas::{self, Users};
use super::listeners::{PLAINTEXT, Protocol, SASL_PLAINTEXT, SSL};
use super::protection::{ALLOW_EVERYONE, ALLOW_PLAINTEXT, AUTHORIZER, asks_for_security, is_command_line};
use super::remarks::Outcome;
use super::translation::Translation;
use crate::config::effective::Layer;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS_LINE: &str = "sasl.jaas.config";
const JAAS_OPTION: &str = "-Djava.security.auth.login.config=";
/// The JAAS files that Bitnami's image reads without an option.
const JAAS_FILES: [&str; 2] = ["/bitnami/kafka/config/kafka_jaas.conf", "/opt/bitnami/kafka/config/kafka_jaas.conf"];

/// The users of one setting.
struct Declaration {
    /// The name of the listener as [`dotted`] spells it; empty for all listeners.
    listener: String,
    users: Users,
    given: KafkaSetting,
}

impl Translation<'_> {
    /// Gives a single node a token of its own if Kafka's settings secure a listener, so that the native and admin ports
    /// are closed too. Returns whether it has done so.
    pub(super) fn generate_token(&mut self, clients: &[(String, &Protocol)]) -> bool {
        let has_keystore = self.has_keystore();
        let asking = clients
            .iter()
            .map(|(_, protocol)| protocol)
            .find(|protocol| protocol.name == SASL_PLAINTEXT || (protocol.name.ends_with(SSL) && has_keystore));
        let Some(asking) = asking else { return false };
        let is_permissive = self.settings.value("security.mode").text == "permissive";
        if self.settings.value("token.file").text != "none" || !self.is_alone() || is_permissive {
            return false;
        }

        for (key, text) in [("token.file", "generated"), ("security.mode", "auto")] {
            let source = asking.given.source.clone();
            self.settings.try_set(key, text.to_owned(), Layer::Kafka, source).expect("a legal value");
        }
        true
    }

    /// Applies the concessions to a node that enforces security, and returns Kafka's names of the listeners that have
    /// one. An operator who has supplied a token has asked for ouzel's stricter rules, unless a `SASL_PLAINTEXT`
    /// listener contradicts that. Otherwise each listener admits the same clients as in Kafka.
    pub(super) fn concessions(&mut self, clients: &[(String, &Protocol)], is_token_generated: bool) -> Vec<String> {
        let has_plain_sasl = clients.iter().any(|(_, protocol)| protocol.name == SASL_PLAINTEXT);
        let has_sasl = clients.iter().any(|(_, protocol)| protocol.has_sasl());
        let follows_kafka = has_plain_sasl || is_token_generated;
        self.default_permission(follows_kafka);
        // A flag may bind a listener more widely than Kafka's settings do.
        let admits_anonymous = follows_kafka && !self.is_overridden("kafka");
        let admits_plaintext = admits_anonymous
            && !self.given.get(ALLOW_PLAINTEXT).is_some_and(|given| asks_for_security(ALLOW_PLAINTEXT, &given.text));
        let admits_anonymous_tls = admits_anonymous && is_token_generated && self.has_keystore();
        let mechanisms = if follows_kafka && has_sasl { self.mechanisms() } else { BTreeMap::new() };
        let declarations = self.declarations();
        let in_force: Vec<_> = clients.iter().map(|(_, protocol)| declaration_of(&declarations, protocol)).collect();
        let users = self.declare_users(&declarations, &in_force);

        // The native and admin ports must not expose a user that Kafka admits only on loopback.
        let is_hidden = clients.iter().all(|(_, protocol)| protocol.is_on_loopback);
        let mut local_users: BTreeSet<_> = users.iter().cloned().collect();

        let mut conceded = Vec::new();
        for ((name, protocol), declaration) in clients.iter().zip(in_force) {
            let enabled = mechanisms.get(&dotted(&protocol.listener)).or(mechanisms.get(""));
            let without_tls = match &*protocol.name {
                SASL_PLAINTEXT => WithoutTls::Sasl,
                PLAINTEXT if admits_plaintext => WithoutTls::Anonymous,
                _ => WithoutTls::Refused,
            };
            let is_anonymous_with_tls = protocol.name == SSL && admits_anonymous_tls;
            if without_tls != WithoutTls::Refused || is_anonymous_with_tls {
                conceded.push(protocol.listener.clone());
            }

            let is_own = |user: &String| declaration.is_some_and(|own| own.users.iter().any(|(name, _)| name == user));
            let barred_users = users.iter().filter(|user| !is_own(user)).cloned().collect();
            let mechanisms = enabled.filter(|_| protocol.has_sasl()).cloned();
            let rules = ListenerRules { without_tls, is_anonymous_with_tls, mechanisms, barred_users };
            self.settings.concessions.listeners.insert(name.clone(), rules);
            if is_hidden || !protocol.is_on_loopback {
                local_users.retain(|user| !is_own(user));
            }
        }
        self.settings.concessions.other_listeners.barred_users = local_users;
        conceded
    }

    /// Decides about resources without ACLs. Without an authorizer, Kafka denies nothing to a client that it admits.
    fn default_permission(&mut self, follows_kafka: bool) {
        self.settings.concessions.allows_without_acl = match self.given.get(ALLOW_EVERYONE) {
            Some(given) => given.text.eq_ignore_ascii_case("true"),
            None => follows_kafka && !self.given.contains_key(AUTHORIZER),
        };
        if self.settings.concessions.allows_without_acl
            && let Some(given) = self.take(ALLOW_EVERYONE)
        {
            self.remarks.applied(&given);
        }
    }

    /// Takes the valid lists of mechanisms. Returns them by listener.
    fn mechanisms(&mut self) -> BTreeMap<String, Vec<Mechanism>> {
        let mut by_listener = BTreeMap::new();
        self.given.retain(|key, given| {
            let enabled = items(&given.text).map(|name| name.parse().ok()).collect::<Option<Vec<_>>>();
            let Some((listener, enabled)) = listener_of(key, MECHANISMS).zip(enabled) else { return true };
            by_listener.insert(listener, enabled);
            self.remarks.applied(given);
            false
        });
        by_listener
    }

    /// Takes the settings with users, the strongest first.
    fn declarations(&mut self) -> Vec<Declaration> {
        let mut found = Vec::new();
        for (key, given) in self.given.extract_if(.., |key, _| listener_of(key, JAAS_LINE).is_some()) {
            let scope = listener_of(&key, JAAS_LINE).unwrap_or_default();
            let listener = scope.strip_suffix(".plain").unwrap_or(&scope).to_owned();
            let users = jaas::of_line(&given.text).map_err(|error| error.to_string());
            found.push((given, users.map(|users| vec![(listener, users)])));
        }
        for (path, given) in self.jaas_files() {
            let text = std::fs::read_to_string(path).map_err(|error| {
                format!("cannot read the JAAS file: {error}; mount it and make it readable by the broker")
            });
            found.push((given, text.and_then(|text| jaas::of_file(&text).map_err(|error| error.to_string()))));
        }
        for keys in [["client.users", "client.passwords"], ["client.user", "client.password"]] {
            if keys.iter().all(|key| self.given.contains_key(*key))
                && let [Some(names), Some(passwords)] = keys.map(|key| self.take(key))
            {
                self.remarks.applied(&names);
                let users = paired(&names.text, &passwords.text);
                found.push((passwords, users.map(|users| vec![(String::new(), users)])));
            }
        }

        let mut declarations = Vec::new();
        for (given, sections) in found {
            match sections {
                Ok(all) => declarations.extend(all.into_iter().map(|(listener, users)| Declaration {
                    listener: dotted(&listener),
                    users,
                    given: given.clone(),
                })),
                Err(reason) => self.remarks.add(Outcome::Refused, &given, reason),
            }
            self.remarks.applied(&given);
        }
        declarations
    }

    /// Takes the command lines whose only request for security is a JAAS file. Returns the paths with their sources.
    fn jaas_files(&mut self) -> Vec<(String, KafkaSetting)> {
        let lines = self.given.extract_if(.., |key, given| {
            is_command_line(key)
                && given.text.contains(JAAS_OPTION)
                && !asks_for_security(key, &given.text.replace(JAAS_OPTION, ""))
        });
        let named = lines.map(|(_, given)| {
            let path = given.text.rsplit(JAAS_OPTION).next().and_then(|rest| rest.split_whitespace().next());
            (path.unwrap_or_default().trim_matches(['"', '\'', '=']).to_owned(), given)
        });
        let mut files: Vec<_> = named.collect();
        let is_generated = |path: &str| JAAS_FILES.contains(&path) && matches!(Path::new(path).try_exists(), Ok(false));
        for (_, given) in files.extract_if(.., |(path, _)| is_generated(path)) {
            let reason = "its JAAS file is not mounted; Bitnami's image writes that file from KAFKA_CLIENT_USERS";
            self.remarks.add(Outcome::NotApplied, &given, reason);
        }

        if files.is_empty()
            && let Some(path) = JAAS_FILES.into_iter().find(|path| Path::new(path).exists())
        {
            let given = KafkaSetting {
                name: path.to_owned(),
                source: format!("file {path}"),
                text: String::new(),
                is_variable: false,
            };
            files.push((path.to_owned(), given));
        }
        files
    }

    /// Declares the users of the declarations that are `in_force` on a listener. Returns their names.
    fn declare_users(&mut self, all: &[Declaration], in_force: &[Option<&Declaration>]) -> Vec<String> {
        let used: Vec<_> = in_force.iter().flatten().collect();
        for Declaration { given, .. } in all {
            if !used.iter().any(|one| one.given.name == given.name && !one.users.is_empty()) {
                let reason = "this does not define a user for any client listener; see `ouzel user create --help`";
                self.remarks.add(Outcome::NotApplied, given, reason);
            }
        }

        let mut passwords: BTreeMap<&String, &Secret> = BTreeMap::new();
        for Declaration { users, given, .. } in used {
            for (user, password) in users {
                if [TOKEN_USER, ANONYMOUS_USER, WILDCARD, ""].contains(&&**user) || password.expose().is_empty() {
                    self.remarks.add(Outcome::Refused, given, "a user has a reserved name or no password; change it");
                } else if passwords.insert(user, password).is_some_and(|other| other != password) {
                    self.remarks.add(
                        Outcome::Refused,
                        given,
                        "a user has two passwords; create a separate user for each",
                    );
                }
            }
        }
        for (user, password) in &passwords {
            self.settings.concessions.declare_user((*user).clone(), password);
        }
        passwords.into_keys().cloned().collect()
    }
}

/// Returns the declaration for a listener with SASL. As in Kafka, its own one replaces the common one.
fn declaration_of<'a>(all: &'a [Declaration], protocol: &Protocol) -> Option<&'a Declaration> {
    let own = all.iter().find(|one| one.listener == dotted(&protocol.listener));
    let common = all.iter().find(|one| one.listener.is_empty() && !one.users.is_empty());
    own.or(common).filter(|_| protocol.has_sasl())
}

/// Returns the part of a key between `listener.name.` and `end`; an empty text if the key is `end` itself.
fn listener_of(key: &str, end: &str) -> Option<String> {
    match key.strip_suffix(end)? {
        "" => Some(String::new()),
        start => Some(dotted(start.strip_prefix("listener.name.")?.strip_suffix('.')?)),
    }
}

/// Pairs Bitnami's lists of users and passwords.
fn paired(names: &str, passwords: &str) -> Result<Users, String> {
    let [names, passwords] =
        [names, passwords].map(|list| list.split([',', ';', ' ']).filter(|item| !item.is_empty()).collect::<Vec<_>>());
    if names.len() != passwords.len() {
        return Err("the lists of users and passwords differ in length; give each user one password".to_owned());
    }
    Ok(names.into_iter().zip(passwords).map(|(name, password)| (name.to_owned(), password.into())).collect())
}

//! Judges Kafka's settings that ask for security. Each one that protects something is applied or stops the start, so
//! that a node is never more open than its operator believes.

use ouzel_broker_core::KafkaKey;

use super::given::{KafkaSetting, items};
use super::listeners::{Listeners, PLAINTEXT, Protocol, SASL_PLAINTEXT};
use super::protection::{ALLOW_EVERYONE, ALLOW_PLAINTEXT, AUTHORIZER, Protection, asks_for_security, is_outgoing};
use super::remarks::Outcome;
use super::translation::Translation;

/// The settings of security that have the same key and meaning here.
pub(super) const SAME_KEYS: [&str; 6] = [
    "connections.max.reauth.ms",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.jwks.endpoint.url",
    "ssl.principal.mapping.rules",
    "super.users",
];

const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];
const MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];

const NO_TOKEN: &str = "this asks for security, but the node would let anyone in; turn on TLS, authentication and ACLs \
                        with OUZEL_TOKEN_FILE (or --secure on a single node), or remove the setting";
const NO_SHARED_TOKEN: &str = "this asks for security, which needs a token that all nodes share; create one with \
                               `ouzel token create`, and point OUZEL_TOKEN_FILE at it on every node";
const NODES_USE_TOKEN: &str = "nodes authenticate to each other with the cluster token, over TLS";
const PERMISSIVE: &str = "this asks for security, but security.mode=permissive lets anyone in; remove one of the two";

impl Translation<'_> {
    /// Takes all settings that ask for security. Call it after all other sources of the token and the mode.
    pub(super) fn security(&mut self, listeners: &Listeners) {
        let clients = listeners.of_clients(self);
        self.store_variables(&listeners.protocols);
        let is_token_generated = self.generate_token(&clients);
        let lack = match (&*self.settings.value("token.file").text, &*self.settings.value("security.mode").text) {
            ("none", _) if !self.is_alone() => Some(NO_SHARED_TOKEN),
            ("none", _) => Some(NO_TOKEN),
            (_, "permissive") => Some(PERMISSIVE),
            _ => None,
        };
        let conceded = if lack.is_none() { self.concessions(&clients, is_token_generated) } else { Vec::new() };
        for protocol in listeners.protocols.iter().filter(|protocol| !conceded.contains(&protocol.listener)) {
            self.protocol(protocol, lack);
        }
        let has_open_acls = lack.is_some() && self.open_authorizer();
        // With a token and no concession, all listeners have TLS and SASL.
        let follows_listeners = !clients.is_empty() && (lack.is_some() || conceded.len() == clients.len());
        let is_off =
            |word: &str| follows_listeners && !clients.iter().any(|(_, protocol)| protocol.name.contains(word));
        if lack.is_none() && !is_off("SSL") {
            self.stores(&listeners.protocols, &clients, is_token_generated);
        }
        let is_idle = |key: &str, text: &str| match Protection::of(key, text) {
            Some(Protection::Tls) => is_off("SSL"),
            Some(Protection::Sasl) => is_off("SASL"),
            Some(Protection::Acls) => has_open_acls,
            None => false,
        };

        let is_asking = |key: &String, given: &mut KafkaSetting| {
            asks_for_security(key, &given.text) || (key == ALLOW_EVERYONE && lack.is_none())
        };
        let asking: Vec<_> = self.given.extract_if(.., is_asking).collect();
        for (key, given) in asking {
            match lack {
                _ if is_outgoing(&key) => {
                    self.remarks.add(
                        Outcome::NotApplied,
                        &given,
                        "this applies to outgoing connections that ouzel does not make",
                    );
                }
                _ if is_idle(&key, &given.text) => {
                    self.remarks.add(
                        Outcome::NotApplied,
                        &given,
                        "no listener or ACL uses this, so it protects nothing",
                    );
                }
                Some(lack) => self.remarks.add(Outcome::Refused, &given, lack),
                None if SAME_KEYS.contains(&&*key) => self.offer(&key, given.text.clone(), &given),
                None => {
                    let (outcome, reason) = with_token(&key, &given.text);
                    self.remarks.add(outcome, &given, reason);
                }
            }
        }
    }

    /// Takes an authorizer that denies nothing while there are no ACLs. Returns whether no authorizer is left.
    fn open_authorizer(&mut self) -> bool {
        let text = |key: &str| self.given.get(key).map_or("", |given| &given.text);
        let is_open = text(ALLOW_EVERYONE).eq_ignore_ascii_case("true")
            || text("super.users").split(';').any(|principal| principal.trim() == "User:ANONYMOUS");
        if is_open && AUTHORIZERS.contains(&text(AUTHORIZER)) {
            let reason = "everyone has full access, because ACLs need a token or a SASL_PLAINTEXT listener";
            for given in [self.take(AUTHORIZER), self.take(ALLOW_EVERYONE)].into_iter().flatten() {
                self.remarks.add(Outcome::NotApplied, &given, reason);
            }
        }
        !self.given.contains_key(AUTHORIZER)
    }

    fn protocol(&mut self, Protocol { name, is_of_controller, given, .. }: &Protocol, lack: Option<&str>) {
        let (outcome, reason) = match (&**name, lack) {
            (PLAINTEXT, Some(_)) => return,
            (_, Some(_)) if *is_of_controller && self.is_alone() => {
                (Outcome::NotApplied, "a single node has no controller port to protect")
            }
            (_, Some(lack)) => (Outcome::Refused, lack),
            // The token protects the links between nodes.
            _ if *is_of_controller => return,
            (PLAINTEXT, None) => (Outcome::NotApplied, "with a token, every listener needs TLS and authentication"),
            ("SSL", None) => (Outcome::NotApplied, "every client must authenticate, with a certificate or with SASL"),
            (SASL_PLAINTEXT, None) => {
                (Outcome::Refused, "the SASL_PLAINTEXT listener is not defined; add it to `listeners`")
            }
            _ => return,
        };
        self.remarks.add(outcome, given, reason);
    }
}

/// Returns the outcome for a setting that asks a node with a token for security.
fn with_token(key: &str, text: &str) -> (Outcome, &'static str) {
    let has = |parts: &[&str]| parts.iter().any(|part| key.contains(part));
    let refused = |reason| (Outcome::Refused, reason);
    let known = KafkaKey::broker(key);
    match known.map_or(key, |known| known.name) {
        AUTHORIZER if AUTHORIZERS.contains(&text) => (Outcome::Applied, ""),
        "sasl.mechanism" | "security.protocol" | "client.sasl.mechanism" | "client.sasl.mechanisms" => {
            (Outcome::NotNeeded, "this is a client setting")
        }
        // Offering TLS 1.3 as well is no weaker, but offering 1.2 would be if the list left it out.
        "ssl.enabled.protocols" if items(text).any(|version| version == "TLSv1.2") => {
            (Outcome::NotApplied, "ouzel offers TLS 1.2 and 1.3")
        }
        ALLOW_PLAINTEXT => (Outcome::Applied, ""),
        ALLOW_EVERYONE if text.eq_ignore_ascii_case("false") => (Outcome::Applied, ""),
        ALLOW_EVERYONE => refused("the value must be true or false"),
        "sasl.enabled.mechanisms" if items(text).all(|name| MECHANISMS.contains(&name)) => {
            (Outcome::NotApplied, "clients can use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512, always over TLS")
        }
        "sasl.enabled.mechanisms" => {
            refused("the supported mechanisms are PLAIN, SCRAM and OAUTHBEARER; remove the others")
        }
        "security.inter.broker.protocol"
        | "sasl.mechanism.inter.broker.protocol"
        | "sasl.mechanism.controller.protocol" => (Outcome::NotNeeded, NODES_USE_TOKEN),
        // The images have variables of their own for this.
        _ if known.is_none()
            && has(&["inter.broker.", "controller.protocol", "controller.user", "controller.password"]) =>
        {
            (Outcome::NotNeeded, NODES_USE_TOKEN)
        }
        // Everything else is rejected, and the words in the key only choose the advice.
        _ if has(&["client.auth"]) => {
            refused("the node has no such listener; add it to `listeners`, or remove the setting")
        }
        _ if has(&["keystore", "truststore", "ssl.key.", "certificate.", "tls.type"]) => refused(
            "ouzel reads certificates and keys from the files in ssl.keystore.location and ssl.truststore.location; \
             set those, or remove the setting and let the node issue its own certificate",
        ),
        _ if has(&["jaas", "opts", "user", "password"]) => {
            refused("ouzel cannot import users from this setting; remove it, and see `ouzel user create --help`")
        }
        _ => refused(
            "ouzel does not support this security setting; remove it if docs/guides/security.md meets your needs",
        ),
    }
}

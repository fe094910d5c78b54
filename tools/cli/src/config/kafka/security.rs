//! Judges Kafka's settings that ask for security. Each is obeyed or stops the start, so that a node is never more open
//! than its operator believes.

use super::given::{KafkaSetting, items};
use super::listeners::{Listeners, PLAINTEXT, Protocol};
use super::remarks::Verdict;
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

/// Parts of a key that make it one of security.
const WORDS: &str = "acl acls auth authentication authorization authorizer certificate credentials delegation \
                     encryption jaas kerberos keystore oauth oauthbearer password passwords principal reauth sasl \
                     secret security ssl tls truststore user username users";
/// Beginnings of the keys for the JVM and for ZooKeeper. ouzel has neither, so there is nothing to protect.
const OF_ABSENT_PARTS: [&str; 4] = ["zookeeper.", "jmx.", "log4j", "daemon."];
/// Ends of the keys whose values become a part of Kafka's command line.
const COMMAND_LINES: [&str; 3] = ["opts", "extra.args", "extra.flags"];
/// Options of the JVM that configure logins or TLS.
const JVM_OPTIONS: [&str; 3] = ["java.security.auth.login.config", "java.security.krb5", "javax.net.ssl"];
const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];
const MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
const ALLOW_PLAINTEXT: &str = "allow.plaintext.listener";
const CLIENT_AUTH: &str = "ssl.client.auth";

const NO_TOKEN: &str = "security is asked for, but this node would let everybody in; turn on TLS, authentication and \
                        ACLs with OUZEL_TOKEN_FILE (or --secure on a single node), or remove the request";
const PERMISSIVE: &str = "security is asked for, but security.mode=permissive lets everybody in; remove one of the two";

impl Translation<'_> {
    /// Takes all settings that ask for security. Call it when the token and the mode are final.
    pub(super) fn security(&mut self, listeners: &Listeners) {
        let lack = match (&*self.settings.value("token.file").text, &*self.settings.value("security.mode").text) {
            ("none", _) => Some(NO_TOKEN),
            (_, "permissive") => Some(PERMISSIVE),
            _ => None,
        };
        listeners.protocols.iter().for_each(|protocol| self.protocol(protocol, lack));
        if lack.is_none() {
            self.certificates();
        }
        let is_asking = |key: &String, given: &mut KafkaSetting| {
            asks_for_security(key, &given.text) || (key == ALLOW_EVERYONE && lack.is_none())
        };
        let asking: Vec<_> = self.given.extract_if(.., is_asking).collect();
        for (key, given) in asking {
            match lack {
                Some(lack) => self.remarks.add(Verdict::Refused, &given, lack),
                None if SAME_KEYS.contains(&&*key) => self.offer(&key, given.text.clone(), &given),
                None => {
                    let (verdict, reason) = with_token(&key, &given.text);
                    self.remarks.add(verdict, &given, reason);
                }
            }
        }
    }

    fn protocol(&mut self, Protocol { name, is_of_controller, given }: &Protocol, lack: Option<&str>) {
        let (verdict, reason) = match (&**name, lack) {
            (PLAINTEXT, Some(_)) => return,
            (_, Some(lack)) => (Verdict::Refused, lack),
            // The token protects the links between nodes.
            _ if *is_of_controller => return,
            (PLAINTEXT, None) => (Verdict::NotObeyed, "with a token, every listener needs TLS and authentication"),
            ("SSL", None) => (Verdict::NotObeyed, "every client must authenticate, with a certificate or with SASL"),
            ("SASL_PLAINTEXT", None) => {
                (Verdict::Refused, "authentication needs TLS; use SASL_SSL here and in the clients")
            }
            _ => return,
        };
        self.remarks.add(verdict, given, reason);
    }

    /// Takes the stores that are files in PEM, and those that are not in use.
    fn certificates(&mut self) {
        let asks_clients = self.given.get(CLIENT_AUTH).is_some_and(|given| asks_for_security(CLIENT_AUTH, &given.text));
        for (store, key) in [("ssl.keystore.", "tls.cert.file"), ("ssl.truststore.", "tls.client.ca.file")] {
            let is_of_clients = key == "tls.client.ca.file";
            let is_replaced = self.settings.value(key).text != "none";
            if is_replaced || (is_of_clients && !asks_clients) {
                let is_part = |at: &String| at.starts_with(store) || (!is_of_clients && at.starts_with("ssl.key."));
                for (_, given) in self.given.extract_if(.., |at, _| is_part(at)) {
                    if is_replaced {
                        self.remarks.overridden(&given, &self.settings.value(key).source);
                    } else {
                        self.remarks.add(Verdict::NotNeeded, &given, "no client is asked for a certificate");
                    }
                }
            } else if self.given.get(&format!("{store}type")).is_some_and(|kind| kind.text.eq_ignore_ascii_case("PEM"))
                && let Some(location) = self.take(&format!("{store}location"))
                && let Some(kind) = self.take(&format!("{store}type"))
            {
                self.offer(key, location.text.clone(), &location);
                self.remarks.obeyed(&kind);
            }
        }
        let has_ca_certificates = self.settings.value("tls.client.ca.file").text != "none";
        if has_ca_certificates
            && self.given.get(CLIENT_AUTH).is_some_and(|given| given.text.eq_ignore_ascii_case("requested"))
            && let Some(given) = self.take(CLIENT_AUTH)
        {
            self.remarks.obeyed(&given);
        }
    }
}

fn asks_for_security(key: &str, text: &str) -> bool {
    if OF_ABSENT_PARTS.iter().any(|part| key.starts_with(part)) {
        return false;
    }
    if COMMAND_LINES.iter().any(|end| key.ends_with(end)) {
        let mut overrides = text.split("--override").skip(1).filter_map(|rest| {
            rest.trim_start_matches([' ', '=', '"', '\'']).split_whitespace().next()?.split_once('=')
        });
        return JVM_OPTIONS.iter().any(|option| text.contains(option))
            || overrides.any(|(key, text)| asks_for_security(key, text));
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
    !asks_nothing && key.split(['.', '_', '-']).any(|part| WORDS.split(' ').any(|word| word == part))
}

/// Returns the verdict on a setting that asks a node with a token for security.
fn with_token(key: &str, text: &str) -> (Verdict, &'static str) {
    let has = |parts: &[&str]| parts.iter().any(|part| key.contains(part));
    let refused = |reason| (Verdict::Refused, reason);
    match key {
        "authorizer.class.name" if AUTHORIZERS.contains(&text) => (Verdict::Obeyed, ""),
        ALLOW_PLAINTEXT => (Verdict::Obeyed, ""),
        ALLOW_EVERYONE if text.eq_ignore_ascii_case("false") => (Verdict::Obeyed, ""),
        ALLOW_EVERYONE => refused("a request without an ACL is denied; remove the setting, and add ACLs"),
        "sasl.enabled.mechanisms" if items(text).all(|name| MECHANISMS.contains(&name)) => {
            (Verdict::NotObeyed, "clients may use PLAIN and both kinds of SCRAM, always inside TLS")
        }
        "sasl.enabled.mechanisms" => refused("the mechanisms are PLAIN, SCRAM and OAUTHBEARER; remove the others"),
        _ if has(&["inter.broker.", "controller.protocol", "controller.user", "controller.password"]) => {
            (Verdict::NotNeeded, "nodes prove the token to each other, inside TLS")
        }
        _ if has(&["client.auth"]) => refused(
            "every client must authenticate, but a password serves as well as a certificate; set \
             ssl.client.auth=requested, with a truststore in PEM",
        ),
        _ if has(&["keystore", "truststore", "ssl.key.", "certificate.", "tls.type"]) => refused(
            "ouzel reads only files in PEM without a password; name them in OUZEL_TLS_CERT_FILE and \
             OUZEL_TLS_CLIENT_CA_FILE, or remove the setting and let the node issue its certificate",
        ),
        _ if has(&["jaas", "opts", "user", "password"]) => refused(
            "ouzel takes no users from its configuration; remove the setting, and see `ouzel user create --help`",
        ),
        _ => {
            refused("ouzel cannot obey this setting of security; remove it if docs/guides/security.md meets your needs")
        }
    }
}

//! The ways in which Kafka-style settings can relax security on a node with a token, such as listeners without TLS or
//! passwords in the configuration (`docs/design/kafka-compatibility.md`).

use std::collections::{BTreeMap, BTreeSet};

use ouzel_protocol::access::{ScramCredential, ScramMechanism};
use ouzel_security::Secret;
use ouzel_security::sasl::Mechanism;
use ouzel_security::scram::SaltedPassword;

/// The exceptions from TLS, stored passwords and denial by default. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Concessions {
    /// The rules of Kafka listeners, by their names.
    pub listeners: BTreeMap<String, ListenerRules>,
    /// The rules of all other listeners, and of the admin port.
    pub other_listeners: ListenerRules,
    /// Whether every admitted client may use a resource that no ACL covers.
    pub allows_without_acl: bool,
    /// The credentials of the users whose passwords are in the settings.
    users: BTreeMap<String, [ScramCredential; 2]>,
}

/// The clients that one listener admits.
#[derive(Clone, Debug, Default)]
pub struct ListenerRules {
    /// The treatment of a client without TLS.
    pub without_tls: WithoutTls,
    /// Whether a TLS client without a certificate is `User:ANONYMOUS`, as on Kafka's `SSL` listeners.
    pub is_anonymous_with_tls: bool,
    /// The SASL mechanisms that clients may use, or `None` for all.
    pub mechanisms: Option<Vec<Mechanism>>,
    /// The users that are declared only for other listeners.
    pub barred_users: BTreeSet<String>,
}

/// The treatment of a client without TLS on a node that enforces security.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WithoutTls {
    /// The connection is closed.
    #[default]
    Refused,
    /// The client must authenticate: Kafka's `SASL_PLAINTEXT`.
    Sasl,
    /// The client is `User:ANONYMOUS`: Kafka's `PLAINTEXT`.
    Anonymous,
}

impl Concessions {
    /// The beginning of the [`warning`](Self::warning).
    pub const NOT_SECURE: &str = "not secure: ";

    /// Adds a user for as long as the node runs. Takes some milliseconds.
    pub fn declare_user(&mut self, user: String, password: &Secret) {
        let mechanisms = [ScramMechanism::Sha256, ScramMechanism::Sha512];
        self.users.insert(user, mechanisms.map(|mechanism| SaltedPassword::new(mechanism, password).credential()));
    }

    /// Returns a sentence that names all concessions; `None` without any.
    pub fn warning(&self) -> Option<String> {
        let of_listeners = self.listeners.iter().filter_map(|(name, rules)| match rules.without_tls {
            WithoutTls::Refused if rules.is_anonymous_with_tls => {
                Some(format!("listener `{name}` does not require authentication"))
            }
            WithoutTls::Refused => None,
            WithoutTls::Sasl => Some(format!("listener `{name}` does not require TLS")),
            WithoutTls::Anonymous => Some(format!("listener `{name}` does not require TLS or authentication")),
        });
        let mut all: Vec<_> = of_listeners.collect();
        all.extend((!self.users.is_empty()).then(|| "the settings contain passwords".to_owned()));
        all.extend(self.allows_without_acl.then(|| "a resource without ACLs is open to all clients".to_owned()));
        (!all.is_empty()).then(|| format!("{}{}", Self::NOT_SECURE, all.join(", ")))
    }

    pub(crate) fn of_listener(&self, name: &str) -> &ListenerRules {
        self.listeners.get(name).unwrap_or(&self.other_listeners)
    }

    pub(super) fn credentials(&self, user: &str) -> &[ScramCredential] {
        self.users.get(user).map_or(&[][..], |credentials| credentials)
    }
}

//! What earlier runs of the provisioning Job have applied, and the passwords that they have generated.
//!
//! This is how the Job tells a user that was removed from the values from one that was created in some other way. The
//! state is kept in a Secret that outlives the release, like the volumes whose content it describes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use ouzel_security::server::ca;
use ouzel_security::{Keyring, Secret, Token, pem};
use serde::{Deserialize, Serialize};

use super::declarations::Declarations;
use super::secrets::Secrets;

const KEY: &str = "state.json";

/// The parts of a cluster that the chart manages.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct State {
    /// The keys of the cluster-wide settings.
    pub(super) settings: BTreeSet<String>,
    /// The keys of each topic's settings.
    pub(super) topic_settings: BTreeMap<String, BTreeSet<String>>,
    /// The replication factor that was last applied to each topic.
    pub(super) replication_factors: BTreeMap<String, u16>,
    pub(super) users: BTreeMap<String, GeneratedPassword>,
    pub(super) ca: PublishedCa,
}

/// The CA certificates that clients must trust. They get a different signature each time they are derived from the
/// token, so they are kept here, or every upgrade would change every Secret.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct PublishedCa {
    /// The fingerprints of the tokens that they belong to.
    tokens: BTreeSet<String>,
    pub(super) pem: String,
}

/// A user's generated password, which is only used if the values don't provide one.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct GeneratedPassword {
    version: u32,
    pub(super) password: String,
}

impl State {
    pub(super) async fn load(secrets: &Secrets, name: &str) -> Result<Self> {
        let Some(json) = secrets.read(name, KEY).await? else { return Ok(Self::default()) };
        serde_json::from_slice(&json)
            .with_context(|| format!("the Secret {name} is damaged; delete it and upgrade again"))
    }

    pub(super) async fn save(&self, secrets: &Secrets, name: &str) -> Result<()> {
        secrets.write(name, &[(KEY, serde_json::to_string(self)?)].into()).await
    }

    /// Adds everything that is declared, and generates the missing passwords. The result is saved before anything is
    /// applied, so that a later run can undo the changes of one that was interrupted.
    pub(super) fn claim(&mut self, declared: &Declarations) {
        self.settings.extend(declared.settings.keys().cloned());
        for (name, topic) in &declared.topics {
            self.topic_settings.entry(name.clone()).or_default().extend(topic.config.keys().cloned());
        }
        for user in &declared.users {
            if self.users.get(&user.name).is_none_or(|known| known.version != user.password_version) {
                let password = Secret::generate().expose().to_owned();
                self.users.insert(user.name.clone(), GeneratedPassword { version: user.password_version, password });
            }
        }
    }

    /// Derives the CA certificates again if the token has been rotated.
    pub(super) fn update_ca(&mut self, keyring: &Keyring) {
        let tokens = keyring.tokens().iter().map(Token::fingerprint).chain([keyring.ca().fingerprint()]).collect();
        if self.ca.tokens != tokens {
            self.ca = PublishedCa { tokens, pem: pem::encode(&ca::certificates(keyring)) };
        }
    }

    /// Forgets everything that is no longer declared, after the declarations have been applied.
    pub(super) fn settle(&mut self, declared: &Declarations) {
        let topics = declared.topics.iter();
        self.settings = declared.settings.keys().cloned().collect();
        self.topic_settings =
            topics.clone().map(|(name, topic)| (name.clone(), topic.config.keys().cloned().collect())).collect();
        self.replication_factors =
            topics.filter_map(|(name, topic)| Some((name.clone(), topic.replication_factor?))).collect();
        self.users.retain(|name, _| declared.declares_user(name));
    }
}

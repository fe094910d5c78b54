//! What earlier runs of the provisioning Job have applied, and the passwords that they have generated.
//!
//! This is how the Job tells a user that was removed from the values from one that was created in some other way. The
//! state is kept in a Secret that outlives the release, like the volumes whose content it describes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use ouzel_security::server::ca;
use ouzel_security::{Keyring, Secret, Token, pem};
use serde::{Deserialize, Serialize};

use super::declarations::{Declarations, Password};
use super::secrets::Secrets;

const KEY: &str = "state.json";

/// The parts of a cluster that the chart manages. They are claimed and saved before they are changed, so that a later
/// run can undo the changes of one that was interrupted.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct State {
    /// The keys of the cluster-wide settings.
    pub(super) settings: BTreeSet<String>,
    /// The keys of each topic's settings.
    pub(super) topic_settings: BTreeMap<String, BTreeSet<String>>,
    /// The replication factor that was last applied to each topic.
    pub(super) replication_factors: BTreeMap<String, u16>,
    /// The users, and the passwords of those that don't bring their own.
    pub(super) users: BTreeMap<String, Option<GeneratedPassword>>,
    /// The users that have been deleted from the cluster with this id.
    removed_users: BTreeSet<String>,
    cluster_id: String,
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

/// A password, and the `passwordVersion` for which it was generated.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct GeneratedPassword {
    version: u32,
    pub(super) password: String,
}

impl State {
    pub(super) async fn load(secrets: &Secrets, name: &str) -> Result<Self> {
        let Some(json) = secrets.read(name, KEY).await? else { return Ok(Self::default()) };
        serde_json::from_slice(&json).with_context(|| {
            format!("the Secret {name} is damaged; restore it, or delete it to generate new passwords for all users")
        })
    }

    pub(super) async fn save(&self, secrets: &Secrets, name: &str) -> Result<()> {
        secrets.write(name, &[(KEY, serde_json::to_string(self)?)].into()).await
    }

    /// Takes charge of the declared users, and generates their missing passwords.
    pub(super) fn claim_users(&mut self, declared: &Declarations, cluster_id: &str) {
        // A restored cluster has a new id, and its backup may have users that have been removed since.
        if self.cluster_id != cluster_id {
            cluster_id.clone_into(&mut self.cluster_id);
            self.users.extend(std::mem::take(&mut self.removed_users).into_iter().map(|name| (name, None)));
        }

        for user in &declared.users {
            self.removed_users.remove(&user.name);
            let generated = self.users.entry(user.name.clone()).or_default();
            if !matches!(user.password, Password::Generated) {
                *generated = None;
            } else if generated.as_ref().is_none_or(|known| known.version != user.password_version) {
                let password = Secret::generate().expose().to_owned();
                *generated = Some(GeneratedPassword { version: user.password_version, password });
            }
        }
    }

    /// Notes that the users which are no longer declared have been deleted.
    pub(super) fn settle_users(&mut self, declared: &Declarations) {
        self.removed_users.extend(self.users.keys().filter(|name| !declared.declares_user(name)).cloned());
        self.users.retain(|name, _| declared.declares_user(name));
    }

    /// Derives the CA certificates again if the token has been rotated.
    pub(super) fn update_ca(&mut self, keyring: &Keyring) {
        let tokens = keyring.tokens().iter().map(Token::fingerprint).chain([keyring.ca().fingerprint()]).collect();
        if self.ca.tokens != tokens {
            self.ca = PublishedCa { tokens, pem: pem::encode(&ca::certificates(keyring)) };
        }
    }

    /// Takes charge of the declared settings of the cluster and of its topics.
    pub(super) fn claim_settings(&mut self, declared: &Declarations) {
        self.settings.extend(declared.settings.keys().cloned());
        for (name, topic) in &declared.topics {
            self.topic_settings.entry(name.clone()).or_default().extend(topic.config.keys().cloned());
        }
    }

    /// Notes that the settings have been applied, and forgets those that are no longer declared.
    pub(super) fn settle_settings(&mut self, declared: &Declarations) {
        let topics = declared.topics.iter();
        self.settings = declared.settings.keys().cloned().collect();
        self.topic_settings =
            topics.clone().map(|(name, topic)| (name.clone(), topic.config.keys().cloned().collect())).collect();
        self.replication_factors =
            topics.filter_map(|(name, topic)| Some((name.clone(), topic.replication_factor?))).collect();
    }
}

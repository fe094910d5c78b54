//! Gives each declared user exactly its declared password, ACLs and quota, deletes the users that are no longer
//! declared, and publishes the Secrets that applications mount. Users that the chart has never managed are left alone.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use ouzel_client::{Admin, Client, ClientError, Login};
use ouzel_protocol::access::{
    ADMIN_USER, AclBinding, AclBindingFilter, QuotaEntity, QuotaKey, QuotaName, USER_PREFIX, WILDCARD,
};
use ouzel_protocol::units::counted;
use ouzel_security::{Keyring, Secret};

use super::declarations::{Declarations, Password, User};
use super::secrets::{SecretData, Secrets};
use super::state::State;
use crate::commands::profile::formats::ClientSettings;
use crate::commands::quota::KEYS;
use crate::connect::client_config;
use crate::output::print_line;
use crate::printable::printable;
use crate::target::{KAFKA_PORT, with_port};

/// One run over the users of a secure cluster.
pub(super) struct UserProvisioner<'a> {
    pub(super) declared: &'a Declarations,
    pub(super) state: &'a State,
    pub(super) admin: &'a Admin,
    pub(super) secrets: &'a Secrets,
    pub(super) keyring: &'a Keyring,
}

impl UserProvisioner<'_> {
    pub(super) async fn run(&self) -> Result<()> {
        let stored = BTreeSet::from_iter(self.admin.users().await?.into_iter().map(|user| user.name));
        for name in self.state.users.keys().filter(|name| !self.declared.declares_user(name)) {
            self.set_password(name, None, stored.contains(name)).await?;
            self.set_acls(name, &BTreeSet::new()).await?;
            self.set_quota(name, &BTreeMap::new()).await?;
        }
        for user in &self.declared.users {
            self.apply(user, stored.contains(&user.name)).await.with_context(|| format!("users.{}", user.key))?;
        }

        let others = Vec::from_iter(stored.iter().filter(|name| !self.state.users.contains_key(*name)).cloned());
        if !others.is_empty() {
            print_line(&format!("left these undeclared users alone: {}", printable(&others.join(", "))))?;
        }

        // A stored password replaces the one that is derived from the token, and cannot be read.
        let password = (!stored.contains(ADMIN_USER)).then(|| self.keyring.newest().admin_password());
        self.publish(ADMIN_USER, ADMIN_USER, password).await?;
        let ca = SecretData::from_iter(self.ca().map(|ca| ("ca.crt", ca)));
        self.secrets.write(&format!("{}-ca", self.declared.release.name), &ca).await
    }

    async fn apply(&self, user: &User, has_password: bool) -> Result<()> {
        let password = match &user.password {
            Password::None => None,
            Password::Generated => {
                self.state.users[&user.name].as_ref().map(|generated| Secret::from(&generated.password))
            }
            Password::Given(password) => Some(password.clone()),
        };
        self.set_acls(&user.name, &user.acls).await?;
        self.set_quota(&user.name, &user.quota).await?;
        self.set_password(&user.name, password.as_ref(), has_password).await?;
        self.publish(&user.key, &user.name, password).await
    }

    async fn set_password(&self, name: &str, password: Option<&Secret>, has_password: bool) -> Result<()> {
        match password {
            // Setting a password closes the user's connections, even if it is the same one.
            Some(password) if has_password && self.can_log_in(name, password).await? => Ok(()),
            Some(password) => {
                self.admin.set_password(name, password).await?;
                print_line(&format!("{} user {name}", if has_password { "changed the password of" } else { "created" }))
            }
            None if has_password => {
                self.admin.delete_user(name).await?;
                print_line(&format!("deleted user {name}"))
            }
            None => Ok(()),
        }
    }

    async fn can_log_in(&self, name: &str, password: &Secret) -> Result<bool> {
        let security = ouzel_admin::token_security(self.keyring).login(Some(Login::password(name, password.clone())));
        let config = client_config(security).name(ouzel_admin::PROBE_CLIENT_NAME.to_owned());
        match Client::connect(self.bootstrap(), config).await {
            Ok(_) => Ok(true),
            Err(ClientError::Login { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds the new ACLs before it deletes the old ones, so that a client never loses a permission that both grant.
    async fn set_acls(&self, name: &str, wanted: &BTreeSet<AclBinding>) -> Result<()> {
        let filter = AclBindingFilter { principal: Some(format!("{USER_PREFIX}{name}")), ..Default::default() };
        let existing = BTreeSet::from_iter(self.admin.acls(&filter).await?);

        let missing = Vec::from_iter(wanted.difference(&existing).cloned());
        if !missing.is_empty() {
            self.admin.create_acls(&missing).await?;
            print_line(&format!("added {} for user {name}", counted(missing.len(), "ACL")))?;
        }

        let stale = Vec::from_iter(existing.difference(wanted).cloned().map(AclBindingFilter::from));
        if !stale.is_empty() {
            self.admin.delete_acls(&stale).await?;
            print_line(&format!("deleted {} of user {name}", counted(stale.len(), "ACL")))?;
        }
        Ok(())
    }

    async fn set_quota(&self, name: &str, wanted: &BTreeMap<QuotaKey, u64>) -> Result<()> {
        let user = if name == WILDCARD { QuotaName::Default } else { QuotaName::Named(name.to_owned()) };
        let entity = QuotaEntity { user: Some(user), client_id: None, ip: None };
        let existing = BTreeMap::from_iter(self.admin.quotas().await?).remove(&entity).unwrap_or_default();
        for key in KEYS.into_iter().filter(|key| existing.get(key) != wanted.get(key)) {
            self.admin.set_quota(&entity, key, wanted.get(&key).copied()).await?;
            print_line(&format!("updated {key} for user {name}"))?;
        }
        Ok(())
    }

    /// Writes the Secret with everything that a client needs to connect as this user.
    async fn publish(&self, key: &str, name: &str, password: Option<Secret>) -> Result<()> {
        let mut data = SecretData::from([("username", name.to_owned()), ("bootstrap-servers", self.bootstrap())]);
        data.extend(self.ca().map(|ca| ("ca.crt", ca)));
        if let Some(password) = password {
            data.insert("password", password.expose().to_owned());
            let settings = ClientSettings {
                bootstrap: self.bootstrap(),
                is_tls: true,
                authority: self.ca(),
                login: Some((name.to_owned(), password)),
                ..ClientSettings::default()
            };
            data.insert("client.properties", settings.java() + "\n");
        }
        self.secrets.write(&format!("{}-user-{key}", self.declared.release.name), &data).await
    }

    /// Returns the CA certificates in PEM, unless clients have to trust some other CA.
    fn ca(&self) -> Option<String> {
        (!self.declared.release.has_own_certificate).then(|| self.state.ca.pem.clone())
    }

    fn bootstrap(&self) -> String {
        with_port(&self.declared.release.service, KAFKA_PORT)
    }
}

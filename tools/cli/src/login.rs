//! The login of a command: its flags, its variables, its part of a profile, and the order among these. This module
//! reads the files with secrets, and never connects. Runs on the CLI's main thread.

use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Arg, Args};
use ouzel_client::{ClientSecurity, Login, Tls};
use ouzel_protocol::access::USER_PREFIX;
use ouzel_security::rustls::pki_types::CertificateDer;
use ouzel_security::rustls::pki_types::pem::PemObject;
use ouzel_security::sasl::Mechanism;
use ouzel_security::server::ca;
use ouzel_security::server::keystore::{self, StorePasswords};
use ouzel_security::{Keyring, Secret, tls};
use serde::{Deserialize, Serialize};

use crate::environment::variable;
use crate::ownership::foreign_owner;

const HEADING: &str = "Authentication";
/// The data directories in which a command looks for the token of a node: the default, and that of the packages.
const DATA_DIRS: [&str; 2] = ["./ouzel-data", "/var/lib/ouzel"];

/// The settings for TLS and for a login, from one source or merged from several.
#[derive(Clone, Debug, Default, PartialEq, Args, Deserialize, Serialize)]
#[group(skip)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct LoginArgs {
    /// Authenticate as a superuser with this cluster token [env: OUZEL_TOKEN_FILE] [default: the local node's token]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Authenticate as this user (alias: --login-user) [env: OUZEL_USER]
    #[arg(id = "login_user", long = "user", alias = "login-user", value_name = "USER")]
    #[arg(global = true, help_heading = HEADING)]
    pub(crate) user: Option<String>,
    /// File containing the user's password [env: OUZEL_PASSWORD_FILE, or OUZEL_PASSWORD for the password itself]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// The password itself. It has no flag, because all users of a host can read the arguments of a process.
    #[arg(skip)]
    pub(crate) password: Option<InlinePassword>,
    /// SASL mechanism: SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN [env: OUZEL_MECHANISM] [default: SCRAM-SHA-256]
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME", value_parser = parse_mechanism)]
    pub(crate) mechanism: Option<String>,
    /// Authenticate with the JWT in this file [env: OUZEL_BEARER_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) bearer_file: Option<PathBuf>,
    /// Authenticate with this PEM client certificate (mTLS) [env: OUZEL_CERT_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) cert_file: Option<PathBuf>,
    /// PEM private key for the client certificate [env: OUZEL_KEY_FILE] [default: the certificate file]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// Use TLS, and trust the CAs in this PEM file [env: OUZEL_CA_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// The authorities themselves, in PEM.
    #[arg(skip)]
    pub(crate) authority: Option<String>,
    /// Use TLS, and trust the system's CAs unless you pass --ca-file [env: OUZEL_TLS=1]
    #[arg(long, global = true, help_heading = HEADING)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) tls: bool,
    /// Whether the properties of a Kafka client ask for `SASL_PLAINTEXT`: no TLS, with any mechanism.
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) is_plaintext: bool,
    /// The keystore and truststore passwords from the properties of a Kafka client.
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) store_passwords: StorePasswords,
}

/// A password in a profile or in a variable.
#[derive(Clone, PartialEq, Deserialize, Serialize)]
#[serde(transparent)]
pub(crate) struct InlinePassword(pub(crate) String);

impl std::fmt::Debug for InlinePassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(hidden)")
    }
}

impl LoginArgs {
    /// Returns the login with a token file, or no login.
    pub(crate) fn of_token(token_file: Option<PathBuf>) -> Self {
        Self { token_file, ..Self::default() }
    }

    pub(crate) fn of_environment() -> Self {
        let path = |name| variable(name).map(PathBuf::from);
        Self {
            token_file: path("OUZEL_TOKEN_FILE"),
            user: variable("OUZEL_USER"),
            password_file: path("OUZEL_PASSWORD_FILE"),
            password: variable("OUZEL_PASSWORD").map(InlinePassword),
            mechanism: variable("OUZEL_MECHANISM").map(|name| name.to_ascii_uppercase()),
            bearer_file: path("OUZEL_BEARER_FILE"),
            cert_file: path("OUZEL_CERT_FILE"),
            key_file: path("OUZEL_KEY_FILE"),
            ca_file: path("OUZEL_CA_FILE"),
            authority: None,
            is_plaintext: false,
            store_passwords: StorePasswords::default(),
            tls: variable("OUZEL_TLS").is_some_and(|text| text != "0" && text != "false"),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Fills the gaps from a weaker source. The stronger source that names a login decides it, and the password of one
    /// user is never taken for another.
    pub(crate) fn or(self, weaker: Self) -> Self {
        let names_login = self.token_file.is_some() || self.names_client();
        let mut merged = self;
        if !names_login {
            merged.user.clone_from(&weaker.user);
            (merged.bearer_file, merged.cert_file) = (weaker.bearer_file, weaker.cert_file);
            merged.key_file = merged.key_file.or(weaker.key_file);
        }
        if weaker.user.is_none() || weaker.user == merged.user {
            if merged.password_file.is_none() && merged.password.is_none() {
                (merged.password_file, merged.password) = (weaker.password_file, weaker.password);
            }
            merged.mechanism = merged.mechanism.or(weaker.mechanism);
        }
        if merged.ca_file.is_none() && merged.authority.is_none() {
            (merged.ca_file, merged.authority) = (weaker.ca_file, weaker.authority);
        }
        merged.token_file = merged.token_file.or(weaker.token_file);
        merged.tls |= weaker.tls;
        merged
    }

    /// Adds the [`local_token`], unless a CA is named. If a client is named, the token only supplies the
    /// CA.
    pub(crate) fn or_local_token(self) -> Self {
        let names_trust = self.tls || self.ca_file.is_some() || self.authority.is_some();
        if self.token_file.is_some() || names_trust {
            return self;
        }
        Self { token_file: local_token(), ..self }
    }

    /// Makes all paths absolute, so that they hold in every directory.
    pub(crate) fn with_absolute_paths(mut self) -> Result<Self> {
        let Self { token_file, password_file, bearer_file, cert_file, key_file, ca_file, .. } = &mut self;
        for path in [token_file, password_file, bearer_file, cert_file, key_file, ca_file].into_iter().flatten() {
            *path = std::path::absolute(&*path)?;
        }
        Ok(self)
    }

    /// Returns whether the login would read a secret from a file.
    pub(crate) fn names_secret_file(&self) -> bool {
        let Self { token_file, password_file, bearer_file, cert_file, key_file, .. } = self;
        [token_file, password_file, bearer_file, cert_file, key_file].into_iter().any(Option::is_some)
    }

    /// Returns the kind of the login in a few words, without a secret.
    pub(crate) fn summary(&self) -> Option<String> {
        let kinds = [(&self.bearer_file, "bearer"), (&self.cert_file, "certificate"), (&self.token_file, "token")];
        let file = kinds.into_iter().find_map(|(path, kind)| Some(format!("{kind} {}", path.as_ref()?.display())));
        self.user.as_ref().map(|user| format!("user {user}")).or(file)
    }

    /// Reads the files, and returns the settings of a client.
    pub(crate) fn security(&self) -> Result<ClientSecurity> {
        ensure!(self.key_file.is_none() || self.cert_file.is_some(), "--key-file needs --cert-file");
        if !self.names_client() {
            let has_password = self.password_file.is_some() || self.password.is_some();
            ensure!(!has_password, "a password was given without a user; add --login-user, or set OUZEL_USER");
            if let Some(keyring) = self.keyring()? {
                return Ok(ouzel_admin::token_security(&keyring));
            }
        }
        if self.is_plaintext {
            return Ok(ClientSecurity::default().login(self.login()?.map(Login::allow_plaintext)));
        }
        Ok(ClientSecurity::default().tls(self.tls()?).login(self.login()?))
    }

    pub(crate) fn keyring(&self) -> Result<Option<Keyring>> {
        Ok(self.token_file.as_deref().map(Keyring::read).transpose()?)
    }

    /// Returns the CAs that are named; `None` if none are.
    pub(crate) fn ca_certificates(&self) -> Result<Option<Vec<CertificateDer<'static>>>> {
        if let Some(path) = &self.ca_file {
            return Ok(Some(keystore::read_trusted(path, &self.store_passwords)?));
        }
        let parse = |text: &String| CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
        let parsed = self.authority.as_ref().map(parse).transpose();
        parsed.map_err(|_| anyhow!("the CA in the profile is not PEM; import the profile again"))
    }

    pub(crate) fn password(&self) -> Result<Option<Secret>> {
        let inline = self.password.as_ref().map(|password| Secret::from(password.0.as_str()));
        Ok(self.password_file.as_deref().map(Secret::read).transpose()?.or(inline))
    }

    pub(crate) fn mechanism(&self) -> Result<Mechanism> {
        let parsed = self.mechanism.as_deref().map(Mechanism::from_str).transpose();
        Ok(parsed.map_err(anyhow::Error::msg)?.unwrap_or_default())
    }

    /// Returns whether the login is another one than that of the token.
    fn names_client(&self) -> bool {
        self.user.is_some() || self.bearer_file.is_some() || self.cert_file.is_some()
    }

    fn tls(&self) -> Result<Option<Tls>> {
        let read_identity = |chain: &PathBuf| {
            keystore::read_identity(chain, self.key_file.as_ref().unwrap_or(chain), &self.store_passwords)
        };
        let identity = self.cert_file.as_ref().map(read_identity).transpose()?;
        if let Some(ca_certificates) = self.ca_certificates()? {
            return Ok(Some(Tls::new(tls::client_config(ca_certificates, identity))));
        }
        if let Some(keyring) = self.keyring()? {
            let config = tls::client_config(ca::token_certificates(&keyring), identity);
            return Ok(Some(Tls::new(config).with_server_name(tls::NODE_NAME)));
        }
        let is_wanted = self.tls || identity.is_some() || self.bearer_file.is_some() || self.mechanism()?.needs_tls();
        Ok(is_wanted.then(|| Tls::new(tls::client_config(tls::system_cas(), identity))))
    }

    fn login(&self) -> Result<Option<Login>> {
        Ok(match (&self.user, self.bearer_file.clone()) {
            (Some(_), Some(_)) => bail!("--user and --bearer-file cannot be used together"),
            (Some(user), None) => {
                let password = self.password()?.with_context(|| {
                    format!("user {user} needs a password; add --password-file, or set OUZEL_PASSWORD")
                })?;
                Some(Login::password(user.as_str(), password).with_mechanism(self.mechanism()?))
            }
            (None, Some(path)) => {
                Secret::read(&path)?;
                Some(Login::bearer(move || Secret::read(&path).map_err(|error| error.to_string())))
            }
            (None, None) => None,
        })
    }
}

/// Returns the token file of a node that enforces security on this host.
pub(crate) fn local_token() -> Option<PathBuf> {
    let data_dir = variable("OUZEL_DATA_DIR").map(PathBuf::from).or_else(crate::config::data_dir_of_kafka);
    // Anyone could have left a directory where we happen to run, and a token also decides which CA we trust.
    let is_trusted = |dir: &PathBuf| dir.exists() && (dir.is_absolute() || foreign_owner(dir).is_none());
    let data_dir = data_dir.or_else(|| DATA_DIRS.iter().map(PathBuf::from).find(is_trusted))?;
    Some(ouzel_broker::token_link(&data_dir)).filter(|link| link.exists())
}

fn parse_mechanism(text: &str) -> Result<String, &'static str> {
    match text.to_ascii_uppercase().parse() {
        Ok(Mechanism::OauthBearer) => Err("this mechanism does not use a password; pass --bearer-file instead"),
        Ok(mechanism) => Ok(mechanism.name().to_owned()),
        Err(_) => Err("expected SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN"),
    }
}

/// Leaves the login only the flag `--login-user`, for commands in which `--user` names their subject.
pub(crate) fn long_login_user(flag: Arg) -> Arg {
    flag.long("login-user").alias(None::<&'static str>).help("Authenticate as this user [env: OUZEL_USER]")
}

pub(crate) fn parse_user(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix(USER_PREFIX).unwrap_or(text) {
        "" => Err("expected a user name"),
        name => Ok(name.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> LoginArgs {
        toml::from_str(&text.replace(' ', "\n")).expect("settings")
    }

    #[test]
    fn the_stronger_source_decides_the_login_and_no_user_gets_the_password_of_another() {
        for (stronger, weaker, merged) in [
            ("user='a'", "password='p' ca_file='c'", "user='a' password='p' ca_file='c'"),
            ("user='a'", "user='b' password='p' ca_file='c'", "user='a' ca_file='c'"),
            ("password_file='f'", "user='b' password='p'", "user='b' password_file='f'"),
            ("token_file='t'", "user='b' password='p'", "token_file='t'"),
            ("cert_file='c'", "token_file='t' user='b'", "cert_file='c' token_file='t'"),
            ("tls=true", "bearer_file='j' ca_file='c'", "tls=true bearer_file='j' ca_file='c'"),
        ] {
            assert_eq!(parsed(stronger).or(parsed(weaker)), parsed(merged), "{stronger} over {weaker}");
        }
    }
}

//! A node's security settings: where its token and certificates come from, and how clients can log in.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ouzel_security::server::bearer::ExpectedClaims;
use ouzel_security::server::keystore::StorePasswords;
use ouzel_security::server::listener::ClientAuth;
use ouzel_security::server::mapping::MappingRules;

use crate::security::concessions::Concessions;

/// The settings of security. The default has none: everybody may do everything.
#[derive(Clone, Debug, Default)]
pub struct SecurityConfig {
    /// The cluster token. All other settings need one.
    pub token: Option<TokenSource>,
    /// Lets clients and nodes without TLS, login or permission pass, until the cluster enforces security.
    pub is_permissive: bool,
    /// The operator's chain of certificates and its key, in PEM or in a keystore. `None` for a certificate of the
    /// cluster's CA.
    pub identity_files: Option<(PathBuf, PathBuf)>,
    /// Further names and addresses for the certificate that the node issues.
    pub names: Vec<String>,
    /// The CAs whose certificates log clients in, in PEM or in a truststore.
    pub client_ca_file: Option<PathBuf>,
    /// The passwords of the keystore and the truststore.
    pub store_passwords: StorePasswords,
    /// Whether listeners ask for a client certificate, by their names. Those that are left out request one.
    pub client_auth: BTreeMap<String, ClientAuth>,
    /// The rules that turn the subject of such a certificate into a user.
    pub mapping_rules: MappingRules,
    /// Principals that need no ACLs, besides the two built-in ones.
    pub super_users: Vec<String>,
    /// The identity provider whose tokens log clients in.
    pub bearer: Option<BearerConfig>,
    /// Time after which a client must authenticate again, in milliseconds; 0 for never.
    pub reauth_ms_max: u64,
    /// The exceptions that Kafka's settings ask for.
    pub concessions: Concessions,
}

/// The place of the cluster token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenSource {
    /// A file of the operator.
    File(PathBuf),
    /// The file `token` in the data directory. The first start creates it.
    Generated,
}

impl TokenSource {
    /// Returns the path of the token file.
    pub fn path(&self, data_dir: &Path) -> PathBuf {
        match self {
            Self::File(path) => path.clone(),
            Self::Generated => data_dir.join("token"),
        }
    }
}

/// Returns the path of a symbolic link to the token file. It exists while the node enforces security, so that commands
/// on its host find the token.
pub fn token_link(data_dir: &Path) -> PathBuf {
    data_dir.join("token.link")
}

/// An identity provider.
#[derive(Clone, Debug)]
pub struct BearerConfig {
    /// The URL of its public keys.
    pub key_set_url: String,
    /// The claims that its tokens must have.
    pub claims: ExpectedClaims,
    /// Reads that URL. Blocks for a few seconds at most. This crate has no HTTP client.
    pub fetch: fn(&str) -> Result<Vec<u8>, String>,
}

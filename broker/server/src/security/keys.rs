//! Loads a node's keys and certificates into a single value, which is replaced as a whole when one of the files
//! changes. These functions block, so do not call them on a shard.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use ouzel_broker_core::ListenerProtocol;
use ouzel_security::rustls::ServerConfig;
use ouzel_security::rustls::pki_types::CertificateDer;
use ouzel_security::rustls::sign::CertifiedKey;
use ouzel_security::server::link::LinkTls;
use ouzel_security::server::listener::{Certificates, ClientAuth, ClientListenerTls};
use ouzel_security::server::login::BuiltInUsers;
use ouzel_security::server::{ca, certificate, keystore};
use ouzel_security::{CaKey, Keyring, SecurityError, Token};

use crate::security::config::SecurityConfig;

/// Everything that follows from the token file and the files of certificates.
#[derive(Debug)]
pub struct Keys {
    /// The cluster tokens.
    pub keyring: Keyring,
    /// TLS for Kafka's and for native clients.
    pub(crate) clients: ClientListenerTls,
    /// TLS for those clients with the CA of the token; `None` unless they see a kept CA.
    pub(super) clients_in_test: Option<ClientListenerTls>,
    /// The fingerprint of the CA that clients see.
    pub(super) shown_ca: String,
    /// The fingerprint of the token's CA.
    pub(super) token_ca: String,
    /// TLS for the admin server. It asks for no certificate, because browsers would ask their users for one.
    pub admin: Arc<ServerConfig>,
    /// TLS for the HTTP listener for applications.
    pub http: Arc<ServerConfig>,
    pub(super) files: CertificateFiles,
    pub(crate) links: LinkTls,
    pub(crate) built_in: BuiltInUsers,
    pub(super) issued_at: SystemTime,
    /// The time at which the first certificate expires, in seconds since 1970.
    pub(super) expiry: i64,
    /// Set if clients refuse the operator's certificate for an advertised host.
    pub(super) warning: Option<String>,
}

/// The content of the operator's files of certificates.
#[derive(Clone, Debug)]
pub(crate) struct CertificateFiles {
    own: Option<Arc<CertifiedKey>>,
    client_cas: Vec<CertificateDer<'static>>,
}

/// The inputs of [`Keys`].
#[derive(Clone, Debug)]
pub(crate) struct KeySources {
    pub(crate) config: SecurityConfig,
    pub(crate) token_file: PathBuf,
    /// The hosts that clients are told.
    pub(crate) advertised: Vec<String>,
    /// Other names and addresses of this host.
    pub(crate) aliases: Vec<String>,
}

impl KeySources {
    pub(crate) fn read_certificates(&self) -> Result<CertificateFiles, SecurityError> {
        let SecurityConfig { identity_files, client_ca_file, store_passwords, .. } = &self.config;
        let own = identity_files
            .as_ref()
            .map(|(chain, key)| keystore::read_identity(chain, key, store_passwords))
            .transpose()?;
        let client_cas =
            client_ca_file.as_ref().map(|file| keystore::read_trusted(file, store_passwords)).transpose()?;
        Ok(CertificateFiles { own: own.map(Arc::new), client_cas: client_cas.unwrap_or_default() })
    }

    /// Reads the token file, and issues a certificate. Takes some milliseconds.
    pub(crate) fn load(&self, files: CertificateFiles) -> Result<Keys, SecurityError> {
        let keyring = Keyring::read(&self.token_file)?;
        let CertificateFiles { own, client_cas } = files.clone();
        let mut names = [&self.advertised[..], &self.config.names, &self.aliases].concat();
        names.sort();
        names.dedup();
        let issued_at = SystemTime::now();
        let issue = |ca: &CaKey| ca::issue(ca, &names, issued_at).map(Arc::new);
        let issued = issue(&keyring.oldest().ca())?;
        let of_kept_ca = keyring.kept_ca().filter(|_| own.is_none()).map(issue).transpose()?;
        let chains = issued.cert.iter().chain(own.iter().flat_map(|own| &own.cert));
        let expiry = chains.filter_map(|one| certificate::expiry(one)).min().unwrap_or(i64::MAX);
        let is_missing =
            |host: &&String| own.as_ref().is_some_and(|own| !certificate::is_valid_for(&own.cert[0], host));
        let warning = self.advertised.iter().find(is_missing).map(|host| {
            format!(
                "clients will reject the certificate in tls.cert.file: add the advertised host {host} to its \
                 subjectAltName"
            )
        });
        let for_token_clients = match keyring.tokens() {
            [_] => Arc::clone(&issued),
            _ => Arc::new(ca::issue_for_rotation(&keyring, issued_at)?),
        };
        let of_token = Certificates { issued: for_token_clients, own: Some(Arc::clone(&issued)) };
        let clients_in_test = of_kept_ca.is_some().then(|| ClientListenerTls::new(&of_token, &client_cas));
        let certificates = Certificates { own: own.or(of_kept_ca).or(of_token.own), ..of_token };
        let clients = ClientListenerTls::new(&certificates, &client_cas);
        let http_client_auth = self.config.client_auth.get(ListenerProtocol::Http.name()).copied().unwrap_or_default();
        Ok(Keys {
            admin: clients.config(ClientAuth::None),
            http: clients.config(http_client_auth),
            clients,
            clients_in_test,
            shown_ca: keyring.ca().fingerprint(),
            token_ca: keyring.oldest().fingerprint(),
            files,
            links: LinkTls::new(issued),
            built_in: BuiltInUsers::new(&keyring),
            keyring,
            issued_at,
            expiry,
            warning,
        })
    }

    /// Returns the content of each file. Its time of change would miss a link that points to another file now.
    pub(super) fn contents(&self) -> Vec<Option<Vec<u8>>> {
        let identity = self.config.identity_files.iter().flat_map(|(chain, key)| [chain, key]);
        identity.chain(&self.config.client_ca_file).chain([&self.token_file]).map(|path| fs::read(path).ok()).collect()
    }
}

/// Writes a new token into a file, unless that exists.
pub(crate) fn generate_token(path: &Path) -> io::Result<()> {
    if path.try_exists()? { Ok(()) } else { write_token_file(path, &Token::generate().into()) }
}

/// Replaces a token file atomically and durably. Only its owner can read it.
///
/// # Errors
/// The directory cannot be written.
pub fn write_token_file(path: &Path, keyring: &Keyring) -> io::Result<()> {
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let draft = path.with_added_extension("new");
    let _ = fs::remove_file(&draft);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
    if let Ok(old) = fs::metadata(&path) {
        // A broker that runs as another user must still be able to read it.
        fchown(&file, Some(old.uid()), Some(old.gid()))?;
        file.set_permissions(old.permissions())?;
    }
    file.write_all(keyring.to_text().expose().as_bytes())?;
    file.sync_all()?;
    fs::rename(&draft, &path)?;
    File::open(path.parent().unwrap_or(&path))?.sync_all()
}

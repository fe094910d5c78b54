//! Checks who can use the broker, and whether the files of its token and its certificates can be read.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::SystemTime;

use ouzel_broker::{BrokerConfig, SecurityConfig, TokenSource};
use ouzel_security::rustls::sign::CertifiedKey;
use ouzel_security::server::{certificate, keystore};
use ouzel_security::{Keyring, SecurityError};

use super::finding::Finding;
use crate::commands::inspect::stored_metadata;
use crate::config::ExposedListeners;
use crate::shell::shell_word;

const CHECK: &str = "security";
/// The bit of a mode that lets every user read.
const OTHERS_READ: u32 = 0o004;

pub(super) fn look(config: &BrokerConfig, exposure: Option<ExposedListeners>) -> Finding {
    let image = stored_metadata(&config.data_dir);
    let needs_token = image.as_ref().is_some_and(ouzel_broker_core::MetadataImage::needs_token);
    let is_enforced = image.is_some_and(|image| image.access().is_enforced());
    match (&config.security.token, exposure) {
        (Some(source), _) => with_token(config, source, is_enforced),
        (None, _) if needs_token => Finding::blocking(
            CHECK,
            "the data directory belongs to a cluster that requires a token, but none is configured",
            "add --token-file FILE, or --secure if that is how the node was first started",
        ),
        (None, Some(ExposedListeners { problem, remedy })) => Finding::blocking(CHECK, problem, remedy),
        (None, None) => without_token(&config.exposed_listeners()),
    }
}

fn without_token(exposed: &[String]) -> Finding {
    if exposed.is_empty() {
        return Finding::good(CHECK, "off; only this host can connect, but any local user has full access");
    }
    Finding::warning(
        CHECK,
        format!("insecure: anyone who can reach this node ({}) has full access", exposed.join(", ")),
        "replace --insecure with --token-file FILE, or with --secure on a single node",
    )
}

fn with_token(config: &BrokerConfig, source: &TokenSource, is_enforced: bool) -> Finding {
    let file = source.path(&config.data_dir);
    let is_created_at_start = *source == TokenSource::Generated && !file.exists();
    if !is_created_at_start && let Err(error) = Keyring::read(&file) {
        let remedy = "copy the cluster's token there and make it readable by the broker, or create one for a new \
                      cluster with `ouzel token create`";
        return Finding::blocking(CHECK, error.to_string(), remedy);
    }
    let identity = match read_certificates(&config.security) {
        Ok(identity) => identity,
        Err(error) => {
            let remedy = "point tls.cert.file, tls.key.file and tls.client.ca.file at PEM, PKCS12 or JKS files that \
                          the broker can read";
            return Finding::blocking(CHECK, error.to_string(), remedy);
        }
    };
    if identity.as_ref().is_some_and(has_expired) {
        let problem = "a certificate in tls.cert.file has expired, so clients will refuse to connect";
        return Finding::warning(CHECK, problem, "renew the certificate and replace the file");
    }
    if is_readable_by_all(&file) {
        return Finding::warning(
            CHECK,
            format!("the token in {} is world-readable, so any local user can control the cluster", file.display()),
            format!("chmod o-rwx {}", shell_word(&file.to_string_lossy())),
        );
    }
    if let Some(warning) = config.security.concessions.warning() {
        return Finding::warning(
            CHECK,
            warning,
            "unless this is a test setup, secure the node as described in docs/guides/security.md",
        );
    }
    if config.security.is_permissive && !is_enforced {
        return Finding::warning(
            CHECK,
            "permissive: clients without TLS, authentication or permission are still served",
            "run `ouzel security enforce` once `ouzel security status` shows no more violations",
        );
    }
    Finding::good(CHECK, format!("TLS, authentication and ACLs on all listeners, with the token in {}", file.display()))
}

/// Reads all certificate files, and returns the node's own certificate if the operator has provided one.
fn read_certificates(security: &SecurityConfig) -> Result<Option<CertifiedKey>, SecurityError> {
    let SecurityConfig { identity_files, client_ca_file, store_passwords, .. } = security;
    client_ca_file.as_ref().map(|file| keystore::read_trusted(file, store_passwords)).transpose()?;
    identity_files.as_ref().map(|(chain, key)| keystore::read_identity(chain, key, store_passwords)).transpose()
}

fn has_expired(identity: &CertifiedKey) -> bool {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
    identity.cert.iter().filter_map(|one| certificate::expiry(one)).any(|expiry| expiry < now)
}

fn is_readable_by_all(file: &Path) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.permissions().mode() & OTHERS_READ != 0)
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, set_permissions};

    use ouzel_security::Token;

    use super::*;
    use crate::commands::doctor::finding::State;

    #[test]
    fn a_missing_file_blocks_and_a_weak_setting_gets_a_warning() {
        let directory = tempfile::tempdir().expect("directory");
        let file = directory.path().join("token");
        let state = |security| look(&BrokerConfig { security, ..BrokerConfig::new(directory.path()) }, None).state;
        let secure = || SecurityConfig { token: Some(TokenSource::File(file.clone())), ..SecurityConfig::default() };
        assert_eq!(state(SecurityConfig::default()), State::Good);
        assert_eq!(state(SecurityConfig { token: Some(TokenSource::Generated), ..secure() }), State::Good);
        assert_eq!(state(secure()), State::Blocking);
        ouzel_broker::write_token_file(&file, &Token::generate().into()).expect("written");
        assert_eq!(state(secure()), State::Good);
        assert_eq!(state(SecurityConfig { is_permissive: true, ..secure() }), State::Warning);
        assert_eq!(state(SecurityConfig { client_ca_file: Some(file.clone()), ..secure() }), State::Blocking);
        set_permissions(&file, Permissions::from_mode(0o644)).expect("changed");
        assert_eq!(state(secure()), State::Warning);
        assert_eq!(without_token(&["kafka".to_owned()]).state, State::Warning);
    }
}

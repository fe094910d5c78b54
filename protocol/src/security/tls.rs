//! TLS as a client uses it, and the errors of TLS in words.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore};

/// A name that is in every certificate that a node issues for itself. A client that has the cluster token asks for it,
/// so it can reach a node at any address, also if that node has a certificate of another CA for all others.
pub const NODE_NAME: &str = "node.ouzel.invalid";

/// The flaw of a certificate without extensions, with its remedy.
pub const VERSION_1: &str = "in X.509 version 1 format, which rustls rejects; sign it again with an extension, \
     such as `openssl x509 -req ... -extfile <(echo subjectAltName=DNS:HOST)`";

/// Returns whether a stream begins with a TLS handshake, or `None` if more bytes must decide. No valid first frame of
/// Kafka's protocol, of the native one or of that between nodes begins like one.
#[must_use]
pub fn is_handshake(first: &[u8]) -> Option<bool> {
    match first {
        [] | [0x16] | [0x16, 3] => None,
        [0x16, 3, 1..=3, ..] => Some(true),
        _ => Some(false),
    }
}

/// Returns the cryptography of all connections. AES-128 comes first, because it is the fastest on servers.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    provider.cipher_suites.sort_by_key(|suite| *suite != aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

/// Returns the settings of a client that trusts these CAs, and shows `identity` if a broker asks for one.
#[must_use]
pub fn client_config(ca_certificates: Vec<CertificateDer<'_>>, identity: Option<CertifiedKey>) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(ca_certificates);
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("the provider has these versions").with_root_certificates(roots);
    Arc::new(match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    })
}

/// Returns the CAs that this host trusts. `SSL_CERT_FILE` and `SSL_CERT_DIR` name others. Blocks.
#[must_use]
pub fn system_cas() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// Explains a failure to the person who runs the client.
#[must_use]
pub fn explain_at_client(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the broker's certificate is from a CA that this client does not trust; give the client the cluster's CA \
             or token (see `ouzel profile export`)"
                .to_owned()
        }
        Error::InvalidCertificate(
            problem @ (CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }),
        ) => format!(
            "{problem}; connect using a name in the certificate, or add this one to the broker's tls.names or \
             certificate"
        ),
        Error::InvalidCertificate(problem) => format!("the broker's certificate {}", flaw(problem)),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the broker requires a client certificate on this port".to_owned()
        }
        Error::AlertReceived(alert) if is_about_certificate(*alert) => {
            format!("the broker rejected this client's certificate ({alert:?}); the broker's log has the reason")
        }
        Error::InvalidMessage(_) => {
            "the port does not use TLS; connect without TLS, or give the broker a token".to_owned()
        }
        other => other.to_string(),
    }
}

/// Explains a failure to the person who runs the broker.
#[must_use]
pub fn explain_at_broker(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the client's certificate is not from a CA in tls.client.ca.file; add its CA, which needs \
             basicConstraints=CA:TRUE, or the certificate itself if it is self-signed"
                .to_owned()
        }
        Error::InvalidCertificate(problem) => format!("the client's certificate {}", flaw(problem)),
        Error::NoCertificatesPresented => {
            "the client did not present a certificate, but this listener has ssl.client.auth=required".to_owned()
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "the client reports that this node's certificate has expired; replace tls.cert.file, or check the clocks"
                .to_owned()
        }
        Error::AlertReceived(alert) if is_about_certificate(*alert) => format!(
            "the client rejected this node's certificate ({alert:?}); give it the CA that `ouzel profile export` \
             prints, and make sure that tls.names includes the host name it uses"
        ),
        Error::PeerIncompatible(reason) => {
            format!("the client does not offer a compatible TLS 1.2 or 1.3 handshake ({reason:?}); upgrade it")
        }
        other => other.to_string(),
    }
}

fn flaw(problem: &CertificateError) -> String {
    match problem {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired; renew it, or check this host's clock".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet; check the clocks on both hosts".to_owned()
        }
        other if format!("{other:?}").contains("UnsupportedCertVersion") => format!("is {VERSION_1}"),
        other if format!("{other:?}").contains("CaUsedAsEndEntity") => {
            "is marked as a CA, which rustls rejects even if it is trusted; create a new self-signed certificate \
             with `openssl req -x509 ... -addext basicConstraints=CA:FALSE`"
                .to_owned()
        }
        other => format!("is invalid: {other}"),
    }
}

fn is_about_certificate(alert: AlertDescription) -> bool {
    use AlertDescription::*;
    matches!(
        alert,
        UnknownCA | BadCertificate | CertificateUnknown | CertificateExpired | UnsupportedCertificate | DecryptError
    )
}

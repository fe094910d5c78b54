//! The check of client certificates. All checks are those of rustls.
//!
//! rustls lets every trusted certificate sign others. A trust store may also have the self-signed certificates of
//! single clients, and each of these could then issue a certificate for any user. So this verifier chooses the trust
//! anchors: a certificate that is no CA is an anchor only for itself.

use std::sync::Arc;

use ouzel_protocol::security::tls::provider;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use crate::server::certificate;

#[derive(Debug)]
struct ClientVerifier {
    trusted: Vec<CertificateDer<'static>>,
    of_all: Arc<dyn ClientCertVerifier>,
    /// `None` if no trusted certificate is a CA.
    of_cas: Option<Arc<dyn ClientCertVerifier>>,
    is_mandatory: bool,
}

/// Returns a verifier that admits clients without a certificate, unless one `is_mandatory`. It asks for none if nothing
/// is `trusted`.
pub(super) fn verifier(trusted: Vec<CertificateDer<'static>>, is_mandatory: bool) -> Arc<dyn ClientCertVerifier> {
    let Some(of_all) = with_anchors(trusted.iter()) else { return WebPkiClientVerifier::no_client_auth() };
    let of_cas = with_anchors(trusted.iter().filter(|one| certificate::is_ca(one)));
    Arc::new(ClientVerifier { trusted, of_all, of_cas, is_mandatory })
}

fn with_anchors<'a>(anchors: impl Iterator<Item = &'a CertificateDer<'static>>) -> Option<Arc<dyn ClientCertVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(anchors.cloned());
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider()).build().ok()
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let is_listed = self.trusted.iter().any(|trusted| trusted[..] == own[..]);
        let verifier = if is_listed { Some(&self.of_all) } else { self.of_cas.as_ref() };
        verifier.ok_or(CertificateError::UnknownIssuer)?.verify_client_cert(own, intermediates, now)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.of_all.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.of_all.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.of_all.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.of_all.supported_verify_schemes()
    }
}

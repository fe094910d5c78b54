//! The proof of the cluster token on a link between two nodes (`docs/design/security.md`).
//!
//! 1. Both sides complete TLS 1.3. The dialer checks the signature of the handshake, but not the certificate.
//! 2. The dialer sends two proofs, one for its oldest token and one for its newest.
//! 3. The listener responds with its proof for the newest token that both have, or closes the connection.
//!
//! A proof is an HMAC of the sender's role and of the channel binding of RFC 9266. A relay that ends TLS has two
//! different bindings, so it cannot pass a proof on.

use std::sync::Arc;

use aws_lc_rs::hmac;
use ouzel_protocol::security::secret::is_equal;
use ouzel_protocol::security::tls::{NODE_NAME, provider};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ClientConnection, Connection, DigitallySignedStruct, Error, PeerIncompatible, ServerConfig,
    SignatureScheme,
};

use crate::token::{Keyring, Token};

/// Length of the listener's proof in bytes.
pub const PROOF_BYTES: usize = 32;
/// Length of the dialer's proofs in bytes.
pub const OFFER_BYTES: usize = 2 * PROOF_BYTES;

/// The TLS settings of both ends of a link.
#[derive(Debug)]
pub struct LinkTls {
    dialer: Arc<ClientConfig>,
    /// The settings of the listener.
    pub listener: Arc<ServerConfig>,
}

impl LinkTls {
    /// Creates the settings. Any certificate will do.
    #[must_use]
    pub fn new(certificate: Arc<CertifiedKey>) -> Self {
        let verifier = Arc::new(SignatureVerifier(provider().signature_verification_algorithms));
        let dialer = ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
        let dialer = dialer.expect("the provider has TLS 1.3").dangerous().with_custom_certificate_verifier(verifier);
        let mut dialer = dialer.with_no_client_auth();
        dialer.resumption = Resumption::disabled();
        let listener = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
        let listener = listener.expect("the provider has TLS 1.3").with_no_client_auth();
        let mut listener = listener.with_cert_resolver(Arc::new(SingleCertAndKey::from(certificate)));
        listener.session_storage = Arc::new(NoServerSessionStorage {});
        listener.send_tls13_tickets = 0;
        Self { dialer: Arc::new(dialer), listener: Arc::new(listener) }
    }

    /// Begins the handshake of a dialer.
    #[must_use]
    pub fn dial(&self) -> Connection {
        let name = ServerName::try_from(NODE_NAME).expect("the name is legal");
        ClientConnection::new(Arc::clone(&self.dialer), name).expect("the settings are fixed").into()
    }
}

/// The bytes that only the two ends of one TLS connection share.
pub struct ChannelBinding([u8; 32]);

impl ChannelBinding {
    /// Returns the binding of a connection.
    ///
    /// # Errors
    /// The handshake is not complete.
    pub fn of(connection: &Connection) -> Result<Self, Error> {
        connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b"")).map(Self)
    }

    /// Returns the proofs of the dialer.
    #[must_use]
    pub fn offer(&self, keyring: &Keyring) -> Vec<u8> {
        [keyring.oldest(), keyring.newest()].map(|token| self.proof(token, "dialer")).concat()
    }

    /// Checks the proofs of the dialer. Returns the token that both sides have, and the proof of the listener.
    #[must_use]
    pub fn accept<'k>(&self, keyring: &'k Keyring, offer: &[u8]) -> Option<(&'k Token, Vec<u8>)> {
        let is_offered =
            |token: &&Token| offer.chunks(PROOF_BYTES).any(|one| is_equal(one, &self.proof(token, "dialer")));
        keyring.tokens().iter().rfind(is_offered).map(|token| (token, self.proof(token, "listener")))
    }

    /// Checks the proof of the listener. Returns the token that both sides have.
    #[must_use]
    pub fn confirm<'k>(&self, keyring: &'k Keyring, proof: &[u8]) -> Option<&'k Token> {
        keyring.tokens().iter().find(|token| is_equal(proof, &self.proof(token, "listener")))
    }

    fn proof(&self, token: &Token, role: &str) -> Vec<u8> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &token.derive("link"));
        hmac::sign(&key, &[role.as_bytes(), &self.0].concat()).as_ref().to_vec()
    }
}

/// A verifier that accepts every certificate whose key has signed the handshake. The proof authenticates the peer.
#[derive(Debug)]
struct SignatureVerifier(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for SignatureVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

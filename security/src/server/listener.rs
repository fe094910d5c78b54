//! TLS on the listeners for clients: versions 1.3 and 1.2, without early data.

use std::sync::Arc;

use ouzel_protocol::security::tls::{NODE_NAME, provider};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;

use crate::server::client_verifier::verifier;

/// The certificates of a node.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// The certificate for clients that have a token.
    pub issued: Arc<CertifiedKey>,
    /// The certificate that all clients see instead, except those that ask for [`NODE_NAME`].
    pub own: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let own = self.own.as_ref().filter(|_| hello.server_name() != Some(NODE_NAME));
        Some(Arc::clone(own.unwrap_or(&self.issued)))
    }
}

/// Whether a listener asks its clients for a certificate, as in Kafka's `ssl.client.auth`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// It never asks.
    None,
    /// It asks if any CA is trusted, but also admits clients without a certificate.
    #[default]
    Requested,
    /// It rejects clients without a certificate.
    Required,
}

/// The TLS settings of the client listeners, which only differ in their [`ClientAuth`].
#[derive(Debug)]
pub struct ClientListenerTls {
    none: Arc<ServerConfig>,
    requested: Arc<ServerConfig>,
    required: Arc<ServerConfig>,
}

impl ClientListenerTls {
    /// Creates settings that accept client certificates from `client_cas`. Without any, no certificate is asked for.
    #[must_use]
    pub fn new(certificates: &Certificates, client_cas: &[CertificateDer<'static>]) -> Self {
        let asking = |is_mandatory| with_verifier(certificates.clone(), verifier(client_cas.to_vec(), is_mandatory));
        Self {
            none: with_verifier(certificates.clone(), WebPkiClientVerifier::no_client_auth()),
            requested: asking(false),
            required: asking(true),
        }
    }

    /// Returns the settings for one listener.
    #[must_use]
    pub fn config(&self, client_auth: ClientAuth) -> Arc<ServerConfig> {
        Arc::clone(match client_auth {
            ClientAuth::None => &self.none,
            ClientAuth::Requested => &self.requested,
            ClientAuth::Required => &self.required,
        })
    }
}

fn with_verifier(certificates: Certificates, verifier: Arc<dyn ClientCertVerifier>) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let mut config = builder
        .expect("the provider has these versions")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(certificates));
    config.ignore_client_order = true;
    // Connections live long, and a resumed session would skip the check of the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

//! TLS on the listeners for clients: versions 1.3 and 1.2, without early data.

use std::sync::Arc;

use ouzel_protocol::security::tls::{NODE_NAME, provider};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::server::client_verifier::verifier;

/// The certificates of a node.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// The certificate of the token's CA.
    pub issued: Arc<CertifiedKey>,
    /// The operator's certificate, or one of a kept CA. All clients see it, except those that ask for [`NODE_NAME`].
    pub own: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let own = self.own.as_ref().filter(|_| hello.server_name() != Some(NODE_NAME));
        Some(Arc::clone(own.unwrap_or(&self.issued)))
    }
}

/// Returns the settings of a listener. If there are `client_cas`, a client may show a certificate of these.
#[must_use]
pub fn config(certificates: Certificates, client_cas: Vec<CertificateDer<'static>>) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let mut config = builder
        .expect("the provider has these versions")
        .with_client_cert_verifier(verifier(client_cas))
        .with_cert_resolver(Arc::new(certificates));
    config.ignore_client_order = true;
    // Connections live long, and a resumed session would skip the check of the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

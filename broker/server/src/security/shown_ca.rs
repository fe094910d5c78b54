//! Remembers which CA was presented to one client connection. The connection is closed when the node stops using that
//! CA, so that a client which does not trust the new one fails while the operator is still watching, rather than at
//! some later reconnect.

use std::cell::Cell;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ouzel_protocol::access::USER_PREFIX;
use ouzel_protocol::peer::CaClient;
use ouzel_security::rustls::ServerConfig;
use ouzel_security::server::listener::ClientAuth;

use crate::security::authorizer::Authorizer;
use crate::security::keys::Keys;
use crate::security::node_security::Security;

pub(crate) struct ShownCa {
    security: Arc<Security>,
    host: IpAddr,
    fingerprint: String,
    /// The end of the last test that has begun before the handshake.
    test_end: Option<Instant>,
    is_test: bool,
    is_accepted: Cell<bool>,
    /// The generation of the keys in which the client was last recorded.
    noted_generation: Cell<Option<u64>>,
    is_outdated: Cell<bool>,
}

impl ShownCa {
    /// Chooses the settings for a handshake. Returns no CA if the node shows the operator's certificate.
    pub(crate) fn choose(
        security: &Arc<Security>,
        keys: &Keys,
        host: IpAddr,
        client_auth: ClientAuth,
    ) -> (Arc<ServerConfig>, Option<Box<Self>>) {
        let host = host.to_canonical();
        let test = security.ca_test.lock();
        let in_test = keys.clients_in_test.as_ref().filter(|_| test.shows_new_ca(host, Instant::now()));
        let shown = security.config.identity_files.is_none().then(|| Self {
            security: Arc::clone(security),
            host,
            fingerprint: if in_test.is_some() { keys.token_ca.clone() } else { keys.shown_ca.clone() },
            test_end: test.end,
            is_test: in_test.is_some(),
            is_accepted: Cell::new(false),
            noted_generation: Cell::new(None),
            is_outdated: Cell::new(false),
        });
        (in_test.unwrap_or(&keys.clients).config(client_auth), shown.map(Box::new))
    }

    /// Records that the client has accepted the certificate. Returns whether this is the first time.
    pub(crate) fn accept(&self) -> bool {
        let is_new = !self.is_accepted.replace(true);
        if is_new && self.is_test {
            self.security.ca_test.lock().note_accepted(self.host);
        }
        is_new
    }

    /// Leaves the connection out of the test, because the client has seen another certificate.
    pub(crate) fn discard(&self) {
        self.is_accepted.set(true);
    }

    /// Records that the handshake has failed with a TLS error.
    pub(crate) fn refuse(&self) {
        if self.is_test {
            self.security.ca_test.lock().note_abandoned(self.host, true);
        }
    }

    /// Updates this connection's part in the CA test after the client or the keys have changed.
    pub(crate) fn follow(&self, client: &Authorizer) {
        let generation = Some(self.security.generation());
        let Some(keys) = self.security.keys().filter(|_| self.noted_generation.get() != generation) else { return };
        let mut test = self.security.ca_test.lock();
        let trusts_new_ca = self.fingerprint == keys.token_ca;
        let is_closed_by_test = !trusts_new_ca && self.test_end != test.end;
        if is_closed_by_test && !self.is_outdated.get() {
            test.note_closed(self.host);
        }
        self.is_outdated.set(is_closed_by_test || (!trusts_new_ca && self.fingerprint != keys.shown_ca));
        if !self.is_accepted.get() || client.identity().is_none() {
            return;
        }
        self.noted_generation.set(generation);
        if keys.clients_in_test.is_some() {
            test.note_client(CaClient {
                principal: format!("{USER_PREFIX}{}", client.user()),
                trusts_new_ca,
                is_earlier: false,
                host: self.host.to_string(),
                client_id: client.client_id.clone(),
            });
        }
    }

    /// Returns whether the client must connect again, as the last call of [`follow`](Self::follow) has found.
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.get()
    }
}

impl Drop for ShownCa {
    fn drop(&mut self) {
        if self.is_test && !self.is_accepted.get() {
            self.security.ca_test.lock().note_abandoned(self.host, false);
        }
    }
}

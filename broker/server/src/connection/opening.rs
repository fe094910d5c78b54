//! Sets up a client connection before its first request. On a node with a token, this performs the TLS handshake and
//! logs the client in if it presented a certificate.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use ouzel_protocol::access::ANONYMOUS_USER;
use ouzel_runtime::{PoolBuf, Socket, timeout_at};
use ouzel_security::rustls::{Connection, ServerConnection};
use ouzel_security::server::listener::ClientAuth;
use ouzel_security::server::login::Identity;
use ouzel_security::tls::{NODE_NAME, explain_at_broker};

use crate::connection::admission::Admission;
use crate::connection::gate::Gate;
use crate::limits::KAFKA_LOGIN_STEP_MS_MAX;
use crate::net::addresses::unmapped;
use crate::net::tls_stream::{TlsStream, tls_error};
use crate::net::transport::{Transport, first_bytes};
use crate::requests::wire_protocol::WireProtocol;
use crate::security::concessions::WithoutTls;
use crate::security::logins::{ClientCertificate, TLS_MECHANISM};
use crate::security::node_security::Security;
use crate::security::shown_ca::ShownCa;
use crate::shard::state::ShardState;

/// A connection whose frames can be read.
pub(crate) struct Opening {
    pub(crate) transport: Transport,
    /// Plain bytes that were received already.
    pub(crate) first: Option<PoolBuf>,
    pub(crate) gate: Gate,
}

/// The outcome of the first bytes of a connection.
struct Negotiated {
    transport: Transport,
    first: Option<PoolBuf>,
    certificate: Option<ClientCertificate>,
    shown_ca: Option<Box<ShownCa>>,
}

impl Negotiated {
    fn plain(socket: Socket, first: Option<PoolBuf>) -> Self {
        Self { transport: Transport::plain(socket), first, certificate: None, shown_ca: None }
    }
}

/// Opens a connection. A node with a token gives it a `handshake_permit`. Returns `None` if the connection has failed,
/// took too long, or the broker stops. A failure of TLS is in the audit log then.
pub(crate) async fn open(
    state: &Rc<ShardState>,
    socket: Socket,
    handshake_permit: Option<Admission>,
    came_by: usize,
    protocol: WireProtocol,
) -> Option<Opening> {
    let peer = unmapped(socket.peer());
    let login_step = Duration::from_millis(match protocol {
        WireProtocol::Kafka => KAFKA_LOGIN_STEP_MS_MAX,
        WireProtocol::Native => state.connection_limits.settings.hello_ms,
    });
    let listener = &state.addresses.listeners[came_by].endpoint.listener;
    let Negotiated { transport, first, certificate, shown_ca } = if handshake_permit.is_none() {
        Negotiated::plain(socket, None)
    } else {
        let deadline = state.shard.now() + login_step;
        let negotiation = Box::pin(timeout_at(&state.shard, deadline, negotiate(&state.security, listener, socket)));
        let Either::Left((negotiated, _)) = select(negotiation, pin!(state.stopping.wait())).await else { return None };
        negotiated
            .ok()?
            .inspect_err(|error| match tls_error(error) {
                Some(error) => state.security.login_failed(peer, "", TLS_MECHANISM, None, &explain_at_broker(error)),
                None => tracing::debug!(shard = state.index.0, %peer, %error, "connection closed"),
            })
            .ok()?
    };
    let mut gate = Gate::new(state, peer, transport.has_tls(), handshake_permit, login_step);
    gate.shown_ca = shown_ca;

    let rules = state.security.config.concessions.of_listener(listener);
    gate.is_tls_optional = rules.without_tls != WithoutTls::Refused;
    let is_anonymous =
        if gate.has_tls { rules.is_anonymous_with_tls } else { rules.without_tls == WithoutTls::Anonymous };
    if is_anonymous && certificate.is_none() {
        gate.log_in(Identity { user: ANONYMOUS_USER.to_owned(), credential: None, expiry: None }, None);
    }
    if let Some(certificate) = certificate {
        state.security.logged_in_by_certificate(peer, protocol.into(), &certificate);
        gate.log_in_by_certificate(certificate.identity, certificate.lifetime);
    }
    Some(Opening { transport, first, gate })
}

async fn negotiate(security: &Arc<Security>, listener: &str, socket: Socket) -> io::Result<Negotiated> {
    let (first, is_tls) = first_bytes(&socket).await?;
    let Some(keys) = security.keys().filter(|_| is_tls) else {
        return Ok(Negotiated::plain(socket, Some(first)));
    };
    let received = first.to_vec();
    drop(first);
    let client_auth = security.config.client_auth.get(listener).copied().unwrap_or_default();
    let (config, mut shown_ca) = ShownCa::choose(security, &keys, unmapped(socket.peer()).ip(), client_auth);
    let session = ServerConnection::new(config).map_err(io::Error::other)?;
    let handshake = TlsStream::handshake(socket, session.into(), received, Some(security)).await;
    if handshake.as_ref().is_err_and(|error| tls_error(error).is_some()) {
        shown_ca.iter().for_each(|shown_ca| shown_ca.refuse());
    }
    let stream = handshake?;
    // A client with the token has seen the CA of the token.
    if matches!(&*stream.session.borrow(), Connection::Server(session) if session.server_name() == Some(NODE_NAME))
        && let Some(unused) = shown_ca.take()
    {
        unused.discard();
    }
    let certificate = certificate_of(security, &stream);
    // The handshake lets a certificate through that maps to no user, and asks for none if no CA is usable.
    if client_auth == ClientAuth::Required && certificate.is_none() {
        return Err(io::Error::other("the listener requires a certificate that identifies a user"));
    }
    Ok(Negotiated { transport: Transport::tls(stream), first: None, certificate, shown_ca })
}

/// Returns the client's certificate. A client without one, or with one that names no user, can use SASL.
fn certificate_of(security: &Security, stream: &TlsStream) -> Option<ClientCertificate> {
    let session = stream.session.borrow();
    security.client_certificate(unmapped(stream.socket.peer()), session.peer_certificates()?)
}

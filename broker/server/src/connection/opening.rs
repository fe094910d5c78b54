//! The beginning of a client's connection on a node with a token: the handshake of TLS, and the login by a certificate.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use ouzel_runtime::{PoolBuf, Socket, timeout_at};
use ouzel_security::rustls::ServerConnection;
use ouzel_security::server::certificate;
use ouzel_security::server::login::Identity;
use ouzel_security::tls::explain_at_broker;

use crate::connection::gate::Gate;
use crate::lobby::Seat;
use crate::security::node_security::Security;
use crate::shard::state::ShardState;
use crate::tls_stream::{TlsStream, tls_error};
use crate::transport::{Transport, first_bytes};

/// The name of a login by a certificate in the audit log.
const MECHANISM: &str = "TLS";

/// A connection whose frames can be read.
pub(crate) struct Opening {
    pub(crate) transport: Transport,
    /// Plain bytes that were received already.
    pub(crate) first: Option<PoolBuf>,
    pub(crate) gate: Gate,
}

/// Opens a connection. A node with a token gives it a `seat`. Returns `None` if the connection has failed, took too
/// long, or the broker stops. A failure of TLS is in the audit log then.
pub(crate) async fn open(state: &Rc<ShardState>, socket: Socket, seat: Option<Seat>) -> Option<Opening> {
    let peer = socket.peer();
    let accepted = state.shard.now();
    let (transport, first, identity) = if seat.is_none() {
        (Transport::plain(socket), None, None)
    } else {
        let deadline = accepted + Duration::from_millis(state.limits.hello_ms);
        let negotiation = Box::pin(timeout_at(&state.shard, deadline, negotiate(&state.security, socket)));
        let Either::Left((negotiated, _)) = select(negotiation, pin!(state.stopping.wait())).await else { return None };
        negotiated
            .ok()?
            .inspect_err(|error| match tls_error(error) {
                Some(error) => state.security.login_failed(peer, "", MECHANISM, None, &explain_at_broker(error)),
                None => tracing::debug!(shard = state.index.0, %peer, %error, "connection closed"),
            })
            .ok()?
    };
    let gate = Gate::new(state, peer, transport.has_tls(), seat, accepted);
    identity.into_iter().for_each(|identity| gate.log_in(identity, None));
    Some(Opening { transport, first, gate })
}

async fn negotiate(security: &Security, socket: Socket) -> io::Result<(Transport, Option<PoolBuf>, Option<Identity>)> {
    let (first, is_tls) = first_bytes(&socket).await?;
    let Some(keys) = security.keys().filter(|_| is_tls) else {
        return Ok((Transport::plain(socket), Some(first), None));
    };
    let received = first.to_vec();
    drop(first);
    let session = ServerConnection::new(keys.clients.clone()).map_err(io::Error::other)?;
    let stream = TlsStream::handshake(socket, session.into(), received, Some(security)).await?;
    let identity = identity_of(security, &stream);
    Ok((Transport::tls(stream), None, identity))
}

/// Returns the user of the client's certificate. A client without one, or with one that names no user, can use SASL.
fn identity_of(security: &Security, stream: &TlsStream) -> Option<Identity> {
    let session = stream.session.borrow();
    let subject = certificate::subject(session.peer_certificates()?.first()?)?;
    let identity = match security.config.mapping_rules.user(&subject) {
        Some(user) => Identity::external(user, None).map_err(|error| error.to_string()),
        None => Err("no rule of ssl.principal.mapping.rules matches the subject".to_owned()),
    };
    identity
        .inspect_err(|reason| security.login_failed(stream.socket.peer(), "", MECHANISM, Some(&subject), reason))
        .ok()
}

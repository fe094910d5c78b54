//! The first bytes of a connection. They tell TLS from plain HTTP, so both share the port.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ouzel_security::tls::{explain_at_broker, is_handshake};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::delivery::Stream;
use crate::logins::{HttpConnection, Logins, Origin, Port};

/// Returns the stream of plaintext, and what the handshake says about the client. Returns `None` if the handshake fails
/// or takes too long.
pub(super) async fn open(
    stream: TcpStream,
    port: Port,
    logins: &Logins,
    within: Duration,
) -> Option<(Box<dyn Stream>, HttpConnection)> {
    let address = ouzel_broker::unmapped(stream.peer_addr().ok()?);
    let plain = Origin { address, has_tls: false, port };
    let Some(keys) = logins.security.keys() else { return Some((Box::new(stream), logins.connect(plain, None))) };
    let opened = timeout(within, async {
        let mut first = [0; 3];
        let count = stream.peek(&mut first).await?;
        // No method of HTTP begins like a handshake, so one byte decides.
        if count == 0 || is_handshake(&first[..count]) == Some(false) {
            return Ok((Box::new(stream) as Box<dyn Stream>, logins.connect(plain, None)));
        }
        // The header and the body of a response are records of their own.
        stream.set_nodelay(true)?;
        let config = Arc::clone(if port == Port::Admin { &keys.admin } else { &keys.http });
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let connection = logins.connect(Origin { has_tls: true, ..plain }, stream.get_ref().1.peer_certificates());
        io::Result::Ok((Box::new(stream) as Box<dyn Stream>, connection))
    });
    let opened = opened.await.ok()?;
    if let Some(error) = opened.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref()) {
        logins.security.login_failed(address, "", "TLS", None, &explain_at_broker(error));
    }
    opened.ok()
}

//! The first bytes of a connection. They tell TLS from plain HTTP, so both share the port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker::admin::Security;
use ouzel_security::tls::{explain_at_broker, is_handshake};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::delivery::Stream;
use crate::limits::ADMIN_HEADER_MS_MAX;

/// Returns the stream of plaintext, and whether it has TLS. Returns `None` if the handshake fails or takes too long.
pub(super) async fn open(
    stream: TcpStream,
    address: SocketAddr,
    security: &Security,
) -> Option<(Box<dyn Stream>, bool)> {
    let Some(keys) = security.keys() else { return Some((Box::new(stream), false)) };
    let opened = timeout(Duration::from_millis(ADMIN_HEADER_MS_MAX), async {
        let mut first = [0; 3];
        let count = stream.peek(&mut first).await?;
        // No method of HTTP begins like a handshake, so one byte decides.
        if count == 0 || is_handshake(&first[..count]) == Some(false) {
            return Ok((Box::new(stream) as Box<dyn Stream>, false));
        }
        // The header and the body of a response are records of their own.
        stream.set_nodelay(true)?;
        io::Result::Ok((Box::new(TlsAcceptor::from(Arc::clone(&keys.admin)).accept(stream).await?) as _, true))
    });
    let opened = opened.await.ok()?;
    if let Some(error) = opened.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref()) {
        security.login_failed(address, "", "TLS", None, &explain_at_broker(error));
    }
    opened.ok()
}

//! A byte stream that is either plain or TLS, so that client and peer connections can use the same code for both. The
//! methods mirror those of [`Socket`], where they are documented, and cost a plain connection only one extra branch.

use std::io;
use std::rc::Rc;

use bytes::BytesMut;
use ouzel_runtime::{Outgoing, PeerProgress, PoolBuf, Socket};
use ouzel_security::tls::is_handshake;

use crate::net::tls_stream::TlsStream;

/// One connection. Clones share it.
#[derive(Clone)]
pub(crate) struct Transport {
    /// For addresses, shutdowns and the kernel's counts of ciphertext. Bytes must not bypass the transport.
    pub(crate) socket: Socket,
    tls: Option<Rc<TlsStream>>,
}

/// Waits for the first bytes of a connection. Returns them, and whether they begin a handshake of TLS.
pub(crate) async fn first_bytes(socket: &Socket) -> io::Result<(PoolBuf, bool)> {
    let next = async || socket.recv().await?.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof));
    let mut first = next().await?;
    loop {
        match is_handshake(&first) {
            Some(is_tls) => return Ok((first, is_tls)),
            None => first = first.joined(next().await?),
        }
    }
}

// The futures of TLS are boxed, because each plain connection would otherwise have memory for them.
impl Transport {
    pub(crate) fn plain(socket: Socket) -> Self {
        Self { socket, tls: None }
    }

    pub(crate) fn tls(stream: TlsStream) -> Self {
        Self { socket: stream.socket.clone(), tls: Some(Rc::new(stream)) }
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) async fn recv(&self) -> io::Result<Option<PoolBuf>> {
        match &self.tls {
            None => self.socket.recv().await,
            Some(tls) => Box::pin(tls.recv()).await,
        }
    }

    pub(crate) async fn recv_exact(&self, buf: BytesMut, bytes: usize) -> io::Result<BytesMut> {
        match &self.tls {
            None => self.socket.recv_exact(buf, bytes).await,
            Some(tls) => Box::pin(tls.recv_at_least(buf, bytes, bytes)).await,
        }
    }

    pub(crate) async fn recv_direct(&self, buf: BytesMut, bytes: usize) -> io::Result<BytesMut> {
        match &self.tls {
            None => self.socket.recv_direct(buf, bytes).await,
            Some(tls) => Box::pin(tls.recv_up_to(buf, bytes, bytes)).await,
        }
    }

    pub(crate) async fn recv_some(&self, buf: BytesMut, bytes_max: usize) -> io::Result<BytesMut> {
        match &self.tls {
            None => self.socket.recv_some(buf, bytes_max).await,
            Some(tls) => Box::pin(tls.recv_at_least(buf, 1, bytes_max)).await,
        }
    }

    pub(crate) async fn send_outgoing(&self, outgoing: Outgoing) -> (io::Result<()>, Outgoing) {
        match &self.tls {
            None => self.socket.send_outgoing(outgoing).await,
            Some(tls) => (Box::pin(tls.send(&outgoing)).await, outgoing),
        }
    }

    /// Returns the bytes that one message of `bytes` takes on a link.
    pub(crate) fn wire_bytes(&self, bytes: usize) -> usize {
        if self.has_tls() { TlsStream::wire_bytes(bytes) } else { bytes }
    }

    /// Returns the progress of the peer. Its received bytes are a position in the plain stream.
    pub(crate) fn peer_progress(&self) -> io::Result<PeerProgress> {
        let progress = self.socket.peer_progress()?;
        let overhead = self.tls.as_ref().map_or(0, |tls| tls.received_overhead());
        Ok(PeerProgress { received: progress.received.saturating_sub(overhead), ..progress })
    }
}

//! The handshake of a connection between two nodes: TLS, and the proof that both know the cluster token. No frame can
//! be parsed before that, because a wire needs a [`Proven`], which only this file can create. The scheme itself is in
//! `ouzel_security::server::link`.
//!
//! These handshakes run on the shard, so that a flood of client authentications cannot delay an election.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ouzel_runtime::{Shard, Socket};
use ouzel_security::Token;
use ouzel_security::rustls::ServerConnection;
use ouzel_security::server::link::{ChannelBinding, OFFER_BYTES, PROOF_BYTES};

use crate::net::addresses::unmapped;
use crate::net::tls_stream::TlsStream;
use crate::net::transport::{Transport, first_bytes};
use crate::security::keys::Keys;
use crate::security::node_security::{Security, SecurityMode};

/// A connection that this node's mode admits.
pub(crate) struct Proven {
    pub(super) transport: Transport,
    /// The token that the peer has proved; `None` on a plain connection.
    pub(super) token: Option<Token>,
    /// The first bytes of a plain connection.
    pub(super) unread: BytesMut,
}

impl Proven {
    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some()
    }

    fn plain(socket: Socket, unread: &[u8]) -> Self {
        Self { transport: Transport::plain(socket), token: None, unread: unread.into() }
    }
}

/// Returns the time for the beginning of a connection, which is `plain` without the two round trips of the proof.
pub(crate) fn patience(security: &Security, plain: Duration) -> Duration {
    if security.mode() == SecurityMode::Open { plain } else { 2 * plain }
}

/// Connects to the first address of a host that accepts. Returns the error of the last one.
pub(crate) async fn connect(shard: &Shard, host: &str, port: u16) -> io::Result<Socket> {
    let mut outcome = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in shard.resolve(host, port).await? {
        outcome = shard.connect(address).await;
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Proves the token to the listener, and checks its proof. A permissive node connects again without TLS if the peer has
/// no token, until the cluster requires one.
pub(crate) async fn as_dialer(shard: &Shard, security: &Security, socket: Socket) -> io::Result<Proven> {
    let Some(keys) = security.keys() else { return Ok(Proven::plain(socket, &[])) };
    let peer = unmapped(socket.peer());
    let stream = match TlsStream::handshake(socket, keys.links.dial(), Vec::new(), None).await {
        Ok(stream) => stream,
        Err(_) if security.admits_link(None) => {
            return Ok(Proven::plain(shard.connect(peer).await?, &[]));
        }
        Err(error) => return Err(refused(&format!("that node has no cluster token, or is stopping ({error})"))),
    };
    let (transport, binding) = bound(stream)?;
    send(&transport, binding.offer(&keys.keyring)).await?;
    let proof = transport.recv_exact(BytesMut::new(), PROOF_BYTES).await.unwrap_or_default();
    let token = binding.confirm(&keys.keyring, &proof).ok_or_else(|| other_token(&keys))?;
    security.peer_logged_in(peer, Some(token));
    Ok(Proven { transport, token: Some(token.clone()), unread: BytesMut::new() })
}

/// Checks the proof of the dialer, and proves the token to it. Records the outcome in the audit log.
pub(crate) async fn as_listener(security: &Security, socket: Socket) -> io::Result<Proven> {
    let Some(keys) = security.keys() else { return Ok(Proven::plain(socket, &[])) };
    let peer = unmapped(socket.peer());
    let failed = |error: io::Error| {
        security.login_failed(peer, "", "cluster token", None, &error);
        error
    };
    let (first, is_tls) = first_bytes(&socket).await?;
    let received = first.to_vec();
    drop(first);
    if !is_tls {
        let is_admitted = security.admits_link(None);
        return if is_admitted {
            security.peer_logged_in(peer, None);
            Ok(Proven::plain(socket, &received))
        } else {
            Err(failed(refused("the peer has no cluster token; start it with --token-file")))
        };
    }
    let session = ServerConnection::new(keys.links.listener.clone()).map_err(io::Error::other)?;
    let (transport, binding) = bound(TlsStream::handshake(socket, session.into(), received, None).await?)?;
    let offer = transport.recv_exact(BytesMut::new(), OFFER_BYTES).await?;
    let (token, proof) = binding.accept(&keys.keyring, &offer).ok_or_else(|| failed(other_token(&keys)))?;
    security.peer_logged_in(peer, Some(token));
    send(&transport, proof).await?;
    Ok(Proven { transport, token: Some(token.clone()), unread: BytesMut::new() })
}

fn bound(stream: TlsStream) -> io::Result<(Transport, ChannelBinding)> {
    let binding = ChannelBinding::of(&stream.session.borrow()).map_err(io::Error::other)?;
    Ok((Transport::tls(stream), binding))
}

async fn send(transport: &Transport, proof: Vec<u8>) -> io::Result<()> {
    transport.send_outgoing(Bytes::from(proof).into()).await.0
}

fn other_token(keys: &Keys) -> io::Error {
    let own = keys.keyring.newest().fingerprint();
    refused(&format!(
        "the peer did not authenticate with this node's cluster token {own}; use the same token file on all nodes"
    ))
}

fn refused(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

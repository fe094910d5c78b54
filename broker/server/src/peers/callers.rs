//! Accepts connections on the peer port while a node is still starting. Their handshakes run concurrently, so a
//! stranger that connects and stays silent does not delay a real member.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::stream::FuturesUnordered;
use ouzel_protocol::peer::{Hello, Message};
use ouzel_runtime::{Listener, Shard, timeout_at};

use crate::net::unauthenticated_connections::UnauthenticatedConnections;
use crate::peers::proof;
use crate::peers::wire::{HELLO_BYTES_MAX, Wire};
use crate::security::node_security::Security;

/// Longest wait for a hello.
const GREETING_WAIT: Duration = Duration::from_secs(1);
const GREETING_COUNT_MAX: usize = 16;
const RETRY: Duration = Duration::from_millis(200);

/// The peer port of shard 0 during a start.
#[derive(Clone, Copy)]
pub(crate) struct PeerPort<'a> {
    pub(crate) shard: &'a Shard,
    pub(crate) listener: &'a Listener,
    pub(crate) security: &'a Arc<Security>,
}

/// The callers that have not sent their hellos yet.
pub(crate) struct Callers<'a> {
    port: PeerPort<'a>,
    unauthenticated: Rc<UnauthenticatedConnections>,
    greetings: FuturesUnordered<LocalBoxFuture<'a, Option<(Wire, Hello)>>>,
}

impl<'a> Callers<'a> {
    pub(crate) fn new(port: PeerPort<'a>) -> Self {
        Self { port, unauthenticated: Rc::default(), greetings: FuturesUnordered::new() }
    }

    /// Returns the next caller that has sent a hello. Cancel-safe.
    pub(crate) async fn next(&mut self) -> (Wire, Hello) {
        let PeerPort { shard, listener, security } = self.port;
        loop {
            let accepted = if self.greetings.is_empty() {
                listener.accept().await
            } else {
                match select(self.greetings.next(), std::pin::pin!(listener.accept())).await {
                    Either::Left((Some(Some(caller)), _)) => return caller,
                    Either::Left(_) => continue,
                    Either::Right((accepted, _)) => accepted,
                }
            };
            let Ok((socket, _)) = accepted else {
                shard.sleep(RETRY).await;
                continue;
            };
            let handshake_permit = self.unauthenticated.enter(&socket, GREETING_COUNT_MAX);
            let greeting = async move {
                let _handshake_permit = handshake_permit;
                let mut wire = Wire::new(proof::as_listener(security, socket).await.ok()?);
                let Ok(Message::Hello(hello)) = wire.receive(HELLO_BYTES_MAX).await else { return None };
                Some((wire, hello))
            };
            let deadline = shard.now() + proof::patience(security, GREETING_WAIT);
            self.greetings.push(Box::pin(async move { timeout_at(shard, deadline, greeting).await.ok()? }));
        }
    }
}

//! The link from this shard to one shard of another node. It has one bidirectional connection for each [`Lane`], and
//! when one of them closes, so does the other. Messages are dropped while a lane is not connected, and when it closes.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use ouzel_protocol::native::FRAME_BYTES_MAX;
use ouzel_protocol::peer::{Destination, Hop, Message, Payload, RaftKind, Relay, Request, Response};
use ouzel_protocol::{ErrorCode, NodeId, SetId, ShardIndex};
use ouzel_runtime::sync::{Notify, oneshot};
use ouzel_runtime::{Instant, Shard, timeout_at};

use crate::peers::call::{Body, CallError, CallResult, PeerCall};
use crate::peers::lane::{Lane, payload_bytes};
use crate::peers::session::Session;
use crate::peers::wire::Wire;
use crate::security::node_security::Security;

/// Silence of a lane that is longer than the time between two heartbeats.
const SILENCE: Duration = Duration::from_millis(150);
/// Longest time between the two connections of a link.
const OTHER_LANE_WAIT: Duration = Duration::from_secs(2);
/// Most bytes of payloads in an entry or a request that takes the control lane.
const CONTROL_BYTES_MAX: usize = 64 * 1024;
/// Bytes in the control lane at which it takes no more messages of other links.
const RELAYED_BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Default)]
pub(crate) struct Link {
    /// The present connection of each lane.
    sessions: RefCell<[Option<Rc<Session>>; 2]>,
    /// Number of connections so far.
    pub(crate) session_count: Cell<u64>,
    /// Signals that the connections have ended.
    pub(crate) ended: Notify,
    /// The way of gossip and of the metadata's messages while the link is down.
    pub(super) relay_route: RefCell<Option<RelayRoute>>,
    last_id: Cell<u64>,
}

/// The way to a peer through a third node.
pub(super) struct RelayRoute {
    /// The link to the third node.
    pub(super) via: Weak<Link>,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
}

impl Link {
    /// Returns whether both lanes have a connection.
    pub(crate) fn is_up(&self) -> bool {
        self.sessions.borrow().iter().all(Option::is_some)
    }

    /// Returns whether a lane has a connection.
    pub(crate) fn is_taken(&self) -> bool {
        self.sessions.borrow().iter().any(Option::is_some)
    }

    /// Returns whether the messages of a replica set have a way to the peer.
    pub(crate) fn carries(&self, set: SetId) -> bool {
        self.is_up() || (set == SetId::METADATA && self.relay_route.borrow().is_some())
    }

    /// Returns the bytes of a replica set that wait for the bulk lane.
    pub(crate) fn waiting_bytes(&self, set: SetId) -> usize {
        self.sessions.borrow()[Lane::Bulk as usize].as_ref().map_or(0, |bulk| bulk.waiting_bytes(Some(set)))
    }

    /// Returns whether the bulk lane delivers while the control lane is silent. The peer then runs, and its heartbeats
    /// wait in the network or are being sent again. Knows only what earlier calls have seen, so call it at each tick.
    pub(crate) fn is_congested(&self, now: Instant) -> bool {
        let [Some(control), Some(bulk)] = &*self.sessions.borrow() else { return false };
        let arrival = bulk.last_arrival(now);
        control.last_arrival(now) + SILENCE <= arrival && now < arrival + 2 * SILENCE
    }

    pub(crate) fn send(&self, mut message: Message) {
        if let Some(session) = self.session_for(&mut message) {
            session.send(message);
        } else if let Some(RelayRoute { via, from, to }) = &*self.relay_route.borrow()
            && let Some(via) = via.upgrade()
        {
            via.relay(Relay::of(*from, *to, message));
        }
    }

    /// Sends the message of another link, unless too many bytes wait.
    pub(super) fn relay(&self, relay: Relay) {
        let mut message = Message::Relay(relay);
        let session = self.session_for(&mut message).filter(|session| session.waiting_bytes(None) < RELAYED_BYTES_MAX);
        session.inspect(|session| session.send(message));
    }

    /// Sends a request under a new id, and waits for its response. Returns `None` if the link is down or goes down.
    /// A large request takes the bulk lane regardless of `lane`. Cancel-safe.
    pub(crate) async fn call(&self, request: Request, lane: Lane) -> Option<CallResult<Bytes>> {
        let is_large = request.body.bytes().len() > CONTROL_BYTES_MAX;
        let session = self.session(if is_large { Lane::Bulk } else { lane })?;

        let id = self.last_id.replace(self.last_id.get() + 1);
        let (sender, receiver) = oneshot::channel();
        session.expect_response(id, sender);
        session.send(Message::Request(Request { id, ..request }));
        // The link must be able to drop the connection while the response is pending.
        drop(session);
        receiver.await.ok().map(result_of)
    }

    /// Makes a connection the present one of its lane, and ends an earlier one. A dialer begins with the control
    /// lane, so a second control lane also ends the bulk lane of the first.
    pub(crate) fn attach(&self, lane: Lane, wire: &Wire) -> Rc<Session> {
        let session = Rc::new(Session::new(lane, wire.transport.clone()));
        self.session_count.set(self.session_count.get() + 1);
        let sessions = &mut *self.sessions.borrow_mut();
        if sessions[lane as usize].is_some() {
            sessions[lane as usize..].iter_mut().filter_map(Option::take).for_each(|earlier| earlier.abort());
        }
        sessions[lane as usize] = Some(Rc::clone(&session));
        session
    }

    /// Ends both connections.
    pub(crate) fn close(&self) {
        self.sessions.take().iter().flatten().for_each(|session| session.abort());
        self.ended.notify_all();
    }

    /// Carries messages until the connection ends. Returns the reason. This node has `shards` shards.
    pub(crate) async fn run(
        &self,
        (shard, shards): (&Shard, usize),
        security: &Security,
        session: &Rc<Session>,
        mut wire: Wire,
        handle: impl Fn(Message),
    ) -> io::Error {
        let sender = shard.spawn(Rc::clone(session).send_all(shard.clone(), shards));
        let is_heard = Rc::clone(&wire.is_heard);
        let token = wire.token.take();
        let is_admitted = || security.admits_link(token.as_ref());
        let unproven = || io::Error::other("the connection must authenticate with the current cluster token");
        let receive_all = async {
            loop {
                match wire.receive(FRAME_BYTES_MAX).await {
                    Err(error) => return error,
                    // Raft needs the order, so an old connection must not deliver behind a new one.
                    Ok(_) if !self.has(session) => return io::ErrorKind::ConnectionAborted.into(),
                    Ok(_) if token.is_none() && !is_admitted() => return unproven(),
                    Ok(Message::Response(response)) => session.complete(response),
                    Ok(message) => handle(message),
                }
            }
        };
        let reason = match select(pin!(receive_all), pin!(self.watch(shard, session, &is_heard, is_admitted))).await {
            Either::Left((error, _)) => error,
            Either::Right(_) if !is_admitted() => unproven(),
            Either::Right(_) => io::ErrorKind::TimedOut.into(),
        };
        sender.cancel();
        if self.has(session) {
            self.close();
        }
        reason
    }

    /// Waits until the peer is silent, or the other lane has not come in time. Pings would keep a single lane for ever,
    /// and neither side would dial.
    async fn watch(&self, shard: &Shard, session: &Session, is_heard: &Cell<bool>, is_admitted: impl Fn() -> bool) {
        let mut silence = pin!(session.watch(shard, is_heard, is_admitted));
        if timeout_at(shard, shard.now() + OTHER_LANE_WAIT, &mut silence).await.is_err() && self.is_up() {
            silence.await;
        }
    }

    /// Returns the connection that carries a message, if the link is up.
    fn session_for(&self, message: &mut Message) -> Option<Rc<Session>> {
        self.session(lane_of(message))
    }

    fn session(&self, lane: Lane) -> Option<Rc<Session>> {
        if !self.is_up() {
            return None;
        }
        self.sessions.borrow()[lane as usize].clone()
    }

    fn has(&self, session: &Rc<Session>) -> bool {
        self.sessions.borrow()[session.lane as usize].as_ref().is_some_and(|present| Rc::ptr_eq(present, session))
    }
}

/// Sends a call on a connection that is not part of a link yet. The caller applies the time limit.
pub(crate) async fn call_once<C: PeerCall>(wire: &mut Wire, call: C) -> io::Result<CallResult<C::Response>> {
    let destination = Destination::Shard(ShardIndex(0));
    let request = Request { id: 0, call: C::NUMBER, destination, hop: Hop::Direct, body: Payload::new(call.encode()) };
    wire.send(Message::Request(request)).await?;

    let Message::Response(response) = wire.receive(FRAME_BYTES_MAX).await? else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    Ok(result_of(response).and_then(|body| Ok(C::Response::decode(body)?)))
}

/// Handles a request that [`call_once`] has sent, and sends the response.
pub(crate) async fn respond_once<C: PeerCall>(
    wire: &Wire,
    request: Request,
    handle: impl AsyncFnOnce(C) -> CallResult<C::Response>,
) -> io::Result<()> {
    let result = async { Ok(handle(C::decode(request.body.bytes().clone())?).await?.encode()) };
    wire.send(response(request.id, result.await)).await
}

/// Returns the response to request `id`.
pub(crate) fn response(id: u64, result: CallResult<Bytes>) -> Message {
    let (error, body) = match result {
        Ok(body) => (ErrorCode::None, body),
        Err(CallError { code, message }) => (code, message.into()),
    };
    Message::Response(Response { id, error, body: Payload::new(body) })
}

fn lane_of(message: &mut Message) -> Lane {
    let is_urgent = match message {
        Message::Raft(raft) if raft.kind == RaftKind::Append => raft.set == SetId::METADATA,
        Message::Raft(raft) => raft.kind != RaftKind::Snapshot,
        // Relayed messages keep their order, because their sender cannot see that one of them waits.
        _ => return Lane::Control,
    };
    if is_urgent && payload_bytes(message) <= CONTROL_BYTES_MAX { Lane::Control } else { Lane::Bulk }
}

fn result_of(response: Response) -> CallResult<Bytes> {
    let body = response.body.bytes();
    if response.error.is_none() {
        return Ok(body.clone());
    }
    Err(CallError::new(response.error, String::from_utf8_lossy(body)))
}

//! The link from this shard to one shard of a peer: one connection at a time, for both directions. Messages arrive in
//! order. They are dropped while there is no connection, and when it ends.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::FRAME_BYTES_MAX;
use ouzel_protocol::peer::{Call, Message, Payload, Request, Response};
use ouzel_runtime::sync::{Notify, oneshot};
use ouzel_runtime::{Outgoing, Shard, Socket};

use crate::peers::wire::{self, Wire};

/// Time between two pings.
const PING: Duration = Duration::from_millis(250);
/// Pings without a byte from the peer after which a connection ends.
const SILENT_PINGS_MAX: u32 = 6;

/// The body of a response, or an error with a message for people.
pub(crate) type PeerResponse = Result<Bytes, (ErrorCode, String)>;

#[derive(Default)]
pub(crate) struct Link {
    session: RefCell<Option<Rc<Session>>>,
    /// Number of connections so far.
    pub(crate) session_count: Cell<u64>,
    /// Signals that a connection has ended.
    pub(crate) ended: Notify,
}

/// One connection.
pub(crate) struct Session {
    socket: Socket,
    outbox: RefCell<Outgoing>,
    filled: Notify,
    last_id: Cell<u64>,
    calls: RefCell<BTreeMap<u64, oneshot::Sender<Response>>>,
}

impl Link {
    pub(crate) fn is_up(&self) -> bool {
        self.session.borrow().is_some()
    }

    /// Returns the bytes that wait behind the send in progress.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.session.borrow().as_ref().map_or(0, |session| session.outbox.borrow().len())
    }

    pub(crate) fn send(&self, message: Message) {
        if let Some(session) = &*self.session.borrow() {
            session.send(message);
        }
    }

    /// Sends a request and waits for its response, or until the connection ends. Cancel-safe.
    pub(crate) async fn call(&self, call: Call, body: Vec<u8>) -> PeerResponse {
        let (sender, receiver) = oneshot::channel();
        match &*self.session.borrow() {
            Some(session) => {
                let id = session.last_id.get() + 1;
                session.last_id.set(id);
                session.calls.borrow_mut().insert(id, sender);
                session.send(Message::Request(Request { id, call, body: Payload::new(body) }));
            }
            None => drop(sender),
        }
        let lost = |_| (ErrorCode::RequestTimedOut, "the connection to another node ended".to_owned());
        opened(receiver.await.map_err(lost)?)
    }

    /// Makes a connection the present one, and ends an earlier one.
    pub(crate) fn attach(&self, wire: &Wire) -> Rc<Session> {
        let outbox = Default::default();
        let filled = Default::default();
        let last_id = Default::default();
        let calls = Default::default();
        let session = Rc::new(Session { socket: wire.socket.clone(), outbox, filled, last_id, calls });
        self.session_count.set(self.session_count.get() + 1);
        if let Some(earlier) = self.session.replace(Some(Rc::clone(&session))) {
            earlier.socket.abort();
        }
        session
    }

    /// Carries messages until the connection ends. Returns the reason.
    pub(crate) async fn run(
        &self,
        shard: &Shard,
        session: &Rc<Session>,
        mut wire: Wire,
        handle: impl Fn(Message),
    ) -> io::Error {
        let sender = shard.spawn(Rc::clone(session).send_all());
        let is_heard = Rc::clone(&wire.is_heard);
        let receive_all = async {
            loop {
                match wire.receive(FRAME_BYTES_MAX).await {
                    Err(error) => return error,
                    // Raft needs the order, so an old connection must not deliver behind a new one.
                    Ok(_) if !self.has(session) => return io::ErrorKind::ConnectionAborted.into(),
                    Ok(Message::Response(response)) => session.complete(response),
                    Ok(message) => handle(message),
                }
            }
        };
        let reason = match select(pin!(receive_all), pin!(session.watch(shard, &is_heard))).await {
            Either::Left((error, _)) => error,
            Either::Right(_) => io::ErrorKind::TimedOut.into(),
        };
        sender.cancel();
        session.socket.abort();
        session.calls.borrow_mut().clear();
        if self.has(session) {
            self.session.take();
            self.ended.notify_all();
        }
        reason
    }

    fn has(&self, session: &Rc<Session>) -> bool {
        self.session.borrow().as_ref().is_some_and(|present| Rc::ptr_eq(present, session))
    }
}

impl Session {
    pub(crate) fn send(&self, message: Message) {
        wire::write(message, &mut self.outbox.borrow_mut());
        self.filled.notify_one();
    }

    fn complete(&self, response: Response) {
        let caller = self.calls.borrow_mut().remove(&response.id);
        // The caller may have stopped waiting.
        let _ = caller.map(|caller| caller.send(response));
    }

    async fn send_all(self: Rc<Self>) {
        let mut spare = Outgoing::new();
        loop {
            while self.outbox.borrow().is_empty() {
                self.filled.notified().await;
            }
            let (Ok(()), sent) = self.socket.send_outgoing(self.outbox.replace(spare)).await else {
                return self.socket.abort();
            };
            spare = sent;
            spare.clear(64 * 1024);
        }
    }

    /// Pings the peer until it is silent. Counts pings and not time, because this process may have been frozen.
    async fn watch(&self, shard: &Shard, is_heard: &Cell<bool>) {
        let mut silent = 0;
        while silent < SILENT_PINGS_MAX {
            shard.sleep(PING).await;
            self.send(Message::Ping);
            silent = if is_heard.take() { 0 } else { silent + 1 };
        }
    }
}

/// Returns the response to request `id`.
pub(crate) fn response(id: u64, responded: PeerResponse) -> Message {
    let (error, body) = responded.map_or_else(|(error, text)| (error, text.into()), |body| (ErrorCode::None, body));
    Message::Response(Response { id, error, body: Payload::new(body) })
}

pub(crate) fn opened(Response { error, body, .. }: Response) -> PeerResponse {
    if error.is_none() {
        Ok(body.bytes().clone())
    } else {
        Err((error, String::from_utf8_lossy(body.bytes()).into_owned()))
    }
}

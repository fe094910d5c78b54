//! One connection of a link. It sends the queued messages, tracks the calls that are waiting for a response, and
//! notices when the peer has gone silent.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::SetId;
use ouzel_protocol::peer::{Message, Response};
use ouzel_runtime::sync::{Notify, oneshot};
use ouzel_runtime::{Instant, Outgoing, Shard};

use crate::net::transport::Transport;
use crate::peers::backlog::Backlog;
use crate::peers::lane::Lane;
use crate::peers::window::Window;

/// Time between two pings of a quiet connection.
const PING: Duration = Duration::from_millis(250);
/// Periods of [`PING`] without a byte from the peer after which a control lane ends.
const SILENT_PINGS_MAX: u32 = 6;
/// Pauses between two looks at a full window. The kernel signals no acknowledgements.
const LOOK_MIN: Duration = Duration::from_micros(200);
const LOOK_MAX: Duration = Duration::from_millis(10);

pub(crate) struct Session {
    pub(super) lane: Lane,
    transport: Transport,
    backlog: RefCell<Backlog>,
    filled: Notify,
    /// Set if a message was queued in this period of [`PING`].
    has_spoken: Cell<bool>,
    /// The received bytes at the last look, and the time of the first look that saw them.
    arrivals: Cell<(u64, Instant)>,
    calls: RefCell<BTreeMap<u64, oneshot::Sender<Response>>>,
}

impl Session {
    pub(super) fn new(lane: Lane, transport: Transport) -> Self {
        Self {
            lane,
            transport,
            backlog: RefCell::default(),
            filled: Notify::new(),
            has_spoken: Cell::new(false),
            arrivals: Cell::new((0, Instant::from_nanos(0))),
            calls: RefCell::default(),
        }
    }

    /// Returns whether the peer has proved no token.
    pub(crate) fn is_plain(&self) -> bool {
        !self.transport.has_tls()
    }

    pub(crate) fn send(&self, message: Message) {
        let queue = match &message {
            Message::Raft(raft) if self.lane == Lane::Bulk => Some(raft.set),
            _ => None,
        };
        self.backlog.borrow_mut().push(queue, message);
        self.has_spoken.set(true);
        self.filled.notify_one();
    }

    /// Returns the bytes that wait for the socket: those of one replica set, or all.
    pub(super) fn waiting_bytes(&self, set: Option<SetId>) -> usize {
        let backlog = self.backlog.borrow();
        set.map_or(backlog.bytes(), |set| backlog.bytes_of(set))
    }

    /// Passes the response to request `id` to `caller`, once it arrives.
    pub(super) fn expect_response(&self, id: u64, caller: oneshot::Sender<Response>) {
        self.calls.borrow_mut().insert(id, caller);
    }

    pub(super) fn complete(&self, response: Response) {
        let caller = self.calls.borrow_mut().remove(&response.id);
        // The caller may have stopped waiting.
        let _ = caller.map(|caller| caller.send(response));
    }

    /// Ends the connection, and all calls that wait.
    pub(super) fn abort(&self) {
        self.transport.socket.abort();
        self.calls.borrow_mut().clear();
    }

    /// Returns the time of the last call that found new bytes from the peer. Parts of a frame count too.
    pub(super) fn last_arrival(&self, now: Instant) -> Instant {
        if let Ok(progress) = self.transport.socket.peer_progress()
            && progress.received != self.arrivals.get().0
        {
            self.arrivals.set((progress.received, now));
        }
        self.arrivals.get().1
    }

    /// Sends the backlog until the connection ends. The node has `shards` shards.
    pub(super) async fn send_all(self: Rc<Self>, shard: Shard, shards: usize) {
        let progress = self.transport.socket.peer_progress().ok().filter(|_| self.lane == Lane::Bulk);
        let mut window = progress.map(|progress| Window::new(progress.acked, shards));
        let mut outgoing = Outgoing::new();
        let mut pause = LOOK_MIN;
        loop {
            while self.waiting_bytes(None) == 0 {
                self.filled.notified().await;
            }
            if let Some(window) = window.as_mut().filter(|window| window.room() < self.waiting_bytes(None)) {
                let Ok(progress) = self.transport.socket.peer_progress() else { return self.abort() };
                window.note_acked(progress.acked, progress.round_trip_min, shard.now());
                if !window.is_open() {
                    shard.sleep(pause).await;
                    pause = (pause * 2).min(LOOK_MAX);
                    continue;
                }
            }
            pause = (pause / 4).max(LOOK_MIN);
            self.backlog.borrow_mut().take(window.as_ref().map_or(usize::MAX, Window::room), &mut outgoing);
            if let Some(window) = &mut window {
                window.note_sent(self.transport.wire_bytes(outgoing.len()), shard.now());
            }
            let (Ok(()), sent) = self.transport.send_outgoing(outgoing).await else { return self.abort() };
            outgoing = sent;
            outgoing.clear(64 * 1024);
        }
    }

    /// Pings the peer until it is silent, or no longer admitted. Counts pings and not time, because this process may
    /// have been frozen.
    pub(super) async fn watch(&self, shard: &Shard, is_heard: &Cell<bool>, is_admitted: impl Fn() -> bool) {
        // A bulk lane loses packets first, and its end would cost the entries that are on their way.
        let silent_max = if self.lane == Lane::Bulk { 2 * SILENT_PINGS_MAX } else { SILENT_PINGS_MAX };
        let mut silent = 0;
        let mut arrival = self.last_arrival(shard.now());
        while silent < silent_max && is_admitted() {
            shard.sleep(PING).await;
            if !self.has_spoken.get() {
                self.send(Message::Ping);
            }
            self.has_spoken.set(false);
            // On a slow link, one step of a large frame can take longer than all pings.
            let mut trickles = || std::mem::replace(&mut arrival, self.last_arrival(shard.now())) != arrival;
            silent = if is_heard.take() || (self.lane == Lane::Bulk && trickles()) { 0 } else { silent + 1 };
        }
    }
}

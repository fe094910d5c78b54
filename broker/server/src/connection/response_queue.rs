//! Queues the finished responses of one connection, and sends them from a single task in the order in which they were
//! added. Responses are batched into messages, whose buffers are reused so that a steady connection allocates nothing.
//!
//! The queue needs no limit of its own, because each response keeps its request's slot and memory until it has been
//! sent.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use ouzel_runtime::sync::Notify;
use ouzel_runtime::{Outgoing, Shard};

use crate::connection::gate::Gate;
use crate::connection::request::RequestResources;
use crate::connection::response_window::ResponseWindow;
use crate::connection::watch::Watch;
use crate::limits::{MESSAGE_BYTES_MAX, MESSAGE_PART_COUNT_MAX, MESSAGE_SPARE_BYTES, PREFERRED_MESSAGE_COUNT};
use crate::net::connection_error::ConnectionError;
use crate::net::transport::Transport;
use crate::requests::wire_protocol::WireProtocol;
use crate::shard::meter::Meter;
use crate::shard::state::ShardState;

/// Responses that are sent together.
#[derive(Default)]
struct Message {
    outgoing: Outgoing,
    resources: Vec<RequestResources>,
}

impl Message {
    /// Returns whether the next response belongs to the next message. The resources of all responses in a message are
    /// released together, so a message must not grow too large.
    fn is_full(&self) -> bool {
        self.outgoing.len() >= MESSAGE_BYTES_MAX || self.outgoing.part_count() >= MESSAGE_PART_COUNT_MAX
    }
}

/// The queue of one connection.
#[derive(Default)]
pub(crate) struct ResponseQueue {
    waiting: RefCell<VecDeque<Message>>,
    /// An empty message that was sent, for the next responses.
    spare: RefCell<Option<Message>>,
    changed: Notify,
    /// Messages that the kernel has accepted completely.
    sent_count: Cell<u32>,
    /// Bytes of those messages.
    pub(crate) sent: Cell<Meter>,
    pub(super) window: ResponseWindow,
    is_closed: Cell<bool>,
}

impl ResponseQueue {
    /// Queues the response that `fill` writes. The resources that `fill` returns are released when the response is
    /// sent. If the queue is closed, `fill` is dropped with its resources.
    pub(crate) fn push(&self, fill: impl FnOnce(&mut Outgoing) -> RequestResources) {
        if self.is_closed.get() {
            return;
        }

        let mut waiting = self.waiting.borrow_mut();
        if waiting.back().is_none_or(Message::is_full) {
            waiting.push_back(self.spare.take().unwrap_or_default());
        }
        let message = waiting.back_mut().expect("the last message has room");
        message.resources.push(fill(&mut message.outgoing));
        drop(waiting);

        self.changed.notify_one();
    }

    /// Lets the calling task run before those of newer connections if this client has shown that it takes its
    /// responses. A flood of new connections that ask for much then slows down new clients, and not those that are at
    /// work.
    pub(crate) fn rank_task(&self, shard: &Shard) {
        shard.prefer(self.sent_count.get() >= PREFERRED_MESSAGE_COUNT);
    }

    /// Returns the bytes of the responses that wait for the one that is being sent.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting.borrow().iter().map(|message| message.outgoing.len()).sum()
    }

    /// Stops sending: drops the waiting responses and ends [`send`](Self::send).
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        let dropped = std::mem::take(&mut *self.waiting.borrow_mut());
        drop(dropped);
        self.changed.notify_all();
    }

    /// Sends responses until the queue is closed or the socket fails. `watch.rs` closes clients that do not take their
    /// responses.
    pub(crate) async fn send(
        &self,
        state: &ShardState,
        protocol: WireProtocol,
        transport: &Transport,
        watch: &Watch,
        gate: &Gate,
    ) -> Result<(), ConnectionError> {
        let ShardState { shard, metrics, .. } = state;
        while !self.is_closed.get() {
            let Some(Message { outgoing, mut resources }) = self.take() else {
                self.changed.notified().await;
                continue;
            };

            let bytes = outgoing.len();
            let begun = shard.now();
            watch.sending(Some(bytes));
            let (sent, mut outgoing) = transport.send_outgoing(outgoing).await;
            sent?;
            watch.sending(None);

            self.sent_count.set(self.sent_count.get().saturating_add(1));
            self.rank_task(shard);
            shard.charge_to(gate.account());
            metrics.sent(protocol, bytes);

            let now = shard.now();
            self.window.on_sent(bytes, begun..now);
            self.sent.update(|meter| meter.plus(bytes as u64, now));
            resources.iter().for_each(|resources| resources.responded(now));

            resources.clear();
            outgoing.clear(MESSAGE_SPARE_BYTES);
            self.spare.replace(Some(Message { outgoing, resources }));
        }
        Ok(())
    }

    fn take(&self) -> Option<Message> {
        self.waiting.borrow_mut().pop_front()
    }
}

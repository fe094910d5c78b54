//! The order of responses on a connection of the Kafka protocol: a response is sent after all earlier ones. Owns the
//! places in that order, and the responses that are ready too early. Each response keeps the permits of its request,
//! which limit the number of responses. Lives on the connection's shard.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use ouzel_protocol::CorrelationId;
use ouzel_runtime::Outgoing;
use ouzel_runtime::sync::Notify;

use crate::connection::request::RequestResources;
use crate::connection::response_queue::ResponseQueue;

/// The place of a response. A request takes its place when it is read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ResponseSlot {
    /// After the responses with lower numbers.
    InOrder(u64),
    /// In a native frame with this correlation id, as soon as the response is ready.
    InFrame(CorrelationId),
}

/// The state of a place.
enum Slot {
    /// It is not ready yet.
    Awaited,
    /// It is ready before an earlier one.
    Early(Outgoing, RequestResources),
    /// The request wants none.
    Skipped,
}

/// The places of one connection whose responses are not sent yet.
#[derive(Default)]
pub(crate) struct ResponseOrder {
    /// The places from number `first` on.
    waiting: RefCell<VecDeque<Slot>>,
    first: Cell<u64>,
    moved: Notify,
    is_closed: Cell<bool>,
}

impl ResponseOrder {
    /// Takes the next place and returns its number.
    pub(crate) fn take(&self) -> u64 {
        let mut waiting = self.waiting.borrow_mut();
        let place = self.first.get() + waiting.len() as u64;
        waiting.push_back(Slot::Awaited);
        place
    }

    /// Returns whether every earlier request has its response.
    pub(crate) fn is_turn_of(&self, place: ResponseSlot) -> bool {
        matches!(place, ResponseSlot::InOrder(place) if place == self.first.get())
    }

    /// Waits until every earlier request has its response, or until the connection is closed.
    pub(crate) async fn turn_of(&self, place: ResponseSlot) {
        let ResponseSlot::InOrder(place) = place else { return };
        while self.first.get() < place && !self.is_closed.get() {
            self.moved.notified().await;
        }
    }

    /// Sends the response that `fill` writes once all earlier ones are sent. The resources that `fill` returns are
    /// released when the kernel has accepted the response.
    pub(crate) fn fill(
        &self,
        responses: &ResponseQueue,
        place: u64,
        fill: impl FnOnce(&mut Outgoing) -> RequestResources,
    ) {
        if self.is_closed.get() {
            // `close` has freed all places, and later requests got the same numbers again.
            return;
        }
        if self.first.get() == place {
            responses.push(fill);
            self.set(responses, place, Slot::Skipped);
        } else {
            let mut early = Outgoing::new();
            let held = fill(&mut early);
            self.set(responses, place, Slot::Early(early, held));
        }
    }

    /// Leaves the place of a request that wants no response.
    pub(crate) fn skip(&self, responses: &ResponseQueue, place: u64) {
        if !self.is_closed.get() {
            self.set(responses, place, Slot::Skipped);
        }
    }

    /// Sets the state of a place. Then sends all responses that wait for no earlier one.
    fn set(&self, responses: &ResponseQueue, place: u64, response: Slot) {
        let mut waiting = self.waiting.borrow_mut();
        let index = usize::try_from(place - self.first.get()).unwrap_or(usize::MAX);
        *waiting.get_mut(index).expect("a place is filled once") = response;
        if index > 0 {
            return;
        }
        while let Some(response) = waiting.pop_front_if(|response| !matches!(response, Slot::Awaited)) {
            self.first.set(self.first.get() + 1);
            if let Slot::Early(early, held) = response {
                responses.push(|out| {
                    out.append(early);
                    held
                });
            }
        }
        drop(waiting);
        self.moved.notify_all();
    }

    /// Sends no more responses, and drops those that are ready.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        let dropped = std::mem::take(&mut *self.waiting.borrow_mut());
        drop(dropped);
        self.moved.notify_all();
    }
}

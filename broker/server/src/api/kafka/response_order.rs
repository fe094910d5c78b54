//! Sends the responses of a Kafka connection in request order. Each request takes a slot when it is read, and a
//! response that is ready early waits for those before it. A waiting response keeps the permits of its request, which
//! limits how many can pile up.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use ouzel_protocol::CorrelationId;
use ouzel_runtime::Outgoing;
use ouzel_runtime::sync::Notify;

use crate::connection::request::RequestResources;
use crate::connection::response_queue::ResponseQueue;

/// The slot of a response. A request takes its slot when it is read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ResponseSlot {
    /// After the responses with lower numbers.
    InOrder(u64),
    /// In a native frame with this correlation id, as soon as the response is ready.
    InFrame(CorrelationId),
}

/// The state of a slot.
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation for each early response")]
enum SlotState {
    /// It is not ready yet.
    Awaited,
    /// It is ready before an earlier one.
    Early(Outgoing, RequestResources),
    /// The request wants none.
    Skipped,
}

/// The slots of one connection whose responses are not sent yet.
#[derive(Default)]
pub(crate) struct ResponseOrder {
    /// The slots from number `first` on.
    waiting: RefCell<VecDeque<SlotState>>,
    first: Cell<u64>,
    moved: Notify,
    is_closed: Cell<bool>,
}

impl ResponseOrder {
    /// Takes the next slot and returns its number.
    pub(crate) fn take(&self) -> u64 {
        let mut waiting = self.waiting.borrow_mut();
        let slot = self.first.get() + waiting.len() as u64;
        waiting.push_back(SlotState::Awaited);
        slot
    }

    /// Returns whether every earlier request has its response.
    pub(crate) fn is_turn_of(&self, slot: ResponseSlot) -> bool {
        matches!(slot, ResponseSlot::InOrder(slot) if slot == self.first.get())
    }

    /// Waits until every earlier request has its response, or until the connection is closed.
    pub(crate) async fn turn_of(&self, slot: ResponseSlot) {
        let ResponseSlot::InOrder(slot) = slot else { return };
        while self.first.get() < slot && !self.is_closed.get() {
            self.moved.notified().await;
        }
    }

    /// Sends the response that `fill` writes once all earlier ones are sent. The resources that `fill` returns are
    /// released when the kernel has accepted the response.
    pub(crate) fn fill(
        &self,
        responses: &ResponseQueue,
        slot: u64,
        fill: impl FnOnce(&mut Outgoing) -> RequestResources,
    ) {
        if self.is_closed.get() {
            // `close` has freed all slots, and later requests got the same numbers again.
            return;
        }
        if self.first.get() == slot {
            responses.push(fill);
            self.set(responses, slot, SlotState::Skipped);
        } else {
            let mut early = Outgoing::new();
            let resources = fill(&mut early);
            self.set(responses, slot, SlotState::Early(early, resources));
        }
    }

    /// Leaves the slot of a request that wants no response.
    pub(crate) fn skip(&self, responses: &ResponseQueue, slot: u64) {
        if !self.is_closed.get() {
            self.set(responses, slot, SlotState::Skipped);
        }
    }

    /// Sets the state of a slot. Then sends all responses that wait for no earlier one.
    fn set(&self, responses: &ResponseQueue, slot: u64, response: SlotState) {
        let mut waiting = self.waiting.borrow_mut();
        let index = usize::try_from(slot - self.first.get()).unwrap_or(usize::MAX);
        *waiting.get_mut(index).expect("a place is filled once") = response;
        if index > 0 {
            return;
        }
        while let Some(response) = waiting.pop_front_if(|response| !matches!(response, SlotState::Awaited)) {
            self.first.set(self.first.get() + 1);
            if let SlotState::Early(early, resources) = response {
                responses.push(|out| {
                    out.append(early);
                    resources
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

//! Stores a connection's share session between requests and accounts for its memory. Only one request can use the
//! session at a time, and its locks are released when the connection closes.

use std::cell::RefCell;
use std::rc::Rc;

use ouzel_broker_core::StateKind;
use ouzel_broker_core::allowance::MemoryRequester;
use ouzel_groups::queue::{SessionEnd, ShareSession};
use ouzel_runtime::sync::{Permit, Semaphore};

use crate::connection::Connection;
use crate::limits::{SHARE_PARTITION_BYTES, SHARE_ROW_COUNT_MAX};
use crate::memory::state_memory::EntryCharge;
use crate::services::queues::Queues;
use crate::services::queues::isolation::IsolationTurn;
use crate::services::queues::worker::Worker;
use crate::shard::state::ShardState;

/// The session of a connection, except while a request uses it.
pub(super) struct ShareSlot {
    queues: Rc<Queues>,
    kept: RefCell<Option<OpenSession>>,
    /// One permit. The requests of a native connection may overlap.
    turn: Semaphore,
}

/// One request's use of the session. Dropping it puts the session back.
pub(super) struct SessionTurn<'a> {
    pub(super) open: Option<OpenSession>,
    slot: &'a ShareSlot,
    _turn: Permit,
}

/// A session with the owner of its locks.
pub(super) struct OpenSession {
    pub(super) session: ShareSession,
    pub(super) worker: Worker,
    pub(super) isolation_turn: IsolationTurn,
    name_bytes: usize,
    memory: Option<EntryCharge>,
}

impl ShareSlot {
    /// Creates the slot, and the task that releases the locks when the connection ends.
    pub(super) fn start(connection: &Rc<Connection>, queues: &Rc<Queues>) -> Rc<Self> {
        let slot = Rc::new(Self { queues: Rc::clone(queues), kept: RefCell::new(None), turn: Semaphore::new(1) });
        connection.state.shard.spawn_for(connection.gate.account(), Rc::clone(&slot).end_with(Rc::clone(connection)));
        slot
    }

    /// Waits for the earlier requests, and takes the session.
    pub(super) async fn turn(&self) -> SessionTurn<'_> {
        let turn = self.turn.acquire(1).await;
        SessionTurn { open: self.kept.take(), slot: self, _turn: turn }
    }

    async fn end_with(self: Rc<Self>, connection: Rc<Connection>) {
        connection.ended.wait().await;
        self.turn().await.close(SessionEnd::Lost).await;
    }
}

impl SessionTurn<'_> {
    /// Replaces the session by one without partitions. As in Kafka, the same member keeps its locks.
    pub(super) async fn reopen(&mut self, connection: &Connection, group: &str, member: &str) -> &mut OpenSession {
        let earlier = self.open.take_if(|open| open.session.is_of(group, member));
        self.close(SessionEnd::Lost).await;

        let session = ShareSession::open(group, member);
        let (worker, memory) = match earlier {
            Some(earlier) => (earlier.worker, earlier.memory),
            None => (Worker::new(connection, session.group(), member), None),
        };
        let name_bytes = group.len() + member.len();
        self.open.insert(OpenSession { session, worker, isolation_turn: IsolationTurn::default(), name_bytes, memory })
    }

    /// Ends the session, and releases its locks.
    pub(super) async fn close(&mut self, end: SessionEnd) {
        if let Some(open) = self.open.take() {
            Box::pin(self.slot.queues.end_session(&open.worker, end)).await;
        }
    }
}

impl Drop for SessionTurn<'_> {
    fn drop(&mut self) {
        self.slot.kept.replace(self.open.take());
    }
}

impl OpenSession {
    /// Adjusts the session's memory to its partitions. Returns false if they are too many.
    pub(super) fn fit_memory(&mut self, state: &ShardState) -> bool {
        if self.session.len() > SHARE_ROW_COUNT_MAX {
            return false;
        }

        let bytes = self.name_bytes + (self.session.len() + 1) * SHARE_PARTITION_BYTES;
        let memory = &state.memory.node_state;
        let holder = &self.worker.holder;
        self.memory = match self.memory.take() {
            Some(charge) => charge.try_set(bytes).then_some(charge),
            None => EntryCharge::admit(memory, StateKind::Members, holder, MemoryRequester::Newcomer, bytes),
        };
        if self.memory.is_none() {
            memory.refused(StateKind::Members, state.shard.now());
        }
        self.memory.is_some()
    }
}

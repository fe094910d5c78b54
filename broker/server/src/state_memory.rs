//! The memory of the state that clients create and that stays: groups, members, topics and transactional ids. Owns
//! the limits and the sums of the node, and reports refusals. The state machines estimate the bytes and decide. All
//! shards share one value, because a large group lives on one shard and must fit however many shards there are
//! (decision 24).

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ouzel_broker_core::StateKind;
use ouzel_groups::{Footprint, Room};
use ouzel_runtime::Instant;

use crate::log_limit::LogLimit;

/// The memory of a node's state, by kind.
#[derive(Debug)]
pub(crate) struct StateMemory([Account; StateKind::ALL.len()]);

#[derive(Debug)]
struct Account {
    bytes_max: usize,
    used_bytes: AtomicUsize,
    refusals: AtomicU64,
    lines: Mutex<LogLimit>,
}

/// The memory of one kind of state at one moment.
#[derive(Clone, Copy, Debug)]
pub struct StateUsage {
    /// The kind of state.
    pub kind: StateKind,
    /// Estimate of the memory that the state takes.
    pub used_bytes: usize,
    /// Limit beyond which the state does not grow.
    pub bytes_max: usize,
    /// Requests that were refused because of the limit, since the start.
    pub refusals: u64,
}

impl StateMemory {
    /// Derives the limits from the memory of the whole node.
    pub(crate) fn new(node_bytes: u64) -> Self {
        let node_bytes = usize::try_from(node_bytes).unwrap_or(usize::MAX);
        Self(StateKind::ALL.map(|kind| Account {
            bytes_max: match kind {
                StateKind::Groups | StateKind::Topics => node_bytes / 4,
                StateKind::Members => node_bytes / 8,
                StateKind::Transactions => node_bytes / 16,
            },
            used_bytes: AtomicUsize::new(0),
            refusals: AtomicU64::new(0),
            lines: Mutex::default(),
        }))
    }

    pub(crate) fn usage(&self, kind: StateKind) -> StateUsage {
        let account = self.account(kind);
        let used_bytes = account.used_bytes.load(Ordering::Relaxed);
        let refusals = account.refusals.load(Ordering::Relaxed);
        StateUsage { kind, used_bytes, bytes_max: account.bytes_max, refusals }
    }

    /// Returns the memory of all kinds together.
    pub(crate) fn used_bytes(&self) -> usize {
        self.0.iter().map(|account| account.used_bytes.load(Ordering::Relaxed)).sum()
    }

    /// Returns the room for the next event of a group. Events on other shards may take the same room at the same time,
    /// so each shard can exceed a limit by one event.
    pub(crate) fn room(&self) -> Room {
        let groups = self.usage(StateKind::Groups);
        let members = self.usage(StateKind::Members);
        let used = Footprint { group_bytes: groups.used_bytes, member_bytes: members.used_bytes };
        Room::new(used, Footprint { group_bytes: groups.bytes_max, member_bytes: members.bytes_max })
    }

    /// Sets the memory that topics and partitions take on this node.
    pub(crate) fn set_topic_bytes(&self, bytes: usize) {
        self.account(StateKind::Topics).used_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Counts a refusal, and logs it unless there were many.
    pub(crate) fn refused(&self, kind: StateKind, now: Instant) {
        let account = self.account(kind);
        account.refusals.fetch_add(1, Ordering::Relaxed);
        if account.lines.lock().unwrap_or_else(PoisonError::into_inner).admits(now) {
            let StateUsage { used_bytes, bytes_max, refusals, .. } = self.usage(kind);
            let name = kind.name();
            tracing::warn!(used_bytes, bytes_max, refusals, "no memory left for more {name}: {}", kind.remedy());
        }
    }

    fn account(&self, kind: StateKind) -> &Account {
        &self.0[kind as usize]
    }
}

/// One coordinator's part of the node's sums. Dropping the value takes the part out of them.
pub(crate) struct Charge {
    memory: Arc<StateMemory>,
    /// The bytes of each kind.
    parts: [usize; StateKind::ALL.len()],
}

impl Charge {
    pub(crate) fn new(memory: &Arc<StateMemory>) -> Self {
        Self { memory: Arc::clone(memory), parts: Default::default() }
    }

    /// Replaces the part of one kind. Writes to shared memory only if the part has changed.
    pub(crate) fn set(&mut self, kind: StateKind, bytes: usize) {
        let before = std::mem::replace(&mut self.parts[kind as usize], bytes);
        if bytes != before {
            // The addition wraps around, so it subtracts if the part has shrunk.
            self.memory.account(kind).used_bytes.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        StateKind::ALL.into_iter().for_each(|kind| self.set(kind, 0));
    }
}

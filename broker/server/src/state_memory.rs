//! The memory of the state that clients create and that stays: groups, members, topics and transactional ids. Owns
//! the limits and the sums of the node, and reports refusals. The state machines estimate the bytes and decide. All
//! shards share one value, because a large group lives on one shard and must fit however many shards there are
//! (decision 24).

mod takeover;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ouzel_broker_core::metadata::internal::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ouzel_broker_core::{MetadataImage, StateKind};
use ouzel_groups::limits::NEWCOMER_QUARTERS;
use ouzel_groups::{Footprint, Room};
use ouzel_protocol::NodeId;
use ouzel_runtime::Instant;

use crate::log_limit::LogLimit;
use takeover::Takeover;

/// The memory of a node's state, by kind.
#[derive(Debug)]
pub(crate) struct StateMemory([Account; StateKind::ALL.len()]);

#[derive(Debug, Default)]
struct Account {
    /// The limit of a node that has taken over from a failed one, or that has no peers.
    bytes_max: usize,
    used_bytes: AtomicUsize,
    /// The part of the used bytes that open transactions take.
    transaction_bytes: AtomicUsize,
    /// The coordinators that are loaded.
    led_count: AtomicUsize,
    /// See [`Takeover::own_count`].
    own_count: AtomicUsize,
    /// See [`Takeover::count_max`].
    count_max: AtomicUsize,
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
    /// Limit beyond which the state does not grow. It rises when the node takes over coordinators.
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
                StateKind::Groups | StateKind::Topics | StateKind::Transactions => node_bytes / 4,
                StateKind::Members => node_bytes / 8,
            },
            ..Account::default()
        }))
    }

    pub(crate) fn usage(&self, kind: StateKind) -> StateUsage {
        let account = self.account(kind);
        let used_bytes = account.used_bytes.load(Ordering::Relaxed);
        let refusals = account.refusals.load(Ordering::Relaxed);
        let takeover = Takeover {
            own_count: account.own_count.load(Ordering::Relaxed),
            count_max: account.count_max.load(Ordering::Relaxed),
        };
        let bytes_max = takeover.part_of(account.bytes_max, account.led_count.load(Ordering::Relaxed));
        StateUsage { kind, used_bytes, bytes_max, refusals }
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
            .with_pending_bytes(self.reserve_bytes(StateKind::Groups))
    }

    /// Returns the room for the next event of a transactional id.
    pub(crate) fn room_of_transactions(&self) -> ouzel_transactions::Room {
        let StateUsage { kind, used_bytes, bytes_max, .. } = self.usage(StateKind::Transactions);
        ouzel_transactions::Room {
            id_bytes: (bytes_max / 4 * NEWCOMER_QUARTERS).saturating_sub(used_bytes),
            transaction_bytes: bytes_max.saturating_sub(used_bytes).max(self.reserve_bytes(kind)),
        }
    }

    /// Counts the memory of the topics on this node, and the coordinators that the node may have to take over.
    pub(crate) fn follow(&self, image: &MetadataImage, node: NodeId) {
        use StateKind::{Groups, Members, Topics, Transactions};

        self.account(Topics).used_bytes.store(image.memory_bytes(node), Ordering::Relaxed);
        for (kind, name) in [(Groups, OFFSETS_TOPIC), (Members, OFFSETS_TOPIC), (Transactions, TRANSACTIONS_TOPIC)] {
            let partitions = image.topic_named(name).into_iter().flat_map(|topic| &topic.partitions);
            let takeover = Takeover::of(node, partitions.map(|partition| image.replicas(partition)));
            self.account(kind).own_count.store(takeover.own_count, Ordering::Relaxed);
            self.account(kind).count_max.store(takeover.count_max, Ordering::Relaxed);
        }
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

    /// Returns the memory that open transactions may still add, however much the other state takes (rule X12).
    fn reserve_bytes(&self, kind: StateKind) -> usize {
        let reserve_bytes = self.usage(kind).bytes_max / 4 * (4 - NEWCOMER_QUARTERS);
        reserve_bytes.saturating_sub(self.account(kind).transaction_bytes.load(Ordering::Relaxed))
    }

    fn account(&self, kind: StateKind) -> &Account {
        &self.0[kind as usize]
    }
}

/// One coordinator's part of the node's sums. Dropping the value takes the part out of them.
pub(crate) struct Charge {
    memory: Arc<StateMemory>,
    parts: [Part; StateKind::ALL.len()],
}

/// One coordinator's part of the sums in an [`Account`].
#[derive(Clone, Copy, Default)]
struct Part {
    used_bytes: usize,
    transaction_bytes: usize,
    led_count: usize,
}

impl Charge {
    pub(crate) fn new(memory: &Arc<StateMemory>) -> Self {
        Self { memory: Arc::clone(memory), parts: Default::default() }
    }

    /// Sets the memory of one kind, and the share of open transactions in it.
    pub(crate) fn set(&mut self, kind: StateKind, used_bytes: usize, transaction_bytes: usize) {
        self.replace(kind, Part { used_bytes, transaction_bytes, led_count: 1 });
    }

    /// Replaces the part of one kind. Writes to shared memory only if the part has changed.
    fn replace(&mut self, kind: StateKind, part: Part) {
        let old = std::mem::replace(&mut self.parts[kind as usize], part);
        let account = self.memory.account(kind);
        for (sum, before, after) in [
            (&account.used_bytes, old.used_bytes, part.used_bytes),
            (&account.transaction_bytes, old.transaction_bytes, part.transaction_bytes),
            (&account.led_count, old.led_count, part.led_count),
        ] {
            if after != before {
                // The addition wraps around, so it subtracts if the part has shrunk.
                sum.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
            }
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        StateKind::ALL.into_iter().for_each(|kind| self.replace(kind, Part::default()));
    }
}

//! The promises of a replica set, and the facts that are needed to check them. A broken promise is a panic, like a
//! broken invariant of the replica.

use std::collections::BTreeMap;

use ouzel_broker_core::replica::Role;
use ouzel_protocol::ReplicaId;
use ouzel_protocol::peer::Payload;

use super::early_acks::EarlyAcks;
use super::node::{Change, Node, Process};

/// Most memory that a replica counts for one entry of a schedule.
pub(super) const ENTRY_BYTES_MAX: usize = 1_024;

/// Numbers of events by name, for the report.
pub(super) type Counts = BTreeMap<&'static str, u64>;

#[derive(Default)]
pub(super) struct History {
    /// The leader of each term.
    leaders: BTreeMap<u64, ReplicaId>,
    /// The proposals that any replica has applied, by index.
    bodies: BTreeMap<u64, Payload>,
    /// The highest index that any replica has applied.
    applied: u64,
    /// The last acknowledged index of each term.
    acknowledged: BTreeMap<u64, u64>,
    pub(super) early_acks: EarlyAcks,
    /// Most entries in one message.
    pub(super) message_entries_max: usize,
    pub(super) counts: Counts,
}

impl History {
    pub(super) fn count(&mut self, name: &'static str) {
        self.add(name, 1);
    }

    fn add(&mut self, name: &'static str, count: u64) {
        *self.counts.entry(name).or_default() += count;
    }

    /// Returns the index of the last acknowledged proposal.
    pub(super) fn last_acknowledged(&self) -> u64 {
        self.acknowledged.values().copied().max().unwrap_or(0)
    }

    /// Returns whether a replica has applied a proposal with this index and body.
    pub(super) fn has_applied(&self, index: u64, body: &Payload) -> bool {
        self.bodies.get(&index) == Some(body)
    }

    /// Applies a proposal to the state machine of a process.
    pub(super) fn apply(&mut self, process: &mut Process, index: u64, body: &Payload) {
        if index > self.applied {
            self.bodies.insert(index, body.clone());
        }
        assert!(self.bodies.get(&index) == Some(body), "two replicas have applied different entries at index {index}");
        let is_written = process.written.set.entries.get(&index).is_some_and(|(_, entry)| entry.body == *body);
        assert!(is_written, "the effect of entry {index} is stored before the entry");
        process.write(Change::Content(index));
        process.replica.note_applied(index);
    }

    /// Checks a node after each of its events, and responds to its proposals as the broker does.
    pub(super) fn observe(&mut self, node: &mut Node) {
        let Some(process) = &mut node.process else { return };
        let role = process.replica.role();
        let term = process.replica.term();
        let applied = process.replica.applied();
        assert!(role != Role::Damaged, "a replica is out of service");
        self.applied = self.applied.max(applied);
        if let Some((missing, _)) = self.bodies.range(process.written.content + 1..).next() {
            assert!(*missing > applied, "a replica has passed entry {missing} without its effect");
        }
        let leads = matches!(role, Role::Leading | Role::Elected);
        if leads {
            match self.leaders.insert(term, node.config.id) {
                Some(known) => assert!(known == node.config.id, "term {term} has two leaders"),
                None => self.count("elections"),
            }
            let earlier = self.acknowledged.range(..term).next_back().map_or(0, |(_, index)| *index);
            assert!(process.replica.last() > earlier, "a leader lacks the acknowledged entry {earlier}");
            assert!(
                role != Role::Leading || applied > earlier,
                "a leader serves before it has applied entry {earlier}"
            );
            let early_count = self.early_acks.acknowledge(&process.replica);
            self.add("early acknowledgements", early_count);
        }
        if role == Role::Leading {
            let lost_count = self.early_acks.check_before(term, &self.bodies);
            self.add("early acknowledgements lost with a majority", lost_count);
        }
        process.proposals.retain(|(proposed_in, ..)| leads && *proposed_in == term);
        while let Some((_, index, body)) = process.proposals.pop_front_if(|(_, index, _)| *index <= applied) {
            assert!(self.bodies.get(&index) == Some(&body), "the acknowledged entry {index} is another one");
            self.acknowledged.insert(term, index);
            self.count("acknowledgements");
        }
        let config = node.config;
        let (pending, window) = process.replica.memory_bytes();
        // A full follower takes one more message, and each leader adds entries of its own.
        let excess = (self.message_entries_max + 2 * self.leaders.len()) * ENTRY_BYTES_MAX;
        // A pinned window also takes the entries that were pending when it became full.
        let pinned = if process.replica.is_throttling() { config.pending_bytes_max + excess } else { 0 };
        assert!(window <= config.window_bytes_max + pinned || !process.is_idle(), "the window has {window} bytes");
        assert!(pending <= config.pending_bytes_max + config.window_bytes_max + excess, "{pending} bytes are pending");
    }

    /// Checks that only the newest leader would serve a read.
    pub(super) fn check_leases(&self, nodes: &[Node], now: u64) {
        let newest = self.leaders.last_key_value().map_or(0, |(term, _)| *term);
        for process in nodes.iter().filter_map(|node| node.process.as_ref()) {
            let replica = &process.replica;
            let term = process.replica.term();
            let is_stale = term < newest && replica.role() == Role::Leading && replica.has_lease(process.clock_ms(now));
            assert!(!is_stale, "the leader of term {term} has a lease, but term {newest} has a leader");
        }
    }
}

//! A replica set on one thread. Messages, writes and flushes take no time unless a test stops them.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Index;

use ouzel_broker_core::replica::{
    EarlyAckLoss, Loss, NotLeader, Replica, ReplicaConfig, Role, TICK_MS, WriteMark, first_state, state_after_loss,
};
use ouzel_protocol::peer::{LogEntry, LogPosition, Members, Payload, RaftKind, RaftMessage, ReplicaState, Write};
use ouzel_protocol::{NodeId, ReplicaId, SetId};

/// The first leader. The other nodes follow in the order of their ranks.
pub(crate) const A: NodeId = NodeId(0);
pub(crate) const B: NodeId = NodeId(1);
pub(crate) const C: NodeId = NodeId(2);

pub(crate) const PENDING_BYTES_MAX: usize = 4 * 1024;
pub(crate) const WINDOW_BYTES_MAX: usize = 64 * 1024;

/// The progress that a disk makes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskState {
    Working,
    /// Writes begin, but no flush ends.
    FlushStalled,
    /// No write begins.
    WriteStalled,
}

/// The durable writes of a replica.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    state: Option<ReplicaState>,
    entries: BTreeMap<u64, LogEntry>,
}

struct Node {
    replica: Replica,
    disk: Disk,
    disk_state: DiskState,
    unflushed: Vec<(Write, Option<WriteMark>)>,
    is_running: bool,
    /// Unset if only [`Set::end_copy`] ends the copy of a snapshot.
    copies_at_once: bool,
}

pub(crate) struct Set {
    nodes: BTreeMap<NodeId, Node>,
    bootstrap_nodes: Vec<ReplicaId>,
    plan: Members,
    window_bytes_max: usize,
    acknowledges_early: bool,
    now_ms: u64,
    is_lost: Box<dyn Fn(&RaftMessage) -> bool>,
    in_flight: VecDeque<RaftMessage>,
    /// The followers whose entries wait for their links.
    pub(crate) slow: Vec<NodeId>,
    /// All messages so far, the lost ones too.
    pub(crate) sent: Vec<RaftMessage>,
}

impl Set {
    /// Returns three voters, of which `A` leads.
    pub(crate) fn of_three() -> Self {
        Self::new(3, 3, WINDOW_BYTES_MAX)
    }

    /// Returns three voters that keep no applied entries for a replica that is behind.
    pub(crate) fn without_window() -> Self {
        Self::new(3, 3, 0)
    }

    /// Returns a set with topics at the level `replicated`, whose leader `A` has heard from its followers.
    pub(crate) fn acknowledging_early(voters: u32) -> Self {
        let mut set = Self::bootstrapped_by(voters as usize, voters);
        set.set_acknowledges_early(true);
        set.tick(2);
        set
    }

    /// Returns a set that `A` leads. It wants `voters` voters, and begins with the first `bootstrap_nodes` of them.
    pub(crate) fn bootstrapped_by(bootstrap_nodes: usize, voters: u32) -> Self {
        Self::new(bootstrap_nodes, voters, WINDOW_BYTES_MAX)
    }

    fn new(bootstrap_nodes: usize, voters: u32, window_bytes_max: usize) -> Self {
        let voters: Vec<_> = (0..voters).map(NodeId).map(ReplicaId::first).collect();
        let mut set = Self {
            nodes: BTreeMap::new(),
            bootstrap_nodes: voters[..bootstrap_nodes].to_vec(),
            plan: Members { voters: voters.clone(), learners: Vec::new() },
            window_bytes_max,
            acknowledges_early: false,
            now_ms: 0,
            is_lost: Box::new(|_| false),
            in_flight: VecDeque::new(),
            slow: Vec::new(),
            sent: Vec::new(),
        };
        voters.into_iter().for_each(|id| set.start(id, Disk::default()));
        set.tick(1);
        assert_eq!(set.leader(), Some(A));
        set
    }

    /// Starts a replica in place of its node's last one, and makes it the planned voter of that node.
    pub(crate) fn start(&mut self, id: ReplicaId, disk: Disk) {
        self.plan.voters[id.node().0 as usize] = id;
        self.set_maintenance(&[]);
        let config = ReplicaConfig {
            set: SetId(1),
            id,
            pending_bytes_max: PENDING_BYTES_MAX,
            window_bytes_max: self.window_bytes_max,
        };
        let state = disk.state.clone().unwrap_or_else(|| first_state(id, &self.bootstrap_nodes));
        let entries = disk.entries.range(state.applied + 1..).map(|(_, entry)| entry.clone()).collect();
        let mut replica = Replica::new(config, state, entries, self.plan.clone()).expect("the disk is sound");
        replica.set_acknowledges_early(self.acknowledges_early);
        let node = Node {
            replica,
            disk,
            disk_state: DiskState::Working,
            unflushed: Vec::new(),
            is_running: true,
            copies_at_once: true,
        };
        self.nodes.insert(id.node(), node);
        self.settle();
    }

    /// Cuts the power of a node, and starts it again.
    pub(crate) fn restart(&mut self, node: NodeId) {
        self.start(self.plan.voters[node.0 as usize], self.disk(node));
    }

    /// Ends a node. The others learn of it at once, because its port refuses connections.
    pub(crate) fn kill(&mut self, node: NodeId) {
        self.node(node).is_running = false;
        self.tell_of_end(node);
    }

    /// Tells all replicas that the port of a node refuses connections.
    pub(crate) fn tell_of_end(&mut self, node: NodeId) {
        self.nodes.values_mut().for_each(|other| other.replica.node_ended(node));
        self.settle();
    }

    /// Tells a node that its messages to another one were lost.
    pub(crate) fn lose_connection(&mut self, from: NodeId, to: NodeId) {
        self.node(from).replica.unreachable(to);
    }

    pub(crate) fn set_records_differ(&mut self, node: NodeId, differs: bool) {
        self.node(node).replica.set_records_differ(differs);
    }

    /// Gives all replicas the plan, with these nodes in maintenance.
    pub(crate) fn set_maintenance(&mut self, nodes: &[NodeId]) {
        self.nodes.values_mut().for_each(|node| node.replica.set_plan(self.plan.clone(), |id| nodes.contains(&id)));
    }

    /// Tells all replicas whether the set has topics at the level `replicated`.
    pub(crate) fn set_acknowledges_early(&mut self, acknowledges_early: bool) {
        self.acknowledges_early = acknowledges_early;
        self.nodes.values_mut().for_each(|node| node.replica.set_acknowledges_early(acknowledges_early));
        self.settle();
    }

    pub(crate) fn take_early_ack_loss(&mut self, node: NodeId) -> Option<EarlyAckLoss> {
        self.node(node).replica.take_early_ack_loss()
    }

    pub(crate) fn retire(&mut self, node: NodeId) {
        self.node(node).replica.retire();
        self.settle();
    }

    /// Lets a write of another set get stuck on a node's disk, or finish.
    pub(crate) fn set_other_write_stuck(&mut self, node: NodeId, is_stuck: bool) {
        let since_ms = is_stuck.then_some(self.now_ms);
        self.node(node).replica.set_disk_busy_since(since_ms);
    }

    pub(crate) fn start_over(&mut self, node: NodeId) {
        self.node(node).replica.start_over();
        self.settle();
    }

    pub(crate) fn disk(&self, node: NodeId) -> Disk {
        self.nodes[&node].disk.clone()
    }

    pub(crate) fn set_disk_state(&mut self, node: NodeId, state: DiskState) {
        self.node(node).disk_state = state;
        self.settle();
    }

    /// Makes one more write of a stalled disk durable. Returns whether one has waited.
    pub(crate) fn store_next_write(&mut self, node: NodeId) -> bool {
        let node = self.node(node);
        let Some(write) = node.replica.take_write() else { return false };
        node.unflushed.push(write);
        node.flush();
        self.settle();
        true
    }

    /// Lets the copies of a node last until [`Self::end_copy`].
    pub(crate) fn slow_copies(&mut self, node: NodeId) {
        self.node(node).copies_at_once = false;
    }

    pub(crate) fn send_copy(&mut self, from: NodeId, to: NodeId, bytes: u64) {
        self.node(from).replica.note_copy_sent(to, bytes);
    }

    pub(crate) fn end_copy(&mut self, node: NodeId) {
        self.node(node).replica.end_snapshot_offer(true);
        self.settle();
    }

    /// Loses the messages that `is_lost` selects from now on, and no others.
    pub(crate) fn lose(&mut self, is_lost: impl Fn(&RaftMessage) -> bool + 'static) {
        self.is_lost = Box::new(is_lost);
    }

    pub(crate) fn isolate(&mut self, node: NodeId) {
        self.lose(move |message| message.from.node() == node || message.to.node() == node);
    }

    pub(crate) fn heal(&mut self) {
        self.lose(|_| false);
    }

    /// Returns the last message of a kind from one node to another.
    pub(crate) fn last_sent(&self, kind: RaftKind, from: NodeId, to: NodeId) -> Option<RaftMessage> {
        let is_match =
            |message: &&RaftMessage| message.kind == kind && message.from.node() == from && message.to.node() == to;
        self.sent.iter().rfind(is_match).cloned()
    }

    /// Delivers a message that was lost, as if it had only been late.
    pub(crate) fn deliver(&mut self, message: RaftMessage) {
        self.receive(message);
        self.settle();
    }

    pub(crate) fn propose(&mut self, node: NodeId) -> Result<u64, NotLeader> {
        self.propose_body(node, Payload::new("records"))
    }

    pub(crate) fn propose_body(&mut self, node: NodeId, body: Payload) -> Result<u64, NotLeader> {
        let now_ms = self.now_ms;
        let result = self.node(node).replica.propose(now_ms, body);
        self.settle();
        result
    }

    /// Proposes an entry that may be acknowledged early.
    pub(crate) fn propose_early(&mut self, node: NodeId) -> u64 {
        let now_ms = self.now_ms;
        let replica = &mut self.node(node).replica;
        let index = replica.propose(now_ms, Payload::new("records")).expect("the node leads");
        replica.request_receipts();
        self.settle();
        index
    }

    pub(crate) fn tick(&mut self, count: usize) {
        for _ in 0..count {
            self.now_ms += TICK_MS;
            self.nodes.values_mut().for_each(|node| node.replica.tick(self.now_ms, true));
            self.settle();
        }
    }

    /// Returns the running node that serves in the highest term.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let serving = self.nodes.iter().filter(|(_, node)| node.is_running && node.replica.role() == Role::Leading);
        serving.max_by_key(|(_, node)| node.replica.term()).map(|(id, _)| *id)
    }

    pub(crate) fn has_lease(&self, node: NodeId) -> bool {
        self[node].has_lease(self.now_ms)
    }

    fn node(&mut self, node: NodeId) -> &mut Node {
        self.nodes.get_mut(&node).expect("the node is in the set")
    }

    /// Does all work and delivers all messages, until the set is at rest.
    fn settle(&mut self) {
        loop {
            for node in self.nodes.values_mut().filter(|node| node.is_running) {
                let messages = node.work();
                self.in_flight.extend(messages.iter().filter(|message| !(self.is_lost)(message)).cloned());
                self.sent.extend(messages);
            }
            let Some(message) = self.in_flight.pop_front() else { return };
            self.receive(message);
        }
    }

    fn receive(&mut self, message: RaftMessage) {
        if let Some(node) = self.nodes.get_mut(&message.to.node()).filter(|node| node.is_running) {
            if message.kind == RaftKind::HeartbeatResponse && self.slow.contains(&message.from.node()) {
                node.replica.note_waiting(self.now_ms, message.from);
            }
            node.replica.step(self.now_ms, message);
        }
    }
}

impl Index<NodeId> for Set {
    type Output = Replica;

    fn index(&self, node: NodeId) -> &Replica {
        &self.nodes[&node].replica
    }
}

impl Node {
    /// Writes, applies, installs and flushes as the broker does. Returns the messages to send.
    fn work(&mut self) -> Vec<RaftMessage> {
        let mut messages = Vec::new();
        loop {
            self.replica.advance(&mut messages);
            let needs_flush = self.unflushed.iter().any(|(_, mark)| mark.is_some());
            if self.disk_state != DiskState::WriteStalled
                && let Some(write) = self.replica.take_write()
            {
                self.unflushed.push(write);
            } else if let Some((index, _)) = self.replica.next_committed() {
                self.replica.note_applied(index);
            } else if self.replica.snapshot_offer().is_some() && self.copies_at_once {
                self.replica.end_snapshot_offer(true);
            } else if self.disk_state == DiskState::Working && needs_flush {
                self.flush();
            } else {
                // The order of receivers comes from a hash table.
                messages.sort_by_key(|message| message.to);
                return messages;
            }
        }
    }

    fn flush(&mut self) {
        for (write, mark) in self.unflushed.drain(..) {
            self.disk.store(write);
            if let Some(mark) = mark {
                self.replica.flushed(mark);
            }
        }
    }
}

impl Disk {
    /// Returns the number of entries that a restart would apply, and that a checkpoint may have to hold.
    pub(crate) fn pending_count(&self) -> usize {
        self.entries.range(self.state.as_ref().map_or(0, |state| state.applied) + 1..).count()
    }

    /// Returns the disk as recovery leaves it if it finds damage.
    pub(crate) fn after(mut self, loss: Loss) -> Self {
        let last = self.entries.last_key_value().map(|(index, entry)| LogPosition { term: entry.term, index: *index });
        self.state = self.state.map(|state| state_after_loss(loss, state, last.unwrap_or_default()));
        self.entries.retain(|_, _| loss == Loss::LastWrites);
        self
    }

    fn store(&mut self, write: Write) {
        match write {
            Write::Entry { index, entry } => {
                self.entries.retain(|earlier, _| *earlier < index);
                self.entries.insert(index, entry);
            }
            Write::State { state, is_snapshot } => {
                if is_snapshot {
                    self.entries.clear();
                }
                self.state = Some(state);
            }
        }
    }
}

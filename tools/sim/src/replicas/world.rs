//! The nodes, their links and the queue of events. Drives each replica as `broker/server/src/replication/` does.

use std::collections::{BTreeMap, VecDeque};

use ouzel_broker_core::replica::{Replica, ReplicaConfig, Role, TICK_MS};
use ouzel_protocol::NodeId;
use ouzel_protocol::peer::{Payload, RaftKind, RaftMessage};

use super::history::{ENTRY_BYTES_MAX, History};
use super::membership::Membership;
use super::node::{Change, Node, Process};
use super::rng::{MS, SeededRng, Work};

pub(super) const NODES_MAX: usize = 6;
/// Events after which a schedule counts as a storm of messages.
const EVENTS_MAX: u64 = 1_000_000;

/// An event at one node.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Start,
    Stop,
    Tick,
    /// A message of this node is due.
    Receive(usize),
    /// The journal has room for a write.
    Write,
    /// This many changes are durable.
    Flushed(usize),
    Applied,
    Copied,
    /// The node connects to this one, whose link has broken.
    Probe(usize),
    LearnPlan,
}

/// One direction of a connection.
#[derive(Default)]
pub(super) struct Link {
    /// The messages on their way, each with the time of its arrival.
    pub(super) queue: VecDeque<(u64, RaftMessage)>,
    /// Until then, the sender knows that there is no connection.
    pub(super) down_until: u64,
    /// Until then, nothing arrives, and the sender does not know.
    pub(super) cut_until: u64,
}

pub(super) struct World {
    pub(super) now: u64,
    pub(super) rng: SeededRng,
    pub(super) membership: Membership,
    pub(super) nodes: Vec<Node>,
    /// The links by sender and receiver.
    pub(super) links: [[Link; NODES_MAX]; NODES_MAX],
    pub(super) history: History,
    /// A hash of the course of the schedule.
    pub(super) trace: u64,
    /// The share of the proposals that ask for receipts.
    early_percent: u64,
    /// The node, its incarnation and the event, by time and number.
    events: BTreeMap<(u64, u64), (usize, u32, Event)>,
    event_count: u64,
    outbox: Vec<RaftMessage>,
    is_verbose: bool,
}

impl World {
    pub(super) fn new(seed: u64, is_verbose: bool) -> Self {
        let mut rng = SeededRng::new(seed);
        let count = rng.pick(&[1, 1, 3, 3, 3, 5]);
        let membership = Membership::new(count, rng.index(2 * count));
        let pending_bytes_max = rng.pick(&[1, 4, 32]) * ENTRY_BYTES_MAX;
        let window_bytes_max = rng.pick(&[0, 1, 4, 64]) * ENTRY_BYTES_MAX;
        let config =
            |node| ReplicaConfig { set: membership.set, id: membership.id(node), pending_bytes_max, window_bytes_max };
        let mut world = Self {
            nodes: (0..count).map(|node| Node::new(config(node), membership.plan())).collect(),
            now: 0,
            early_percent: rng.pick(&[0, 50, 100]),
            rng,
            membership,
            links: Default::default(),
            history: History::default(),
            trace: 0,
            events: BTreeMap::new(),
            event_count: 0,
            outbox: Vec::new(),
            is_verbose,
        };
        (0..count).for_each(|node| world.after_work(Work::Send, node, Event::Start));
        world
    }

    pub(super) fn log(&self, node: usize, text: std::fmt::Arguments<'_>) {
        if self.is_verbose {
            let state = self.nodes[node].process.as_ref().map_or("down".to_owned(), |Process { replica, .. }| {
                let indexes = [replica.applied(), replica.committed(), replica.last()];
                format!("{:?} in term {} {indexes:?}", replica.role(), replica.term())
            });
            println!("{:>9} us node {node} {state}: {text}", self.now);
        }
    }

    /// Returns the node that serves in the highest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let replicas =
            self.nodes.iter().enumerate().filter_map(|(at, node)| Some((at, &node.process.as_ref()?.replica)));
        let leaders = replicas.filter(|(_, replica)| replica.role() == Role::Leading);
        leaders.max_by_key(|(_, replica)| replica.term()).map(|(at, _)| at)
    }

    pub(super) fn process(&mut self, node: usize) -> &mut Process {
        self.nodes[node].process.as_mut().expect("the node runs")
    }

    pub(super) fn is_awake(&self, node: usize) -> bool {
        self.nodes[node].process.as_ref().is_some_and(|process| process.frozen_until <= self.now)
    }

    pub(super) fn at(&mut self, time: u64, node: usize, event: Event) {
        self.event_count += 1;
        assert!(self.event_count < EVENTS_MAX, "the replicas never come to rest");
        self.events.insert((time, self.event_count), (node, self.nodes[node].incarnation, event));
    }

    pub(super) fn after_outage(&mut self, node: usize, event: Event) {
        let time = self.now + self.rng.outage();
        self.at(time, node, event);
    }

    fn after_work(&mut self, work: Work, node: usize, event: Event) {
        let time = self.now + self.rng.delay(work) + if matches!(work, Work::Tick) { TICK_MS * MS } else { 0 };
        self.at(time, node, event);
    }

    /// Handles the events of the next `duration`.
    pub(super) fn run(&mut self, duration: u64) {
        let end = self.now + duration;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((time, _), (node, incarnation, event)) = next.remove_entry();
            self.now = time;
            match (&self.nodes[node].process, event) {
                _ if incarnation != self.nodes[node].incarnation => {}
                (None, Event::Start) => self.start(node),
                (None, _) => {}
                (Some(process), _) if process.frozen_until > time => self.at(process.frozen_until, node, event),
                (Some(process), Event::Flushed(_)) if process.disk_stalled_until > time => {
                    self.at(process.disk_stalled_until, node, event);
                }
                (Some(_), _) => self.handle(node, event),
            }
        }
        self.now = end;
    }

    fn start(&mut self, node: usize) {
        self.nodes[node].start(self.now, &self.membership.replica_set().bootstrap_nodes);
        self.log(node, format_args!("Start"));
        let acknowledges_early = self.early_percent > 0;
        self.process(node).replica.set_acknowledges_early(acknowledges_early);
        self.after_work(Work::Tick, node, Event::Tick);
        self.after_outage(node, Event::LearnPlan);
        self.advance(node);
    }

    /// Ends a process. Any prefix of its writes and of its messages survives. Its port may refuse connections.
    pub(super) fn crash(&mut self, node: usize, is_refusing: bool) {
        let last = self.process(node).replica.last();
        self.end_process(node, is_refusing);
        self.history.early_acks.note_crash(node, last, &self.nodes[node].disk);
    }

    fn end_process(&mut self, node: usize, is_refusing: bool) {
        let unflushed = self.process(node).unflushed.len();
        self.nodes[node].flush(self.rng.index(unflushed + 1));
        self.nodes[node].process = None;
        self.nodes[node].incarnation += 1;
        self.history.count("crashes");
        for peer in (0..self.nodes.len()).filter(|peer| *peer != node) {
            self.links[peer][node].queue.clear();
            let sent = &mut self.links[node][peer].queue;
            sent.truncate(self.rng.index(sent.len() + 1));
            if is_refusing {
                self.after_work(Work::Send, peer, Event::Probe(node));
            }
        }
    }

    /// Proposes an entry to a node, which may have any role.
    pub(super) fn propose(&mut self, node: usize) {
        if !self.is_awake(node) || !self.process(node).replica.has_capacity(0) {
            return;
        }
        let body = Payload::new(self.rng.below(u64::MAX).to_le_bytes().repeat(self.rng.pick(&[1, 64])));
        let wants_receipts = self.rng.chance(self.early_percent);
        let now = self.now;
        let bytes_max = self.nodes[node].config.pending_bytes_max + ENTRY_BYTES_MAX;
        let process = self.process(node);
        let role = process.replica.role();
        let result = process.replica.propose(process.clock_ms(now), body.clone());
        assert!(
            result.is_ok() == (role == Role::Leading),
            "a proposal to a replica that is {role:?} ends with {result:?}"
        );
        if let Ok(index) = result {
            assert!(process.replica.memory_bytes().0 <= bytes_max, "a leader takes entries without room");
            let term = process.replica.term();
            process.proposals.push_back((term, index, body.clone()));
            if wants_receipts {
                process.replica.request_receipts();
            }
            self.history.early_acks.note_proposed(term, index, body);
        }
        self.advance(node);
    }

    pub(super) fn change(&mut self, node: usize, change: impl FnOnce(&mut Replica)) {
        change(&mut self.process(node).replica);
        self.advance(node);
    }

    fn handle(&mut self, node: usize, event: Event) {
        if !matches!(event, Event::Receive(_)) {
            self.log(node, format_args!("{event:?}"));
        }
        let Node { process: Some(process), plan, .. } = &mut self.nodes[node] else { return };
        match event {
            Event::Start => return,
            Event::Stop if process.replica.owes_sync() => return self.at(self.now + MS, node, Event::Stop),
            Event::Stop => {
                self.end_process(node, true);
                return self.after_outage(node, Event::Start);
            }
            Event::Tick => {
                process.replica.tick(process.clock_ms(self.now), process.unfit_until <= self.now);
                self.after_work(Work::Tick, node, Event::Tick);
            }
            Event::Receive(from) => return self.receive(from, node),
            Event::Write => {
                let (write, mark) = process.replica.take_write().expect("a write never vanishes");
                process.write(Change::Set(write, mark));
                process.is_writing = false;
            }
            Event::Flushed(count) => {
                for mark in self.nodes[node].flush(count) {
                    self.change(node, |replica| replica.flushed(mark));
                }
                self.process(node).is_flushing = false;
            }
            Event::Applied => {
                let (index, body) = process.replica.next_committed().expect("a committed entry never vanishes");
                self.history.apply(process, index, &body);
                process.is_applying = false;
            }
            Event::Copied => {
                let snapshot = process.replica.snapshot_offer().and_then(|offer| offer.snapshot.as_ref());
                let content = snapshot.and_then(|snapshot| snapshot.content.bytes().first_chunk().copied());
                let content = content.filter(|_| self.rng.is_calm || self.rng.chance(75));
                if let Some(content) = content {
                    process.write(Change::Content(u64::from_le_bytes(content)));
                    self.history.count("snapshots");
                }
                process.replica.end_snapshot_offer(content.is_some());
                process.is_applying = false;
            }
            Event::Probe(peer) => {
                if self.nodes[peer].process.is_none() {
                    self.links[peer][node].queue.clear();
                    self.process(node).replica.node_ended(NodeId(peer as u32));
                }
            }
            Event::LearnPlan => {
                *plan = self.membership.plan();
                process.replica.set_plan(plan.clone(), |_| false);
                // Nodes disagree about the durability level while a change is on its way.
                let is_misinformed = !self.rng.is_calm && self.rng.chance(10);
                process.replica.set_acknowledges_early(self.early_percent > 0 && !is_misinformed);
            }
        }
        self.advance(node);
    }

    fn receive(&mut self, from: usize, to: usize) {
        let now = self.now;
        let link = &mut self.links[from][to];
        if link.cut_until > now {
            return self.at(self.links[from][to].cut_until, to, Event::Receive(from));
        }
        let Some((_, message)) = link.queue.pop_front_if(|(arrival, _)| *arrival <= now) else { return };
        let RaftMessage { kind, term, index, commit, reject, is_recovering, .. } = message;
        let entries = message.entries.len();
        self.log(
            to,
            format_args!(
                "{kind:?} from {from}: term {term}, index {index}+{entries}, commit {commit}, reject {reject}, \
                 recovering {is_recovering}"
            ),
        );
        let now_ms = self.process(to).clock_ms(now);
        self.change(to, |replica| replica.step(now_ms, message));
    }

    /// Sends the messages of a replica, begins its next work, and checks the promises.
    fn advance(&mut self, node: usize) {
        let mut outbox = std::mem::take(&mut self.outbox);
        self.process(node).replica.advance(&mut outbox);
        // The order of receivers comes from a hash table, and must not decide who gets which delay.
        outbox.sort_by_key(|message| message.to);
        outbox.drain(..).for_each(|message| self.send(node, message));
        self.outbox = outbox;
        let Process { replica, unflushed, is_writing, is_flushing, is_applying, .. } = self.process(node);
        let begins = |is_busy: &mut bool, has_work: bool| has_work && !std::mem::replace(is_busy, true);
        let is_awaited = unflushed.iter().any(|change| matches!(change, Change::Set(_, Some(_))));
        let writes = begins(is_writing, replica.next_write().is_some());
        let flushes = begins(is_flushing, is_awaited).then_some(unflushed.len());
        let applies = begins(is_applying, replica.next_committed().is_some());
        let copies = begins(is_applying, replica.snapshot_offer().is_some());
        let position = replica.term() << 32 | replica.committed();
        if writes {
            self.after_work(Work::Write, node, Event::Write);
        }
        if let Some(count) = flushes {
            self.after_work(Work::Flush, node, Event::Flushed(count));
        }
        if applies {
            self.after_work(Work::Apply, node, Event::Applied);
        }
        if copies && self.rng.chance(20) {
            self.after_outage(node, Event::Copied);
        } else if copies {
            self.after_work(Work::Apply, node, Event::Copied);
        }
        self.trace = self.trace.wrapping_mul(31).wrapping_add(self.now ^ position);
        self.history.observe(&mut self.nodes[node]);
        self.history.check_leases(&self.nodes, self.now);
    }

    fn send(&mut self, from: usize, mut message: RaftMessage) {
        let to = message.to.node().0 as usize;
        if self.nodes[to].process.is_none() || self.links[from][to].down_until > self.now {
            return self.process(from).replica.unreachable(message.to.node());
        }
        if let Some(snapshot) = &mut message.snapshot {
            snapshot.content = Payload::new(self.process(from).written.content.to_le_bytes().to_vec());
        }
        self.history.message_entries_max = self.history.message_entries_max.max(message.entries.len());
        let queue = &mut self.links[from][to].queue;
        // Messages keep their order only within a lane.
        let is_bulk = |message: &RaftMessage| matches!(message.kind, RaftKind::Append | RaftKind::Snapshot);
        let earlier = queue.iter().rfind(|(_, earlier)| is_bulk(earlier) == is_bulk(&message));
        let arrival = (self.now + self.rng.delay(Work::Send)).max(earlier.map_or(0, |(arrival, _)| *arrival));
        queue.insert(queue.partition_point(|(other, _)| *other <= arrival), (arrival, message));
        self.at(arrival, to, Event::Receive(from));
    }
}

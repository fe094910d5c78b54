//! One replica of a replica set: the crate `raft`, and the rules that make it safe with asynchronous flushes (rules G
//! in `docs/rules.md`). Knows entries as bytes. No type of that crate leaves this module.
//!
//! Events go in: ticks, messages, proposals, finished flushes. After any of them, the caller calls
//! [`Replica::advance`] and sends the messages. It stores the [`Write`]s in their order, and applies the committed
//! entries. At all times
//!
//! ```text
//! first entry in memory - 1 <= applied <= committed <= last
//! ```
//!
//! An entry is applied once it is committed and its write has begun. So a leader does not wait for its own disk. The
//! caller must store the effects of an entry behind that write, and before later writes.
//!
//! Every `advance` ends with a check of this order and of the other invariants. `tests/replica/` has the scripted
//! tests.

mod catch_up;
mod conversion;
mod crash;
mod crash_wait;
mod elections;
mod full_disks;
mod leadership;
mod links;
mod log;
mod membership;
mod promises;
mod ready;
mod receipts;
mod record_mismatch;
mod recovery;
mod validation;
mod writes;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogEntry, Members, Payload, RaftKind, RaftMessage, ReplicaState, Write};
use ouzel_protocol::{NodeId, ReplicaId, SetId};
use raft::eraftpb::{self, MessageType};
use raft::{RawNode, StateRole};

use crash::Crash;
use elections::{ELECTION_TICKS, Elections};
use full_disks::FullDisks;
use leadership::Leadership;
use log::Log;
use promises::Promises;
use recovery::RecoveryQueries;
use writes::Writes;

pub use crash_wait::CRASH_WAIT_MS;
pub use promises::EarlyAckLoss;
pub use receipts::UNSYNCED_MS_MAX;
pub use recovery::{Loss, state_after_loss, state_of_sole_voter_after_loss};
pub use writes::WriteMark;

/// Time between two calls of [`Replica::tick`] in milliseconds. Ticks may come late, but never early.
pub const TICK_MS: u64 = 50;
/// Size at which an entry is closed, and at which a message takes no further entries.
pub const ENTRY_BYTES_TARGET: usize = 1024 * 1024;
/// The term of the first leader of a new set.
pub const FIRST_TERM: u64 = 2;

/// Ticks without progress after which a replica is not fit to lead, because its disk hangs or its metadata is old.
const STALLED_TICKS_MAX: u64 = 2_000 / TICK_MS;
/// Messages with entries that a leader sends to a follower before it waits for a response.
const IN_FLIGHT_COUNT_MAX: usize = 256;

/// The settings of a replica.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct ReplicaConfig {
    pub set: SetId,
    pub id: ReplicaId,
    /// Bytes of entries that are not applied, at which a leader takes no more (rule G12).
    pub pending_bytes_max: usize,
    /// Bytes of applied entries that are kept for replicas that are behind (rule G11).
    pub window_bytes_max: usize,
}

/// The part that a replica plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It follows a leader, or looks for one.
    Following,
    /// It is the leader, but takes no requests: it has entries to apply first (rule G3), or it hands over.
    Elected,
    /// It takes requests.
    Leading,
    /// It cannot store or apply its leader's entries. It neither votes nor responds until the next start.
    Damaged,
}

/// Error: the replica does not lead, and nothing was proposed (rule G14).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLeader;

/// See the module.
pub struct Replica {
    config: ReplicaConfig,
    node: RawNode<Log>,
    now_ms: u64,
    writes: Writes,
    elections: Elections,
    full_disks: FullDisks,
    inquiries: RecoveryQueries,
    promises: Promises,
    crash: Option<Crash>,
    leadership: Option<Leadership>,
    /// The members that the metadata wants. The first voter is the preferred leader.
    plan: Members,
    /// The number of voters at the end of the plan whose nodes are in maintenance.
    maintenance_count: usize,
    /// The crate may be told of applied entries up to this index: they are committed and flushed.
    settled: u64,
    /// Every replica has the entries up to this index.
    everywhere: u64,
    /// The term of the last leader that was heard, and its clock.
    stamp: (u64, u64),
    /// The end of the last leadership transfer to this replica, by the clock of its leader.
    transfer_until_ms: u64,
    /// The snapshot whose content is being copied.
    offer: Option<RaftMessage>,
    /// Set from an append that wants a receipt until the response to that append is made.
    is_receipt_due: bool,
    /// Ticks in which a committed entry has waited to be applied.
    stalled_ticks: u64,
    is_damaged: bool,
    has_diverged: bool,
}

/// Returns the state of a replica that has never stored anything. A bootstrap node starts behind an imaginary first
/// entry. Any other replica lacks that entry, so it gets the members from a snapshot.
pub fn first_state(id: ReplicaId, bootstrap_nodes: &[ReplicaId]) -> ReplicaState {
    let voters = if bootstrap_nodes.contains(&id) { bootstrap_nodes.to_vec() } else { Vec::new() };
    let applied = u64::from(!voters.is_empty());
    let members = Members { voters, learners: Vec::new() };
    let term = FIRST_TERM - 1;
    ReplicaState { term, commit: applied, applied, applied_term: applied, members, ..ReplicaState::default() }
}

impl Replica {
    /// Creates a replica from its durable state and the entries behind `state.applied`. Returns `None` if they
    /// contradict each other.
    pub fn new(config: ReplicaConfig, state: ReplicaState, entries: Vec<LogEntry>, plan: Members) -> Option<Self> {
        let applied = state.applied;
        let last = state.applied.checked_add(entries.len() as u64)?;
        if !(applied..=last).contains(&state.commit) {
            return None;
        }
        let settings = raft::Config {
            id: config.id.0,
            applied,
            election_tick: ELECTION_TICKS,
            max_election_tick: usize::MAX,
            heartbeat_tick: 2,
            max_size_per_msg: ENTRY_BYTES_TARGET as u64,
            max_inflight_msgs: IN_FLIGHT_COUNT_MAX,
            check_quorum: true,
            pre_vote: true,
            // A follower without readers can learn of a commit with the next message.
            skip_bcast_commit: config.set != SetId::METADATA,
            ..raft::Config::default()
        };
        let is_vacant = state.term < FIRST_TERM || state.members.voters == [config.id];
        let elections = Elections::new(is_vacant && state.recovery.is_none());
        let promises = Promises::new(if state.may_owe_entries { last } else { 0 });
        let crash = state.may_owe_entries.then(Crash::default);
        let mut log = Log::new(state);
        entries
            .into_iter()
            .zip(applied + 1..)
            .for_each(|(entry, index)| log.append(conversion::to_entry(index, &entry)));
        Some(Self {
            node: RawNode::new(&settings, log, &slog::Logger::root(slog::Discard, slog::o!())).ok()?,
            config,
            now_ms: 0,
            writes: Writes::new(last),
            elections,
            full_disks: FullDisks::default(),
            inquiries: RecoveryQueries::default(),
            promises,
            crash,
            leadership: None,
            plan,
            maintenance_count: 0,
            settled: applied,
            everywhere: 0,
            stamp: (0, 0),
            transfer_until_ms: 0,
            offer: None,
            is_receipt_due: false,
            stalled_ticks: 0,
            is_damaged: false,
            has_diverged: false,
        })
    }

    /// Returns the role as of the last [`Self::advance`].
    pub fn role(&self) -> Role {
        match &self.leadership {
            _ if self.is_damaged => Role::Damaged,
            None => Role::Following,
            Some(leadership) if leadership.is_serving(self.applied()) => Role::Leading,
            Some(_) => Role::Elected,
        }
    }

    /// Returns the newest term that this replica knows.
    pub fn term(&self) -> u64 {
        self.node.raft.term
    }

    /// Returns the index of the last entry that is applied.
    pub fn applied(&self) -> u64 {
        self.node.store().state.applied
    }

    /// Returns the index up to which entries are known to be on the disks of a majority.
    pub fn committed(&self) -> u64 {
        self.node.raft.raft_log.committed
    }

    /// Returns the index of the last entry.
    pub fn last(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Returns the members as of the last applied entry.
    pub fn members(&self) -> &Members {
        &self.node.store().state.members
    }

    /// Returns whether a leader that has gathered `open_bytes` for its next entry may take more (rules G12 and G24).
    pub fn has_capacity(&self, open_bytes: usize) -> bool {
        let log = self.node.store();
        let is_held = |leadership: &Leadership| leadership.holds(log, self.config.window_bytes_max, open_bytes);
        (log.pending_bytes + open_bytes < self.config.pending_bytes_max || Mutation::NoPendingLimit.is_active())
            && !self.leadership.as_ref().is_some_and(is_held)
    }

    /// Returns whether this leader may make producers wait for a follower that catches up (rule G24).
    pub fn is_throttling(&self) -> bool {
        self.leadership.as_ref().is_some_and(Leadership::is_throttling)
    }

    /// Notes that a node which catches up has got `bytes` of records. Only a leader uses that (rule G24).
    pub fn note_copy_sent(&mut self, to: NodeId, bytes: u64) {
        if let Some(leadership) = &mut self.leadership {
            leadership.sent_copy(to, bytes, self.node.store(), self.now_ms);
        }
    }

    /// Notes whether the disk of this replica is full.
    pub fn set_disk_full(&mut self, is_full: bool) {
        self.full_disks.is_own_full = is_full;
    }

    /// Returns whether this replica takes no new records: its disk is full, or it leads and lacks a majority with free
    /// space.
    pub fn is_full(&self) -> bool {
        self.full_disks.is_own_full
            || (self.leadership.is_some() && self.full_disks.block_majority(&self.members().voters, self.in_sync()))
    }

    /// Returns the memory of the entries that are not applied, and of the applied ones.
    pub fn memory_bytes(&self) -> (usize, usize) {
        (self.node.store().pending_bytes, self.node.store().window_bytes)
    }

    /// Replaces the limits of [`ReplicaConfig`]. They apply from the next event on.
    pub fn set_limits(&mut self, pending_bytes_max: usize, window_bytes_max: usize) {
        (self.config.pending_bytes_max, self.config.window_bytes_max) = (pending_bytes_max, window_bytes_max);
    }

    /// Returns whether no other replica can lead at this time. A leader serves reads only then.
    pub fn has_lease(&self, now_ms: u64) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.has_lease(&self.node, now_ms))
    }

    /// Returns the voters that keep up with this leader, itself included.
    pub fn in_sync(&self) -> impl Iterator<Item = ReplicaId> {
        let is_in_sync = |id| {
            self.leadership
                .as_ref()
                .is_some_and(|leadership| id == self.config.id || leadership.is_in_sync(id, self.now_ms))
        };
        self.members().voters.iter().copied().filter(move |id| is_in_sync(*id))
    }

    /// Returns how many replicas this leader knows to have an entry on disk.
    pub fn copies(&self, index: u64) -> usize {
        self.node.raft.prs().iter().filter(|(_, progress)| progress.matched >= index).count()
    }

    /// Returns the committed entries that the slowest replica lacks.
    pub fn lag_entries(&self) -> u64 {
        self.committed().saturating_sub(self.everywhere)
    }

    /// Returns the number of voters that the metadata wants.
    pub fn planned_count(&self) -> usize {
        self.plan.voters.len()
    }

    /// Sets the members that the metadata wants. Voters in maintenance get the last ranks.
    pub fn set_plan(&mut self, mut plan: Members, is_in_maintenance: impl Fn(NodeId) -> bool) {
        plan.voters.sort_by_key(|id| is_in_maintenance(id.node()));
        self.maintenance_count = plan.voters.iter().filter(|id| is_in_maintenance(id.node())).count();
        self.plan = plan;
    }

    /// Sets whether a leader tells its followers of each commit at once, because clients read there.
    pub fn set_followers_read(&mut self, are_read: bool) {
        self.node.skip_bcast_commit(!are_read && self.config.set != SetId::METADATA);
    }

    /// Hands the leadership over if possible, and never takes it again: the node stops.
    pub fn retire(&mut self) {
        self.elections.is_retired = true;
        self.lead();
    }

    /// Ends the part of this replica in its set.
    pub fn damage(&mut self) {
        (self.is_damaged, self.leadership, self.offer) = (true, None, None);
    }

    /// Returns whether this replica has ended because a leader had other entries in place of its committed ones. The
    /// voters of that leader have lost writes without a trace, so this replica may have their last copy.
    pub fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// Lets [`TICK_MS`] pass. A replica that is not `fit` to take records leaves the leadership to others if it can.
    pub fn tick(&mut self, now_ms: u64, is_fit: bool) {
        self.stalled_ticks = if self.applied() < self.committed() { self.stalled_ticks + 1 } else { 0 };
        (self.now_ms, self.elections.is_fit) = (now_ms, is_fit && self.stalled_ticks < STALLED_TICKS_MAX);
        if self.is_damaged {
            return;
        }
        if self.is_recovering() {
            self.inquire();
        }
        self.tick_crash_wait();
        if let Some(leadership) = &mut self.leadership {
            leadership.tick_throttles(self.node.store(), self.config.window_bytes_max, now_ms);
            leadership.tick(&mut self.node, now_ms);
            self.lead();
            self.node.tick();
        } else {
            let may_campaign = self.may_campaign();
            self.elections.tick(&mut self.node, &self.plan, may_campaign);
        }
    }

    /// Handles a message of another replica.
    pub fn step(&mut self, now_ms: u64, message: RaftMessage) {
        self.now_ms = now_ms;
        // A replica that has just started may know this node by an old id.
        let is_addressed =
            message.to == self.config.id || matches!(message.kind, RaftKind::Inquiry | RaftKind::PositionRequest);
        if self.is_damaged || !is_addressed || !self.screen(&message) || !self.accepts(&message) {
            return;
        }
        let message = match message.kind {
            RaftKind::Inquiry => return self.handle_inquiry(&message),
            RaftKind::InquiryResponse => return self.handle_inquiry_response(&message),
            RaftKind::Receipt => return self.handle_receipt(&message),
            RaftKind::PositionRequest | RaftKind::PositionResponse => return self.handle_position(&message),
            _ => self.allowed_by_recovery(message),
        };
        let Some(message) = message else { return };
        let RaftMessage { kind, term, from, echoed_ms, is_busy, records_differ, .. } = message;
        let may_campaign = self.may_campaign();
        self.full_disks.hear(&message);
        match kind {
            RaftKind::Heartbeat
                if term >= self.term() && message.commit > self.last() && !Mutation::LostWritesIgnored.is_active() =>
            {
                return self.begin_recovery();
            }
            RaftKind::Append if term >= self.term() && self.is_contradicted_by(&message) => {
                self.has_diverged = true;
                return self.damage();
            }
            RaftKind::Snapshot => {
                self.offer.get_or_insert(message);
                return;
            }
            RaftKind::Append | RaftKind::Heartbeat if term >= self.term() => {
                self.stamp = self.stamp.max((term, message.sent_ms));
                self.everywhere = message.min_matched;
                self.is_receipt_due |= message.wants_receipt;
                self.elections.heard_leader(from, ELECTION_TICKS);
            }
            RaftKind::TimeoutNow => {
                self.transfer_until_ms = message.transfer_deadline_ms;
                // A leader only hands over to a follower that has all of its entries.
                self.crash = None;
            }
            RaftKind::PreVote => {
                return self.elections.pre_vote(&mut self.node, conversion::to_raft(message), may_campaign);
            }
            _ => {}
        }
        if !self.has_overtaken(&message) {
            // The only error is a response from a replica that is no member any more.
            let _ = self.node.step(conversion::to_raft(message));
        }
        if let Some(leadership) = self.leadership.as_mut().filter(|leadership| leadership.term == term)
            && matches!(kind, RaftKind::AppendResponse | RaftKind::HeartbeatResponse)
        {
            leadership.heard(&mut self.node, from, (echoed_ms, now_ms), is_busy);
            leadership.note_differs(from, records_differ);
        }
    }

    /// Returns whether a message is handled. Raft tolerates the loss of any message.
    fn accepts(&self, message: &RaftMessage) -> bool {
        let is_busy = self.applied() < self.committed() || !self.writes.is_flushed();
        let bytes_max = self.config.window_bytes_max + self.config.pending_bytes_max;
        let is_full = is_busy && self.node.store().pending_bytes + self.window_unflushed() > bytes_max;
        // A leader that has given a leadership transfer up relies on its lease again. A restarted replica cannot tell.
        let is_in_time = |term| self.stamp.0 > 0 && self.stamp <= (term, message.transfer_deadline_ms);
        match message.kind {
            RaftKind::Append => !is_full,
            RaftKind::AppendResponse => message.index <= self.last() || message.term != self.term(),
            RaftKind::Snapshot => message.term >= self.term(),
            RaftKind::TimeoutNow => self.is_electable() && self.elections.wants_to_lead() && is_in_time(message.term),
            RaftKind::PreVote | RaftKind::Vote if message.has_crashed && self.is_waiting_after_crash() => false,
            RaftKind::Vote => {
                self.elections.may_vote() || (message.is_leadership_transfer && is_in_time(message.term - 1))
            }
            _ => true,
        }
    }

    /// Returns the bytes by which the window exceeds its limit, because its entries are not flushed.
    fn window_unflushed(&self) -> usize {
        self.node.store().window_bytes.saturating_sub(self.config.window_bytes_max)
    }

    /// Returns whether this replica may start an election without being asked to.
    fn may_campaign(&self) -> bool {
        self.is_electable() && !self.is_waiting_after_crash()
    }

    /// Applies rule G6: the crate panics in an election during these flushes.
    fn is_electable(&self) -> bool {
        let is_alone = self.members().voters.len() == 1;
        let is_flushing = self.writes.is_installing() || (is_alone && !self.writes.is_flushed());
        self.node.raft.promotable()
            && (!is_flushing || Mutation::CampaignDuringFlush.is_active())
            && !self.elections.is_retired
            && !self.is_recovering()
    }

    /// Notes that messages to a node were lost.
    pub fn unreachable(&mut self, node: NodeId) {
        let ids = self.node.raft.prs().iter().map(|(id, _)| *id).filter(|id| ReplicaId(*id).node() == node);
        ids.collect::<Vec<_>>().into_iter().for_each(|id| self.node.report_unreachable(id));
    }

    /// Notes that the process of a node has ended: its link broke, and then its port refused a connection.
    pub fn node_ended(&mut self, node: NodeId) {
        let may_campaign = self.may_campaign();
        match &mut self.leadership {
            _ if self.is_damaged => {}
            Some(leadership) => leadership.forget(node),
            None => self.elections.node_ended(&mut self.node, &self.plan, node, may_campaign),
        }
    }

    /// Appends an entry with a body that is not empty. Returns its index.
    ///
    /// # Errors
    /// The role is not [`Role::Leading`].
    pub fn propose(&mut self, now_ms: u64, body: Payload) -> Result<u64, NotLeader> {
        self.now_ms = now_ms;
        self.append(&LogEntry { term: 0, is_membership: false, body })
    }

    fn append(&mut self, entry: &LogEntry) -> Result<u64, NotLeader> {
        if (self.role() != Role::Leading && !Mutation::ProposeWithoutServing.is_active())
            || self.node.raft.state != StateRole::Leader
        {
            return Err(NotLeader);
        }
        self.append_unchecked(entry)
    }

    fn append_unchecked(&mut self, entry: &LogEntry) -> Result<u64, NotLeader> {
        let entries = vec![conversion::to_entry(0, entry)].into();
        let proposal = eraftpb::Message { msg_type: MessageType::MsgPropose, entries, ..Default::default() };
        self.node.raft.step(proposal).map_err(|_| NotLeader)?;
        Ok(self.last())
    }

    /// Does the periodic work of a leader: changes one member, or begins to hand over.
    fn lead(&mut self) {
        let Some(leadership) = &mut self.leadership else { return };
        let is_metadata = self.config.set == SetId::METADATA;
        let is_dismissed = is_metadata && self.plan.learners.contains(&self.config.id);
        let must_leave = self.elections.is_retired || !self.elections.wants_to_lead() || is_dismissed;
        let voters = &self.plan.voters[..];
        let (in_service, in_maintenance) = voters.split_at(voters.len() - self.maintenance_count);
        let successors = if must_leave {
            voters
        } else if in_maintenance.contains(&self.config.id) {
            in_service
        } else {
            voters.get(..1).unwrap_or_default()
        };
        leadership.consider_leadership_transfer(&mut self.node, successors, must_leave, self.now_ms);

        let is_in_sync = |id| leadership.is_in_sync(id, self.now_ms);
        if !self.node.raft.has_pending_conf()
            && let Some(change) = membership::next(
                self.config.id,
                &self.node.store().state.members,
                (&self.plan, is_metadata),
                is_in_sync,
            )
        {
            // A leader that does not serve tries again at its next tick.
            let _ = self.append(&LogEntry { term: 0, is_membership: true, body: Payload::new(change) });
        }
    }

    /// Returns the snapshot whose content the caller must copy. The caller then calls [`Self::end_offer`].
    pub fn offer(&self) -> Option<&RaftMessage> {
        self.offer.as_ref()
    }

    /// Installs the snapshot if its content was copied. Otherwise the leader will offer another one. No entry may be
    /// partly applied.
    pub fn end_offer(&mut self, is_copied: bool) {
        if let Some(offer) = self.offer.take().filter(|_| is_copied) {
            self.node.step(conversion::to_raft(offer)).expect("a snapshot is neither a local message nor a response");
        }
    }

    /// Returns the next write without taking it.
    pub fn next_write(&self) -> Option<&Write> {
        self.writes.next()
    }

    /// Takes the next write. With a mark, the caller must flush it soon and then call [`Self::flushed`].
    pub fn take_write(&mut self) -> Option<(Write, Option<WriteMark>)> {
        self.writes.take(self.node.store())
    }

    /// Notes that all writes up to `mark` are durable.
    pub fn flushed(&mut self, mark: WriteMark) {
        self.writes.flushed(mark);
    }

    /// Returns the index and the body of the next entry to apply. The caller then calls [`Self::note_applied`].
    pub fn next_committed(&self) -> Option<(u64, Payload)> {
        let entry = self.next_entry().filter(|entry| !entry.data.is_empty())?;
        Some((entry.index, conversion::from_entry(entry).body))
    }

    fn next_entry(&self) -> Option<&eraftpb::Entry> {
        let index = self.applied() + 1;
        let is_due = !self.is_damaged
            && index <= self.committed()
            && (index <= self.writes.begun || Mutation::ApplyBeforeWrite.is_active());
        self.node.store().entry(index).filter(|_| is_due)
    }

    /// Notes that the next entry is applied.
    pub fn note_applied(&mut self, index: u64) {
        assert!(index == self.applied() + 1 && index <= self.committed(), "entries are applied in order");
        self.stalled_ticks = 0;
        self.node.mut_store().apply_next();
        if !self.is_damaged {
            self.writes.push_applied(&self.node.store().state);
        }
    }
}

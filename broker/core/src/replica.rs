//! One replica of a replica set. It wraps raft-rs, and adds what that crate leaves to its user: asynchronous flushes,
//! leases, and recovery from lost writes. It does no I/O, treats entries as bytes, and exposes none of raft-rs's types.
//!
//! The caller feeds in events (ticks, messages, proposals and finished flushes), and calls [`Replica::advance`] after
//! each one. It then sends the resulting messages, stores the [`Write`]s in order, and applies the committed entries.
//! At all times,
//!
//! ```text
//! first entry in memory - 1 <= applied <= committed <= last
//! ```
//!
//! An entry can be applied once it is committed and its write has started, so a leader doesn't wait for its own disk.
//! In return, the caller must store the entry's effects after that write, and before any later one.
//!
//! Two terms come up everywhere. The *window* is the applied entries that stay in memory for lagging followers, and the
//! *plan* is the membership that the cluster's metadata wants this set to have.
//!
//! Start reading in `replica/messages.rs` for what comes in, and in `replica/ready.rs` for what goes out. The rule
//! numbers refer to `docs/rules/`, and the scripted tests are in `tests/replica/`.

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
mod messages;
mod promises;
mod ready;
mod receipts;
mod record_mismatch;
mod recovery;
mod validation;
mod writes;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{LogEntry, Members, Payload, RaftMessage, ReplicaState, Write};
use ouzel_protocol::{NodeId, ReplicaId, SetId};
use raft::eraftpb::{self, MessageType};
use raft::{RawNode, StateRole};

use crash::Crash;
use elections::{ELECTION_TICKS, Elections};
use full_disks::FullDisks;
use leadership::Leadership;
use log::Log;
use promises::Promises;
use recovery::Recovery;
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

/// Ticks for which a committed entry may wait to be applied before the replica counts as unfit to lead. Such a wait
/// means that its disk is hanging or its metadata is out of date.
const STALLED_TICKS_MAX: u64 = 2_000 / TICK_MS;
/// Messages with entries that a leader sends to a follower before it waits for a response.
const IN_FLIGHT_COUNT_MAX: usize = 256;

/// The settings of a replica.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct ReplicaConfig {
    pub set: SetId,
    pub id: ReplicaId,
    /// Size of the unapplied entries at which a leader stops accepting more (rule G12).
    pub pending_bytes_max: usize,
    /// Size of the applied entries that stay in memory for lagging followers (rule G11).
    pub window_bytes_max: usize,
}

/// A replica's role in its set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A follower, a learner or a candidate. It may not know of any leader.
    Following,
    /// A leader that isn't serving requests, at either end of its leadership. It may still have to apply its
    /// predecessors' entries (rule G3), or be looking for a successor because its records differ (rule G32). It may
    /// also have served already, and now be handing over, or be applying its last entries after a failed handover.
    Elected,
    /// A leader that is serving requests.
    Leading,
    /// A replica that [`Replica::damage`] has taken out of service, so it neither votes nor responds until it restarts.
    /// Either it cannot store or apply its leader's entries, or it is healthy and was shut down because its set was
    /// retired. [`Replica::retire`], which prepares for a node's shutdown, does not lead to this role.
    Damaged,
}

/// The error for a proposal to a replica that isn't a serving leader. Nothing was appended (rule G14).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLeader;

/// The state machine of one replica. The module's documentation explains how to drive it.
pub struct Replica {
    config: ReplicaConfig,
    /// The Raft state machine of raft-rs. It owns our [`Log`], which `store()` and `mut_store()` return.
    raw_node: RawNode<Log>,
    /// The time of the latest event that came with a time, on this node's clock.
    now_ms: u64,
    writes: Writes,
    elections: Elections,
    full_disks: FullDisks,
    /// What the latest recovery has learned. It outlasts that recovery, so see [`Self::is_recovering`] for whether one
    /// is in progress.
    recovery: Recovery,
    promises: Promises,
    /// Set while a crash may have taken entries from this replica that were acknowledged early. It can stay set after
    /// the wait for the other voters has timed out.
    crash: Option<Crash>,
    /// Set while this replica is the leader, whether or not it is serving. It follows raft-rs's role with each
    /// [`Self::advance`].
    leadership: Option<Leadership>,
    /// The members that the metadata wants. The first voter is the preferred leader.
    plan: Members,
    /// The number of voters at the end of the plan whose nodes are in maintenance.
    maintenance_count: usize,
    /// The index up to which entries are both committed and flushed here. raft-rs must not be told that any later entry
    /// is applied.
    durable_commit: u64,
    /// The index up to which every replica has the log, so that the window can drop those entries. A leader computes it
    /// and resets it to 0 when it can no longer be sure, and a follower copies it from the leader's messages.
    min_matched: u64,
    /// The newest clock reading that a leader has sent us.
    leader_clock: LeaderClock,
    /// The deadline of the latest leadership transfer to this replica, on the old leader's clock.
    transfer_deadline_ms: u64,
    /// The leader's snapshot message, which is held back from raft-rs until the caller has copied its content.
    snapshot_offer: Option<RaftMessage>,
    /// Set when the leader asks for a receipt, and cleared by the next `Ready`, whether or not we could send one.
    is_receipt_due: bool,
    /// Ticks for which the next committed entry has been waiting to be applied.
    stalled_ticks: u64,
    /// Set for good by [`Self::damage`]. It means out of service, which isn't always a failure (see [`Role::Damaged`]).
    is_damaged: bool,
    /// Set if the reason for `is_damaged` is that a leader's log contradicted our committed entries.
    has_diverged: bool,
}

/// A reading of a leader's clock. Different leaders' clocks are unrelated, so readings are ordered by term first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct LeaderClock {
    /// The leader's term, or 0 if no leader has been heard since this replica started.
    term: u64,
    ms: u64,
}

/// Returns the state of a replica that has never stored anything. The bootstrap nodes start as if they had applied an
/// imaginary first entry that made them the voters. Any other replica is missing that entry, which forces the leader to
/// send it a snapshot with the members.
pub fn first_state(id: ReplicaId, bootstrap_nodes: &[ReplicaId]) -> ReplicaState {
    let empty = ReplicaState { term: FIRST_TERM - 1, ..ReplicaState::default() };
    if !bootstrap_nodes.contains(&id) {
        return empty;
    }
    let members = Members { voters: bootstrap_nodes.to_vec(), learners: Vec::new() };
    ReplicaState { commit: 1, applied: 1, applied_term: 1, members, ..empty }
}

impl Replica {
    /// Creates a replica from its durable state and the entries that follow `state.applied`. Returns `None` if they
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

        // If the set is new or we are its only voter, we cannot have given a lease to anyone before this start.
        let is_vacant = state.term < FIRST_TERM || state.members.voters == [config.id];
        let elections = Elections::new(is_vacant && state.recovery.is_none());
        let promises = Promises::new(if state.may_owe_entries { last } else { 0 });
        // A clean shutdown clears this flag, so finding it set means that we crashed.
        let crash = if state.may_owe_entries { Some(Crash::default()) } else { None };
        let mut log = Log::new(state);
        for (entry, index) in entries.into_iter().zip(applied + 1..) {
            log.append(conversion::to_entry(index, &entry));
        }
        Some(Self {
            raw_node: RawNode::new(&settings, log, &slog::Logger::root(slog::Discard, slog::o!())).ok()?,
            config,
            now_ms: 0,
            writes: Writes::new(last),
            elections,
            full_disks: FullDisks::default(),
            recovery: Recovery::default(),
            promises,
            crash,
            leadership: None,
            plan,
            maintenance_count: 0,
            durable_commit: applied,
            min_matched: 0,
            leader_clock: LeaderClock::default(),
            transfer_deadline_ms: 0,
            snapshot_offer: None,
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
        self.raw_node.raft.term
    }

    /// Returns the index of the last entry that is applied.
    pub fn applied(&self) -> u64 {
        self.raw_node.store().state.applied
    }

    /// Returns the index up to which entries are known to be on the disks of a majority.
    pub fn committed(&self) -> u64 {
        self.raw_node.raft.raft_log.committed
    }

    /// Returns the index of the last entry.
    pub fn last(&self) -> u64 {
        self.raw_node.raft.raft_log.last_index()
    }

    /// Returns the members as of the last applied entry.
    pub fn members(&self) -> &Members {
        &self.raw_node.store().state.members
    }

    /// Returns whether a leader may accept more operations, given that it has already collected `open_bytes` for its
    /// next entry. It may not if too many bytes are unapplied (rule G12), or if it is holding producers back so that a
    /// follower can catch up (rule G24). This checks neither the role nor the disk.
    pub fn has_capacity(&self, open_bytes: usize) -> bool {
        let log = self.raw_node.store();
        if log.pending_bytes + open_bytes >= self.config.pending_bytes_max && !Mutation::NoPendingLimit.is_active() {
            return false;
        }
        let Some(leadership) = &self.leadership else { return true };
        !leadership.blocks_producers(log, self.config.window_bytes_max, open_bytes)
    }

    /// Returns whether this leader may make producers wait for a follower that catches up (rule G24).
    pub fn is_throttling(&self) -> bool {
        self.leadership.as_ref().is_some_and(Leadership::is_throttling)
    }

    /// Notes that `bytes` of records were sent to a node that is catching up. A leader uses this to measure how fast
    /// the copy is, and other replicas ignore it.
    pub fn note_copy_sent(&mut self, to: NodeId, bytes: u64) {
        if let Some(leadership) = &mut self.leadership {
            leadership.note_copy_sent(to, bytes, self.raw_node.store(), self.now_ms);
        }
    }

    /// Notes whether the disk of this replica is full.
    pub fn set_disk_full(&mut self, is_full: bool) {
        self.full_disks.is_own_full = is_full;
    }

    /// Returns whether this replica rejects new records, either because its own disk is full, or because it is the
    /// leader and has no majority with free space.
    pub fn is_full(&self) -> bool {
        self.full_disks.is_own_full
            || (self.leadership.is_some() && self.full_disks.block_majority(&self.members().voters, self.in_sync()))
    }

    /// Returns the memory used by the unapplied entries, and that used by the window, in this order.
    pub fn memory_bytes(&self) -> (usize, usize) {
        (self.raw_node.store().pending_bytes, self.raw_node.store().window_bytes)
    }

    /// Replaces the limits of [`ReplicaConfig`], starting with the next event.
    pub fn set_limits(&mut self, pending_bytes_max: usize, window_bytes_max: usize) {
        self.config.pending_bytes_max = pending_bytes_max;
        self.config.window_bytes_max = window_bytes_max;
    }

    /// Returns whether a majority has heard from this leader so recently that it won't vote for anyone else yet. A
    /// leader only serves reads while that is true. Always false on a follower, and during a leadership transfer.
    pub fn has_lease(&self, now_ms: u64) -> bool {
        self.leadership.as_ref().is_some_and(|leadership| leadership.has_lease(&self.raw_node, now_ms))
    }

    /// Returns the voters that are keeping up with this leader, including itself. Learners are never included. Returns
    /// nothing on a follower.
    pub fn in_sync(&self) -> impl Iterator<Item = ReplicaId> {
        self.members().voters.iter().copied().filter(move |id| match &self.leadership {
            Some(leadership) => *id == self.config.id || leadership.is_in_sync(*id, self.now_ms),
            None => false,
        })
    }

    /// Returns how many replicas this leader knows to have the entry at `index` on disk, counting itself and learners.
    /// Only meaningful on a leader.
    pub fn copies(&self, index: u64) -> usize {
        self.raw_node.raft.prs().iter().filter(|(_, progress)| progress.matched >= index).count()
    }

    /// Returns how many committed entries the slowest replica, voter or learner, is not known to have.
    pub fn lag_entries(&self) -> u64 {
        self.committed().saturating_sub(self.min_matched)
    }

    /// Returns the number of voters that the metadata wants.
    pub fn planned_count(&self) -> usize {
        self.plan.voters.len()
    }

    /// Sets the members that the metadata wants. Voters in maintenance move to the end, so they are the last to lead.
    pub fn set_plan(&mut self, mut plan: Members, is_in_maintenance: impl Fn(NodeId) -> bool) {
        plan.voters.sort_by_key(|id| is_in_maintenance(id.node()));
        self.maintenance_count = plan.voters.iter().filter(|id| is_in_maintenance(id.node())).count();
        self.plan = plan;
    }

    /// Sets whether clients are reading from followers. If so, the leader broadcasts each commit immediately instead of
    /// leaving it to the next message.
    pub fn set_followers_read(&mut self, are_read: bool) {
        self.raw_node.skip_bcast_commit(!are_read && self.config.set != SetId::METADATA);
    }

    /// Prepares for the node's shutdown: from now on, this replica tries to hand the leadership over, never campaigns,
    /// and makes no new promises for early acknowledgements. It still votes and replicates, and a leader without a
    /// successor keeps serving. This is unrelated to retiring a whole set, which ends in [`Self::damage`].
    pub fn retire(&mut self) {
        self.elections.is_retired = true;
        self.run_leader_duties();
    }

    /// Takes this replica out of service until it restarts, after a failure or because its set was retired. It drops
    /// its leadership and any snapshot offer without telling the other replicas, and its role becomes
    /// [`Role::Damaged`].
    pub fn damage(&mut self) {
        self.is_damaged = true;
        self.leadership = None;
        self.snapshot_offer = None;
    }

    /// Returns whether this replica stopped because a leader's log contradicted its committed entries. That only
    /// happens if the leader's voters lost writes without noticing, so this replica may have the last copy of those
    /// entries.
    pub fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// Advances the timers by [`TICK_MS`], and starts whatever is due: heartbeats, an election, a leadership transfer,
    /// a membership change, or the requests that follow a loss or a crash. A damaged replica starts nothing.
    ///
    /// `is_fit` says whether the node is able to take records. If it isn't, or if applying has stalled, the replica
    /// leaves the leadership to others where it can.
    pub fn tick(&mut self, now_ms: u64, is_fit: bool) {
        self.now_ms = now_ms;
        self.stalled_ticks = if self.applied() < self.committed() { self.stalled_ticks + 1 } else { 0 };
        self.elections.is_fit = is_fit && self.stalled_ticks < STALLED_TICKS_MAX;
        if self.is_damaged {
            return;
        }

        if self.is_recovering() {
            self.tick_recovery();
        }
        self.tick_crash_wait();

        if let Some(leadership) = &mut self.leadership {
            leadership.tick_throttles(self.raw_node.store(), self.config.window_bytes_max, now_ms);
            leadership.tick(&mut self.raw_node, now_ms);
            self.run_leader_duties();
            self.raw_node.tick();
        } else {
            let may_campaign = self.may_campaign();
            self.elections.tick(&mut self.raw_node, &self.plan, may_campaign);
        }
    }

    /// Returns whether this replica may start an election without being asked to.
    fn may_campaign(&self) -> bool {
        self.is_electable() && !self.is_waiting_after_crash()
    }

    /// Returns whether this replica may stand in an election at all, which takes a voter that is neither shutting down
    /// nor recovering. It also must not be flushing a snapshot, or flushing anything as the sole voter, because raft-rs
    /// would panic (rule G6).
    fn is_electable(&self) -> bool {
        let is_alone = self.members().voters.len() == 1;
        let is_flushing = self.writes.is_installing() || (is_alone && !self.writes.is_flushed());
        self.raw_node.raft.promotable()
            && (!is_flushing || Mutation::CampaignDuringFlush.is_active())
            && !self.elections.is_retired
            && !self.is_recovering()
    }

    /// Notes that messages to a node were lost, so that raft-rs goes back to probing the replicas on it.
    pub fn unreachable(&mut self, node: NodeId) {
        let members = self.raw_node.raft.prs().iter().map(|(id, _)| *id);
        let on_node: Vec<u64> = members.filter(|id| ReplicaId(*id).node() == node).collect();
        for id in on_node {
            self.raw_node.report_unreachable(id);
        }
    }

    /// Notes that a node's process has exited, which we know because its link broke and its port then refused a
    /// connection. If it was the leader, an election can start without waiting for the timeout. If we are the leader,
    /// that node's replica immediately stops counting as in sync, and towards the lease.
    pub fn node_ended(&mut self, node: NodeId) {
        if self.is_damaged {
            return;
        }
        let may_campaign = self.may_campaign();
        match &mut self.leadership {
            Some(leadership) => leadership.forget(node),
            None => self.elections.node_ended(&mut self.raw_node, &self.plan, node, may_campaign),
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

    /// Proposes an entry if this replica is a serving leader, and returns its index. raft-rs fills in the term.
    fn append(&mut self, entry: &LogEntry) -> Result<u64, NotLeader> {
        if (self.role() != Role::Leading && !Mutation::ProposeWithoutServing.is_active())
            || self.raw_node.raft.state != StateRole::Leader
        {
            return Err(NotLeader);
        }
        self.append_unchecked(entry)
    }

    /// Proposes an entry even if this leader isn't serving. raft-rs still rejects it during a leadership transfer.
    fn append_unchecked(&mut self, entry: &LogEntry) -> Result<u64, NotLeader> {
        let entries = vec![conversion::to_entry(0, entry)].into();
        let proposal = eraftpb::Message { msg_type: MessageType::MsgPropose, entries, ..Default::default() };
        self.raw_node.raft.step(proposal).map_err(|_| NotLeader)?;
        Ok(self.last())
    }

    /// Starts a leadership transfer or a membership change, if this replica is the leader and one is needed. Also gives
    /// up on a transfer that is overdue.
    fn run_leader_duties(&mut self) {
        self.consider_leadership_transfer();
        self.propose_membership_change();
    }

    /// Gives up on an overdue leadership transfer, and starts one if there is a suitable successor. A leader that must
    /// step down takes any planned voter, and one in maintenance takes any that isn't. Otherwise it only hands over to
    /// the preferred leader. Does nothing on a follower.
    fn consider_leadership_transfer(&mut self) {
        let Some(leadership) = &mut self.leadership else { return };
        let is_demoted = self.config.set == SetId::METADATA && self.plan.learners.contains(&self.config.id);
        let must_leave = self.elections.is_retired || !self.elections.wants_to_lead() || is_demoted;

        let voters = &self.plan.voters[..];
        let (in_service, in_maintenance) = voters.split_at(voters.len() - self.maintenance_count);
        let successors = if must_leave {
            voters
        } else if in_maintenance.contains(&self.config.id) {
            in_service
        } else {
            voters.get(..1).unwrap_or_default()
        };
        leadership.consider_leadership_transfer(&mut self.raw_node, successors, must_leave, self.now_ms);
    }

    /// Proposes the next step from the current members towards the plan, unless a change is already in progress. Does
    /// nothing unless this replica is a serving leader.
    fn propose_membership_change(&mut self) {
        let Some(leadership) = &self.leadership else { return };
        if self.raw_node.raft.has_pending_conf() {
            return;
        }

        let may_shrink = self.config.set == SetId::METADATA;
        let change = membership::next_change(self.config.id, self.members(), &self.plan, may_shrink, |id| {
            leadership.is_in_sync(id, self.now_ms)
        });
        if let Some(change) = change {
            // This fails if the leader isn't serving, in which case the next tick tries again.
            let _ = self.append(&LogEntry { term: 0, is_membership: true, body: Payload::new(change) });
        }
    }

    /// Returns the snapshot message that the leader has sent, if there is one. The caller must copy the state that the
    /// snapshot stands for, and then call [`Self::end_snapshot_offer`].
    pub fn snapshot_offer(&self) -> Option<&RaftMessage> {
        self.snapshot_offer.as_ref()
    }

    /// Ends the snapshot offer, if there is one. If its content was copied, raft-rs gets the snapshot, and the next
    /// [`Self::advance`] installs it unless it is outdated by now. Otherwise it is dropped, and the leader will offer
    /// another one. The caller must not be in the middle of applying an entry.
    pub fn end_snapshot_offer(&mut self, is_copied: bool) {
        let Some(offer) = self.snapshot_offer.take() else { return };
        if is_copied {
            self.raw_node
                .step(conversion::to_raft(offer))
                .expect("a snapshot is neither a local message nor a response");
        }
    }

    /// Returns the next write without taking it.
    pub fn next_write(&self) -> Option<&Write> {
        self.writes.next()
    }

    /// Takes the next write. If it comes with a mark, the replica is waiting for it, so the caller must flush it soon
    /// and then call [`Self::flushed`]. Taking an entry's write counts as starting it, so the entry can be applied as
    /// soon as it is committed.
    pub fn take_write(&mut self) -> Option<(Write, Option<WriteMark>)> {
        self.writes.take(self.raw_node.store())
    }

    /// Notes that all writes up to `mark` are durable. The next [`Self::advance`] releases the messages that were
    /// waiting for them.
    pub fn flushed(&mut self, mark: WriteMark) {
        self.writes.flushed(mark);
    }

    /// Returns the index and the body of the next entry to apply, once it is committed and its write has started.
    /// Returns `None` if the replica is damaged, or if that entry is one that [`Self::advance`] applies itself. The
    /// same entry is returned until the caller calls [`Self::note_applied`].
    pub fn next_committed(&self) -> Option<(u64, Payload)> {
        let entry = self.next_entry_to_apply()?;
        if entry.data.is_empty() {
            // This is a no-op or a membership change, which `advance` applies itself.
            return None;
        }
        Some((entry.index, conversion::from_entry(entry).body))
    }

    /// Returns the first unapplied entry, provided that it is committed and its write has started (rule G4). Returns
    /// `None` on a damaged replica.
    fn next_entry_to_apply(&self) -> Option<&eraftpb::Entry> {
        let index = self.applied() + 1;
        if self.is_damaged || index > self.committed() {
            return None;
        }
        if index > self.writes.started_index && !Mutation::ApplyBeforeWrite.is_active() {
            return None;
        }
        self.raw_node.store().entry(index)
    }

    /// Notes that the entry at `index`, which must be the next committed one, is applied. Unless the replica is
    /// damaged, this also queues a write of the new applied index, which needs no flush.
    pub fn note_applied(&mut self, index: u64) {
        assert!(index == self.applied() + 1 && index <= self.committed(), "entries are applied in order");
        self.stalled_ticks = 0;
        self.raw_node.mut_store().apply_next();
        if !self.is_damaged {
            self.writes.push_applied(&self.raw_node.store().state);
        }
    }
}

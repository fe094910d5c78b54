//! The knowledge of a leader in one term: its lease, the followers that keep up, and its leadership transfer.

use std::collections::BTreeMap;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, ReplicaId};
use raft::{ProgressState, RawNode, SnapshotStatus};

use super::catch_up::{CatchUp, Moment};
use super::elections::ELECTION_TICKS;
use super::log::Log;

/// Time after a message in which its receiver votes for nobody else. The receiver waits for at least 450 ms.
const LEASE_MS: u64 = 400;
/// A follower is in sync if it has every entry that is this old.
const LAG_MS_MAX: u64 = 2_000;
/// The same limit for committed entries, while a follower's link is slow.
const SLOW_LAG_MS_MAX: u64 = 4_000;
/// Age of a committed entry at which producers wait until such a follower has it.
const TRAIL_MS_MAX: u64 = 500;
/// Time for which a follower counts as receiving, after entries were seen to wait for its link.
const RECEIVING_MS: u64 = 1_000;
/// Time in which entries or a snapshot at the end of their wait for a link arrive, and are flushed.
const ARRIVAL_MS: u64 = 400;
/// Ticks for which a response counts towards the leader's majority. The crate checks that majority every 500 ms. The
/// lease ends much earlier, so this delay risks nothing, and a short pause of the followers causes no election.
const ACTIVE_TICKS: usize = 2 * ELECTION_TICKS;
/// Time that the preferred leader must be in sync before it gets the leadership back.
const RETURN_MS: u64 = 5_000;
/// Time after which a leadership transfer is given up.
const LEADERSHIP_TRANSFER_MS: u64 = 500;
/// Ticks in which a new leader whose records differ only looks for a successor (rule G32).
const SEARCH_TICKS: usize = 4 * ELECTION_TICKS;

pub(super) struct Leadership {
    pub(super) term: u64,
    /// The leader serves once this entry is applied (rule G3).
    serves_from: u64,
    /// The rest of [`SEARCH_TICKS`].
    search_ticks: usize,
    followers: BTreeMap<ReplicaId, Follower>,
    /// The successor, and the time at which the leadership transfer is given up.
    leadership_transfer: Option<(ReplicaId, u64)>,
    /// The time at which the last leadership transfer failed, and the pause before the next one to the preferred
    /// leader.
    retry: (u64, u64),
    /// Only messages that were sent after this time extend the lease.
    lease_from_ms: u64,
    /// The time of the last heartbeats that a request has asked for.
    pub(super) asked_ms: u64,
    /// How far the leader's own disk is behind its log, as of the last tick.
    own_lag: Lag,
    pub(super) receipts: Receipts,
}

/// What a leader knows about the entries in its followers' memory, in one term.
#[derive(Default)]
pub(super) struct Receipts {
    /// The last entry for which the leader wants receipts.
    pub(super) wanted: u64,
    pub(super) by_follower: BTreeMap<ReplicaId, u64>,
    /// The entries up to this index may be acknowledged.
    pub(super) received: u64,
}

#[derive(Default)]
struct Follower {
    /// The time of the last message that the follower is known to have received.
    stamp_ms: u64,
    /// Ticks for which the last response still counts towards the majority.
    active_ticks: usize,
    of_last: Lag,
    of_committed: Lag,
    /// The last time at which entries or a snapshot waited for the follower's link.
    waiting_ms: Option<u64>,
    /// The last such time at which the follower took entries as they came.
    receiving_ms: Option<u64>,
    probe: Probe,
    in_sync_since_ms: u64,
    /// Time of the last snapshot.
    offered_ms: u64,
    is_busy: bool,
    differs: bool,
    catch_up: CatchUp,
}

/// The first append after messages were lost. Only that one counts as progress, because a follower that drops entries
/// gets probes for ever.
#[derive(Default, PartialEq, Eq)]
enum Probe {
    #[default]
    Unseen,
    Waiting,
    Left,
}

/// The time by which a follower is behind an index that rises.
#[derive(Default)]
struct Lag {
    /// A value of the index that the follower has to reach, and its time.
    target: Option<(u64, u64)>,
    /// The follower has reached the value of this time.
    caught_up_ms: Option<u64>,
}

impl Lag {
    fn note(&mut self, matched: u64, index: u64, now_ms: u64) {
        let (target, at_ms) = *self.target.get_or_insert((index, now_ms));
        if matched >= target {
            self.caught_up_ms = Some(if matched >= index { now_ms } else { at_ms });
            self.target = Some((index, now_ms));
        }
    }

    fn is_below(&self, lag_ms: u64, now_ms: u64) -> bool {
        self.caught_up_ms.is_some_and(|at| now_ms < at + lag_ms)
    }
}

impl Follower {
    /// Returns whether the follower keeps up. Entries that are not committed do not count while its link is slow.
    fn is_in_sync(&self, now_ms: u64) -> bool {
        self.of_last.is_below(LAG_MS_MAX, now_ms)
            || (self.is_receiving(now_ms) && self.of_committed.is_below(SLOW_LAG_MS_MAX, now_ms))
    }

    fn is_awaited(&self, now_ms: u64) -> bool {
        self.is_in_sync(now_ms) && self.is_heard(now_ms)
    }

    /// Returns whether the heartbeat of this time may have overtaken entries or a snapshot.
    fn is_overtaken(&self, stamp_ms: u64) -> bool {
        self.waiting_ms.is_some_and(|at| stamp_ms < at + ARRIVAL_MS)
    }

    fn is_receiving(&self, now_ms: u64) -> bool {
        self.receiving_ms.is_some_and(|at| now_ms < at + RECEIVING_MS)
    }

    fn is_heard(&self, now_ms: u64) -> bool {
        now_ms < self.stamp_ms + LEASE_MS
    }

    /// Returns whether the window exceeds its limit because of this follower's pin.
    fn fills_window(&self, log: &Log, window_bytes_max: usize) -> bool {
        log.window_bytes > window_bytes_max && self.catch_up.pinned() == Some(log.last_dropped())
    }
}

impl Leadership {
    pub(super) fn new(term: u64, first_index: u64, differs: bool) -> Self {
        let search_ticks = if differs { SEARCH_TICKS } else { 0 };
        let followers = BTreeMap::new();
        Self {
            term,
            serves_from: first_index,
            search_ticks,
            followers,
            leadership_transfer: None,
            retry: (0, 0),
            lease_from_ms: 0,
            asked_ms: 0,
            own_lag: Lag::default(),
            receipts: Receipts::default(),
        }
    }

    /// Tells the crate which followers count towards the majority. Call it before each tick of the crate.
    pub(super) fn tick(&mut self, node: &mut RawNode<Log>, now_ms: u64) {
        self.own_lag.note(node.raft.raft_log.persisted, node.raft.raft_log.last_index(), now_ms);
        self.search_ticks = self.search_ticks.saturating_sub(1);
        for (id, follower) in self.followers.iter_mut().filter(|(_, follower)| follower.active_ticks > 0) {
            follower.active_ticks -= 1;
            if let Some(progress) = node.raft.mut_prs().get_mut(id.0) {
                progress.recent_active = true;
            }
        }
    }

    pub(super) fn is_serving(&self, applied: u64) -> bool {
        (applied >= self.serves_from || Mutation::ServeBeforeFirstEntry.is_active())
            && self.leadership_transfer.is_none()
            && self.search_ticks == 0
    }

    pub(super) fn transfer_until_ms(&self) -> Option<u64> {
        self.leadership_transfer.map(|(_, until_ms)| until_ms)
    }

    pub(super) fn has_lease(&self, node: &RawNode<Log>, now_ms: u64) -> bool {
        let is_bound = |follower: &Follower| follower.stamp_ms > self.lease_from_ms && follower.is_heard(now_ms);
        self.leadership_transfer.is_none() && self.has_majority(node, is_bound)
    }

    pub(super) fn is_confirmed(&self, node: &RawNode<Log>, since_ms: u64) -> bool {
        self.has_majority(node, |follower| follower.stamp_ms >= since_ms)
    }

    /// Returns whether this leader and the followers that `agree` are a majority.
    fn has_majority(&self, node: &RawNode<Log>, agrees: impl Fn(&Follower) -> bool) -> bool {
        let voters = &node.store().state.members.voters;
        voters.iter().filter(|id| self.followers.get(id).is_some_and(&agrees)).count() >= voters.len() / 2
    }

    pub(super) fn note_waiting(&mut self, node: &RawNode<Log>, id: ReplicaId, now_ms: u64) {
        let Some(progress) = node.raft.prs().get(id.0) else { return };
        let follower = self.followers.entry(id).or_default();
        follower.waiting_ms = Some(now_ms);
        match progress.state {
            ProgressState::Replicate => follower.receiving_ms = Some(now_ms),
            ProgressState::Probe if follower.probe != Probe::Left => {
                (follower.probe, follower.receiving_ms) = (Probe::Waiting, Some(now_ms));
            }
            ProgressState::Probe | ProgressState::Snapshot => {}
        }
    }

    pub(super) fn has_trailing_follower(&self, now_ms: u64) -> bool {
        self.followers.values().any(|follower| {
            follower.is_receiving(now_ms)
                && follower.is_awaited(now_ms)
                && !follower.of_committed.is_below(TRAIL_MS_MAX, now_ms)
        })
    }

    pub(super) fn awaits(&self, node: NodeId, now_ms: u64) -> bool {
        self.followers.iter().any(|(id, follower)| id.node() == node && follower.is_awaited(now_ms))
    }

    pub(super) fn is_overtaken(&self, id: ReplicaId, stamp_ms: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.is_overtaken(stamp_ms))
    }

    pub(super) fn is_receiving(&self, id: ReplicaId, now_ms: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.is_receiving(now_ms))
    }

    pub(super) fn is_in_sync(&self, id: ReplicaId, now_ms: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.is_in_sync(now_ms))
    }

    /// Returns whether a follower has synced every entry that is `age_ms` old.
    pub(super) fn has_synced(&self, id: ReplicaId, age_ms: u64, now_ms: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.of_last.is_below(age_ms, now_ms))
    }

    /// Returns whether this leader has synced every entry that is `age_ms` old.
    pub(super) fn has_synced_itself(&self, age_ms: u64, now_ms: u64) -> bool {
        self.own_lag.is_below(age_ms, now_ms)
    }

    pub(super) fn note_differs(&mut self, id: ReplicaId, differs: bool) {
        self.followers.entry(id).and_modify(|follower| follower.differs = differs);
    }

    pub(super) fn differs(&self, node: NodeId) -> bool {
        self.followers.iter().any(|(id, follower)| id.node() == node && follower.differs)
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.followers.retain(|id, _| id.node() != node);
    }

    /// Notes that a snapshot at `index` is sent.
    pub(super) fn offered(&mut self, to: ReplicaId, index: u64, log: &Log, now_ms: u64) {
        let follower = self.followers.entry(to).or_default();
        follower.offered_ms = now_ms;
        follower.catch_up.offered(index, Moment { ms: now_ms, appended_bytes: log.appended_bytes });
    }

    /// Notes that a node has got records for a snapshot.
    pub(super) fn sent_copy(&mut self, to: NodeId, bytes: u64, log: &Log, now_ms: u64) {
        let now = Moment { ms: now_ms, appended_bytes: log.appended_bytes };
        let followers = self.followers.iter_mut().filter(|(id, _)| id.node() == to);
        followers.for_each(|(_, follower)| follower.catch_up.sent(bytes, now));
    }

    pub(super) fn is_throttling(&self) -> bool {
        self.followers.values().any(|follower| follower.catch_up.is_throttling())
    }

    /// Returns the index behind which the window must keep all entries. Ignores a pin that the window has passed.
    pub(super) fn pinned(&self, log: &Log) -> Option<u64> {
        let pins = self.followers.values().filter_map(|follower| follower.catch_up.pinned());
        pins.filter(|index| *index >= log.last_dropped()).min()
    }

    /// Returns whether producers must wait for a follower that catches up (rule G24).
    pub(super) fn holds(&self, log: &Log, window_bytes_max: usize, open_bytes: usize) -> bool {
        self.followers.values().any(|follower| {
            follower.fills_window(log, window_bytes_max)
                || !follower.catch_up.allows(log.appended_bytes + open_bytes as u64)
        })
    }

    pub(super) fn tick_throttles(&mut self, log: &Log, window_bytes_max: usize, now_ms: u64) {
        let now = Moment { ms: now_ms, appended_bytes: log.appended_bytes };
        for follower in self.followers.values_mut() {
            follower.catch_up.tick(now, follower.is_heard(now_ms), follower.fills_window(log, window_bytes_max));
        }
    }

    /// Notes the response of a follower, after the crate has handled it.
    pub(super) fn heard(
        &mut self,
        node: &mut RawNode<Log>,
        from: ReplicaId,
        (stamp_ms, now_ms): (u64, u64),
        is_copying: bool,
    ) {
        let Some(progress) = node.raft.prs().get(from.0) else { return };
        let follower = self.followers.entry(from).or_default();
        follower.active_ticks = ACTIVE_TICKS;
        if progress.state == ProgressState::Replicate {
            follower.probe = Probe::Unseen;
        } else if follower.probe == Probe::Waiting && !follower.is_overtaken(stamp_ms) {
            follower.probe = Probe::Left;
        }
        follower.is_busy = is_copying;
        follower.catch_up.heard(progress.matched, now_ms);
        follower.stamp_ms = follower.stamp_ms.max(stamp_ms.min(now_ms));
        if !follower.of_last.is_below(LAG_MS_MAX, now_ms) {
            follower.in_sync_since_ms = now_ms;
        }
        follower.of_last.note(progress.matched, node.raft.raft_log.last_index(), now_ms);
        follower.of_committed.note(progress.matched, node.raft.raft_log.committed, now_ms);
        // The response says nothing about a snapshot that it has just caused.
        if node.raft.msgs.iter().any(|message| message.to == from.0 && message.has_snapshot()) {
            return;
        }
        // The snapshot has left long before this heartbeat, and the follower does not copy. So it was lost, or failed.
        let is_later = stamp_ms >= follower.offered_ms + ARRIVAL_MS && !follower.is_overtaken(stamp_ms);
        if progress.state == ProgressState::Snapshot && !is_copying && is_later {
            node.report_snapshot(from.0, SnapshotStatus::Failure);
        }
    }

    /// Begins a leadership transfer to the first of `successors` that is ready. Unless this leader `must_leave`, the
    /// successor must have been in sync for a while. Gives up a late transfer.
    pub(super) fn consider_leadership_transfer(
        &mut self,
        node: &mut RawNode<Log>,
        successors: &[ReplicaId],
        must_leave: bool,
        now_ms: u64,
    ) {
        if self.leadership_transfer.take_if(|(_, until_ms)| now_ms >= *until_ms).is_some() {
            node.raft.abort_leader_transfer();
            (self.serves_from, self.lease_from_ms) = (node.raft.raft_log.last_index(), now_ms);
            self.retry = (now_ms, (2 * self.retry.1).clamp(RETURN_MS, 64 * RETURN_MS));
        }
        let pause_ms = if must_leave { self.retry.1.min(LEADERSHIP_TRANSFER_MS) } else { self.retry.1 };
        if self.leadership_transfer.is_some() || now_ms < self.retry.0 + pause_ms {
            return;
        }
        let steady_ms = if must_leave { 0 } else { RETURN_MS };
        let is_ready = |follower: &Follower| {
            !follower.is_busy
                && !follower.differs
                && follower.of_last.is_below(LAG_MS_MAX, now_ms)
                && follower.is_heard(now_ms)
                && now_ms >= follower.in_sync_since_ms + steady_ms
        };
        let mut candidates = successors.iter().filter(|id| node.store().state.members.voters.contains(id));
        let successor = candidates.find(|id| self.followers.get(id).is_some_and(is_ready));
        self.leadership_transfer = successor.map(|id| (*id, now_ms + LEADERSHIP_TRANSFER_MS));
    }

    /// Tells the successor to take over, once all entries are applied here and their producers have responses. A
    /// leader that is not fit may never apply them.
    pub(super) fn hand_over(&self, node: &mut RawNode<Log>, is_fit: bool) {
        if let Some((successor, _)) = self.leadership_transfer
            && node.raft.lead_transferee.is_none()
            && (!is_fit || node.store().state.applied == node.raft.raft_log.last_index())
        {
            node.transfer_leader(successor.0);
        }
    }
}

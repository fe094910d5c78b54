//! The state that a leader keeps for one term, on top of raft-rs's: its lease, how far behind each follower is, and any
//! leadership transfer in progress.

use std::collections::BTreeMap;

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, ReplicaId};
use raft::{ProgressState, RawNode, SnapshotStatus};

use super::catch_up::{CatchUp, Sample};
use super::elections::ELECTION_TICKS;
use super::log::Log;

/// How long after sending a message the leader can rely on its receiver not to vote for anyone else. The receiver
/// actually waits for at least 450 ms, which leaves a margin.
const LEASE_MS: u64 = 400;
/// A follower is in sync if it has every entry that is this old.
const LAG_MS_MAX: u64 = 2_000;
/// The same limit for committed entries, while a follower's link is slow.
const SLOW_LAG_MS_MAX: u64 = 4_000;
/// How far such a follower may fall behind the commit before producers have to wait for it.
const TRAIL_MS_MAX: u64 = 500;
/// How long a follower counts as receiving over a slow link after we last saw entries queued for it.
const RECEIVING_MS: u64 = 1_000;
/// Time that we allow for entries or a snapshot to arrive and be flushed, once they have left the link's queue.
const ARRIVAL_MS: u64 = 400;
/// Ticks for which a response counts towards raft-rs's quorum check, which runs every 500 ms. Stretching it keeps a
/// short pause of the followers from causing an election, and is safe because the lease ends much earlier.
const ACTIVE_TICKS: usize = 2 * ELECTION_TICKS;
/// Time that the preferred leader must be in sync before it gets the leadership back.
const FAILBACK_MS: u64 = 5_000;
/// Time after which a leadership transfer is given up.
const LEADERSHIP_TRANSFER_MS: u64 = 500;
/// Ticks for which a new leader whose records differ looks for a successor before it serves (rule G32).
const SEARCH_TICKS: usize = 4 * ELECTION_TICKS;

/// A leader's state, which is dropped when its term ends.
pub(super) struct Leadership {
    pub(super) term: u64,
    /// The leader serves once the entry at this index is applied (rule G3). That is its first entry, or after a failed
    /// transfer, its last entry at that time.
    serves_from: u64,
    /// Ticks for which the leader still looks for a successor instead of serving. 0 unless its records differed when it
    /// was elected.
    search_ticks: usize,
    /// The voters and learners that we have dealt with in this term. The leader itself is never in here.
    followers: BTreeMap<ReplicaId, Follower>,
    /// Set from the choice of a successor, which is before raft-rs is told, until the transfer is given up.
    transfer: Option<Transfer>,
    /// The time at which the last leadership transfer failed.
    transfer_failed_ms: u64,
    /// The pause after a failed transfer, which doubles with each failure. A leader that must leave cuts it short.
    transfer_backoff_ms: u64,
    /// Only messages that were sent after this time extend the lease.
    lease_from_ms: u64,
    /// The last time that we sent extra heartbeats to confirm the leadership.
    pub(super) confirmation_requested_ms: u64,
    /// How far the leader's own disk is behind its log, as of the last tick.
    own_lag: Lag,
    pub(super) receipts: Receipts,
}

/// A leadership transfer in progress.
#[derive(Clone, Copy)]
struct Transfer {
    successor: ReplicaId,
    /// The time at which the leader gives up and resumes serving.
    deadline_ms: u64,
}

/// The fields of an append or heartbeat response that raft-rs doesn't track.
#[derive(Clone, Copy)]
pub(super) struct FollowerResponse {
    pub(super) from: ReplicaId,
    /// When the leader sent the newest message that the follower has received, on the leader's clock.
    pub(super) echoed_ms: u64,
    /// Whether the follower wants neither a snapshot nor the leadership, because it is copying or installing a
    /// snapshot, is unfit, or is shutting down.
    pub(super) is_busy: bool,
}

/// What a leader knows about the entries in its followers' memory, in one term.
#[derive(Default)]
pub(super) struct Receipts {
    /// The last entry for which the leader wants receipts.
    pub(super) wanted_up_to: u64,
    /// The highest index for which each voter has sent a receipt that counted.
    pub(super) by_follower: BTreeMap<ReplicaId, u64>,
    /// Every voter has the entries up to this index in memory, so they may be acknowledged early.
    pub(super) received_by_all: u64,
}

/// A leader's view of one follower. All times are on the leader's clock.
#[derive(Default)]
struct Follower {
    /// When we sent the newest message that the follower is known to have received.
    echoed_ms: u64,
    /// Ticks for which the last response still counts towards raft-rs's quorum check. The lease doesn't use this.
    active_ticks: usize,
    /// How far the follower is behind our last entry.
    log_lag: Lag,
    /// How far the follower is behind the commit index.
    commit_lag: Lag,
    /// The last time that entries or a snapshot were queued on the follower's link.
    queued_ms: Option<u64>,
    /// The last such time at which the follower was also accepting entries, so that only the link held it back.
    receiving_ms: Option<u64>,
    probe: Probe,
    /// The time of the last response before which `log_lag` was over its limit. It has been in sync since, if it is
    /// now.
    in_sync_since_ms: u64,
    /// When we last sent it a snapshot.
    snapshot_sent_ms: u64,
    /// Whether its last response said that it wants neither a snapshot nor the leadership.
    is_busy: bool,
    /// Whether its last response said that its records differ from the others' (rule G32).
    records_differ: bool,
    catch_up: CatchUp,
}

/// The state of the first append after messages were lost. Only that probe counts as a sign of a slow link, because a
/// follower that drops entries would get probes forever.
#[derive(Default, PartialEq, Eq)]
enum Probe {
    /// No probe was seen on the link's queue since the follower last accepted entries.
    #[default]
    NotSeen,
    /// The first probe was seen on the link's queue, and may still be on its way.
    Queued,
    /// The first probe should have arrived by now, so further probes don't count as a sign of a slow link.
    Sent,
}

/// How far a replica is behind a rising index, measured in time. Instead of storing a time for every entry, we remember
/// one value of the index, and pick a new one whenever the replica reaches it.
#[derive(Default)]
struct Lag {
    /// The value that the replica has to reach next. `None` before the first note.
    target: Option<LagTarget>,
    /// The replica has everything up to the value that the index had at this time. `None` until it first reaches a
    /// target.
    caught_up_ms: Option<u64>,
}

/// The value that a rising index had at some time.
#[derive(Clone, Copy)]
struct LagTarget {
    index: u64,
    at_ms: u64,
}

impl Lag {
    /// Notes that the replica has reached `matched`, while the index that it is chasing stands at `index`.
    fn note(&mut self, matched: u64, index: u64, now_ms: u64) {
        let current = LagTarget { index, at_ms: now_ms };
        let target = *self.target.get_or_insert(current);
        if matched >= target.index {
            self.caught_up_ms = Some(if matched >= index { now_ms } else { target.at_ms });
            self.target = Some(current);
        }
    }

    /// Returns whether the replica is known to be less than `lag_ms` behind. The lag grows while nothing is noted, even
    /// if the index stands still.
    fn is_below(&self, lag_ms: u64, now_ms: u64) -> bool {
        self.caught_up_ms.is_some_and(|at| now_ms < at + lag_ms)
    }
}

impl Follower {
    /// Returns whether the follower is keeping up. While its link is slow, it only has to keep up with the commit.
    fn is_in_sync(&self, now_ms: u64) -> bool {
        self.log_lag.is_below(LAG_MS_MAX, now_ms)
            || (self.is_receiving(now_ms) && self.commit_lag.is_below(SLOW_LAG_MS_MAX, now_ms))
    }

    /// Returns whether the follower is healthy enough for producers to wait for it.
    fn is_awaited(&self, now_ms: u64) -> bool {
        self.is_in_sync(now_ms) && self.is_heard(now_ms)
    }

    /// Returns whether a heartbeat that was sent at `sent_ms` may have overtaken entries or a snapshot.
    fn may_have_overtaken(&self, sent_ms: u64) -> bool {
        self.queued_ms.is_some_and(|queued_ms| sent_ms < queued_ms + ARRIVAL_MS)
    }

    /// Returns whether, within the last [`RECEIVING_MS`], we saw that only a slow link was holding the follower back.
    fn is_receiving(&self, now_ms: u64) -> bool {
        self.receiving_ms.is_some_and(|at| now_ms < at + RECEIVING_MS)
    }

    /// Returns whether the follower has confirmed a message that is recent enough to support the lease.
    fn is_heard(&self, now_ms: u64) -> bool {
        now_ms < self.echoed_ms + LEASE_MS
    }

    /// Returns whether the follower could take over now, and has been in sync for at least `in_sync_ms`.
    fn can_take_over(&self, in_sync_ms: u64, now_ms: u64) -> bool {
        !self.is_busy
            && !self.records_differ
            && self.log_lag.is_below(LAG_MS_MAX, now_ms)
            && self.is_heard(now_ms)
            && now_ms >= self.in_sync_since_ms + in_sync_ms
    }

    /// Returns whether the window exceeds its limit because of this follower's pin.
    fn fills_window(&self, log: &Log, window_bytes_max: usize) -> bool {
        log.window_bytes > window_bytes_max && self.catch_up.pinned() == Some(log.last_dropped())
    }
}

impl Leadership {
    /// Creates the state of a leader whose first own entry is at `first_index`. If its `records_differ`, it doesn't
    /// serve for the first [`SEARCH_TICKS`], in the hope of finding a successor.
    pub(super) fn new(term: u64, first_index: u64, records_differ: bool) -> Self {
        let search_ticks = if records_differ { SEARCH_TICKS } else { 0 };
        let followers = BTreeMap::new();
        Self {
            term,
            serves_from: first_index,
            search_ticks,
            followers,
            transfer: None,
            transfer_failed_ms: 0,
            transfer_backoff_ms: 0,
            lease_from_ms: 0,
            confirmation_requested_ms: 0,
            own_lag: Lag::default(),
            receipts: Receipts::default(),
        }
    }

    /// Advances the timers, measures the lag of the leader's own disk, and marks the followers that have responded
    /// recently as active for raft-rs's quorum check. Call it before ticking raft-rs.
    pub(super) fn tick(&mut self, raw_node: &mut RawNode<Log>, now_ms: u64) {
        self.own_lag.note(raw_node.raft.raft_log.persisted, raw_node.raft.raft_log.last_index(), now_ms);
        self.search_ticks = self.search_ticks.saturating_sub(1);

        for (id, follower) in self.followers.iter_mut().filter(|(_, follower)| follower.active_ticks > 0) {
            follower.active_ticks -= 1;
            if let Some(progress) = raw_node.raft.mut_prs().get_mut(id.0) {
                progress.recent_active = true;
            }
        }
    }

    /// Returns whether the leader takes requests: it has applied the entry at `serves_from`, and is neither handing
    /// over nor looking for a successor. This doesn't check the lease.
    pub(super) fn is_serving(&self, applied: u64) -> bool {
        (applied >= self.serves_from || Mutation::ServeBeforeFirstEntry.is_active())
            && self.transfer.is_none()
            && self.search_ticks == 0
    }

    /// Returns the time at which the transfer in progress will be given up, if there is one.
    pub(super) fn transfer_deadline_ms(&self) -> Option<u64> {
        self.transfer.map(|transfer| transfer.deadline_ms)
    }

    /// Returns whether a majority is still bound not to vote. A transfer releases the followers from that promise, so
    /// there is no lease while one is in progress.
    pub(super) fn has_lease(&self, raw_node: &RawNode<Log>, now_ms: u64) -> bool {
        self.transfer.is_none()
            && self
                .has_majority(raw_node, |follower| follower.echoed_ms > self.lease_from_ms && follower.is_heard(now_ms))
    }

    /// Returns whether a majority, counting this leader, has received a message that it sent at `since_ms` or later.
    pub(super) fn is_confirmed(&self, raw_node: &RawNode<Log>, since_ms: u64) -> bool {
        self.has_majority(raw_node, |follower| follower.echoed_ms >= since_ms)
    }

    /// Returns whether this leader and the voting followers for which `agrees` is true are a majority of the voters.
    fn has_majority(&self, raw_node: &RawNode<Log>, agrees: impl Fn(&Follower) -> bool) -> bool {
        let voters = &raw_node.store().state.members.voters;
        voters.iter().filter(|id| self.followers.get(id).is_some_and(&agrees)).count() >= voters.len() / 2
    }

    /// Notes that entries or a snapshot are still queued on a follower's link. The follower then also counts as
    /// receiving over a slow link, provided that it is accepting entries or this is its first probe.
    pub(super) fn note_waiting(&mut self, raw_node: &RawNode<Log>, id: ReplicaId, now_ms: u64) {
        let Some(progress) = raw_node.raft.prs().get(id.0) else { return };
        let follower = self.followers.entry(id).or_default();
        follower.queued_ms = Some(now_ms);
        match progress.state {
            ProgressState::Replicate => follower.receiving_ms = Some(now_ms),
            ProgressState::Probe if follower.probe != Probe::Sent => {
                follower.probe = Probe::Queued;
                follower.receiving_ms = Some(now_ms);
            }
            ProgressState::Probe | ProgressState::Snapshot => {}
        }
    }

    /// Returns whether a follower behind a slow link is in sync and responsive, but at least [`TRAIL_MS_MAX`] behind
    /// the commit.
    pub(super) fn has_trailing_follower(&self, now_ms: u64) -> bool {
        self.followers.values().any(|follower| {
            follower.is_receiving(now_ms)
                && follower.is_awaited(now_ms)
                && !follower.commit_lag.is_below(TRAIL_MS_MAX, now_ms)
        })
    }

    /// Returns whether a follower on `node` is in sync and responsive, so that producers should wait for it.
    pub(super) fn awaits(&self, node: NodeId, now_ms: u64) -> bool {
        self.followers.iter().any(|(id, follower)| id.node() == node && follower.is_awaited(now_ms))
    }

    /// Returns whether a heartbeat that was sent to `id` at `sent_ms` may have overtaken entries or a snapshot.
    pub(super) fn may_have_overtaken(&self, id: ReplicaId, sent_ms: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.may_have_overtaken(sent_ms))
    }

    /// Returns whether we have recently seen that only a slow link was holding the follower back.
    pub(super) fn is_receiving(&self, id: ReplicaId, now_ms: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.is_receiving(now_ms))
    }

    /// Returns whether a follower is keeping up. False for one that hasn't responded yet, and for the leader's own id.
    pub(super) fn is_in_sync(&self, id: ReplicaId, now_ms: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.is_in_sync(now_ms))
    }

    /// Returns whether a follower has synced every entry that is `age_ms` old.
    pub(super) fn has_synced(&self, id: ReplicaId, age_ms: u64, now_ms: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| follower.log_lag.is_below(age_ms, now_ms))
    }

    /// Returns whether this leader has synced every entry that is `age_ms` old.
    pub(super) fn has_synced_itself(&self, age_ms: u64, now_ms: u64) -> bool {
        self.own_lag.is_below(age_ms, now_ms)
    }

    /// Notes whether a follower's records differ. Does nothing for a follower that we don't track yet.
    pub(super) fn note_records_differ(&mut self, id: ReplicaId, records_differ: bool) {
        if let Some(follower) = self.followers.get_mut(&id) {
            follower.records_differ = records_differ;
        }
    }

    /// Returns whether a follower on `node` said in its last response that its records differ.
    pub(super) fn records_differ(&self, node: NodeId) -> bool {
        self.followers.iter().any(|(id, follower)| id.node() == node && follower.records_differ)
    }

    /// Drops our view of the followers on `node`, which ends their throttles. Until they respond again, they count
    /// neither as in sync nor towards the lease. Their receipts and raft-rs's progress stay.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.followers.retain(|id, _| id.node() != node);
    }

    /// Notes that a snapshot at `index` is being sent, which starts a round of the follower's catch-up. That may start,
    /// change or end a throttle.
    pub(super) fn note_snapshot_sent(&mut self, to: ReplicaId, index: u64, log: &Log, now_ms: u64) {
        let follower = self.followers.entry(to).or_default();
        follower.snapshot_sent_ms = now_ms;
        follower.catch_up.start_round(index, Sample { ms: now_ms, appended_bytes: log.appended_bytes });
    }

    /// Notes that a node was sent `bytes` of the records that its snapshot stands for. This may start a throttle.
    pub(super) fn note_copy_sent(&mut self, to: NodeId, bytes: u64, log: &Log, now_ms: u64) {
        let now = Sample { ms: now_ms, appended_bytes: log.appended_bytes };
        for (id, follower) in &mut self.followers {
            if id.node() == to {
                follower.catch_up.note_sent(bytes, now);
            }
        }
    }

    /// Returns whether a throttle is in effect for any follower, even if no producer has to wait right now.
    pub(super) fn is_throttling(&self) -> bool {
        self.followers.values().any(|follower| follower.catch_up.is_throttling())
    }

    /// Returns the index after which the window must keep all entries for followers that are catching up. A pin is
    /// ignored if its entries are already gone.
    pub(super) fn pinned(&self, log: &Log) -> Option<u64> {
        let pins = self.followers.values().filter_map(|follower| follower.catch_up.pinned());
        pins.filter(|index| *index >= log.last_dropped()).min()
    }

    /// Returns whether producers must wait for a follower that catches up (rule G24). `open_bytes` is what the leader
    /// has already collected for its next entry.
    pub(super) fn blocks_producers(&self, log: &Log, window_bytes_max: usize, open_bytes: usize) -> bool {
        self.followers.values().any(|follower| {
            follower.fills_window(log, window_bytes_max)
                || !follower.catch_up.allows(log.appended_bytes + open_bytes as u64)
        })
    }

    /// Updates each follower's throttle, which may suspend or end it.
    pub(super) fn tick_throttles(&mut self, log: &Log, window_bytes_max: usize, now_ms: u64) {
        let now = Sample { ms: now_ms, appended_bytes: log.appended_bytes };
        for follower in self.followers.values_mut() {
            follower.catch_up.tick(now, follower.is_heard(now_ms), follower.fills_window(log, window_bytes_max));
        }
    }

    /// Updates our view of a follower from its response, which can extend the lease. If a snapshot for that follower
    /// seems lost, this also reports the failure to raft-rs, so that it tries again. Responses from non-members are
    /// ignored. If raft-rs gets the response at all, it must get it first.
    pub(super) fn note_response(&mut self, raw_node: &mut RawNode<Log>, response: FollowerResponse, now_ms: u64) {
        let FollowerResponse { from, echoed_ms, is_busy } = response;
        let Some(progress) = raw_node.raft.prs().get(from.0) else { return };
        let follower = self.followers.entry(from).or_default();
        follower.active_ticks = ACTIVE_TICKS;
        follower.is_busy = is_busy;
        follower.echoed_ms = follower.echoed_ms.max(echoed_ms.min(now_ms));

        if progress.state == ProgressState::Replicate {
            follower.probe = Probe::NotSeen;
        } else if follower.probe == Probe::Queued && !follower.may_have_overtaken(echoed_ms) {
            follower.probe = Probe::Sent;
        }

        follower.catch_up.note_matched(progress.matched, now_ms);
        if !follower.log_lag.is_below(LAG_MS_MAX, now_ms) {
            follower.in_sync_since_ms = now_ms;
        }
        follower.log_lag.note(progress.matched, raw_node.raft.raft_log.last_index(), now_ms);
        follower.commit_lag.note(progress.matched, raw_node.raft.raft_log.committed, now_ms);

        // If this very response made raft-rs queue a snapshot, it cannot tell us anything about that snapshot.
        if raw_node.raft.msgs.iter().any(|message| message.to == from.0 && message.has_snapshot()) {
            return;
        }

        // If the snapshot should have arrived by now and the follower isn't working on it, it was lost or has failed.
        // raft-rs would wait forever unless we tell it.
        let should_have_arrived =
            echoed_ms >= follower.snapshot_sent_ms + ARRIVAL_MS && !follower.may_have_overtaken(echoed_ms);
        if progress.state == ProgressState::Snapshot && !is_busy && should_have_arrived {
            raw_node.report_snapshot(from.0, SnapshotStatus::Failure);
        }
    }

    /// Gives up on an overdue leadership transfer, and starts one to the first of `successors` that can take over.
    /// Unless this leader `must_leave`, it is in no hurry, so it backs off for longer after a failure and wants a
    /// successor that has been in sync for a while. Starting a transfer only stops the leader from serving, and
    /// [`Self::hand_over_if_drained`] tells the successor later.
    pub(super) fn consider_leadership_transfer(
        &mut self,
        raw_node: &mut RawNode<Log>,
        successors: &[ReplicaId],
        must_leave: bool,
        now_ms: u64,
    ) {
        if let Some(transfer) = self.transfer {
            if now_ms < transfer.deadline_ms {
                return;
            }
            self.abort_transfer(raw_node, now_ms);
        }

        let pause_ms =
            if must_leave { self.transfer_backoff_ms.min(LEADERSHIP_TRANSFER_MS) } else { self.transfer_backoff_ms };
        if now_ms < self.transfer_failed_ms + pause_ms {
            return;
        }

        let in_sync_ms = if must_leave { 0 } else { FAILBACK_MS };
        let voters = &raw_node.store().state.members.voters;
        for id in successors {
            if voters.contains(id)
                && self.followers.get(id).is_some_and(|follower| follower.can_take_over(in_sync_ms, now_ms))
            {
                self.transfer = Some(Transfer { successor: *id, deadline_ms: now_ms + LEADERSHIP_TRANSFER_MS });
                return;
            }
        }
    }

    /// Ends a transfer that has missed its deadline. The followers were free to vote in the meantime, so the leader has
    /// to earn its lease again. It serves again once its whole log is applied, and the pause before the next transfer
    /// doubles.
    fn abort_transfer(&mut self, raw_node: &mut RawNode<Log>, now_ms: u64) {
        self.transfer = None;
        raw_node.raft.abort_leader_transfer();
        self.serves_from = raw_node.raft.raft_log.last_index();
        self.lease_from_ms = now_ms;

        self.transfer_failed_ms = now_ms;
        self.transfer_backoff_ms = (2 * self.transfer_backoff_ms).clamp(FAILBACK_MS, 64 * FAILBACK_MS);
    }

    /// Tells the successor to take over once all entries are applied here, so that their producers get a response
    /// first. An unfit leader doesn't wait, because it may never apply them. Does nothing without a transfer, or if
    /// raft-rs is already carrying it out.
    pub(super) fn hand_over_if_drained(&self, raw_node: &mut RawNode<Log>, is_fit: bool) {
        if let Some(Transfer { successor, .. }) = self.transfer
            && raw_node.raft.lead_transferee.is_none()
            && (!is_fit || raw_node.store().state.applied == raw_node.raft.raft_log.last_index())
        {
            raw_node.transfer_leader(successor.0);
        }
    }
}

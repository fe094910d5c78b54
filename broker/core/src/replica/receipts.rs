//! Early acknowledgement, for the durability level `replicated` (rules G33 and G34).
//!
//! A follower normally confirms entries only after its fsync. If the leader asks, it also sends a *receipt* as soon as
//! it has them in memory. Once every voter has an entry, any majority that elects a later leader includes a voter that
//! still has it, unless that whole majority crashed before its writes finished. Raft never sees a receipt, so commits
//! work as they always do, and so do elections, apart from the wait in `crash_wait.rs`.

use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{RaftKind, RaftMessage};

use super::Replica;
use super::promises::EarlyAckLoss;

/// A leader stops acknowledging early while any voter has not synced an entry of this age, or has any other write of
/// this age waiting for its disk. Idle followers only report their progress with every heartbeat, so this must be
/// longer than two heartbeats.
pub const UNSYNCED_MS_MAX: u64 = 250;

impl Replica {
    /// Sets whether the set has topics at the level `replicated`. Without them, nothing is acknowledged early. When
    /// this turns on, all entries that are already in the log count as promised.
    pub fn set_acknowledges_early(&mut self, acknowledges_early: bool) {
        if acknowledges_early && !self.promises.is_enabled {
            // After a clean restart, the replica no longer knows which of its entries it has sent receipts for.
            self.promises.last_index = self.last();
        }
        self.promises.is_enabled = acknowledges_early;
    }

    /// Takes the latest sign of a loss, which the caller should log.
    pub fn take_early_ack_loss(&mut self) -> Option<EarlyAckLoss> {
        self.promises.loss.take()
    }

    /// Asks the followers for receipts for the entry that was just proposed. Call it before [`Self::advance`]. Does
    /// nothing while receipts could not lead to an early acknowledgement.
    pub fn request_receipts(&mut self) {
        let last = self.last();
        if self.may_acknowledge_early()
            && let Some(leadership) = &mut self.leadership
        {
            leadership.receipts.wanted_up_to = last;
        }
    }

    /// Notes when the oldest unfinished write on this node's disk began. A quiet set has no write of its own that would
    /// reveal a stall. Call it with every tick.
    pub fn set_disk_busy_since(&mut self, since_ms: Option<u64>) {
        self.writes.disk_busy_since_ms = if Mutation::EarlyAckDuringStall.is_active() { None } else { since_ms };
    }

    /// Returns the index up to which this leader may acknowledge the entries of its term early, because every voter has
    /// them in memory. Returns 0 on a follower.
    pub fn received(&self) -> u64 {
        self.leadership.as_ref().map_or(0, |leadership| leadership.receipts.received_by_all)
    }

    /// Returns whether an early acknowledgement may rely on an entry that this replica has not synced yet. A node that
    /// is stopping must [retire](Self::retire) and then wait until this is false (rule G34). Always false on a damaged
    /// replica, so that the node doesn't wait for it.
    pub fn owes_sync(&self) -> bool {
        self.writes.owes_flush() && !self.is_damaged && !Mutation::StopBeforeSync.is_active()
    }

    /// Returns whether an outgoing message should ask for a receipt, which it does if it is an append that starts at or
    /// before the last entry for which this leader wants one.
    pub(super) fn wants_receipt(&self, append: &RaftMessage) -> bool {
        let wanted = self.leadership.as_ref().map_or(0, |leadership| leadership.receipts.wanted_up_to);
        !append.entries.is_empty() && append.index < wanted
    }

    /// Returns the receipt that goes ahead of a follower's successful response to an append, if it can promise to store
    /// the entries. This also makes that promise: the entries count as promised, and the replica owes a flush of all
    /// writes so far.
    pub(super) fn receipt_for(&mut self, response: &RaftMessage) -> Option<RaftMessage> {
        let has_accepted = response.kind == RaftKind::AppendResponse && !response.reject;
        if !has_accepted || !self.can_promise() {
            return None;
        }

        self.writes.promise_flush();
        self.promises.last_index = self.promises.last_index.max(response.index);
        Some(RaftMessage { kind: RaftKind::Receipt, ..response.clone() })
    }

    /// Records a follower's receipt, and advances the index up to which every voter has the entries in memory. When
    /// that index rises, the leader promises to flush its own copy. The receipt is ignored unless it is from a voter,
    /// in this term and within our log, and this leader may acknowledge early right now.
    pub(super) fn handle_receipt(&mut self, receipt: &RaftMessage) {
        let is_current = receipt.term == self.term() || Mutation::ReceiptOfOldTerm.is_active();
        if !is_current || receipt.index > self.last() || !self.may_acknowledge_early() {
            return;
        }
        let Some(leadership) = &mut self.leadership else { return };
        let voters = &self.raw_node.store().state.members.voters;
        if !voters.contains(&receipt.from) {
            return;
        }

        let receipts = &mut leadership.receipts;
        let known = receipts.by_follower.entry(receipt.from).or_default();
        *known = receipt.index.max(*known);

        let followers = voters.iter().filter(|id| **id != self.config.id);
        let indexes = followers.map(|id| receipts.by_follower.get(id).copied().unwrap_or(0));
        let received = if Mutation::MajorityInMemory.is_active() { indexes.max() } else { indexes.min() };
        if let Some(received) = received
            && received > receipts.received_by_all
        {
            // The acknowledgement relies on the leader's own copy too, so the leader makes the same promise.
            receipts.received_by_all = received;
            self.writes.promise_flush();
            self.promises.last_index = received;
        }
    }

    /// Queues a write of the state if its flag `may_owe_entries` has to change. The flag is set while this replica
    /// counts as crashed, or acknowledges early and isn't shutting down, so that the next start needs neither the
    /// metadata nor the way the node stopped to decide whether to wait (rule G35).
    ///
    /// The writes of all entries must already be queued. Writes become durable in order, so the flag is then only
    /// cleared on disk after all promised entries are there.
    pub(super) fn store_may_owe_entries(&mut self) {
        let may_owe = self.crash.is_some() || (self.promises.is_enabled && !self.elections.is_retired);
        if may_owe != self.raw_node.store().state.may_owe_entries {
            self.raw_node.mut_store().state.may_owe_entries = may_owe;
            self.writes.push_may_owe(&self.raw_node.store().state);
        }
    }

    /// Returns whether this replica is the leader, its voters are the planned ones with no change pending, all of their
    /// disks are keeping up, and it [can promise](Self::can_promise) to store its own copy.
    fn may_acknowledge_early(&self) -> bool {
        let Some(leadership) = &self.leadership else { return false };
        let members = self.members();
        let is_membership_stable = !self.raw_node.raft.has_pending_conf()
            && members.voters.len() == self.plan.voters.len()
            && members.voters.iter().all(|id| self.plan.voters.contains(id));

        let mut followers = members.voters.iter().filter(|id| **id != self.config.id);
        let disks_keep_up = leadership.has_synced_itself(UNSYNCED_MS_MAX, self.now_ms)
            && followers.all(|id| leadership.has_synced(*id, UNSYNCED_MS_MAX, self.now_ms));
        is_membership_stable && self.can_promise() && (disks_keep_up || Mutation::EarlyAckDuringStall.is_active())
    }

    /// Returns whether this replica may promise to keep the entries in its memory. It must be about to sync them, so
    /// its disk must not be stalled, and it must vote by them until then, so it must not be recovering, installing a
    /// snapshot, unfit or shutting down. Its vote and `may_owe_entries` must also be durable, so that after a crash its
    /// next start knows that it may have broken a promise.
    fn can_promise(&self) -> bool {
        self.writes.disk_busy_since_ms.is_none_or(|since_ms| self.now_ms < since_ms + UNSYNCED_MS_MAX)
            && self.writes.is_vote_flushed()
            && self.raw_node.store().state.may_owe_entries
            && self.writes.is_may_owe_flushed()
            && !self.writes.is_installing()
            && !self.is_recovering()
            && self.elections.is_fit
            && !self.elections.is_retired
    }
}

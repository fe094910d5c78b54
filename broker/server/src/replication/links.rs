//! The parts of a replica that depend on its links, such as asking the followers to confirm its leadership and noticing
//! which links are slow.

use std::time::Duration;

use ouzel_broker_core::replica::Role;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, PartitionId};
use ouzel_runtime::{Instant, timeout_at};

use crate::replication::local::LocalReplica;

impl LocalReplica {
    /// Confirms that this replica was still the leader at `since`, by waiting until a majority has responded to a later
    /// message. Sends a round of heartbeats if necessary, which callers in the same millisecond share. Returns false if
    /// the role is not, or stops being, `Leading`, or at the deadline. Cancel-safe.
    pub(crate) async fn is_confirmed(&self, since: Instant, deadline: Instant) -> bool {
        // Messages carry whole milliseconds, so only the next one is certain to be after `since`.
        let since_ms = since.as_nanos() / 1_000_000 + 1;
        let asks_at = Instant::from_nanos(0) + Duration::from_millis(since_ms);

        while self.role() == Role::Leading {
            if self.state().is_confirmed(since_ms) || (Mutation::LeaseAsConfirmation.is_active() && self.has_lease()) {
                return true;
            }
            if self.shard.now() < asks_at {
                self.shard.sleep_until(asks_at).await;
            } else if !self.state().has_asked(since_ms) {
                self.event(|replica| replica.ask_followers(self.now_ms()));
            } else if timeout_at(&self.shard, deadline, self.changed.notified()).await.is_err() {
                break;
            }
        }
        false
    }

    /// Returns whether this replica has applied every entry that it knows to be committed, and every batch of a
    /// partition that it has acknowledged early.
    pub(crate) fn is_current(&self, id: PartitionId) -> bool {
        let applied = self.state().applied();
        (applied >= self.state().committed() || Mutation::ReadBeforeApply.is_active())
            && !self.early_acks.has_unapplied(id, applied)
    }

    /// Waits until the entries that are committed now are applied, and returns true. Also returns true if our disk is
    /// full, because that must stop neither reads nor deletions. Returns false if it would have to wait while not
    /// leading, or past the deadline. Unlike [`Self::is_current`], this ignores early acknowledgements. Cancel-safe.
    pub(crate) async fn becomes_current(&self, deadline: Instant) -> bool {
        let committed = self.state().committed();
        self.wait_while_leading(deadline, || self.state().applied() >= committed || self.store.refuses_appends()).await
    }

    /// Waits until a partition's batches that were acknowledged early by `since` are applied, and returns true. Returns
    /// false if it would have to wait while not leading, or past the deadline. A full disk does not end this wait.
    /// Cancel-safe.
    pub(crate) async fn shows_acknowledged(&self, id: PartitionId, since: Instant, deadline: Instant) -> bool {
        let index = self.acknowledged_by(id, since);
        self.wait_while_leading(deadline, || self.state().applied() >= index).await
    }

    /// Waits until `is_done` holds, checking it after each event. Returns true as soon as it does, whatever the role.
    /// Until then, returns false if the role is not `Leading` or the deadline passes.
    async fn wait_while_leading(&self, deadline: Instant, is_done: impl Fn() -> bool) -> bool {
        while !is_done() {
            if self.role() != Role::Leading || timeout_at(&self.shard, deadline, self.changed.notified()).await.is_err()
            {
                return false;
            }
        }
        true
    }

    /// Returns how many bytes of this set are queued on the link to a node, or 0 if there is no link.
    pub(super) fn waiting_bytes(&self, node: NodeId) -> usize {
        self.links.borrow().get(&node).map_or(0, |link| link.waiting_bytes(self.config.set))
    }

    /// Returns whether producers must wait for the link to a follower that is in sync, because that follower is
    /// trailing the majority or too many bytes are queued for it. Without this backpressure, they would run at the
    /// speed of the faster link, and a slightly slower follower would fall behind for good.
    pub(super) fn is_link_full(&self) -> bool {
        let state = self.state();
        if state.has_trailing_follower() {
            return true;
        }
        self.links.borrow().iter().any(|(node, link)| {
            link.waiting_bytes(self.config.set) >= self.config.pending_bytes_max && state.awaits(*node)
        })
    }

    /// Returns whether this is a follower whose leader's heartbeat is overdue while the link to that leader is
    /// congested, which suggests that the leader is still alive.
    pub(super) fn is_leader_delayed(&self) -> bool {
        let Some(leader) = self.state().silent_leader() else { return false };
        self.links.borrow().get(&leader).is_some_and(|link| link.is_congested(self.shard.now()))
    }
}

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
    /// message. Returns false if it stops leading, or at the deadline. Callers in the same millisecond share one round
    /// of heartbeats. Cancel-safe.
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

    /// Waits until the entries that are committed now are applied. A full disk ends the wait, because it must stop
    /// neither reads nor deletions. Returns false if this replica does not lead any more, or at the deadline.
    /// Cancel-safe.
    pub(crate) async fn becomes_current(&self, deadline: Instant) -> bool {
        let committed = self.state().committed();
        self.leads_until(deadline, || self.state().applied() >= committed || self.store.refuses_appends()).await
    }

    /// Waits until a partition shows the batches that were acknowledged early by `since`. Returns false as
    /// [`Self::becomes_current`] does. Cancel-safe.
    pub(crate) async fn shows_acknowledged(&self, id: PartitionId, since: Instant, deadline: Instant) -> bool {
        let index = self.acknowledged_by(id, since);
        self.leads_until(deadline, || self.state().applied() >= index).await
    }

    /// Waits until `is_done` holds. Returns false if this replica stops leading or the deadline passes first.
    async fn leads_until(&self, deadline: Instant, is_done: impl Fn() -> bool) -> bool {
        while !is_done() {
            if self.role() != Role::Leading || timeout_at(&self.shard, deadline, self.changed.notified()).await.is_err()
            {
                return false;
            }
        }
        true
    }

    /// Returns how many bytes of this set are queued on the link to a node.
    pub(super) fn waiting_bytes(&self, node: NodeId) -> usize {
        self.links.borrow().get(&node).map_or(0, |link| link.waiting_bytes(self.config.set))
    }

    /// Returns whether producers must wait for the link to a follower that is in sync. Without this backpressure, they
    /// would run at the speed of the faster link, and a slightly slower follower would fall behind for good.
    pub(super) fn is_link_full(&self) -> bool {
        let state = self.state();
        if state.has_trailing_follower() {
            return true;
        }
        self.links.borrow().iter().any(|(node, link)| {
            link.waiting_bytes(self.config.set) >= self.config.pending_bytes_max && state.awaits(*node)
        })
    }

    /// Returns whether the leader's heartbeats are only late because its link is congested.
    pub(super) fn is_leader_delayed(&self) -> bool {
        let Some(leader) = self.state().silent_leader() else { return false };
        self.links.borrow().get(&leader).is_some_and(|link| link.is_congested(self.shard.now()))
    }
}

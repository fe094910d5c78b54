//! The parts of a replica that depend on its links, such as asking the followers to confirm its leadership and noticing
//! which links are slow.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::replica::Role;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{NodeId, PartitionId};
use ouzel_runtime::{Instant, timeout_at};

use crate::peers::link::Link;
use crate::replication::local::LocalReplica;

impl LocalReplica {
    /// Waits until a majority has responded to a message from after `since`. Returns false if this replica does not
    /// lead any more, or at the deadline. Callers of the same millisecond share their heartbeats. Cancel-safe.
    pub(crate) async fn is_confirmed(&self, since: Instant, deadline: Instant) -> bool {
        // A message with the stamp of the same millisecond may be older.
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
            } else if timeout_at(&self.shard, deadline, self.moved.notified()).await.is_err() {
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

    async fn leads_until(&self, deadline: Instant, is_done: impl Fn() -> bool) -> bool {
        while !is_done() {
            if self.role() != Role::Leading || timeout_at(&self.shard, deadline, self.moved.notified()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Returns the bytes of this replica that wait for the link to a node.
    pub(super) fn waiting_bytes(&self, node: NodeId) -> usize {
        self.links.borrow().get(&node).map_or(0, |link| link.waiting_bytes(self.config.set))
    }

    /// Returns whether producers must wait for the link to a follower that is in sync. Otherwise the faster of two
    /// nearly equal links would leave the other one behind for good.
    pub(super) fn is_link_full(&self) -> bool {
        let state = self.state();
        let is_full = |(node, link): (&NodeId, &Rc<Link>)| {
            link.waiting_bytes(self.config.set) >= self.config.pending_bytes_max && state.awaits(*node)
        };
        state.has_trailing_follower() || self.links.borrow().iter().any(is_full)
    }

    /// Returns whether the leader's heartbeats are late only because its link is congested.
    pub(super) fn is_leader_delayed(&self) -> bool {
        let link_of = |leader| self.links.borrow().get(&leader).cloned();
        self.state().silent_leader().and_then(link_of).is_some_and(|link| link.is_congested(self.shard.now()))
    }
}

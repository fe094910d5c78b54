//! Makes a request wait briefly while it is unclear whether this node is the leader, because its lease has lapsed or an
//! election is running. The node usually turns out to still be the leader, so rejecting the request would only send the
//! client off to look for another one.
//!
//! A waiting request keeps the memory that its connection has already granted it, but does not take any more.

use std::time::Duration;

use ouzel_broker_core::Partition;
use ouzel_protocol::{ErrorCode, Offset, PartitionId};
use ouzel_runtime::{Instant, timeout_at};

use crate::replication::local::LocalReplica;
use crate::requests::partition_requests::PartitionRef;
use crate::shard::state::ShardState;

/// Longest wait of a request. A leader without a majority resigns in half of this time.
const HOLD_MAX: Duration = Duration::from_secs(3);
/// Longest wait at a follower for an offset that its leader may have. A heartbeat brings the commit sooner.
const FOLLOWER_HOLD_MAX: Duration = Duration::from_millis(250);

/// The waits of one request, for all its partitions and on any shard. They end at the same time. All are cancel-safe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaderWait {
    /// A time after the arrival of the request.
    begun: Instant,
    /// The request must see the batches that were acknowledged by this time, which is after its arrival too.
    arrived: Instant,
}

impl LeaderWait {
    pub(crate) fn begin(state: &ShardState) -> Self {
        Self::since(state.shard.now())
    }

    /// Returns the leader wait of a request that has arrived by `begun`.
    pub(crate) fn since(begun: Instant) -> Self {
        Self { begun, arrived: begun }
    }

    /// Begins a new wait for a request that may have been parked since it `arrived`. It does not wait for batches that
    /// were acknowledged early in the meantime, because that would add an fsync to the latency of every long poll.
    pub(crate) fn resume(state: &ShardState, arrived: Instant) -> Self {
        Self { begun: state.shard.now(), arrived }
    }

    /// Returns a partition that this shard leads. Waits only if the lease has lapsed.
    pub(crate) async fn leased(self, state: &ShardState, at: PartitionRef) -> Result<Partition, ErrorCode> {
        match state.readable(at) {
            Err(ErrorCode::NotLeader) => self.confirmed(state, at).await,
            decided => decided,
        }
    }

    /// Returns a partition that this shard has led since the arrival of the request, or later. Asks a majority, because
    /// followers end a lease early if a firewall makes the leader look dead (rule G22).
    pub(crate) async fn confirmed(self, state: &ShardState, at: PartitionRef) -> Result<Partition, ErrorCode> {
        loop {
            self.until_elected(state, at).await;
            let set = state.topics.owned(at)?.set;
            let is_confirmed = match set {
                Some(set) => self.is_confirmed(&*state.replica(set).ok_or(ErrorCode::NotLeader)?).await,
                None => true,
            };
            match state.topics.owned(at) {
                // The partition has moved, and stayed with this node.
                Ok(partition) if partition.set != set => {}
                Ok(partition) if is_confirmed => return Ok(partition),
                Ok(_) => return Err(ErrorCode::NotLeader),
                // This node has resigned, and may win the election.
                Err(_) => {}
            }
        }
    }

    /// Does the same as [`Self::confirmed`], and then as [`Self::until_applied`].
    pub(crate) async fn current(self, state: &ShardState, at: PartitionRef) -> Result<Partition, ErrorCode> {
        let partition = self.confirmed(state, at).await?;
        self.until_applied(state, at, partition).await?;
        Ok(partition)
    }

    /// Waits until the leader shows every record that a follower may have shown, or that was acknowledged before the
    /// request arrived (rule G22).
    pub(crate) async fn until_applied(
        self,
        state: &ShardState,
        at: PartitionRef,
        led: Partition,
    ) -> Result<(), ErrorCode> {
        let Some(replica) = state.trailing_replica(&led) else { return Ok(()) };
        let deadline = self.begun + HOLD_MAX;
        if !replica.shows_acknowledged(led.partition_id, self.arrived, deadline).await
            || !replica.becomes_current(deadline).await
        {
            return Err(ErrorCode::NotLeader);
        }
        state.topics.check_still_owned(at, led)
    }

    /// Waits until a follower's copy has reached `offset`. Otherwise only the leader can say whether the offset exists.
    pub(crate) async fn caught_up(self, state: &ShardState, id: PartitionId, offset: Offset) -> Result<(), ErrorCode> {
        let has_offset = || state.store.offsets(id).is_ok_and(|own| offset <= own.high_watermark);
        if !has_offset() {
            let reached = state.store.wait_durable(id, Offset(offset.0.saturating_sub(1)));
            let _ = timeout_at(&state.shard, self.begun + FOLLOWER_HOLD_MAX, reached).await;
        }
        if has_offset() { Ok(()) } else { Err(ErrorCode::NotLeader) }
    }

    /// Returns whether a majority confirms in time that `replica` leads.
    pub(crate) async fn is_confirmed(self, replica: &LocalReplica) -> bool {
        replica.is_confirmed(self.begun, self.begun + HOLD_MAX).await
    }

    /// Waits while a partition is frozen, or has no leader but enough nodes to elect one.
    pub(crate) async fn until_elected(self, state: &ShardState, at: PartitionRef) {
        let is_decided = || {
            let image = state.topics.image();
            let set = image.partition(at.topic_id, at.partition).and_then(|partition| partition.set);
            let set = set.and_then(|id| Some((id, image.set(id)?)));
            let elects = set.is_some_and(|(id, set)| state.topics.leaders().elects(id, set));
            state.stopping.is_set() || !(elects || state.topics.is_frozen(at))
        };
        if !is_decided() {
            // After the time-out, the caller finds no leader.
            let _ = timeout_at(&state.shard, self.begun + HOLD_MAX, state.topics.until(is_decided)).await;
        }
    }
}

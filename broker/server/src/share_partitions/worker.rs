//! A share session as the owners of partitions know it, and its calls to them. Runs on the connection's shard.

use std::net::SocketAddr;
use std::rc::Rc;

use ouzel_groups::GroupId;
use ouzel_groups::queue::LockOwner;
use ouzel_protocol::ShardIndex;
use ouzel_protocol::holders::Holder;

use crate::connection::Connection;
use crate::shard::calls::ShardGone;
use crate::shard::state::ShardState;

/// The member of one share session.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    pub(crate) group: GroupId,
    pub(super) owner: LockOwner,
    /// The payer of the share partitions that this session is the first to use.
    pub(super) holder: Holder,
    pub(super) client: SocketAddr,
}

/// The time that a call may take. It selects the queue between the shards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CallKind {
    Short,
    /// The call waits for records, or for the coordinator.
    Parked,
}

impl Worker {
    pub(crate) fn new(connection: &Connection, group: &GroupId) -> Self {
        Self {
            group: group.clone(),
            owner: LockOwner(connection.state.shard.random() as u64),
            holder: connection.gate.holder(),
            client: connection.peer,
        }
    }

    /// Runs `work` on a shard, which may be this one.
    pub(super) async fn call<F: Future<Output: Send> + 'static>(
        &self,
        state: &Rc<ShardState>,
        (shard, kind): (ShardIndex, CallKind),
        work: impl FnOnce(Rc<ShardState>, Self) -> F + Send + 'static,
    ) -> Result<F::Output, ShardGone> {
        let worker = self.clone();
        if shard == state.index {
            return Ok(work(Rc::clone(state), worker).await);
        }

        state.metrics.hopped();
        let link = state.link(shard);
        let queue = if kind == CallKind::Short { &link.requests } else { &link.parked };
        queue.call(state.topics.version(), move |there| work(there, worker)).await
    }
}

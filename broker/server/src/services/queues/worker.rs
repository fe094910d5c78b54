//! A share session as the owners of partitions know it, and its calls to them. Runs on the connection's shard.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use ouzel_groups::GroupId;
use ouzel_groups::queue::LockOwner;
use ouzel_protocol::ShardIndex;
use ouzel_protocol::access::QuotaKey;
use ouzel_protocol::holders::Holder;

use crate::connection::Connection;
use crate::security::bucket::Bucket;
use crate::shard::calls::ShardGone;
use crate::shard::state::ShardState;

/// The member of one share session.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    pub(crate) group: GroupId,
    pub(super) owner: LockOwner,
    /// The payer of the session, and of the share partitions that it is the first to use.
    pub(crate) holder: Holder,
    pub(super) produce_quota: Option<Arc<Bucket>>,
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
            produce_quota: None,
            client: connection.peer,
        }
    }

    /// Takes the client's present quota for dead letters. Call it for each request.
    pub(crate) fn follow_quota(&mut self, connection: &Connection) {
        self.produce_quota = connection.gate.sharer(QuotaKey::ProducerByteRate).map(|user| Arc::clone(&user.bucket));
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

//! The identity of a share session, which is sent along with each of its calls to the owners of partitions.

use std::net::SocketAddr;
use std::sync::Arc;

use ouzel_groups::GroupId;
use ouzel_groups::queue::LockOwner;
use ouzel_protocol::access::QuotaKey;
use ouzel_protocol::holders::Holder;

use crate::connection::Connection;
use crate::security::bucket::Bucket;

/// The group member that uses a share session.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    pub(crate) group: GroupId,
    pub(super) owner: LockOwner,
    /// Pays for the memory of the session, and of each share partition that the session is the first to use, or whose
    /// holder has run out of room.
    pub(crate) holder: Holder,
    pub(super) produce_quota: Option<Arc<Bucket>>,
    pub(super) client: SocketAddr,
}

impl Worker {
    pub(crate) fn new(connection: &Connection, group: &GroupId, member: &str) -> Self {
        Self {
            group: group.clone(),
            owner: LockOwner::new(member, connection.state.shard.random() as u32),
            holder: connection.gate.holder(),
            produce_quota: None,
            client: connection.peer,
        }
    }

    /// Picks up the client's current produce quota, which pays for dead letters. Call it for each request.
    pub(crate) fn follow_quota(&mut self, connection: &Connection) {
        self.produce_quota = connection.gate.sharer(QuotaKey::ProducerByteRate).map(|user| Arc::clone(&user.bucket));
    }
}

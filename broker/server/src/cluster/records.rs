//! The partitions of a replica set as its state: applies committed operations, and copies records to a replica that is
//! too far behind for entries. Lives on every shard.
//!
//! A snapshot lists the ends of the partitions. The follower copies the records that it lacks, and keeps its own log
//! meanwhile. If the leader's window has moved past the snapshot by then, a smaller round follows.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Extent, Manifest, Operation, SetStatus, operations};
use ouzel_protocol::{Offset, SetId};
use ouzel_runtime::timeout_at;
use ouzel_storage::BatchOrigin;

use crate::cluster::copy::pull::{PARTITION_COUNT_MAX, pull, raise_log_starts, unless_deleted};
use crate::cluster::copy::source::copy_bytes_max;
use crate::cluster::member::Member;
use crate::peers::link::Link;
use crate::replication::machine::{ApplyError, Machine};
use crate::shard::state::ShardState;

/// Longest wait for the metadata of a snapshot.
const METADATA_WAIT: Duration = Duration::from_secs(1);

struct Records {
    state: Rc<ShardState>,
    set: SetId,
    copy_bytes_max: usize,
}

pub(super) fn machine(member: &Member, set: SetId) -> Rc<dyn Machine> {
    Rc::new(Records { state: Rc::clone(&member.state), set, copy_bytes_max: copy_bytes_max(member) })
}

impl Machine for Records {
    fn apply<'a>(&'a self, index: u64, body: &'a Bytes) -> LocalBoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(self.apply_entry(index, body))
    }

    fn snapshot(&self) -> Vec<u8> {
        let image = self.state.topics.image();
        let store = &self.state.store;
        let ours = image.partitions().filter(|(_, _, partition)| partition.set == Some(self.set));
        let extent = |partition| {
            Some(Extent { partition, from: store.log_start(partition).ok()?, end: store.end_offset(partition).ok()? })
        };
        let extents = ours.filter_map(|(_, _, partition)| extent(partition.partition_id));
        let mut content = Vec::new();
        Manifest { version: image.version(), partitions: extents.filter(|extent| extent.end > Offset::ZERO).collect() }
            .encode(&mut content);
        content
    }

    fn restore<'a>(&'a self, leader: &'a Link, content: &'a Bytes) -> LocalBoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(async move {
            let state = &self.state;
            let Manifest { version, partitions } = Manifest::decode(content)?;
            let reached =
                timeout_at(&state.shard, state.shard.now() + METADATA_WAIT, state.topics.reached(version)).await;
            reached
                .map_err(|_| ApplyError::Leader(format!("this node waits for version {version} of the metadata")))?;
            // A full disk may need this space for the copy.
            let reachable = |extent: &Extent| {
                (extent.partition, extent.from.min(state.store.end_offset(extent.partition).unwrap_or_default()))
            };
            raise_log_starts(&state.store, &partitions.iter().map(reachable).collect::<Vec<_>>()).await?;
            for some in partitions.chunks(PARTITION_COUNT_MAX) {
                pull(state, leader, some, self.copy_bytes_max).await?;
            }
            let log_starts: Vec<_> = partitions.iter().map(|extent| (extent.partition, extent.from)).collect();
            raise_log_starts(&state.store, &log_starts).await
        })
    }

    fn announce(&self, status: SetStatus) {
        self.state.topics.hear(|leaders| leaders.merge([status]));
    }
}

impl Records {
    async fn apply_entry(&self, index: u64, body: &[u8]) -> Result<(), ApplyError> {
        let state = &self.state;
        let mut log_starts = Vec::new();
        for operation in operations(body) {
            let (id, operation) = operation?;
            // Only metadata that has seen a partition can say that it was deleted (rule G13).
            state
                .topics
                .until(|| {
                    id < state.topics.image().next_partition_id() || Mutation::DeletionByStaleMetadata.is_active()
                })
                .await;
            match operation {
                Operation::Batch { mut header, bytes, position } => {
                    if Mutation::BatchAppliedTwice.is_active() {
                        header.base_offset = state.store.end_offset(id).unwrap_or(header.base_offset);
                    }
                    let origin = BatchOrigin { set: self.set, index, position, bytes: bytes.len() };
                    unless_deleted(state.store.apply(id, &header, bytes, Some(origin)).await)?;
                }
                Operation::LogStart(offset) => log_starts.push((id, offset)),
            }
        }
        raise_log_starts(&state.store, &log_starts).await
    }
}

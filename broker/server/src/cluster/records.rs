//! The partitions of a replica set as its state: applies committed operations, and copies records to a replica that is
//! too far behind for entries. Lives on every shard.
//!
//! A snapshot lists the ends of the partitions. The follower copies the records that it lacks, and keeps its own log
//! meanwhile. If the leader's window has moved past the snapshot by then, a smaller round follows.
//!
//! On a busy shard, a request for records takes as long as a commit of the producers. A response must therefore be
//! larger than such a commit, or the follower never gains. But a large response holds up the link and the disk. So the
//! leader sends only as much as its load demands, and the follower asks only for as much as arrives in [`COPY_TIME`].

use std::cell::LazyCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, try_join_all};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::DecodeError;
use ouzel_protocol::peer::{
    Call, CopyRequest, Extent, Manifest, Operation, SetStatus, operations, write_batch, write_log_start,
};
use ouzel_protocol::{Offset, PartitionId, SetId, batches};
use ouzel_runtime::timeout_at;
use ouzel_storage::{BatchOrigin, StorageError, Store};

use crate::cluster::member::Member;
use crate::error_map;
use crate::peers::link::{Link, PeerResponse};
use crate::replication::machine::{ApplyError, Machine};
use crate::shard::large_reads::ReadLoan;
use crate::shard::state::ShardState;

/// Smallest limit for a response with copied records. A larger batch is sent whole.
const COPY_BYTES_MIN: usize = 1024 * 1024;
/// Bytes that are copied for each byte that producers append meanwhile.
const COPY_GAIN: u64 = 4;
/// Time that a response should take beyond the shortest one.
const COPY_TIME: Duration = Duration::from_millis(100);
/// Partitions in one request for records, and log starts in one commit.
const PARTITION_COUNT_MAX: usize = 256;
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

fn copy_bytes_max(member: &Member) -> usize {
    member.window_bytes_max().max(COPY_BYTES_MIN)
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
                self.copy(leader, some).await?;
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

    /// Copies records until each partition reaches the end of its extent.
    async fn copy(&self, leader: &Link, extents: &[Extent]) -> Result<(), ApplyError> {
        let shard = &self.state.shard;
        let store = &self.state.store;
        let mut requested = Vec::new();
        let mut bytes_max = COPY_BYTES_MIN;
        let mut shortest = Duration::MAX;
        loop {
            let own = extents
                .iter()
                .filter_map(|extent| Some(Extent { from: store.end_offset(extent.partition).ok()?, ..*extent }));
            let partitions: Vec<_> = own.filter(|missing| missing.from < missing.end).collect();
            if partitions.is_empty() {
                return Ok(());
            }
            if std::mem::replace(&mut requested, partitions.clone()) == partitions {
                return Err(ApplyError::Leader("its response had nothing new".to_owned()));
            }
            let mut request = Vec::new();
            let begun = shard.now();
            CopyRequest { bytes_max, partitions }.encode(&mut request);
            let response = leader.call(Call::Copy, request).await.map_err(|(_, text)| ApplyError::Leader(text))?;
            let took = shard.now() - begun;
            shortest = shortest.min(took);
            bytes_max = fitting_bytes(response.len(), took, shortest).clamp(COPY_BYTES_MIN, self.copy_bytes_max);
            for operation in operations(&response) {
                unless_deleted(match operation? {
                    (id, Operation::LogStart(end)) => store.fill(id, end).await,
                    (id, Operation::Batch { header, bytes, .. }) => store.import(id, &header, bytes).await,
                })?;
            }
        }
    }
}

/// Returns the size of a response that would take [`COPY_TIME`] longer than the shortest, if `bytes` have taken `took`.
fn fitting_bytes(bytes: usize, took: Duration, shortest: Duration) -> usize {
    let fitting = bytes as u128 * (shortest + COPY_TIME).as_micros() / took.as_micros().max(1);
    usize::try_from(fitting).unwrap_or(usize::MAX)
}

fn unless_deleted(outcome: Result<(), StorageError>) -> Result<(), StorageError> {
    if matches!(outcome, Err(StorageError::UnknownPartition { .. })) { Ok(()) } else { outcome }
}

async fn raise_log_starts(store: &Store, log_starts: &[(PartitionId, Offset)]) -> Result<(), ApplyError> {
    for some in log_starts.chunks(PARTITION_COUNT_MAX) {
        try_join_all(some.iter().map(async |(id, to)| unless_deleted(store.raise_log_start(*id, *to).await))).await?;
    }
    Ok(())
}

/// Handles a request for records. Any replica can, because its partitions have only committed records.
pub(super) async fn handle(member: &Member, request: &[u8]) -> Result<PeerResponse, DecodeError> {
    let state = &member.state;
    let CopyRequest { bytes_max, partitions } = CopyRequest::decode(request)?;
    let appended = state.store.stats().payload_bytes;
    let needed = (appended - member.appended_at_copy.replace(appended)).saturating_mul(COPY_GAIN);
    let needed = needed.clamp(COPY_BYTES_MIN as u64, copy_bytes_max(member) as u64) as usize;
    let bytes_max = bytes_max.min(needed);
    let mut response = Vec::new();
    for extent in partitions {
        if response.len() >= bytes_max {
            break;
        }
        // A replica must not depend on slow clients, so it reads without a loan if the wait takes too long.
        let from = extent.from.max(state.store.log_start(extent.partition).unwrap_or_default());
        let _loan = ReadLoan::take(state, extent.partition, from).await;
        if let Err(error) = read(&state.store, extent, bytes_max - response.len(), &mut response).await {
            return Ok(Err((error_map::of_storage(&error), error.to_string())));
        }
    }
    Ok(Ok(response.into()))
}

/// Appends the next batches of a partition, or its log start if it has no records. Removed batches that a producer may
/// still send again are appended without their records.
async fn read(store: &Store, extent: Extent, bytes_max: usize, out: &mut Vec<u8>) -> Result<(), StorageError> {
    let id = extent.partition;
    let mut next = extent.from;
    let end = store.end_offset(extent.partition)?;
    let log_start = store.log_start(id)?;
    let mut parts = store.read(store.plan_read(id, next.max(log_start), bytes_max, true)?).await?;
    let bytes = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
    out.reserve(bytes.len() + bytes.len() / 8);
    let placeholders = LazyCell::new(|| store.placeholders(id).unwrap_or_default());
    let write_gap = |from: Offset, end: Offset, out: &mut Vec<u8>| {
        if from < end {
            let at = |offset| placeholders.partition_point(|header| header.base_offset < offset);
            placeholders[at(from)..at(end)].iter().for_each(|header| write_batch(id, header, &header.to_bytes(), out));
        }
    };
    for (header, batch) in batches(&bytes).flatten() {
        write_gap(next, header.base_offset, out);
        write_batch(id, &header, batch, out);
        next = header.end_offset();
    }
    if log_start == end {
        write_gap(next, end, out);
        write_log_start(id, end, out);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_grow_behind_slow_commits_but_not_on_a_slow_link() {
        let settled = |took: fn(usize) -> Duration| {
            (0..10).fold(COPY_BYTES_MIN, |bytes, _| fitting_bytes(bytes, took(bytes), took(COPY_BYTES_MIN)))
        };
        assert!(settled(|_| Duration::from_millis(150)) > 16 * COPY_BYTES_MIN);
        assert!(settled(|bytes| Duration::from_nanos(100 * bytes as u64)) < 2 * COPY_BYTES_MIN);
    }
}

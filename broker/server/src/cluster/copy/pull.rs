//! The asking side of a copy: requests the records that this node lacks, and stores them.

use std::time::Duration;

use futures_util::future::try_join_all;
use ouzel_protocol::peer::{Call, CopyRequest, Extent, Operation, operations};
use ouzel_protocol::{Offset, PartitionId};
use ouzel_storage::{StorageError, Store};

use super::source::COPY_BYTES_MIN;
use crate::peers::link::Link;
use crate::replication::machine::ApplyError;
use crate::shard::state::ShardState;

/// Time that a response should take beyond the shortest one.
const COPY_TIME: Duration = Duration::from_millis(100);
/// Partitions in one request for records, and log starts in one commit.
pub(crate) const PARTITION_COUNT_MAX: usize = 256;

/// Copies records until each partition reaches the end of its extent.
pub(crate) async fn pull(
    state: &ShardState,
    leader: &Link,
    extents: &[Extent],
    copy_bytes_max: usize,
) -> Result<(), ApplyError> {
    let shard = &state.shard;
    let store = &state.store;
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
        bytes_max = fitting_bytes(response.len(), took, shortest).clamp(COPY_BYTES_MIN, copy_bytes_max);
        for operation in operations(&response) {
            unless_deleted(match operation? {
                (id, Operation::LogStart(end)) => store.fill(id, end).await,
                (id, Operation::Batch { header, bytes, .. }) => store.import(id, &header, bytes).await,
            })?;
        }
    }
}

/// Returns the size of a response that would take [`COPY_TIME`] longer than the shortest, if `bytes` have taken `took`.
fn fitting_bytes(bytes: usize, took: Duration, shortest: Duration) -> usize {
    let fitting = bytes as u128 * (shortest + COPY_TIME).as_micros() / took.as_micros().max(1);
    usize::try_from(fitting).unwrap_or(usize::MAX)
}

pub(crate) fn unless_deleted(outcome: Result<(), StorageError>) -> Result<(), StorageError> {
    if matches!(outcome, Err(StorageError::UnknownPartition { .. })) { Ok(()) } else { outcome }
}

pub(crate) async fn raise_log_starts(store: &Store, log_starts: &[(PartitionId, Offset)]) -> Result<(), ApplyError> {
    for some in log_starts.chunks(PARTITION_COUNT_MAX) {
        try_join_all(some.iter().map(async |(id, to)| unless_deleted(store.raise_log_start(*id, *to).await))).await?;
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

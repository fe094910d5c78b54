//! The receiving side of a copy, which requests the records that this node is missing and stores them.
//!
//! A copy starts by fetching the source's producer state, which replaces the local state once the log reaches its
//! offset (see `producers.rs`). Until then, each response says which of the producers in it the source still remembers.
//! This node remembers only those, so that old producers from a long history do not evict live ones.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{CopyRequest, CopyResponse, Extent, Operation, operations};
use ouzel_protocol::{MetadataVersion, NodeId, Offset, PartitionId};
use ouzel_runtime::Instant;
use ouzel_runtime::sync::Semaphore;
use ouzel_storage::{StorageError, Store};

use super::producers;
use super::source::{COPY_BYTES_MIN, await_metadata, copy_bytes_max};
use crate::peers::call::Raw;
use crate::peers::calls::GetRecords;
use crate::peers::links::Peer;
use crate::replication::machine::ApplyError;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// Time that a response should take beyond the shortest one.
const COPY_TIME: Duration = Duration::from_millis(100);
const THROTTLE_LOOK: Duration = Duration::from_millis(20);
/// Partitions in one request for records.
const EXTENT_COUNT_MAX: usize = 1024;
/// Log starts in one commit.
const LOG_START_COUNT_MAX: usize = 256;
/// Responses of one node that a shard awaits or stores at once. A node that hangs holds up no copy from another one.
const RESPONSE_COUNT_MAX: usize = 2;

/// The copies into one shard.
pub(crate) struct Puller {
    state: Rc<ShardState>,
    turns: RefCell<BTreeMap<NodeId, Rc<Semaphore>>>,
    /// The time until which the rate limit is used up. All pullers of the node share it.
    throttled_until_ns: Arc<AtomicU64>,
}

/// The conditions of a copy.
#[derive(Clone, Copy)]
pub(crate) struct CopyOptions<'a> {
    /// The version of the metadata that a source must have.
    pub(crate) version: MetadataVersion,
    /// Returns the present limit for all shards together in bytes per second, if there is one.
    pub(crate) rate: &'a dyn Fn() -> Option<u64>,
}

/// The state of one call of [`Puller::pull`].
struct Pull<'a> {
    terms: CopyOptions<'a>,
    /// The size of the next response.
    bytes_max: usize,
    /// The time of the fastest response.
    shortest: Duration,
    has_forgotten_producers: bool,
}

impl Puller {
    pub(crate) fn new(state: &Rc<ShardState>, throttled_until_ns: &Arc<AtomicU64>) -> Rc<Self> {
        let throttled_until_ns = Arc::clone(throttled_until_ns);
        Rc::new(Self { state: Rc::clone(state), turns: RefCell::default(), throttled_until_ns })
    }

    /// Ends the pause that earlier copies have earned, on all shards.
    pub(crate) fn reset_throttle(&self) {
        self.throttled_until_ns.store(0, Ordering::Relaxed);
    }

    /// Copies records until each partition has the end and the log start of its extent. Skips deleted partitions. Asks
    /// a later source only if the first one is reachable, but sends nothing of use. Cancel-safe.
    pub(crate) async fn pull(
        &self,
        sources: &[Peer],
        extents: &[Extent],
        terms: CopyOptions<'_>,
    ) -> Result<(), ApplyError> {
        let store = &self.state.store;
        // A full disk may need this space for the copy.
        let reachable =
            |extent: &Extent| Some((extent.partition, extent.from.min(store.end_offset(extent.partition).ok()?)));
        raise_log_starts(store, extents.iter().filter_map(reachable).collect()).await?;

        if let Some(&first) = sources.first() {
            // Later rounds are short, and must stay cheap. Their batches give the state, unless they have a gap.
            let is_new = |id: &PartitionId| store.copied_state_end(*id).is_ok_and(|end| end == Offset::ZERO);
            let missing = extents.iter().filter_map(|extent| Some(self.missing(*extent)?.partition));
            producers::copy(&self.state, first, terms.version, &Vec::from_iter(missing.filter(is_new))).await?;
        }

        let mut pull =
            Pull { terms, bytes_max: COPY_BYTES_MIN, shortest: Duration::MAX, has_forgotten_producers: false };
        let copied = self.copy(&mut pull, sources, extents).await;
        if pull.has_forgotten_producers {
            store.save_producers().await?;
        }
        copied?;
        raise_log_starts(store, extents.iter().map(|extent| (extent.partition, extent.from)).collect()).await
    }

    async fn copy(&self, pull: &mut Pull<'_>, sources: &[Peer], extents: &[Extent]) -> Result<(), ApplyError> {
        let mut waiting = VecDeque::from(extents.to_vec());
        let mut asked = Vec::new();
        loop {
            asked = asked.into_iter().filter_map(|extent| self.missing(extent)).collect();
            while asked.len() < EXTENT_COUNT_MAX
                && let Some(extent) = waiting.pop_front()
            {
                asked.extend(self.missing(extent));
            }
            if asked.is_empty() {
                return Ok(());
            }

            let (&first, others) =
                sources.split_first().ok_or_else(|| ApplyError::leader("it is no longer a replica"))?;
            let mut outcome = self.ask(pull, first, &asked).await;
            for &other in others {
                if outcome.is_err() && self.state.peer_links.is_up(first) && !self.state.store.refuses_appends() {
                    outcome = self.ask(pull, other, &asked).await.or(outcome);
                }
            }
            outcome?;
        }
    }

    /// Returns the part of an extent behind the end of its partition.
    fn missing(&self, extent: Extent) -> Option<Extent> {
        let from = self.state.store.end_offset(extent.partition).ok()?;
        (from < extent.end).then_some(Extent { from, ..extent })
    }

    /// Sends one request, and stores the response. Fails unless a partition has grown or is gone.
    async fn ask(&self, pull: &mut Pull<'_>, source: Peer, extents: &[Extent]) -> Result<(), ApplyError> {
        let new_turns = || Rc::new(Semaphore::new(RESPONSE_COUNT_MAX));
        let turns = Rc::clone(self.turns.borrow_mut().entry(source.node).or_insert_with(new_turns));
        let shard = &self.state.shard;
        let throttled_until = || Instant::from_nanos(self.throttled_until_ns.load(Ordering::Relaxed));
        // Short pauses notice a changed rate.
        while (pull.terms.rate)().is_some() && shard.now() < throttled_until() {
            shard.sleep_until(throttled_until().min(shard.now() + THROTTLE_LOOK)).await;
        }
        let _turn = turns.acquire(1).await;
        let rate = (pull.terms.rate)();
        let bytes_max = rate.map_or(pull.bytes_max, |rate| pull.bytes_max.min(rate.try_into().unwrap_or(usize::MAX)));
        let request = CopyRequest { version: pull.terms.version, bytes_max, partitions: extents.to_vec() };

        let begun = shard.now();
        let response = self.state.rpc().call(Target::Shard(source), GetRecords { request }).await;
        let Raw(response) = response.map_err(|error| ApplyError::copy(source.node, error))?;
        let took = self.state.shard.now() - begun;
        // The rate may have changed meanwhile.
        if let Some(rate) = rate.and((pull.terms.rate)()) {
            let share = Duration::from_secs_f64(response.len() as f64 / rate.max(1) as f64);
            self.throttled_until_ns.fetch_max(begun.as_nanos(), Ordering::Relaxed);
            self.throttled_until_ns.fetch_add(share.as_nanos() as u64, Ordering::Relaxed);
        }
        pull.shortest = pull.shortest.min(took);
        let fitting = fitting_bytes(response.len(), took, pull.shortest);
        pull.bytes_max = fitting.clamp(COPY_BYTES_MIN, copy_bytes_max(&self.state));

        let response = CopyResponse::decode(&response)?;
        self.prepare_gaps(pull, source, extents, response.operations).await?;
        let imported = self.import(pull, response).await;
        if extents.iter().all(|extent| self.missing(*extent) == Some(*extent)) {
            return imported.and(Err(ApplyError::copy(source.node, "its response contained no new data")));
        }
        Ok(())
    }

    /// Saves the producers behind the gaps of a response, and deletes the records that the source has deleted.
    async fn prepare_gaps(
        &self,
        pull: &Pull<'_>,
        source: Peer,
        extents: &[Extent],
        body: &[u8],
    ) -> Result<(), ApplyError> {
        let store = &self.state.store;
        await_barriers(&self.state, body).await?;
        let uncovered = producers::uncovered(store, body);
        if !uncovered.is_empty() {
            // The other partitions may have gaps too, and share the checkpoint.
            let is_due = |extent: &&Extent| {
                uncovered.binary_search(&extent.partition).is_ok()
                    || store.copied_state_end(extent.partition).is_ok_and(|end| end < extent.end)
            };
            let due = Vec::from_iter(extents.iter().filter(is_due).map(|extent| extent.partition));
            producers::copy(&self.state, source, pull.terms.version, &due).await?;
            if let Some(id) = producers::uncovered(store, body).first() {
                return Err(ApplyError::copy(source.node, format!("the producer state of partition {id} is missing")));
            }
        }

        let deleted = |(id, operation)| match operation {
            Operation::Deletion(to, _) => Some((id, to.min(store.end_offset(id).ok()?))),
            _ => None,
        };
        raise_log_starts(store, operations(body).map_while(Result::ok).filter_map(deleted).collect()).await
    }

    /// Stores a response. A partition that fails takes no further batch, and holds up no other one.
    async fn import(&self, pull: &mut Pull<'_>, response: CopyResponse<'_>) -> Result<(), ApplyError> {
        let store = &self.state.store;
        let live: BTreeMap<_, _> =
            response.producers.iter().map(|producer| ((producer.partition, producer.id), producer.idle_ms)).collect();
        let mut failures = BTreeMap::new();
        for operation in operations(response.operations) {
            let (id, operation) = operation?;
            let imported = match operation {
                _ if failures.contains_key(&id) => continue,
                Operation::LogStart(end) => store.fill(id, end).await,
                Operation::Batch { header, bytes, .. } => {
                    let idle_ms = header.identity().map(|producer| live.get(&(id, producer.id)).copied());
                    pull.has_forgotten_producers |= idle_ms == Some(None);
                    let idle_ms = idle_ms.flatten().filter(|_| !Mutation::ProducersStayBehind.is_active());
                    store.import(id, &header, bytes, idle_ms).await
                }
                Operation::Deletion(..) | Operation::Barrier(_) => continue,
            };
            failures.extend(unless_deleted(imported).err().map(|error| (id, error)));
        }
        failures.into_values().next().map_or(Ok(()), |error| Err(error.into()))
    }
}

/// Returns the size of a response that would take [`COPY_TIME`] longer than the shortest, if `bytes` have taken `took`.
fn fitting_bytes(bytes: usize, took: Duration, shortest: Duration) -> usize {
    let fitting = bytes as u128 * (shortest + COPY_TIME).as_micros() / took.as_micros().max(1);
    usize::try_from(fitting).unwrap_or(usize::MAX)
}

/// Waits a while until this shard knows the tiers on which the log starts of a response rely (rule B5). Cancel-safe.
pub(crate) async fn await_barriers(state: &ShardState, body: &[u8]) -> Result<(), ApplyError> {
    for (_, operation) in operations(body).map_while(Result::ok) {
        if let Operation::Barrier(version) = operation {
            await_metadata(state, version).await.map_err(ApplyError::leader)?;
        }
    }
    Ok(())
}

pub(crate) fn unless_deleted(outcome: Result<(), StorageError>) -> Result<(), StorageError> {
    if matches!(outcome, Err(StorageError::UnknownPartition { .. })) { Ok(()) } else { outcome }
}

pub(crate) async fn raise_log_starts(
    store: &Store,
    mut log_starts: Vec<(PartitionId, Offset)>,
) -> Result<(), ApplyError> {
    log_starts.retain(|(id, to)| store.log_start(*id).is_ok_and(|log_start| log_start < *to));
    for some in log_starts.chunks(LOG_START_COUNT_MAX) {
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

//! The assigned partitions with their positions and prefetched batches, and the choice of the next fetches. It ensures
//! that every offset is returned once and in order, even if connections are lost or partitions move. Pure: no clock
//! (`now` is an argument), no socket.

mod chunks;
mod progress;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use ouzel_protocol::native::{FetchPartition, FetchRequest, FetchResult};
use ouzel_protocol::{ErrorCode, Offset, OffsetSpec, PartitionIndex, TopicId};

use crate::address::Address;
use crate::backoff::Backoff;
use crate::config::{ConsumerConfig, OutOfRange};
use crate::error::ClientError;
use crate::followers::Followers;
use crate::metadata::{MetadataImage, TopicState};
pub(crate) use chunks::Chunk;

/// Fetches in flight to one owner. More than one, so that a long poll for idle partitions does not delay busy ones.
const FETCHES_PER_OWNER: usize = 8;
/// Longest wait of a long poll while the buffer has no capacity for another partition of the same owner.
const SHORT_WAIT_MS: u32 = 50;

/// The index of an assigned partition. Never reused for another one.
pub(crate) type Slot = usize;

#[derive(Debug)]
struct AssignedPartition {
    topic: Arc<str>,
    partition: PartitionIndex,
    /// The topic id, if only the topic with this id may be read.
    topic_id: Option<TopicId>,
    phase: Phase,
    /// Raised by every seek. Results of earlier generations are dropped.
    generation: u64,
    /// The offset of the next fetch, after all buffered batches.
    fetch_at: Offset,
    chunks: VecDeque<Chunk>,
    buffered_bytes: usize,
    in_flight: bool,
    failures: u32,
    retry_at: Option<Instant>,
    /// The error of the last fetch, while that fetch is retried.
    last_error: Option<ClientError>,
    /// The end of the partition at the last fetch.
    end: Option<Offset>,
    /// The old and the new offset of the last out-of-range reset. The reader's position only follows with a batch.
    last_reset: Option<(Offset, Offset)>,
    is_paused: bool,
}

impl AssignedPartition {
    /// Returns whether the partition needs a fetch and has none in flight.
    fn is_idle(&self) -> bool {
        self.phase == Phase::Fetching && !self.in_flight && !self.is_paused
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Fetching,
    /// A new position is being looked up.
    Resetting,
    /// An error was reported. The partition waits for a seek.
    Stopped,
    /// The partition is no longer assigned.
    Removed,
}

/// A partition in a fetch request, with its generation at that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartitionRequest {
    pub(crate) slot: Slot,
    pub(crate) generation: u64,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: PartitionIndex,
}

/// A fetch request to be sent.
#[derive(Debug)]
pub(crate) struct FetchPlan {
    pub(crate) owner: Option<Address>,
    pub(crate) request: FetchRequest,
    pub(crate) requested: Vec<PartitionRequest>,
}

/// A position to be looked up.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Reset {
    pub(crate) slot: Slot,
    pub(crate) generation: u64,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: PartitionIndex,
    pub(crate) spec: OffsetSpec,
}

/// The next steps after the result of a fetch was stored.
#[derive(Debug, Default)]
pub(crate) struct ApplyOutcome {
    /// The routing table is out of date.
    pub(crate) wants_metadata: bool,
    /// The reader has new records or an error.
    pub(crate) wake_reader: bool,
    pub(crate) reset: Option<Reset>,
}

/// The state of all assigned partitions.
#[derive(Debug)]
pub(crate) struct FetchState {
    pub(crate) config: ConsumerConfig,
    backoff: Backoff,
    slots: Vec<AssignedPartition>,
    by_name: HashMap<(Arc<str>, PartitionIndex), Slot>,
    /// Slots with prefetched batches, in the order of their turns.
    readable: VecDeque<Slot>,
    buffered_bytes: usize,
    fetched_bytes: u64,
    in_flight: HashMap<Option<Address>, usize>,
    errors: VecDeque<ClientError>,
    /// The slot at which the next plan starts, so that all partitions get a share of the budget.
    turn: usize,
    /// Set if the last plan contained a topic that is not in the routing table.
    pub(crate) wants_metadata: bool,
    /// The choice between leader and follower for each partition. A failed fetch removes its entry.
    pub(crate) followers: Followers,
    /// The topics that were read since the last choice, and whether a partition lacked one.
    pub(crate) read_topics: BTreeSet<TopicId>,
    pub(crate) wants_followers: bool,
    /// For a client with a rack, the topics whose first choice has ended. Fetches of other topics wait for theirs.
    pub(crate) placed_topics: Option<BTreeSet<TopicId>>,
    pub(crate) closed: bool,
}

impl FetchState {
    pub(crate) fn new(config: ConsumerConfig, backoff: Backoff) -> FetchState {
        FetchState {
            config,
            backoff,
            slots: Vec::new(),
            by_name: HashMap::new(),
            readable: VecDeque::new(),
            buffered_bytes: 0,
            fetched_bytes: 0,
            in_flight: HashMap::new(),
            errors: VecDeque::new(),
            turn: 0,
            wants_metadata: false,
            followers: Followers::new(),
            read_topics: BTreeSet::new(),
            wants_followers: false,
            placed_topics: None,
            closed: false,
        }
    }

    /// Reads a partition from `at` on. If the partition is already assigned, it moves there. With a `topic_id`, only
    /// the topic with this id is read until the partition is released.
    pub(crate) fn assign(
        &mut self,
        topic: &Arc<str>,
        topic_id: Option<TopicId>,
        partition: PartitionIndex,
        at: Offset,
    ) -> Slot {
        let key = (Arc::clone(topic), partition);
        let slot = *self.by_name.entry(key).or_insert_with(|| {
            self.slots.push(AssignedPartition {
                topic: Arc::clone(topic),
                partition,
                topic_id: None,
                phase: Phase::Stopped,
                generation: 0,
                fetch_at: at,
                chunks: VecDeque::new(),
                buffered_bytes: 0,
                in_flight: false,
                failures: 0,
                retry_at: None,
                last_error: None,
                end: None,
                last_reset: None,
                is_paused: false,
            });
            self.slots.len() - 1
        });
        self.restart(slot, Phase::Fetching);
        let assigned = &mut self.slots[slot];
        assigned.fetch_at = at;
        assigned.topic_id = topic_id.or(assigned.topic_id);
        slot
    }

    /// Stops reading all partitions of a topic. Returns their slots.
    pub(crate) fn unassign(&mut self, topic: &str) -> Vec<Slot> {
        let gone: Vec<Slot> = (0..self.slots.len()).filter(|slot| &*self.slots[*slot].topic == topic).collect();
        for slot in &gone {
            self.restart(*slot, Phase::Removed);
        }
        self.by_name.retain(|(name, _), _| &**name != topic);
        gone
    }

    /// Stops reading one partition. If it is assigned again, it gets the same slot, so repeated assignments use no more
    /// memory.
    pub(crate) fn release(&mut self, topic: &str, partition: PartitionIndex) -> Option<Slot> {
        let slot = self.slot(topic, partition)?;
        self.restart(slot, Phase::Removed);
        let released = &mut self.slots[slot];
        released.topic_id = None;
        released.end = None;
        released.is_paused = false;
        Some(slot)
    }

    pub(crate) fn slot(&self, topic: &str, partition: PartitionIndex) -> Option<Slot> {
        self.by_name.get(&(topic.into(), partition)).copied()
    }

    pub(crate) fn partitions_of(&self, topic: &str) -> Vec<PartitionIndex> {
        let keys = self.by_name.keys().filter(|(name, _)| &**name == topic);
        let mut partitions: Vec<PartitionIndex> = keys.map(|(_, partition)| *partition).collect();
        partitions.sort_unstable();
        partitions
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Drops the prefetched batches of a slot, and the results of its fetches in flight.
    fn restart(&mut self, slot: Slot, phase: Phase) {
        let assigned = &mut self.slots[slot];
        self.buffered_bytes -= assigned.buffered_bytes;
        assigned.buffered_bytes = 0;
        assigned.chunks.clear();
        assigned.generation += 1;
        assigned.in_flight = false;
        assigned.failures = 0;
        assigned.retry_at = None;
        assigned.last_error = None;
        assigned.last_reset = None;
        assigned.phase = phase;
        self.readable.retain(|readable| *readable != slot);
    }

    /// Returns the fetches to send now.
    pub(crate) fn plan(&mut self, image: &MetadataImage, now: Instant) -> Vec<FetchPlan> {
        let mut plans: HashMap<Option<Address>, FetchPlan> = HashMap::new();
        let mut withheld: Vec<Option<Address>> = Vec::new();
        let capacity = self.config.prefetch_bytes.saturating_sub(self.buffered_bytes);
        self.turn = (self.turn + 1) % self.slots.len().max(1);
        for index in 0..self.slots.len() {
            let slot = (index + self.turn) % self.slots.len();
            let assigned = &mut self.slots[slot];
            if !assigned.is_idle() || assigned.retry_at.is_some_and(|at| at > now) {
                continue;
            }
            let known = image.topic(&assigned.topic);
            if let Some(error) = known.and_then(|known| known.lasting_error(&assigned.topic, assigned.topic_id)) {
                assigned.phase = Phase::Stopped;
                self.errors.push_back(error);
                continue;
            }
            let topic = match known {
                Some(TopicState::Known(topic)) if topic.has(assigned.partition) => topic,
                // The partition is unknown now. It is tried again after the backoff, and after the metadata refresh.
                _ => {
                    assigned.failures = assigned.failures.saturating_add(1);
                    assigned.retry_at = Some(now + self.backoff.delay(assigned.failures, 1.0));
                    self.wants_metadata = true;
                    continue;
                }
            };
            let follower = self.followers.get(&(topic.id, assigned.partition));
            self.read_topics.insert(topic.id);
            self.wants_followers |= follower.is_none();
            if self.placed_topics.as_ref().is_some_and(|placed| !placed.contains(&topic.id)) {
                continue;
            }
            let owner = follower.and_then(Option::as_ref).or(topic.owner(assigned.partition)).cloned();
            if capacity == 0 || assigned.buffered_bytes >= self.config.partition_bytes_max as usize {
                withheld.push(owner);
                continue;
            }
            if !plans.contains_key(&owner) {
                let in_flight = self.in_flight.entry(owner.clone()).or_default();
                if *in_flight >= FETCHES_PER_OWNER {
                    continue;
                }
                *in_flight += 1;
            }
            assigned.in_flight = true;
            assigned.retry_at = None;
            let plan = plans.entry(owner.clone()).or_insert_with(|| new_plan(&self.config, owner, capacity));
            plan.request.partitions.push(FetchPartition {
                topic_id: topic.id,
                partition: assigned.partition,
                offset: assigned.fetch_at,
                max_bytes: self.config.partition_bytes_max,
            });
            plan.requested.push(PartitionRequest {
                slot,
                generation: assigned.generation,
                topic_id: topic.id,
                partition: assigned.partition,
            });
        }
        for owner in withheld {
            if let Some(plan) = plans.get_mut(&owner) {
                plan.request.max_wait_ms = plan.request.max_wait_ms.min(SHORT_WAIT_MS);
            }
        }
        plans.into_values().collect()
    }

    /// Returns the time at which the next partition may be fetched again after an error.
    pub(crate) fn next_retry(&self) -> Option<Instant> {
        let waiting = self.slots.iter().filter(|slot| slot.is_idle());
        waiting.filter_map(|slot| slot.retry_at).min()
    }

    /// Counts the end of a fetch, successful or not.
    pub(crate) fn fetch_done(&mut self, owner: &Option<Address>) {
        if let Some(in_flight) = self.in_flight.get_mut(owner) {
            *in_flight = in_flight.saturating_sub(1);
            if *in_flight == 0 {
                self.in_flight.remove(owner);
            }
        }
    }

    /// Handles the result of one partition in a fetch.
    pub(crate) fn apply(
        &mut self,
        requested: &PartitionRequest,
        result: Result<&FetchResult, ClientError>,
        now: Instant,
        jitter: f64,
    ) -> ApplyOutcome {
        let assigned = &mut self.slots[requested.slot];
        if assigned.generation != requested.generation {
            return ApplyOutcome::default();
        }
        assigned.in_flight = false;
        let last_error = assigned.last_error.take();
        let error = match result {
            Ok(fetched) if fetched.error.is_none() => match self.store(requested.slot, fetched) {
                Ok(wake_reader) => {
                    let assigned = &mut self.slots[requested.slot];
                    assigned.failures = 0;
                    // While the broker tries its bucket again, it responds without records. That is not a recovery.
                    if fetched.records.is_empty() && assigned.end.is_some_and(|end| assigned.fetch_at < end) {
                        assigned.last_error =
                            last_error.filter(|error| error.code().is_some_and(ErrorCode::is_storage_error));
                    }
                    return ApplyOutcome { wake_reader, ..ApplyOutcome::default() };
                }
                Err(error) => error,
            },
            Ok(fetched) if fetched.error == ErrorCode::OffsetOutOfRange => {
                return self.out_of_range(requested.slot);
            }
            Ok(fetched) if fetched.error == ErrorCode::CorruptMessage => {
                // For a produced batch this error may pass, but a stored batch stays damaged.
                let topic = assigned.topic.to_string();
                let partition = assigned.partition;
                ClientError::Damaged { topic, partition, offset: assigned.fetch_at }
            }
            Ok(fetched) => {
                let topic = assigned.topic.to_string();
                let partition = assigned.partition;
                ClientError::Partition { topic, partition, code: fetched.error }
            }
            Err(error) => error,
        };
        self.followers.remove(&(requested.topic_id, requested.partition));
        if error.is_retriable() {
            let assigned = &mut self.slots[requested.slot];
            assigned.failures = assigned.failures.saturating_add(1);
            assigned.retry_at = Some(now + self.backoff.delay(assigned.failures, jitter));
            tracing::debug!(topic = %assigned.topic, partition = %assigned.partition, offset = %assigned.fetch_at, %error, "fetch failed, trying again");
            let wants_metadata = error.wants_metadata();
            assigned.last_error = Some(error);
            return ApplyOutcome { wants_metadata, ..ApplyOutcome::default() };
        }
        self.stop(requested.slot, error)
    }

    fn stop(&mut self, slot: Slot, error: ClientError) -> ApplyOutcome {
        self.slots[slot].phase = Phase::Stopped;
        self.errors.push_back(error);
        ApplyOutcome { wake_reader: true, ..ApplyOutcome::default() }
    }

    fn out_of_range(&mut self, slot: Slot) -> ApplyOutcome {
        let assigned = &mut self.slots[slot];
        let spec = match self.config.out_of_range {
            OutOfRange::Earliest => OffsetSpec::Earliest,
            OutOfRange::Latest => OffsetSpec::Latest,
            OutOfRange::Error => {
                let topic = assigned.topic.to_string();
                let partition = assigned.partition;
                let offset = assigned.fetch_at;
                return self.stop(slot, ClientError::OffsetOutOfRange { topic, partition, offset });
            }
        };
        assigned.phase = Phase::Resetting;
        let reset = Reset {
            slot,
            generation: assigned.generation,
            topic: Arc::clone(&assigned.topic),
            partition: assigned.partition,
            spec,
        };
        ApplyOutcome { reset: Some(reset), ..ApplyOutcome::default() }
    }

    /// Handles the result of a position lookup. Returns whether the reader has a new error.
    pub(crate) fn reset_done(&mut self, reset: &Reset, found: Result<Offset, ClientError>) -> bool {
        let assigned = &mut self.slots[reset.slot];
        if assigned.generation != reset.generation || assigned.phase != Phase::Resetting {
            return false;
        }
        match found {
            Ok(at) => {
                tracing::info!(topic = %reset.topic, partition = %reset.partition, from = %assigned.fetch_at, to = %at, "position out of range, reset");
                assigned.last_reset = Some((assigned.fetch_at, at));
                assigned.fetch_at = at;
                assigned.phase = Phase::Fetching;
                false
            }
            Err(error) => self.stop(reset.slot, error).wake_reader,
        }
    }

    /// Returns whether there is an error that the reader has not seen.
    pub(crate) fn has_error(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Returns the next error that the reader has not seen.
    pub(crate) fn take_error(&mut self) -> Option<ClientError> {
        self.errors.pop_front()
    }
}

fn new_plan(config: &ConsumerConfig, owner: Option<Address>, capacity: usize) -> FetchPlan {
    let request = FetchRequest {
        max_wait_ms: u32::try_from(config.fetch_wait.as_millis()).unwrap_or(u32::MAX),
        min_bytes: config.fetch_bytes_min,
        max_bytes: config.fetch_bytes_max.min(u32::try_from(capacity).unwrap_or(u32::MAX)),
        partitions: Vec::new(),
        isolation: config.isolation,
    };
    FetchPlan { owner, request, requested: Vec::new() }
}

#[cfg(test)]
mod tests;

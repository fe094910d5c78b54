//! Schedules compaction. Each shard periodically looks for partitions that are worth compacting and compacts them one
//! at a time, starting with the highest dirty ratio. The compaction itself is in `storage/src/cleanup/compaction.rs`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::metadata::internal::is_internal;
use ouzel_broker_core::{CompactionRules, Topic};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::{Offset, PartitionId, PartitionIndex, SetId};
use ouzel_runtime::Instant;
use ouzel_storage::{Compaction, CompactionResult, StorageError};

use crate::cluster::tombstones::TombstoneWaits;
use crate::limits;
use crate::partitions::retention::cleanup_pause;
use crate::shard::remains::remove_group_snapshots;
use crate::shard::state::ShardState;

/// A partition that is worth compacting.
struct CompactionCandidate {
    id: PartitionId,
    set: Option<SetId>,
    /// Name of the topic, and the partition index.
    name: (String, u32),
    rules: Compaction,
    dirty_ratio: f64,
}

/// The times of the erasures of the journal. Topics with `max.compaction.lag.ms` need one after a compaction.
#[derive(Default)]
struct Erasures {
    /// The shortest lag of the topics that wait for an erasure.
    wanted_within: Option<Duration>,
    /// The end of the last erasure, and the time that it took.
    last: Option<(Instant, Duration)>,
}

impl Erasures {
    /// Records that a compaction with these rules has removed something.
    fn note_removal(&mut self, rules: Compaction) {
        // Kafka's default stands for no bound.
        if rules.lag_ms_max < i64::MAX as u64 {
            let lag = Duration::from_millis(rules.lag_ms_max);
            self.wanted_within = Some(self.wanted_within.map_or(lag, |other| other.min(lag)));
        }
    }

    /// Erases the journal if a topic waits for that, but at most once within the topic's lag.
    async fn run_if_due(&mut self, state: &ShardState) -> Result<(), StorageError> {
        let Some(lag) = self.wanted_within else { return Ok(()) };
        let begun = state.shard.now();
        if self.last.is_some_and(|(ended, took)| begun - ended < lag.max(took * limits::ERASURE_PAUSE_FACTOR)) {
            return Ok(());
        }
        let erased = state.store.erase_journal().await;
        self.last = Some((state.shard.now(), state.shard.now() - begun));
        if erased? {
            self.wanted_within = None;
        } else {
            tracing::warn!(
                shard = state.index.0,
                "cannot erase compacted records from the journal yet: the journal is busy or the disk is full"
            );
        }
        Ok(())
    }
}

/// Compacts partitions until the broker stops. `internal_end` returns the offset from which the tombstones of an
/// internal topic's partition must stay, as `Coordinators::tombstones_end` does.
pub(crate) async fn compactor(state: Rc<ShardState>, internal_end: impl Fn(&str, PartitionIndex) -> Option<Offset>) {
    let mut visited_count = 0;
    let mut erasures = Erasures::default();
    let mut waits = TombstoneWaits::default();
    // Damaged partitions, with the times of their next attempts: each attempt reads the partition and logs an error.
    let mut damaged: BTreeMap<PartitionId, Instant> = BTreeMap::new();
    let mut repaired_count = 0;
    while !state.stops_within(cleanup_pause(&state, visited_count)).await {
        if state.store.poisoned().is_some() {
            continue;
        }
        damaged.retain(|_, retry_at| state.shard.now() < *retry_at);
        let repaired = state.store.stats().segments_repaired;
        if std::mem::replace(&mut repaired_count, repaired) != repaired {
            damaged.clear();
        }
        let candidates;
        (candidates, visited_count) = look(&state, &internal_end).await;
        for mut due in agree_with_replicas(&state, &mut waits, candidates).await {
            if damaged.contains_key(&due.id) {
                continue;
            }
            // Compaction needs space before it frees any. On a full disk, retention has to free some first.
            if state.stopping.is_set() || state.store.stats().disk_full {
                break;
            }
            if is_internal(&due.name.0) && due.rules.tombstones_end > Offset::ZERO {
                let end = release_tombstones(&state, &due, &internal_end).await;
                due.rules.tombstones_end = due.rules.tombstones_end.min(end);
            }
            let begun = state.shard.now();
            let outcome = state.store.compact(due.id, within_cut(&state, due.id, due.rules)).await;
            match &outcome {
                Ok(CompactionResult { records_removed: 0, .. }) => {}
                Err(StorageError::DamagedRecords { .. } | StorageError::Corrupt { .. }) => {
                    damaged.insert(due.id, state.shard.now() + limits::COMPACTION_RETRY);
                }
                // A run that has failed may have replaced some segments.
                _ => erasures.note_removal(due.rules),
            }
            tell(&state, &due, state.shard.now() - begun, outcome);
        }
        let removed = async {
            state.store.remove_replaced().await?;
            erasures.run_if_due(&state).await
        };
        match removed.await {
            Ok(()) | Err(StorageError::Closing) => {}
            Err(error) => {
                tracing::error!(
                    shard = state.index.0, %error,
                    "failed to erase compacted records from disk; will retry"
                )
            }
        }
    }
}

/// Returns the partitions that are worth compacting, the one with the largest share of new bytes first. Also
/// returns the number of topics and partitions that it has visited.
async fn look(
    state: &ShardState,
    internal_end: &impl Fn(&str, PartitionIndex) -> Option<Offset>,
) -> (Vec<CompactionCandidate>, usize) {
    let image = state.topics.image();
    let mut found = Vec::new();
    let mut checked_count = 0_usize;
    let mut visited_count = 0;
    for topic in image.topics() {
        visited_count += 1;
        let Some(rules) = rules_of(topic) else { continue };
        visited_count += topic.partitions.len();
        let retention_ms = topic.config.rules().retention_ms.filter(|_| topic.config.rules().is_deleting);
        for (index, partition) in (0..).zip(&topic.partitions).filter(|(_, partition)| state.topics.stores(partition)) {
            checked_count += 1;
            if checked_count.is_multiple_of(limits::RETENTION_SLICE_COUNT) {
                state.shard.yield_now().await;
            }
            // A tombstone must not go while the bucket has older values (rule B9).
            if image.has_chunks(partition.partition_id) {
                continue;
            }
            let tombstones_end = match topic.is_internal() {
                true => internal_end(&topic.name, PartitionIndex(index)).or(partition.set.map(|_| Offset::ZERO)),
                false => Some(Offset(u64::MAX)),
            };
            let Some(tombstones_end) = tombstones_end else { continue };
            // The new copy of a move may have an old value (rule G21).
            let is_moving =
                image.begun_move(partition.partition_id).is_some() && !Mutation::TombstoneLeavesDuringMove.is_active();
            let tombstones_end = if is_moving { Offset::ZERO } else { tombstones_end };
            let rules = Compaction {
                dirty_ratio_min: f64::from(rules.dirty_ratio_min_ppm) / 1e6,
                lag_ms_min: rules.lag_ms_min,
                lag_ms_max: rules.lag_ms_max,
                tombstone_ms: rules.tombstone_ms,
                end: Offset::MAX,
                tombstones_end,
                markers_end: if is_moving { Offset::ZERO } else { Offset::MAX },
                span_ms_max: retention_ms.filter(|_| !topic.is_internal()).map_or(u64::MAX, |ms| ms / 10),
            };
            let id = partition.partition_id;
            // A partition that is not open any more has nothing to compact.
            if let Ok(Some(dirty_ratio)) = state.store.compaction_due(id, within_cut(state, id, rules)) {
                let name = (topic.name.clone(), index);
                found.push(CompactionCandidate { id, set: partition.set, name, rules, dirty_ratio });
            }
        }
    }
    found.sort_by(|one, other| other.dirty_ratio.total_cmp(&one.dirty_ratio));
    (found, visited_count)
}

/// Keeps the tombstones and markers that other replicas still need (rule G21). Returns the candidates that have other
/// work left.
async fn agree_with_replicas(
    state: &ShardState,
    waits: &mut TombstoneWaits,
    mut candidates: Vec<CompactionCandidate>,
) -> Vec<CompactionCandidate> {
    let ends = waits.ends(state, candidates.iter().filter_map(|due| Some((due.set?, due.id)))).await;
    candidates.retain_mut(|due| {
        let Some(end) = ends.get(&due.id) else { return true };
        due.rules.tombstones_end = due.rules.tombstones_end.min(*end);
        if !Mutation::MarkerLeavesEarly.is_active() {
            due.rules.markers_end = due.rules.markers_end.min(*end);
        }
        matches!(state.store.compaction_due(due.id, due.rules), Ok(Some(_)))
    });
    candidates
}

/// Returns the offset from which the tombstones of an internal topic must stay in the next run. Also removes any
/// snapshot that a follower still has from its time as the leader, because without the tombstones that come after the
/// snapshot, loading it would bring deleted state back.
async fn release_tombstones(
    state: &ShardState,
    due: &CompactionCandidate,
    internal_end: &impl Fn(&str, PartitionIndex) -> Option<Offset>,
) -> Offset {
    let (topic, partition) = &due.name;
    let end = || internal_end(topic, PartitionIndex(*partition)).unwrap_or(Offset::ZERO);
    if !state.store.compaction_progress(due.id).has_tombstones {
        return Offset::ZERO;
    }
    if end() == Offset::MAX {
        let ids = std::iter::once(due.id);
        if let Err(error) = remove_group_snapshots(&state.shard.fs(), &state.store, &state.topics.image(), ids).await {
            tracing::warn!(shard = state.index.0, %topic, partition, %error, "could not remove a snapshot");
            return Offset::ZERO;
        }
    }
    // A new coordinator may have opened the snapshot meanwhile.
    end()
}

/// Limits a run that begins now, so that it removes nothing that a backup has yet to read (rule K4).
fn within_cut(state: &ShardState, id: PartitionId, rules: Compaction) -> Compaction {
    if state.bucket.is_none() || Mutation::CompactionPassesCut.is_active() {
        return rules;
    }
    match state.partitions.pins.get(id) {
        Some(pin) => {
            Compaction { end: pin.last_stable, tombstones_end: Offset::ZERO, markers_end: Offset::ZERO, ..rules }
        }
        // A cut may come while the run waits for the disk.
        None => Compaction { end: state.store.offsets(id).map_or(Offset::ZERO, |now| now.last_stable), ..rules },
    }
}

/// Returns the rules of a compacted topic. The broker's own topics are always compacted.
fn rules_of(topic: &Topic) -> Option<CompactionRules> {
    let rules = topic.config.rules();
    if topic.is_internal() { Some(rules.compaction_if_compacted()) } else { rules.compaction }
}

fn tell(
    state: &ShardState,
    due: &CompactionCandidate,
    took: Duration,
    outcome: Result<CompactionResult, StorageError>,
) {
    let shard = state.index.0;
    let (topic, partition) = &due.name;
    match outcome {
        Ok(CompactionResult { bytes_before, bytes_after, records_removed, keys }) => {
            let ms = took.as_millis();
            tracing::info!(shard, %topic, partition, bytes_before, bytes_after, records_removed, keys, ms, "compacted");
        }
        // The partition was dropped, or retention deleted segments meanwhile.
        Err(StorageError::UnknownPartition { .. } | StorageError::Closing) => {}
        Err(error) => tracing::error!(shard, %topic, partition, %error, "compaction failed; the log is unchanged"),
    }
}

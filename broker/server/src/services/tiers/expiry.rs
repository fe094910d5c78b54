//! Applies retention to the records that are only in the bucket, and keeps the size of each tier in the metadata
//! correct. Records that are still on disk expire by segment, as they do without a tier (`partitions/retention.rs`).
//! Every shard does this for the partitions that it leads.
//!
//! The shard remembers the oldest chunk of each tier, so it only reads a manifest when that tier is going to change.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ouzel_broker_core::{ChunkEntry, ClusterKey, Tier, TierChange, TierStep, TopicRules};
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId};
use ouzel_remote::{ChunkError, ChunkReader, ManifestWalk, Span};
use ouzel_runtime::pace;

use super::discard::{Cause, Discards};
use super::stuck::Stuck;
use crate::shard::lost_chunk;
use crate::shard::state::ShardState;

/// The number of manifests that a shard reads concurrently.
const READ_COUNT_MAX: usize = 8;

/// The retention of one shard's tiers.
pub(super) struct Expiry {
    state: Rc<ShardState>,
    discards: Rc<Discards>,
    oldest_chunks: RefCell<BTreeMap<PartitionId, OldestChunk>>,
    stuck: RefCell<BTreeMap<PartitionId, Stuck>>,
}

/// The oldest chunk of a tier, as of the last time that its size in the metadata was found to be correct.
#[derive(Clone, Copy)]
struct OldestChunk {
    tier_start: Offset,
    entry: ChunkEntry,
}

/// A tier whose manifest has to be read.
struct Candidate {
    id: PartitionId,
    first_epoch: LeaderEpoch,
    tier: Tier,
    newest: ChunkEntry,
    keep: ChunkRetention,
}

/// The retention limits for one partition's chunks at one moment.
#[derive(Clone, Copy, Debug)]
struct ChunkRetention {
    /// The oldest chunk expires if the others still add up to this size.
    bytes_max: Option<u64>,
    /// The oldest chunk expires if all its records are older than this time.
    since_ms: Option<i64>,
    local_start: Offset,
}

impl Expiry {
    pub(super) fn new(state: &Rc<ShardState>, discards: &Rc<Discards>) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            discards: Rc::clone(discards),
            oldest_chunks: RefCell::default(),
            stuck: RefCell::default(),
        })
    }

    pub(super) fn stuck(&self) -> BTreeMap<PartitionId, Stuck> {
        self.stuck.borrow().clone()
    }

    /// Returns the changes that retention needs. Stops starting reads after one upload interval, or if the bucket
    /// fails.
    pub(super) async fn changes(&self) -> Vec<TierChange> {
        let state = &*self.state;
        let candidates = self.find_candidates().await;
        let Some(bucket) = state.bucket.as_deref() else { return Vec::new() };
        // On a full disk, the metadata log has room only for changes that free space.
        if state.store.refuses_appends() {
            return Vec::new();
        }

        let interval = Duration::from_millis(state.topics.setting(ClusterKey::UploadIntervalMs));
        let deadline = Cell::new(state.shard.now() + interval);
        let in_time = candidates.iter().take_while(|_| state.shard.now() < deadline.get());
        let reads = in_time.map(async |candidate| {
            let reader = ChunkReader::new(bucket, state.cluster_id(), candidate.id);
            (candidate, expire(reader, candidate).await)
        });

        let mut changes = Vec::new();
        let mut outcomes = stream::iter(reads).buffer_unordered(READ_COUNT_MAX);
        while let Some((&Candidate { id, first_epoch, tier, .. }, outcome)) = outcomes.next().await {
            match outcome {
                Ok((step, oldest)) => {
                    self.stuck.borrow_mut().remove(&id);
                    if let Some(entry) = oldest
                        && tier.after(step) == Some(tier)
                    {
                        self.oldest_chunks.borrow_mut().insert(id, OldestChunk { tier_start: tier.start, entry });
                    } else {
                        changes.push(TierChange { partition: id, first_epoch, step });
                    }
                }
                Err(error) if error.is_damage() => {
                    let problem = format!("cannot apply its retention to the bucket: {error}");
                    let remedy = lost_chunk::remedy(state, id, &error);
                    let stuck = Stuck { problem, remedy, has_unreadable_chunk: true, attempted_at: state.shard.now() };
                    self.stuck.borrow_mut().insert(id, stuck);
                }
                Err(_) => deadline.set(state.shard.now()),
            }
        }
        changes
    }

    /// Returns the tiers whose manifests have to be read. Also starts discarding the tiers of compacted topics, and
    /// forgets the partitions that this shard no longer leads.
    async fn find_candidates(&self) -> Vec<Candidate> {
        let state = &*self.state;
        let image = state.topics.image();
        let known_chunks = self.oldest_chunks.take();
        let mut stuck = BTreeMap::new();
        let mut candidates = Vec::new();
        for (id, &tier) in image.tiers() {
            pace().await;
            let Some(newest) = tier.newest else { continue };
            let Ok(local_start) = state.store.log_start(id) else { continue };
            let Some((topic, _, partition)) = image.locate(id) else { continue };
            if !state.topics.leads(partition) {
                continue;
            }

            let rules = topic.config.rules();
            if rules.compaction.is_some() {
                let mut reason = "some of its records may be only in the bucket".to_owned();
                if local_start <= tier.start && !rules.tiering.is_enabled {
                    self.discards.begin(id, Cause::Compaction);
                    let Some(failure) = self.discards.failure(id) else { continue };
                    reason = failure;
                }
                let problem = format!("is not compacted, because {reason}");
                let remedy =
                    format!("with cleanup.policy=compact,delete, delete the records before offset {}", tier.end);
                stuck.insert(
                    id,
                    Stuck { problem, remedy, has_unreadable_chunk: false, attempted_at: state.shard.now() },
                );
                if !rules.is_deleting {
                    continue;
                }
            }

            let untiered_bytes = state.store.range_size(id, tier.end..Offset::MAX).map_or(0, |size| size.bytes_min);
            let mut keep = ChunkRetention::new(rules, untiered_bytes, local_start, state.shard.wall_ms());
            // A mirror's log start follows its source (rule C3).
            if !state.applies_retention() || topic.is_mirror() {
                keep = ChunkRetention { bytes_max: None, since_ms: None, ..keep };
            }

            if let Some(oldest) = known_chunks.get(&id)
                && oldest.stays(&tier, keep)
            {
                self.oldest_chunks.borrow_mut().insert(id, *oldest);
            } else {
                stuck.extend(self.stuck.borrow().get(&id).map(|earlier| (id, earlier.clone())));
                candidates.push(Candidate { id, first_epoch: partition.leader_epoch, tier, newest, keep });
            }
        }

        // There may not be time for all of them, so each round starts at a random one.
        let first = state.shard.random() as usize % candidates.len().max(1);
        candidates.rotate_left(first);
        self.stuck.replace(stuck);
        candidates
    }
}

impl OldestChunk {
    /// Returns whether this is still the oldest chunk of `tier`, and has not expired.
    fn stays(&self, tier: &Tier, keep: ChunkRetention) -> bool {
        self.tier_start == tier.start
            && self.entry.id.generation() == tier.generation
            && keep.start_after(&Span::of(self.entry), tier.start, tier.bytes).is_none()
    }
}

/// Recounts the bytes of a tier and applies retention. Returns the resulting step, and the oldest chunk that stays.
async fn expire(reader: ChunkReader<'_>, candidate: &Candidate) -> Result<(TierStep, Option<ChunkEntry>), ChunkError> {
    let Candidate { tier, newest, keep, .. } = *candidate;

    let mut bytes = 0_u64;
    let count = |span: &Span| {
        bytes = bytes.saturating_add(span.bytes);
        false
    };
    reader.next(&mut ManifestWalk::new(newest, tier.start), count).await?;

    let mut start = tier.start;
    let stays = |span: &Span| {
        start = keep.start_after(span, start, bytes).unwrap_or(start);
        if start >= span.end() {
            bytes = bytes.saturating_sub(span.bytes);
        }
        start < span.end()
    };
    let oldest = reader.next(&mut ManifestWalk::new(newest, tier.start), stays).await?;
    Ok((TierStep::Expire { seen: newest.id, start, bytes }, oldest))
}

impl ChunkRetention {
    fn new(rules: &TopicRules, untiered_bytes: u64, local_start: Offset, now_ms: i64) -> Self {
        if !rules.is_deleting {
            return Self { bytes_max: None, since_ms: None, local_start };
        }

        Self {
            bytes_max: rules.retention_bytes.map(|bytes| bytes.saturating_sub(untiered_bytes)),
            since_ms: rules.retention_ms.map(|age_ms| now_ms.saturating_sub_unsigned(age_ms)),
            local_start,
        }
    }

    /// Returns the tier's new start if its oldest chunks, `span`, have expired. `start` and `bytes` describe the tier.
    fn start_after(self, span: &Span, start: Offset, bytes: u64) -> Option<Offset> {
        // A timestamp that is missing or in the future must not keep a chunk forever.
        let uploaded_ms = span.last.uploaded_ms;
        let newest_ms = if span.max_timestamp < 0 { uploaded_ms } else { span.max_timestamp.min(uploaded_ms) };
        let is_old = self.since_ms.is_some_and(|since_ms| newest_ms < since_ms);
        let is_too_large = self.bytes_max.is_some_and(|bytes_max| bytes.saturating_sub(span.bytes) >= bytes_max);
        if !is_old && !is_too_large {
            return None;
        }

        let end = span.end().min(self.local_start);
        (end > start).then_some(end)
    }
}

#[cfg(test)]
mod tests {
    use ouzel_broker_core::{ChunkId, TopicConfig};

    use super::*;

    #[test]
    fn a_chunk_expires_by_age_or_size_but_only_below_the_local_start() {
        // The chunk has 100 of the tier's 300 bytes, and was uploaded at 500 ms. 50 bytes are not tiered at 1,000 ms.
        for (setting, max_timestamp, local_start, expected) in [
            (("retention.ms", "600"), 400, 30, None),
            (("retention.ms", "599"), 400, 30, Some(10)),
            (("retention.ms", "599"), 400, 7, Some(7)),
            (("retention.ms", "599"), 400, 0, None),
            (("retention.ms", "599"), -1, 30, None),
            (("retention.ms", "499"), -1, 30, Some(10)),
            (("retention.ms", "499"), i64::MAX, 30, Some(10)),
            (("retention.bytes", "251"), 400, 30, None),
            (("retention.bytes", "250"), 400, 30, Some(10)),
        ] {
            let span = Span::of(ChunkEntry {
                id: ChunkId(1),
                base: Offset(0),
                end: Offset(10),
                bytes: 110,
                footer_position: 100,
                max_timestamp,
                uploaded_ms: 500,
                last_epoch: LeaderEpoch(0),
            });
            let start_with = |policy| {
                let config = TopicConfig::from_entries([setting, ("cleanup.policy", policy)]).expect("legal");
                ChunkRetention::new(config.rules(), 50, Offset(local_start), 1000).start_after(&span, Offset(0), 300)
            };
            assert_eq!(start_with("delete"), expected.map(Offset), "{setting:?}, {max_timestamp}, {local_start}");
            assert_eq!(start_with(""), None);
        }
    }
}

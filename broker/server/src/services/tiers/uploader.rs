//! Uploads the records of the partitions that this shard leads to the bucket, as chunks. It runs in the background on
//! every shard of a node with a bucket, so producers never wait for it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ouzel_broker_core::{ChunkEntry, ClusterKey, MetadataImage, PendingChunks, Tier, TierChange, TopicRules};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{LeaderEpoch, Offset, PartitionId, batches};
use ouzel_remote::{Bucket, BucketError, CHUNK_BYTES_MAX, ChunkError, ChunkReader, ChunkWriter, Manifest, ObjectName};
use ouzel_runtime::pace;
use ouzel_storage::{RangeSize, StorageError};

use super::buffers::Buffers;
use super::stuck::Stuck;
use crate::partitions::retention::cleanup_pause;
use crate::peers::call::{CallResult, Queue, ShardCall};
use crate::peers::calls::GetUploadBacklog;
use crate::shard::bucket::ShardBucket;
use crate::shard::large_reads::LargeReadPermit;
use crate::shard::lost_chunk;
use crate::shard::state::ShardState;

/// How many times larger than the configured size a chunk may get when uploads are behind.
const CHUNK_GROWTH_MAX: usize = 4;
/// The time after which records are uploaded, however few there are.
const WAIT_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// The memory for the chunks in flight, in 64ths of the shard's memory.
const MEMORY_PART_COUNT: usize = 4;
/// The number of concurrent uploads.
const UPLOAD_COUNT_MAX: usize = 4;
/// The number of chunks that one partition uploads before the others get their turn.
const TURN_CHUNK_COUNT: usize = 4;
/// The size of one read from the log.
const READ_BYTES: usize = 256 * 1024;

/// The uploads of one shard.
pub(super) struct Uploader {
    state: Rc<ShardState>,
    /// The chunks that are in the bucket, but not in the metadata yet.
    pending: RefCell<BTreeMap<PartitionId, PendingChunks>>,
    stuck: RefCell<BTreeMap<PartitionId, Stuck>>,
    /// The partitions whose last request to the bucket failed. They go last, because an error that looks like an outage
    /// may concern only one object.
    failed: RefCell<BTreeSet<PartitionId>>,
    untiered_bytes: Cell<u64>,
}

/// Asks a shard for its part of the node's [`GetUploadBacklog`].
#[derive(Clone)]
pub(super) struct GetShardBacklog;

impl ShardCall for GetShardBacklog {
    type Output = u64;
    const QUEUE: Queue = Queue::Requests;
}

/// The plan for the next chunk of a partition.
struct DueChunk {
    first_epoch: LeaderEpoch,
    /// The tier with its pending chunks.
    tier: Tier,
    /// The offsets to upload. The chunk takes as many as fit.
    offsets: Range<Offset>,
    /// An estimate of their size.
    bytes: u64,
    /// A time before the first of these records was appended.
    since_ms: i64,
    /// Set if a leader deleted the records before it knew about the tier, so that the chunk is empty (rule B8).
    is_deleted: bool,
}

#[derive(Debug, thiserror::Error)]
enum UploadError {
    #[error(transparent)]
    Log(#[from] StorageError),
    #[error(transparent)]
    Manifest(#[from] ChunkError),
    #[error(transparent)]
    Bucket(#[from] BucketError),
}

/// One pass over the partitions that are due, in which each gets a turn.
struct Round<'a> {
    uploader: &'a Uploader,
    state: &'a ShardState,
    bucket: &'a ShardBucket,
    buffers: &'a Buffers<'a>,
    chunk_bytes_max: usize,
    /// Set if a partition has used its whole turn.
    is_behind: Cell<bool>,
    is_bucket_down: Cell<bool>,
}

impl Uploader {
    pub(super) fn new(state: &Rc<ShardState>) -> Rc<Self> {
        Rc::new(Self {
            state: Rc::clone(state),
            pending: RefCell::default(),
            stuck: RefCell::default(),
            failed: RefCell::default(),
            untiered_bytes: Cell::new(0),
        })
    }

    /// Returns an estimate of the bytes that still have to be uploaded.
    pub(super) fn untiered_bytes(&self) -> u64 {
        self.untiered_bytes.get()
    }

    pub(super) fn stuck(&self) -> BTreeMap<PartitionId, Stuck> {
        self.stuck.borrow().clone()
    }

    pub(super) async fn node_backlog(self: Rc<Self>, _: GetUploadBacklog, _: Caller) -> CallResult<u64> {
        Ok(self.state.rpc().call_all_shards(GetShardBacklog).await?.into_iter().sum())
    }

    /// Returns an estimate of the bytes that are due for an upload, and that this shard is able to upload.
    pub(super) async fn shard_backlog(self: Rc<Self>, _: GetShardBacklog, _: Caller) -> u64 {
        if !self.state.bucket.as_ref().is_some_and(|bucket| bucket.may_write()) {
            return 0;
        }

        let image = self.state.topics.image();
        let mut bytes = 0;
        for (.., partition) in image.partitions() {
            pace().await;
            if !self.stuck.borrow().contains_key(&partition.partition_id) {
                bytes += self.due_chunk(partition.partition_id).map_or(0, |chunk| chunk.bytes);
            }
        }
        bytes
    }

    /// Returns the changes that add the pending chunks to their tiers.
    pub(super) async fn changes(&self) -> Vec<TierChange> {
        let ids = Vec::from_iter(self.pending.borrow().keys().copied());
        let mut changes = Vec::new();
        for id in ids {
            changes.extend(self.pending_change(&self.state.topics.image(), id));
            pace().await;
        }
        changes
    }

    /// Uploads until the broker stops.
    pub(super) async fn run(self: Rc<Self>, bucket: Rc<ShardBucket>) {
        let state = &*self.state;
        let memory_bytes = MEMORY_PART_COUNT * state.memory.budget.part_bytes;
        let mut buffers = Buffers::new(state, &bucket);
        let mut pause = Duration::ZERO;
        while !state.stops_within(pause).await {
            let due_bytes = state.topics.setting(ClusterKey::ChunkBytes) as usize;
            let chunk_bytes_max = (CHUNK_GROWTH_MAX * due_bytes).min(CHUNK_BYTES_MAX).min(memory_bytes);
            buffers.prepare(chunk_bytes_max);
            let round = Round {
                uploader: &self,
                state,
                bucket: &bucket,
                buffers: &buffers,
                chunk_bytes_max,
                is_behind: Cell::new(false),
                is_bucket_down: Cell::new(false),
            };
            let upload_count = (memory_bytes / chunk_bytes_max).min(UPLOAD_COUNT_MAX);
            stream::iter(self.due_partitions().await).for_each_concurrent(upload_count, |id| round.take_turn(id)).await;

            pause = if round.is_bucket_down.get() {
                interval(state)
            } else if round.is_behind.get() {
                Duration::ZERO
            } else {
                cleanup_pause(state, state.topics.image().partition_count()).min(interval(state))
            };
        }
    }

    /// Returns the partitions that are due, those with the oldest records first. Also counts the untiered bytes, and
    /// forgets the failures of partitions that have nothing to upload.
    async fn due_partitions(&self) -> Vec<PartitionId> {
        let state = &*self.state;
        let image = state.topics.image();
        let mut due = Vec::new();
        let mut still_stuck = BTreeMap::new();
        let mut untiered_bytes = 0;
        for (topic, _, partition) in image.partitions() {
            pace().await;
            if !state.topics.leads(partition) || !image.uploads(topic) {
                continue;
            }

            let id = partition.partition_id;
            let tier = image.tier_or_default(id);
            let untiered =
                state.store.range_size(id, tier.end..Offset::MAX).map_or(0, |size| estimated_bytes(&tier, size));
            untiered_bytes += untiered.min(state.store.stored_bytes(id).unwrap_or(0));
            let Some(chunk) = self.due_chunk(id) else { continue };

            let stuck = self.stuck.borrow().get(&id).cloned();
            if stuck.as_ref().is_none_or(|stuck| state.shard.now() >= stuck.attempted_at + interval(state)) {
                due.push((self.failed.borrow().contains(&id), chunk.since_ms, id));
            }
            still_stuck.extend(stuck.map(|stuck| (id, stuck)));
        }

        self.untiered_bytes.set(untiered_bytes);
        self.stuck.replace(still_stuck);
        due.sort_unstable();
        self.failed.replace(due.iter().filter(|(has_failed, ..)| *has_failed).map(|(.., id)| *id).collect());
        due.into_iter().map(|(.., id)| id).collect()
    }

    /// Plans the next chunk of a partition, if this shard should upload one now.
    fn due_chunk(&self, id: PartitionId) -> Option<DueChunk> {
        let state = &*self.state;
        let image = state.topics.image();
        let (topic, _, partition) = image.locate(id)?;
        let rules = topic.config.rules();
        // On a full disk, the metadata log has room only for changes that free space.
        let has_room = rules.tiering.is_enabled || !state.store.refuses_appends();
        let pending = self.pending_change(&image, id);
        let awaits_metadata = self.pending.borrow().get(&id).is_some_and(PendingChunks::is_full);
        if !state.topics.leads(partition) || !image.uploads(topic) || !has_room || awaits_metadata {
            return None;
        }

        let committed = image.tier_or_default(id);
        let tier = pending.and_then(|change| committed.after(change.step)).unwrap_or(committed);
        let log = state.store.offsets(id).ok()?;
        let base = if tier.is_empty() { tier.end.max(log.log_start) } else { tier.end };
        // Stop at the last stable offset, so that every transaction in a chunk has a known outcome (rule B1).
        let end = if Mutation::ChunkPassesStable.is_active() { log.high_watermark } else { log.last_stable };
        let first_epoch = partition.leader_epoch;
        if base < log.log_start {
            return Some(DueChunk {
                first_epoch,
                tier,
                offsets: base..log.log_start,
                bytes: 0,
                since_ms: 0,
                is_deleted: true,
            });
        }

        let size = state.store.range_size(id, base..end)?;
        let since_ms = tier.newest.map_or(size.since_ms, |newest| newest.uploaded_ms.max(size.since_ms));
        // A time in the future comes from a wrong clock, and must not keep records out of the bucket.
        let age_ms = state.shard.wall_ms().abs_diff(since_ms);
        let bytes = estimated_bytes(&tier, size);
        let chunk = DueChunk { first_epoch, tier, offsets: base..end, bytes, since_ms, is_deleted: false };
        is_due(&image, rules, bytes, age_ms).then_some(chunk)
    }

    /// Returns the pending chunks of a partition that can still join its tier in `image`, and forgets the others.
    fn pending_change(&self, image: &MetadataImage, id: PartitionId) -> Option<TierChange> {
        let mut pending = self.pending.borrow_mut();
        let change = pending.get_mut(&id)?.follow(image);
        if change.is_none() {
            pending.remove(&id);
        }
        change
    }
}

/// Estimates the bytes after the end of a tier. Its newest chunk is a better guide to the size of records than a
/// segment, which may be old or contain placeholders.
fn estimated_bytes(tier: &Tier, size: RangeSize) -> u64 {
    let Some(newest) = tier.newest else { return size.bytes };
    let bytes = size.offset_count.saturating_mul(newest.footer_position.into()) / (newest.end.0 - newest.base.0);
    bytes.max(size.bytes_min)
}

/// Returns whether records of this size and age should be uploaded. They are due early enough that local retention does
/// not have to wait for them.
fn is_due(image: &MetadataImage, rules: &TopicRules, bytes: u64, age_ms: u64) -> bool {
    let local = rules.local_retention().unwrap_or_default();
    let local_bytes = local.bytes.map_or(u64::MAX, |bytes| bytes.max(rules.segment_bytes_max()));
    let local_ms = local.ms.map_or(u64::MAX, |ms| ms.max(image.setting(ClusterKey::UploadIntervalMs)));
    bytes >= local_bytes.min(image.setting(ClusterKey::ChunkBytes)) || age_ms >= local_ms.min(WAIT_MS_MAX)
}

fn interval(state: &ShardState) -> Duration {
    Duration::from_millis(state.topics.setting(ClusterKey::UploadIntervalMs))
}

impl Round<'_> {
    async fn take_turn(&self, id: PartitionId) {
        let state = self.state;
        for _ in 0..TURN_CHUNK_COUNT {
            pace().await;
            if self.is_bucket_down.get() || !self.bucket.may_write() || state.stopping.is_set() {
                return;
            }
            let Some(due) = self.uploader.due_chunk(id) else { return };

            match self.upload(id, &due).await {
                Ok(entry) => self.record_upload(id, &due, entry),
                Err(error) => return self.record_failure(id, &error),
            }
        }
        self.is_behind.set(true);
    }

    async fn upload(&self, id: PartitionId, due: &DueChunk) -> Result<ChunkEntry, UploadError> {
        let state = self.state;
        let cluster = state.cluster_id();
        let earlier = self.manifest(id, &due.tier).await?.since(due.tier.start);

        let (lease, buffer) = self.buffers.take();
        let mut writer = ChunkWriter::new(id, due.offsets.start, self.chunk_bytes_max).with_buffer(buffer);
        if due.is_deleted {
            writer.push(&[], due.offsets.end, Vec::new());
        }
        while !writer.is_full() && writer.end() < due.offsets.end {
            read_into(&mut writer, state, id, due).await?;
            state.shard.yield_now().await;
        }

        let chunk_id = earlier.next_id(due.tier.generation, state.shard.random() as u64);
        let chunk = writer.finish(chunk_id, state.shard.wall_ms(), earlier);
        let name = ObjectName::chunk(cluster, id, chunk.entry.base, chunk.entry.end, chunk_id.0);
        let [batches, footer] = chunk.parts;
        self.bucket.put(name, vec![batches.clone(), footer]).await?;
        lease.give_back(batches);
        Ok(chunk.entry)
    }

    /// Returns the chunks of a tier. A lost chunk that is still pending is an error, so that it is uploaded again.
    async fn manifest(&self, id: PartitionId, tier: &Tier) -> Result<Manifest, ChunkError> {
        let Some(newest) = &tier.newest else { return Ok(Manifest::default()) };
        let reader = ChunkReader::new(self.bucket, self.state.cluster_id(), id);
        let is_committed = self.state.topics.tier(id).is_some_and(|committed| committed.newest == tier.newest);
        match reader.manifest(newest).await {
            Err(error) if is_committed => reader.salvage(newest, error).await,
            result => result,
        }
    }

    fn record_upload(&self, id: PartitionId, due: &DueChunk, entry: ChunkEntry) {
        let new_chain = || PendingChunks::new(id, due.first_epoch, due.tier.newest_id());
        self.uploader.pending.borrow_mut().entry(id).or_insert_with(new_chain).push(entry);
        self.uploader.stuck.borrow_mut().remove(&id);
        self.uploader.failed.borrow_mut().remove(&id);

        // A migrated topic may have had the setting long before the cluster had a bucket.
        if due.tier == Tier::default()
            && let Some((topic, index, _)) = self.state.topics.image().locate(id)
            && topic.config.rules().tiering.is_enabled
        {
            tracing::info!(topic = %topic.name, partition = index.0, "started moving old records to the bucket");
        }
    }

    fn record_failure(&self, id: PartitionId, error: &UploadError) {
        let state = self.state;
        let remedy = match error {
            // The partition has left this shard, or the records are deleted.
            UploadError::Log(
                StorageError::UnknownPartition { .. } | StorageError::OffsetOutOfRange { .. } | StorageError::Closing,
            ) => return,
            UploadError::Log(_) => "uploads will resume once these records are repaired or deleted".to_owned(),
            UploadError::Manifest(error) if error.is_damage() => {
                // If the chunk is still pending, another upload replaces it.
                self.uploader.pending.borrow_mut().remove(&id);
                lost_chunk::remedy(state, id, error)
            }
            // The bucket logs and reports its own outages.
            UploadError::Manifest(_) | UploadError::Bucket(_) => {
                self.uploader.failed.borrow_mut().insert(id);
                return self.is_bucket_down.set(true);
            }
        };

        let has_unreadable_chunk = matches!(error, UploadError::Manifest(_));
        let stuck = Stuck {
            problem: format!("cannot upload: {error}"),
            remedy,
            has_unreadable_chunk,
            attempted_at: state.shard.now(),
        };
        if self.uploader.stuck.borrow_mut().insert(id, stuck).is_none() {
            tracing::warn!(shard = state.index.0, partition = id.0, %error, "could not upload records");
        }
    }
}

/// Adds the next batches of the log to a chunk. Damage is an error, and never becomes a gap (rule G19).
async fn read_into(
    writer: &mut ChunkWriter,
    state: &ShardState,
    id: PartitionId,
    due: &DueChunk,
) -> Result<(), StorageError> {
    let store = &state.store;
    let from = writer.end();
    // Uploads must not depend on slow clients, so the read goes ahead without a permit if the wait takes too long.
    let _permit = LargeReadPermit::take(state, id, from).await;
    let needs_disk = store.plan_read(id, from, READ_BYTES, true)?.needs_disk();
    let turn = if needs_disk { Some(store.background_turn().await) } else { None };
    let read = store.read_proven(id, from..due.offsets.end, READ_BYTES, true).await?;
    drop(turn);

    // If the log is shorter than planned, or its batches do not line up with the last read, then the partition has been
    // replaced by another copy.
    let overlaps = batches(&read.batches).flatten().next().is_some_and(|(first, _)| first.base_offset < from);
    if read.end <= from || (overlaps && from > due.offsets.start) {
        return Err(StorageError::UnknownPartition { partition: id });
    }
    writer.push(&read.batches, read.end, store.aborted(id, from..read.end).await?);
    Ok(())
}

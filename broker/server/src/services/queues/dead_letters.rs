//! Writes the dead letters of a share partition, one batch at a time (KIP-1191, rule S11). The owner of the source
//! partition builds each batch, and sends it to the leader of the dead-letter partition to be appended.

mod letter;

use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_groups::queue::SharePartition;
use ouzel_protocol::batch::parse_header;
use ouzel_protocol::peer::{BatchBytes, Caller};
use ouzel_protocol::{Codec, ErrorCode, IsolationLevel, Offset, PartitionId};
use ouzel_runtime::{pace, timeout_at};
use ouzel_storage::CodecRunner;

use self::letter::{COPIED_BYTES, Letter, Origin};
use super::Queues;
use super::share_partitions::LedShare;
use crate::limits::QUOTA_CHECK_PAUSE;
use crate::partitions::log::{PartitionLog, Viewer};
use crate::partitions::produce::{append_durably, batch_bytes_max};
use crate::peers::call::CallResult;
use crate::peers::calls::AppendDeadLetters;
use crate::requests::batch_walk::Walk;
use crate::requests::partition_requests::ReadRequest;
use crate::requests::read_limit::{FirstBatch, ReadLimit};
use crate::security::bucket::BucketUser;
use crate::shard::client_rack::ClientRack;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

/// The most letters in one batch.
const LETTER_COUNT_MAX: usize = 256;
/// The bounds of the back-off after an attempt that wrote no letters.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The reason why an attempt wrote no letters.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("no dead-letter topic accepts them")]
    NoTopic,
    #[error("even their headers are too large; raise max.message.bytes on the dead-letter topic")]
    NoRoom,
    #[error("their records are waiting for the bucket or for memory")]
    NotLoaded,
    #[error("their records cannot be read: {}", .0.message())]
    Read(ErrorCode),
    #[error("the dead-letter topic rejected them: {}", .0.message())]
    Append(ErrorCode),
}

impl Queues {
    /// Writes dead letters until the share partition ends. Cancel-safe.
    pub(super) async fn write_dead_letters(&self, share: &LedShare) {
        let state = &self.state;
        let mut attempt_count = 0u32;
        while share.until(SharePartition::has_dead_letters).await {
            let Err(error) = Box::pin(self.write_dead_letter_batch(share)).await else {
                attempt_count = 0;
                share.dead_letter_stall.end();
                continue;
            };

            let pause = PAUSE_MIN.saturating_mul(2u32.saturating_pow(attempt_count)).min(PAUSE_MAX);
            attempt_count = attempt_count.saturating_add(1);
            if matches!(error, WriteError::NoTopic) {
                // The coordinator already warns about this, even before any job fails.
                share.dead_letter_stall.end();
            } else {
                let reason = format!("its dead letters are blocked: {error}");
                self.shares.record_stall(share, &share.dead_letter_stall, &reason, state.shard.now());
            }
            state.shard.sleep(pause).await;
            // The group may have turned its dead letters off.
            if share.view(SharePartition::has_dead_letters) == Some(false) {
                share.dead_letter_stall.end();
            }
        }
    }

    /// Appends dead letters to a partition of this shard, and waits until they are durable.
    pub(super) async fn append_dead_letters(self: Rc<Self>, call: AppendDeadLetters, _: Caller) -> CallResult<()> {
        let state = &self.state;
        let (at, _) = state.topics.locate(call.partition)?;
        let (_, topic) = state.topics.owned_with_topic(at)?;
        if !topic.config.rules().takes_dead_letters || topic.is_restoring() {
            return Err(ErrorCode::InvalidTopic.into());
        }
        Ok(append_durably(state, &topic, at, call.batch.0.into()).await?)
    }

    /// Writes one batch of the pending letters, and marks their records as finished.
    async fn write_dead_letter_batch(&self, share: &LedShare) -> Result<(), WriteError> {
        let state = &self.state;
        let payer = self.quota_turn(share).await;
        let _permit = self.dead_letter_batches.acquire(1).await;
        let dead = share.update(SharePartition::next_dead_letters).unwrap_or_default();
        let mut letters: Vec<Letter> = dead.into_iter().flat_map(Letter::from_range).take(LETTER_COUNT_MAX).collect();

        let destination = Destination::find(state, share).ok_or(WriteError::NoTopic)?;
        let mut codec = Codec::None;
        if destination.copies_record {
            (letters, codec) = with_records(state, share, &letters, destination.bytes_max).await?;
        }
        if letters.is_empty() {
            return Err(WriteError::NotLoaded);
        }

        let (_, source) = state.topics.owned_with_topic(share.at).map_err(WriteError::Read)?;
        let origin = Origin { group: share.group.as_str(), topic: &source.name, partition: share.at.partition };
        let packed = origin.pack(letters, destination.bytes_max, state.shard.wall_ms());
        let (batch, offsets) = packed.ok_or(WriteError::NoRoom)?;
        let batch = compressed(state, batch, codec).await;

        let bytes = batch.0.len();
        let partition = destination.partition;
        let appended = state.rpc().call(Target::LeaderOf(partition), AppendDeadLetters { partition, batch }).await;
        appended.map_err(|error| WriteError::Append(error.code()))?;
        if let Some(payer) = payer {
            payer.add_debt(bytes);
        }

        share.update(|machine| offsets.into_iter().for_each(|offset| machine.archived(offset..offset.next())));
        Ok(())
    }

    /// Waits for a turn at the produce quota, if the worker has one. A later request may switch to another quota.
    async fn quota_turn(&self, share: &LedShare) -> Option<BucketUser> {
        let state = &self.state;
        let mut payer = BucketUser::new(share.produce_quota.borrow().clone()?);
        while !payer.try_pay(0, state.shard.now()) {
            let now = state.shard.now();
            let reason = "its dead letters are throttled by its workers' produce quota";
            self.shares.record_stall(share, &share.dead_letter_stall, reason, now);
            let (due, woken) = payer.join(0, now);
            let next_check = now + QUOTA_CHECK_PAUSE;
            let _ = timeout_at(&state.shard, due.unwrap_or(next_check).min(next_check), woken).await;

            let bucket = share.produce_quota.borrow().clone()?;
            if !Arc::ptr_eq(&bucket, &payer.bucket) {
                payer = BucketUser::new(bucket);
            }
        }
        Some(payer)
    }
}

/// Compresses the letters with the codec of their records, or returns them unchanged if that fails.
async fn compressed(state: &ShardState, batch: BatchBytes, codec: Codec) -> BatchBytes {
    if codec == Codec::None {
        return batch;
    }

    let plain = Bytes::from(batch.0);
    let header = parse_header(&plain).expect("the batch was just built");
    let made = state.codecs().run(&header, |mut workspace| {
        let plain = plain.clone();
        async move {
            let unpacked = workspace.unpack(&header, &plain).await?;
            workspace.compress(unpacked, (codec, None), plain.len()).await
        }
    });
    BatchBytes(made.await.unwrap_or(plain).into())
}

/// Copies records into as many of the letters as one read covers, and returns those letters together with the codec of
/// the first compressed record. A letter gets no copy if its record has been deleted, cannot be unpacked, or exceeds
/// `bytes_max`.
async fn with_records(
    state: &Rc<ShardState>,
    share: &LedShare,
    letters: &[Letter],
    bytes_max: usize,
) -> Result<(Vec<Letter>, Codec), WriteError> {
    let mut codec = Codec::None;
    let Some(first) = letters.first() else { return Ok((Vec::new(), codec)) };

    // For the limit on loads from the bucket, all dead letters of a shard count as one client.
    let client = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let viewer = Viewer { client, rack: ClientRack::default(), isolation: IsolationLevel::ReadUncommitted };
    let request = ReadRequest { at: share.at, offset: first.offset, bytes_max: COPIED_BYTES, leader_epoch: None };
    let limit = ReadLimit { bytes_max: COPIED_BYTES, first_batch: FirstBatch::Any };
    let log = PartitionLog::new(state, share.partition.partition_id);
    let read = log.read(state, viewer, &request, limit).await.map_err(WriteError::Read)?;
    match read.error {
        ErrorCode::None => {}
        ErrorCode::OffsetOutOfRange => return Ok((letters[..count_below(letters, read.log_start)].to_vec(), codec)),
        error => return Err(WriteError::Read(error)),
    }

    let mut filled = Vec::new();
    let mut copied_bytes = 0;
    let mut walk = Walk::new(&read.records);
    while copied_bytes < COPIED_BYTES
        && filled.len() < letters.len()
        && let Some(header) = walk.header()
    {
        let own = letters.get(filled.len()..count_below(letters, header.end_offset())).unwrap_or_default();
        if !own.is_empty() {
            let Some(batch) = walk.peek(header.total_bytes()).await else { break };
            let job = |workspace| letter::fill(workspace, header, batch.clone(), own.to_vec(), bytes_max);
            let copies = state.codecs().run(&header, job).await.unwrap_or_else(|_| own.to_vec());
            copied_bytes += copies.iter().map(Letter::record_bytes).sum::<usize>();
            filled.extend(copies);
            if codec == Codec::None {
                codec = header.codec().unwrap_or(codec);
            }
        }
        walk.advance(header.total_bytes());
        pace().await;
    }
    Ok((filled, codec))
}

fn count_below(letters: &[Letter], end: Offset) -> usize {
    letters.partition_point(|letter| letter.offset < end)
}

/// The partition that receives the dead letters of a share partition, and the settings for writing to it.
struct Destination {
    partition: PartitionId,
    /// The size limit of a batch, which also keeps it small enough to build without yielding.
    bytes_max: usize,
    copies_record: bool,
}

impl Destination {
    fn find(state: &ShardState, share: &LedShare) -> Option<Self> {
        let image = state.topics.image();
        let rules = image.group_rules(share.group.as_str()).dead_letters.as_ref()?;
        let topic = image.dead_letter_topic(&rules.topic)?;
        Some(Self {
            partition: topic.partitions[share.at.partition.0 as usize % topic.partitions.len()].partition_id,
            bytes_max: batch_bytes_max(state, topic).min(CodecRunner::SHARD_BATCH_BYTES_MAX),
            copies_record: rules.copies_record,
        })
    }
}

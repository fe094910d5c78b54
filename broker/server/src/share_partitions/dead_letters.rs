//! Writes the dead letters of a share partition, one batch at a time (KIP-1191, rule S11). [`run`] lives on the owner
//! of the source partition, and calls [`append`] on the owner of the dead-letter partition.

mod letter;

use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use ouzel_groups::queue::SharePartition;
use ouzel_protocol::peer::{DeadLetterBatch, OwnerCall, OwnerRequest, OwnerResponse};
use ouzel_protocol::{ErrorCode, IsolationLevel, PartitionId};
use ouzel_runtime::pace;
use ouzel_storage::CodecRunner;

use self::letter::{COPIED_BYTES, Letter, Origin};
use crate::partitions::owner_reads::{Viewer, read_in};
use crate::partitions::produce::{append_durably, batch_bytes_max};
use crate::requests::batch_walk::Walk;
use crate::requests::partition_requests::{OwnerResult, ReadRequest};
use crate::shard::client_rack::ClientRack;
use crate::shard::owner_calls::{call, locate};
use crate::shard::share_partitions::LedShare;
use crate::shard::state::ShardState;

/// Largest number of letters in one batch.
const LETTER_COUNT_MAX: usize = 256;
/// Shortest and longest pause after an attempt that has written no letter.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The number of such attempts in a row that causes a warning. They outlast an election.
const WARNING_ATTEMPT_COUNT: u32 = 20;

/// The reason why an attempt has written no letter.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("no topic takes them; create the group's topic with errors.deadletterqueue.group.enable=true")]
    NoTopic,
    #[error("not even their headers fit; raise max.message.bytes of the dead-letter topic")]
    NoRoom,
    #[error("their records wait for the bucket or for memory")]
    NotLoaded,
    #[error("their records cannot be read: {}", .0.sentence())]
    Read(ErrorCode),
    #[error("the dead-letter topic refuses them: {}", .0.sentence())]
    Append(ErrorCode),
}

/// Writes dead letters until the share partition ends. Cancel-safe.
pub(super) async fn run(state: &Rc<ShardState>, share: &LedShare) {
    let mut attempt_count = 0u32;
    while share.until(SharePartition::has_dead_letters).await {
        let Err(obstacle) = Box::pin(write_batch(state, share)).await else {
            attempt_count = 0;
            continue;
        };

        let pause = PAUSE_MIN.saturating_mul(2u32.saturating_pow(attempt_count)).min(PAUSE_MAX);
        attempt_count = attempt_count.saturating_add(1);
        if attempt_count == WARNING_ATTEMPT_COUNT {
            let partition = share.partition.partition_id.0;
            tracing::warn!(shard = state.index.0, group = %share.group, partition, %obstacle, "dead letters wait");
        }
        state.shard.sleep(pause).await;
    }
}

/// Appends dead letters to a partition of this shard, and waits until they are durable.
pub(crate) async fn append(state: &Rc<ShardState>, to: PartitionId, batch: DeadLetterBatch) -> OwnerResult {
    let (at, _) = locate(state, to)?;
    let (_, topic) = state.topics.owned_with_topic(at)?;
    if !topic.config.rules().takes_dead_letters {
        return Err(ErrorCode::InvalidTopic);
    }
    append_durably(state, &topic, at, batch.0.into()).await.map(|()| OwnerResponse::Done)
}

/// Writes the first letters, and finishes their records.
async fn write_batch(state: &Rc<ShardState>, share: &LedShare) -> Result<(), Obstacle> {
    let _one_of_few = state.share_partitions.dead_letter_batches.acquire(1).await;
    let dead = share.update(SharePartition::next_dead_letters).unwrap_or_default();
    let mut letters: Vec<Letter> = dead.into_iter().flat_map(Letter::for_each_of).take(LETTER_COUNT_MAX).collect();

    let destination = Destination::of(state, share).ok_or(Obstacle::NoTopic)?;
    if destination.copies_record {
        letters = with_records(state, share, &letters, destination.bytes_max).await?;
    }
    if letters.is_empty() {
        return Err(Obstacle::NotLoaded);
    }

    let (_, source) = state.topics.owned_with_topic(share.at).map_err(Obstacle::Read)?;
    let origin = Origin { group: share.group.as_str(), topic: &source.name, partition: share.at.partition };
    let packed = origin.pack(letters, destination.bytes_max, state.shard.wall_ms());
    let (batch, offsets) = packed.ok_or(Obstacle::NoRoom)?;
    let request = OwnerRequest::AppendDeadLetters(batch);
    call(state, OwnerCall { to: destination.partition, request }).await.map_err(Obstacle::Append)?;

    share.update(|machine| offsets.into_iter().for_each(|offset| machine.archived(offset..offset.next())));
    Ok(())
}

/// Returns the first letters with their keys and values, as far as one read reaches. A letter stays without them if its
/// record is deleted, cannot be unpacked, or exceeds `bytes_max`.
async fn with_records(
    state: &Rc<ShardState>,
    share: &LedShare,
    letters: &[Letter],
    bytes_max: usize,
) -> Result<Vec<Letter>, Obstacle> {
    let Some(first) = letters.first() else { return Ok(Vec::new()) };
    let count_below = |end| letters.partition_point(|letter| letter.offset < end);

    // For the limit on loads from the bucket, all dead letters of a shard are one client.
    let client = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let viewer = Viewer { client, rack: ClientRack::default(), isolation: IsolationLevel::ReadUncommitted };
    let request = ReadRequest { at: share.at, offset: first.offset, bytes_max: COPIED_BYTES, leader_epoch: None };
    let read = read_in(state, (share.partition, viewer), &request, COPIED_BYTES, true).await.map_err(Obstacle::Read)?;
    match read.error {
        ErrorCode::None => {}
        ErrorCode::OffsetOutOfRange => return Ok(letters[..count_below(read.log_start)].to_vec()),
        error => return Err(Obstacle::Read(error)),
    }

    let mut filled = Vec::new();
    let mut copied_bytes = 0;
    let mut walk = Walk::new(&read.records);
    while let Some(header) = walk.header().filter(|_| copied_bytes < COPIED_BYTES && filled.len() < letters.len()) {
        let own = letters.get(filled.len()..count_below(header.end_offset())).unwrap_or_default();
        if !own.is_empty() {
            let Some(batch) = walk.peek(header.total_bytes()).await else { break };
            let job = |workspace| letter::fill(workspace, (header, batch.clone()), own.to_vec(), bytes_max);
            let copies = state.codecs().run(&header, job).await.unwrap_or_else(|_| own.to_vec());
            copied_bytes += copies.iter().map(Letter::record_bytes).sum::<usize>();
            filled.extend(copies);
        }
        walk.advance(header.total_bytes());
        pace().await;
    }
    Ok(filled)
}

/// The partition that takes the dead letters of a share partition, and its terms.
struct Destination {
    partition: PartitionId,
    /// The largest batch. The shard builds it in one turn.
    bytes_max: usize,
    copies_record: bool,
}

impl Destination {
    fn of(state: &ShardState, share: &LedShare) -> Option<Self> {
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

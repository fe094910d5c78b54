//! Reads committed records to make their digests, with which replicas are compared. Owner shard.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::batch::check_batch;
use ouzel_protocol::peer::{Digest, DigestResponse};
use ouzel_protocol::{BatchError, Offset, PartitionId, batches};

use crate::codecs::workspace::Workspace;
use crate::core::Core;
use crate::error::StorageError;
use crate::read::large::scan_turn_at;
use crate::read::outcomes::Outcomes;
use crate::read::{execute, plan_check};
use crate::state::partition::Partition;

/// Bytes that are read for one response, unless the first batch is larger.
const READ_BYTES_MAX: usize = 256 * 1024;
/// Digests in one response.
const DIGEST_COUNT_MAX: usize = 4096;
/// How long the work runs before it lets other tasks run.
const SLICE: Duration = Duration::from_micros(100);

/// The content of each digest.
#[derive(Clone, Copy, Debug)]
pub struct DigestScope {
    /// Set for a digest of each record. Otherwise each batch has one.
    pub is_by_record: bool,
    /// Set if each placeholder batch gets a [`Digest::of_placeholder`].
    pub has_placeholders: bool,
}

/// See [`crate::Store::digests`].
pub(crate) async fn digests(
    core: &Rc<Core>,
    id: PartitionId,
    offsets: Range<Offset>,
    scope: DigestScope,
) -> Result<DigestResponse, StorageError> {
    // Compaction treats the records of a transaction by their outcome, so they are compared once that is known.
    let end =
        |partition: &Partition| if scope.is_by_record { partition.last_stable() } else { partition.high_watermark() };
    let offsets = {
        let handle = core.partitions.find(id)?;
        let partition = handle.borrow();
        offsets.start.max(partition.log_start)..offsets.end.min(end(&partition))
    };
    let mut response = DigestResponse { reached: offsets.start, ..DigestResponse::default() };
    if !offsets.is_empty() {
        match read(core, id, offsets, scope, &mut response).await {
            // Retention has deleted the records meanwhile.
            Err(StorageError::OffsetOutOfRange { log_start, .. }) => response.reached = log_start,
            read => read?,
        }
    }
    let handle = core.partitions.find(id)?;
    let partition = handle.borrow();
    Ok(DigestResponse {
        log_start: partition.log_start,
        end: end(&partition),
        compacted_to: partition.compacted_to,
        active_from: partition.segments.back().map_or(Offset::ZERO, |segment| segment.base),
        ..response
    })
}

/// Adds the digests of one read to a response.
async fn read(
    core: &Rc<Core>,
    id: PartitionId,
    offsets: Range<Offset>,
    DigestScope { is_by_record, has_placeholders }: DigestScope,
    response: &mut DigestResponse,
) -> Result<(), StorageError> {
    let _place = scan_turn_at(core, id, offsets.start).await;
    let turn = core.background.turn().await;
    let plan = plan_check(&core.partitions.find(id)?.borrow(), offsets.start, turn.bytes(READ_BYTES_MAX))?;
    let mut parts = execute(core, plan).await?;
    // The records may wait long for a workspace.
    drop(turn);
    let bytes = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
    response.read_bytes = bytes.len() as u64;
    response.reached = offsets.end;
    let mut outcomes = Outcomes::new(id);
    let mut slice_ends = core.shard.now() + SLICE;
    for (header, batch) in batches(&bytes).flatten() {
        let wanted = header.base_offset.max(offsets.start)..header.end_offset().min(offsets.end);
        response.reached = wanted.end;
        if wanted.is_empty() {
            continue;
        }
        if header.is_placeholder() {
            if !is_by_record && has_placeholders {
                response.digests.push(Digest::of_placeholder(wanted.end));
            }
            continue;
        }
        // Each replica removes markers and aborted batches at its own time, and they replace no record.
        if is_by_record && (header.is_control() || outcomes.is_aborted(core, &header).await?) {
            continue;
        }
        let room = DIGEST_COUNT_MAX + 1 - response.digests.len();
        let job = |workspace| of_records(workspace, bytes.slice_ref(batch), wanted.clone(), room);
        let records = if is_by_record { core.codecs.run(&header, job).await.ok() } else { None };
        let made = records.unwrap_or_else(|| vec![Digest::of_batch(wanted.start, &header, batch)]).into_iter();
        response.digests.extend(made.map(|one| one.with_epoch(header.leader_epoch)));
        if let Some(surplus) = response.digests.get(DIGEST_COUNT_MAX) {
            response.reached = surplus.offset;
            response.digests.truncate(DIGEST_COUNT_MAX);
            break;
        }
        if core.shard.now() >= slice_ends {
            core.shard.yield_now().await;
            slice_ends = core.shard.now() + SLICE;
        }
    }
    Ok(())
}

/// Returns the digests of up to `count_max` records of a batch.
async fn of_records(
    mut workspace: Workspace,
    batch: Bytes,
    offsets: Range<Offset>,
    count_max: usize,
) -> Result<Vec<Digest>, BatchError> {
    let header = check_batch(&batch)?;
    let unpacked = workspace.unpack(&header, &batch).await?;
    let mut digests = Vec::new();
    for record in unpacked.decode()?.records() {
        let record = record?;
        workspace.admit(&record).await?;
        if offsets.contains(&record.offset) {
            digests.push(Digest::of_record(&header, &record));
        }
        if digests.len() == count_max {
            break;
        }
    }
    Ok(digests)
}

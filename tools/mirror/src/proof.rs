//! Proves that a mirror is a prefix of its source, before anything is appended to it. This happens at the start, after
//! every failure, and whenever the source has a new leader, because any of these may hide a truncation.

use bytes::Bytes;
use ouzel_migration::topics::Place;
use ouzel_protocol::Offset;
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::native::{ImportRequest, MirrorProblemKind};

use crate::catalog::{Bound, offset_of};
use crate::copier::Copier;
use crate::history::{Comparison, LogPair, Mismatch};
use crate::partition::{MirrorPartition, Position, Stage};
use crate::{reports, settings};

/// Proves a partition's history, and moves it to the stage that follows from that.
pub(crate) async fn prove(copier: &Copier, partition: &MirrorPartition) {
    match find_position(copier, partition).await {
        // The partition keeps its last failure until a transfer has succeeded.
        Ok(position) => {
            partition.enter(Stage::Following(position));
            partition.copied_to.set(Some(position.end));
        }
        Err(Mismatch::Unreadable(reason)) => partition.fail(reason),
        Err(Mismatch::Differs(text)) => {
            partition.enter(Stage::Diverged);
            partition.find(MirrorProblemKind::Diverged, text);
            // If this fails, the next round stores it.
            let _ = reports::store_findings(copier, &partition.place.0).await;
        }
    }
}

async fn find_position(copier: &Copier, partition: &MirrorPartition) -> Result<Position, Mismatch> {
    let place = &partition.place;
    // The epoch is from before the proof, so a fetch fails if the leader has changed at any time since.
    let leader = copier.source_catalog().leader(place).ok_or_else(|| "it has no leader on the source".to_owned())?;
    let end = import_nothing(copier, partition, Offset::ZERO, Offset::ZERO).await?;
    let logs = || copier.log_pair(place, copier.is_compacted(&place.0));
    let start = match end {
        Offset::ZERO => end,
        _ => offset_of(&copier.target, place, logs()?.copy.leader, Bound::Start).await?,
    };
    let source_start = offset_of(&copier.source, place, leader.node, Bound::Start).await?;
    partition.compare_starts(start, source_start);

    if end > Offset::ZERO && !Mutation::MirrorProofSkipped.is_active() {
        prove_prefix(&logs()?, source_start, end).await?;
    }
    // A full disk refuses an import with records, and with it the log start that would free space.
    if source_start.min(end) > start {
        import_nothing(copier, partition, end, source_start.min(end)).await?;
    }
    // A new mirror starts wherever its source does, but an empty one that was in sync has missed records.
    let was_in_sync = copier.topics.borrow().get(&place.0).is_some_and(|one| one.description.report.synced_ms > 0);
    if end < source_start && (end > Offset::ZERO || was_in_sync) {
        let text = format!("the source deleted offsets {end} to {} before they were copied", source_start.0 - 1);
        partition.find(MirrorProblemKind::Lost, text);
        // Once the gap has been skipped, nothing shows it any more.
        reports::store_findings(copier, &place.0).await.map_err(|error| error.to_string())?;
    }
    Ok(Position { leader, end, source_start, start })
}

/// Proves that a copy that ends at `end` is a prefix of an original that starts at `start`. Returns the comparison of
/// their last common records.
pub(crate) async fn prove_prefix(logs: &LogPair<'_>, start: Offset, end: Offset) -> Result<Comparison, Mismatch> {
    let original = logs.original;
    let name = original.cluster.name;
    let stable_end = offset_of(original.cluster, logs.place, original.leader, Bound::StableEnd).await?;
    if stable_end < end {
        let high_watermark = offset_of(original.cluster, logs.place, original.leader, Bound::HighWatermark).await?;
        if high_watermark < end {
            // The histories may part even earlier.
            if let Err(earlier @ Mismatch::Differs(_)) = logs.prove_tail(start, stable_end).await {
                return Err(earlier);
            }
            let copy = logs.copy.cluster.name;
            return Err(Mismatch::Differs(format!("{name} ends at offset {high_watermark}, but {copy} at {end}")));
        }
        return Err(Mismatch::Unreadable(format!("{name} has an open transaction before offset {end}")));
    }
    logs.prove_tail(start, end).await
}

/// Proves that the source's partition is a prefix of ours.
pub(crate) async fn has_source_records(copier: &Copier, place: &Place) -> Result<(), Mismatch> {
    let described = settings::read(&copier.target, std::slice::from_ref(&place.0)).await;
    let described = described.map_err(|error| error.to_string())?;
    let is_compacted = described.values().flatten().any(settings::is_compacted);

    let logs = copier.log_pair(place, is_compacted)?;
    let logs = LogPair { original: logs.copy, copy: logs.original, ..logs };
    let end = offset_of(&copier.source, place, logs.copy.leader, Bound::StableEnd).await?;
    let start = offset_of(&copier.target, place, logs.original.leader, Bound::Start).await?;
    prove_prefix(&logs, start, end).await.map(drop)
}

/// Returns the durable end of a mirror. If that is `previous_end`, also raises its log start.
async fn import_nothing(
    copier: &Copier,
    partition: &MirrorPartition,
    previous_end: Offset,
    log_start: Offset,
) -> Result<Offset, String> {
    let (topic, index) = &partition.place;
    let topic_id = partition.topic_id;
    let request = ImportRequest { topic_id, partition: *index, previous_end, log_start, batches: Bytes::new() };
    let result = copier.admin.import_many(&[(topic.as_str(), request)]).await.remove(0);
    result.map(|response| response.log_end).map_err(|error| error.to_string())
}

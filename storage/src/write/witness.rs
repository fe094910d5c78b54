//! Writes the witness of the journal (rule J4): soon after the last commit, and about once a second under load. No
//! acknowledgement waits for it, and an idle shard writes nothing. Lives on the owner shard.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::mutation::Mutation;
use ouzel_runtime::{AlignedBuf, OpenMode, timeout_at};

use crate::config::BLOCK;
use crate::core::Core;
use crate::error::{IoContext, StorageError, if_there};
use crate::format::witness::{DAMAGE_COUNT_MAX, FILE_BYTES, FILE_NAME, SegmentDamage, Witness};

/// The longest that a steady stream of changes can postpone a write, as a multiple of `witness_after_ms`.
const BUSY_DELAY_FACTOR: u32 = 10;

/// Creates the journal's witness, a separate file that records how far the journal is durable, so that recovery can
/// tell corruption in the last commits from a torn write (rule J4). Fills both slots and syncs the file. The caller
/// syncs its directory.
pub(crate) async fn create_witness(core: &Core) -> Result<(), StorageError> {
    let path = path_of(core);
    let witness = current_witness(core, false);
    let mut slots = AlignedBuf::zeroed(FILE_BYTES);
    slots.copy_from_slice(&witness.encode().repeat(2));

    // An attempt on a full disk may have left the file.
    if_there(core.shard.fs().remove_file(&path).await).during("remove witness", &path)?;
    let file = core.shard.fs().open(&path, OpenMode::Create).await.during("create witness", &path)?;
    file.write_at(slots, 0).await.0.during("write witness", &path)?;
    file.sync_all().await.during("sync witness", &path)?;
    assert!(core.witness.file.set(file).is_ok(), "a journal has one witness");
    core.witness.written.replace(witness);
    Ok(())
}

/// Keeps the witness up to date until the store stops. It changes when a commit becomes durable, and when the metadata
/// version or the list of damaged segments changes. We wait for a pause, so that many changes share one write.
pub(crate) async fn witness_loop(core: Rc<Core>) {
    let quiet = Duration::from_millis(core.config.witness_after_ms);
    while core.lifecycle.is_running() {
        let Some(changes) = core.witness.changes.get() else {
            core.witness.work.notified().await;
            continue;
        };

        // Wait for a quiet moment, but not for ever if the changes keep coming.
        let due = (changes.last + quiet).min(changes.first + quiet * BUSY_DELAY_FACTOR);
        if core.shard.now() < due {
            let _ = timeout_at(&core.shard, due, core.witness.work.notified()).await;
        } else if let Err(error) = write_witness(&core, false).await {
            // `write_witness` has cleared the pending changes, so note one again to retry after a full disk.
            core.witness.note_change(core.shard.now());
            core.background_failed(error).await;
        }
    }
}

/// Writes and syncs the witness, unless nothing has changed. `is_closed` records a clean shutdown. Overwrites the older
/// of its two slots, so that a torn write leaves the newer one intact. Uses the reserve on a full disk, while any other
/// failed write poisons the log.
pub(crate) async fn write_witness(core: &Core, is_closed: bool) -> Result<(), StorageError> {
    let _one_at_a_time = core.witness.writing.acquire(1).await;
    core.lifecycle.check_poison()?;
    core.witness.changes.set(None);
    let mut witness = current_witness(core, is_closed);
    if witness == *core.witness.written.borrow() {
        return Ok(());
    }

    witness.generation += 1;
    let file = core.witness.file.get().expect("the start has created the witness");
    let write = async || {
        let mut slot = AlignedBuf::zeroed(BLOCK);
        slot.copy_from_slice(&witness.encode());
        let (written, _) = file.write_synced_at(slot, witness.generation % 2 * BLOCK as u64).await;
        written.during("write witness", &path_of(core))
    };
    // Even an overwrite needs free space if the file shares its blocks with a copy-on-write clone.
    core.handle_io_result(core.with_space(write).await)?;
    core.witness.written.replace(witness);
    Ok(())
}

fn path_of(core: &Core) -> PathBuf {
    core.journal.directory.join(FILE_NAME)
}

/// Returns the up-to-date witness, with the generation of the last write.
fn current_witness(core: &Core, is_closed: bool) -> Witness {
    Witness {
        generation: core.witness.written.borrow().generation,
        journal_id: core.journal.id,
        durable_sequence: core.journal.durable_sequence() + u64::from(Mutation::WitnessAhead.is_active()),
        metadata_version: core.witness.metadata_version.get(),
        is_closed,
        damage: damage_to_store(core),
    }
}

/// Returns as many damaged segments as fit into a slot, leaving out those that merely differ from other replicas. Each
/// partition's first segment precedes all second ones, so that as many damaged partitions as possible are recorded.
fn damage_to_store(core: &Core) -> Vec<SegmentDamage> {
    let mut ranges = core.damaged_ranges();
    ranges.retain(|range| !range.is_only_distrusted());
    let partitions = ranges.chunk_by(|one, next| one.partition == next.partition);
    let mut ranked: Vec<_> = partitions.flat_map(|ranges| ranges.iter().enumerate()).collect();
    ranked.sort_by_key(|(rank, _)| *rank);

    let stored = ranked.into_iter().take(DAMAGE_COUNT_MAX).map(|(_, range)| SegmentDamage {
        partition: range.partition,
        base: range.segment.base,
        generation: range.segment.generation,
        offsets: range.offsets.clone(),
    });
    stored.collect()
}

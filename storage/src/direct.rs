//! Writes large runs of one partition straight into their segments, so that the journal needs only a reference to
//! each (rule J12, docs/decisions/0017-write-large-runs-once.md). The commit loop calls it. Lives on the owner shard.
//!
//! A run covers the blocks that its batches complete. No flush touches these blocks, because they are not durable yet.
//! They count as part of the segment only after the reference is durable and a flusher has noted their checksums.

use std::cell::RefCell;
use std::rc::Rc;

use crate::core::Core;
use crate::error::StorageError;
use crate::journal::Run;
use crate::mutation::{self, Mutation};
use crate::partition::{Phase, align_down};
use crate::segment::Growth;
use crate::sync::for_each_limited;

/// Runs that are written at once. Their syncs then share flushes of the device's cache.
const RUNS_IN_FLIGHT: usize = 16;

/// Writes and syncs the runs at the front of the queue. If a run cannot be written, the journal takes its batches.
/// Fails only if the log is poisoned.
pub(crate) async fn write_runs(core: &Rc<Core>, runs: Vec<Run>) -> Result<(), StorageError> {
    // Room for another open segment would take a sync of many others.
    if core.space.is_full() || !core.segments.crowding_out().is_empty() {
        return Ok(());
    }
    let written = Rc::new(RefCell::new(Vec::new()));
    let write = |core: Rc<Core>, run: Run| {
        let written = written.clone();
        async move {
            core.settled(write_run(&core, &run).await)?;
            let reference = run.partition.borrow_mut().note_run(run.start..run.end, core.shard.now());
            written.borrow_mut().push((run, reference));
            Ok(())
        }
    };
    if let Err(error) = for_each_limited(core, runs, RUNS_IN_FLIGHT, write).await {
        tracing::debug!(shard = core.shard_index, %error, "a run goes through the journal");
    }
    core.life.check_poison()?;
    core.journal.refer_to(written.take());
    Ok(())
}

async fn write_run(core: &Core, run: &Run) -> Result<(), StorageError> {
    let (from, to) = (align_down(run.start), align_down(run.end));
    let (id, position, parts) = {
        let partition = run.partition.borrow();
        if partition.phase == Phase::Dropped {
            return Err(StorageError::UnknownPartition { partition: partition.id });
        }
        let segment = partition.segments.iter().rfind(|segment| segment.base == run.segment_base);
        let segment = segment.expect("a segment stays until its bytes are synced");
        (segment.id(partition.id), from - segment.start, partition.tail.slices(from, to))
    };
    let segment = core.open_segment(id).await?;
    segment.write_blocks(position, parts, Growth::Steps).await?;
    if !mutation::is(Mutation::RunWithoutSync) {
        segment.sync_data().await?;
    }
    if !mutation::is(Mutation::RunWithoutName) {
        segment.sync_name(&core.shard.fs()).await?;
    }
    core.meter.count(|stats| {
        stats.segment_bytes += to - from;
        stats.segment_fdatasyncs += 1;
        stats.payload_bytes += run.bytes() as u64;
        stats.run_bytes += run.bytes() as u64;
    });
    Ok(())
}

//! The *set runs* of a shard: entries of replica sets whose batch has its inner blocks in a segment, and not in the
//! journal (rule J15). Does no I/O. Lives on the owner shard.
//!
//! The blocks lie where the batch will be once it is applied. Until the entry is durably applied or replaced, recovery
//! reads it from there. So before anything else overwrites or removes these blocks, the run is *settled*: a checkpoint
//! takes the whole entry along (`write/settle.rs`).

use std::cell::{Cell, RefCell};

use ouzel_protocol::{BatchHeader, PartitionId, SetId};

use crate::format::set_run::BatchLocation;
use crate::format::sets::BatchOrigin;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SetRun {
    pub(crate) set: SetId,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) journal_index: u64,
    pub(crate) batch: BatchHeader,
    pub(crate) location: BatchLocation,
    /// The log position after the batch, once the partition has it in `location`.
    pub(crate) applied_end: Option<u64>,
    pub(crate) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Recovery needs the blocks.
    Needed,
    /// Every checkpoint from now on holds the entry.
    Settling,
    /// The last checkpoint holds the entry too.
    Settled,
}

impl SetRun {
    /// Returns whether this is the run of a committed batch.
    pub(crate) fn is_of(&self, origin: BatchOrigin, batch: &BatchHeader) -> bool {
        (self.set, self.index, &self.batch) == (origin.set, origin.index, batch)
    }
}

/// The runs from before their write until their entry is durably gone. Rule G12 limits their number.
#[derive(Default)]
pub(crate) struct SetRuns {
    runs: RefCell<Vec<SetRun>>,
    /// Bytes of runs that the shard's reserve must cover: the most that were wanted at once.
    reserved_bytes: Cell<u64>,
}

impl SetRuns {
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes.get()
    }

    /// Makes the reserve responsible for the present runs and `more_bytes`.
    pub(crate) fn reserve(&self, more_bytes: u64) {
        let bytes: u64 = self.runs.borrow().iter().map(|run| run.location.bytes as u64).sum();
        self.reserved_bytes.set(self.reserved_bytes.get().max(bytes + more_bytes));
    }

    /// Makes the reserve responsible for the present runs only.
    pub(crate) fn release_surplus(&self) {
        self.reserved_bytes.set(0);
        self.reserve(0);
    }

    /// Adds a run, unless another one has its index or a part of its location. Returns whether it was added.
    pub(crate) fn add(&self, run: SetRun) -> bool {
        let is_rival =
            |other: &SetRun| (other.set, other.index) == (run.set, run.index) || other.location.overlaps(&run.location);
        let is_free = self.find(is_rival).is_none();
        self.runs.borrow_mut().extend(is_free.then_some(run));
        is_free
    }

    pub(crate) fn find(&self, is_wanted: impl Fn(&SetRun) -> bool) -> Option<SetRun> {
        self.runs.borrow().iter().copied().find(is_wanted)
    }

    pub(crate) fn retain(&self, is_kept: impl Fn(&SetRun) -> bool) {
        self.runs.borrow_mut().retain(is_kept);
    }

    /// Notes that the partition has taken the batch of a run at its location, up to log position `end`.
    pub(crate) fn note_applied(&self, journal_index: u64, end: u64) {
        let mut runs = self.runs.borrow_mut();
        runs.iter_mut().filter(|run| run.journal_index == journal_index).for_each(|run| run.applied_end = Some(end));
    }

    /// Returns the location of the run whose applied batch ends at a log position.
    pub(crate) fn applied_up_to(&self, partition: PartitionId, end: u64) -> Option<BatchLocation> {
        self.find(|run| run.location.partition == partition && run.applied_end == Some(end)).map(|run| run.location)
    }

    /// Moves the wanted runs on to a stage.
    pub(crate) fn raise(&self, stage: Stage, is_wanted: impl Fn(&SetRun) -> bool) {
        let mut runs = self.runs.borrow_mut();
        runs.iter_mut().filter(|run| is_wanted(run)).for_each(|run| run.stage = run.stage.max(stage));
    }
}

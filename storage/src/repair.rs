//! The repair of a damaged segment of a replicated partition. The caller asks the other replicas. Lives on the owner
//! shard.
//!
//! A repair writes the next generation of the segment, as compaction does: the sound batches from here, and the others
//! from another replica. The old files stay until a checkpoint names the new ones, so a crash at any point leaves one
//! of the two generations whole. If the damage is in the active segment, that segment ends first.

use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;

use futures_util::future::{Either, select};
use ouzel_protocol::{BatchHeader, Durability, LeaderEpoch, Offset, PartitionId, batches};

use crate::core::Core;
use crate::error::{IoContext, StorageError};
use crate::format::check::SegmentId;
use crate::read::epochs::epoch_at;
use crate::read::large::scan_turn_at;
use crate::read::proven::{ProvenRange, read_proven};
use crate::read::scrub::check_files;
use crate::segment::segment_dir;
use crate::state::damage::DamagedRange;
use crate::state::partition::{Phase, Segment, SharedPartition};
use crate::store::Store;
use crate::write::ack::Ack;
use crate::write::removal::{remove_replaced, remove_unused_output};
use crate::write::segment_writer::{SegmentWriter, WrittenSegment};
use crate::write::sync::sync_partition;
use crate::write::write_back::write_back_and_sync;

/// Size of a read while nobody appends.
const READ_BYTES: usize = 1024 * 1024;
/// Largest repaired segment. A replica that has compacted less may send more than was lost, and a side file ends at
/// 4 GiB.
const OUTPUT_BYTES_MAX: u64 = 3 << 30;

/// The end of an attempt to repair a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairOutcome {
    /// The segment is durably replaced.
    Repaired {
        /// Bytes of the batches that came from other replicas.
        copied_bytes: u64,
    },
    /// No replica has sent the first of these offsets. The segment is unchanged.
    Lacking(Range<Offset>),
    /// The log has changed meanwhile. If the segment is still damaged, a later attempt may succeed.
    Overtaken,
}

impl Store {
    /// Returns the known damage, with one element for each segment. Does no I/O. An element stays until its segment is
    /// repaired or deleted.
    pub fn damaged_ranges(&self) -> Vec<DamagedRange> {
        self.0.damaged_ranges()
    }

    /// Waits until another segment is found damaged, or one is repaired. Cancel-safe.
    pub async fn damage_changed(&self) {
        self.0.damage.changed.notified().await;
    }

    /// Looks for missing or short files of a partition, and notes them as damage. Reads only the side
    /// files of open segments, and rewrites those that are damaged.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], [`StorageError::Io`].
    pub async fn check_files(&self, id: PartitionId) -> Result<(), StorageError> {
        check_files(&self.0, id).await
    }

    /// Syncs the blocks of a partition that are written but not synced yet, if a read at `from` would get to them.
    /// Until then reads take those blocks from memory, so a check would miss their damage. Returns whether there
    /// were any. Cancel-safe.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], or the error of the disk.
    pub async fn sync_before_check(&self, id: PartitionId, from: Offset) -> Result<bool, StorageError> {
        let is_due = {
            let handle = self.0.partitions.find(id)?;
            let partition = handle.borrow();
            let synced_end = partition.tail.end_offset_at(partition.synced, partition.end_offset);
            partition.written > partition.synced && from.max(partition.log_start) >= synced_end
        };
        if !is_due {
            return Ok(false);
        }

        // A task of its own, because a sync must not be cancelled.
        match self.0.to_the_end(async move |core| sync_partition(&core, id).await).await {
            // The journal keeps these records until there is space again.
            Err(error) if error.needs_space() => Ok(false),
            synced => synced.map(|()| true),
        }
    }

    /// Notes the batches that begin in a range of offsets as damaged, although they match their checksums. No replica
    /// copies them from here any more, and a repair replaces them.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`].
    pub fn distrust(&self, id: PartitionId, offsets: Range<Offset>) -> Result<(), StorageError> {
        let handle = self.0.partitions.find(id)?;
        let partition = handle.borrow();
        let ends = partition.segments.iter().skip(1).map(|next| next.base).chain([partition.end_offset]);
        for (segment, end) in partition.segments.iter().zip(ends) {
            let within = offsets.start.max(segment.base)..offsets.end.min(end);
            if !within.is_empty() {
                self.0.damage.distrust(segment.id(id), within);
            }
        }
        Ok(())
    }

    /// Reads the first batches of a range of offsets for another replica, up to `bytes_max` bytes. With `at_least_one`,
    /// the first batch may be larger. Only compaction explains offsets without a batch (rule G19). Cancel-safe.
    ///
    /// # Errors
    /// [`StorageError::DamagedRecords`] if this replica cannot prove the first offset. The errors of [`Store::read`].
    pub async fn read_proven(
        &self,
        id: PartitionId,
        offsets: Range<Offset>,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<ProvenRange, StorageError> {
        read_proven(&self.0, id, offsets, bytes_max, at_least_one).await
    }

    /// Rewrites a damaged segment. `copy` returns the first batches of a range from another replica, or `None` if it
    /// finds none. Offsets that it leaves out become placeholder batches. Waits for a compaction of the partition.
    /// Reads in progress complete. Must not be cancelled while the store runs.
    ///
    /// # Errors
    /// [`StorageError::UnknownPartition`], [`StorageError::Closing`], or the error of the disk. The segment is
    /// then unchanged, or replaced as a whole.
    pub async fn repair(
        &self,
        damage: &DamagedRange,
        copy: impl AsyncFn(Range<Offset>) -> Option<ProvenRange>,
    ) -> Result<RepairOutcome, StorageError> {
        let core = &self.0;
        let handle = core.partitions.find(damage.partition)?;
        while handle.borrow().compacting {
            core.write_back.ended.notified().await;
        }
        let repaired = Repair::new(core, &handle, damage.segment, copy).run(damage).await;
        match repaired {
            Ok(copied_bytes) => Ok(RepairOutcome::Repaired { copied_bytes }),
            Err(Halt::Lacking(offsets)) => {
                core.damage.set_lacking(damage.segment, offsets.clone());
                Ok(RepairOutcome::Lacking(offsets))
            }
            Err(Halt::Overtaken | Halt::Failed(StorageError::OffsetOutOfRange { .. })) => Ok(RepairOutcome::Overtaken),
            Err(Halt::Failed(error)) => Err(error),
        }
    }
}

/// The reason why a repair ends early.
enum Halt {
    Lacking(Range<Offset>),
    Overtaken,
    Failed(StorageError),
}

impl From<StorageError> for Halt {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}

/// One attempt. It keeps compaction away from its partition.
struct Repair<'a, C> {
    core: &'a Rc<Core>,
    handle: &'a SharedPartition,
    old: SegmentId,
    copy: C,
    /// The offsets that come from other replicas at present.
    damaged: Range<Offset>,
    /// The first offset that came from another replica.
    first_copied: Option<Offset>,
    copied_bytes: u64,
    /// Set if a batch of a transaction came from another replica.
    has_copied_transaction: bool,
}

impl<C> Drop for Repair<'_, C> {
    fn drop(&mut self) {
        self.handle.borrow_mut().compacting = false;
        self.core.write_back.ended.notify_all();
    }
}

impl<'a, C: AsyncFn(Range<Offset>) -> Option<ProvenRange>> Repair<'a, C> {
    fn new(core: &'a Rc<Core>, handle: &'a SharedPartition, old: SegmentId, copy: C) -> Self {
        handle.borrow_mut().compacting = true;
        let damaged = Range::default();
        Self { core, handle, old, copy, damaged, first_copied: None, copied_bytes: 0, has_copied_transaction: false }
    }

    /// Returns the bytes that came from other replicas.
    async fn run(mut self, damage: &DamagedRange) -> Result<u64, Halt> {
        // Without a copy of the damaged records, nothing is written.
        let Range { start, end } = damage.lacking.clone().unwrap_or(damage.offsets.clone());
        let start = start.max(self.handle.borrow().log_start);
        self.read(start..end).await?;
        self.damaged = Range::default();

        let (segment, end) = self.seal().await?;
        // A gap before the first segment belongs to it.
        let base = segment.base.min(damage.offsets.start);
        let new = SegmentId { base, generation: self.old.generation + 1, ..self.old };
        if self.handle.borrow().knows_segment(new) {
            return Err(Halt::Overtaken);
        }
        // Otherwise its files would be removed as strays.
        self.handle.borrow_mut().leaving.push(new);
        let written = self.write(new, end, segment.end - segment.start).await;
        self.handle.borrow_mut().leaving.retain(|id| *id != new);
        if let Err(halt) = written.and_then(|written| self.replace(&segment, new, written)) {
            remove_unused_output(self.core, new).await?;
            return Err(halt);
        }
        self.core.metrics.note_repair(new.partition, base..end);
        self.core.damage.changed.notify_all();
        self.core.replaced.add(&[self.old], 0);
        remove_replaced(self.core).await?;
        Ok(self.copied_bytes)
    }

    /// Ends the segment if it is the active one, and waits until its files are synced. Returns the segment, and the
    /// base offset of the next one.
    async fn seal(&self) -> Result<(Segment, Offset), Halt> {
        let sealed = || {
            let partition = self.handle.borrow();
            let at = partition.position_of(self.old)?;
            let next = partition.segments.get(at + 1).filter(|next| next.start <= partition.synced)?;
            Some((partition.segments[at].clone(), next.base))
        };
        if sealed().is_none() {
            if self.handle.borrow().segments.back().is_some_and(|active| active.base == self.old.base) {
                self.core.change(&mut self.handle.borrow_mut(), |partition| partition.end_segment());
            }
            Ack { core: Rc::clone(self.core), index: self.core.journal.request_commit(), durability: Durability::Disk }
                .await?;
            write_back_and_sync(self.core, self.old.partition).await?;
        }
        sealed().ok_or(Halt::Overtaken)
    }

    /// Writes all batches from the log start up to `end` into a new segment, and makes it durable.
    async fn write(&mut self, new: SegmentId, end: Offset, backlog_bytes: u64) -> Result<WrittenSegment, Halt> {
        let mut next = new.base.max(self.handle.borrow().log_start);
        if next >= end {
            return Err(Halt::Overtaken);
        }
        let open = self.core.segments.create_apart(new).await?;
        let output = SegmentWriter::new(Rc::clone(self.core), open, backlog_bytes);
        let mut rewritten = Rewritten { output, reached: new.base, epoch: None };
        while next < end {
            let proven = self.read(next..end).await?;
            let is_copied = self.damaged.contains(&next);
            if is_copied {
                self.first_copied.get_or_insert(next);
                self.copied_bytes += proven.batches.len() as u64;
            }
            for (header, batch) in batches(&proven.batches).map_while(Result::ok) {
                self.has_copied_transaction |= is_copied && header.transaction().is_some();
                // The gaps of two replicas need not begin at the same offset.
                if header.is_placeholder() && (is_copied || header.base_offset < rewritten.reached) {
                    self.fill(&mut rewritten, next..header.end_offset().min(end)).await?;
                } else if header.base_offset >= rewritten.reached && header.end_offset() <= end {
                    if is_copied {
                        self.fill(&mut rewritten, next..header.base_offset).await?;
                    }
                    rewritten.push(&header, batch).await?;
                } else {
                    return Err(Halt::Lacking(next..header.end_offset()));
                }
            }
            if is_copied {
                self.fill(&mut rewritten, next..proven.end.min(end)).await?;
            }
            if rewritten.output.bytes() > OUTPUT_BYTES_MAX {
                return Err(Halt::Lacking(next..end));
            }
            next = proven.end;
        }
        if rewritten.output.bytes() == 0 {
            self.fill(&mut rewritten, new.base..end).await?;
        }
        let written = rewritten.output.finish().await?;
        // The directory of the partition may be new too.
        for directory in segment_dir(&self.core.data_dir, new).ancestors().take(2) {
            self.core.shard.fs().sync_dir(directory).await.during("sync directory", directory)?;
        }
        Ok(written)
    }

    /// Returns the first batches of a range: from here if they are sound, else from another replica.
    async fn read(&mut self, wanted: Range<Offset>) -> Result<ProvenRange, Halt> {
        let core = self.core;
        let id = self.old.partition;
        self.check_running()?;
        if !self.damaged.contains(&wanted.start) {
            let _place = scan_turn_at(core, id, wanted.start).await;
            let turn = core.background.turn().await;
            match read_proven(core, id, wanted.clone(), turn.bytes(READ_BYTES), true).await {
                Err(StorageError::DamagedRecords { end, .. }) => {
                    self.damaged = wanted.start..end.max(wanted.start.next()).min(wanted.end);
                }
                read => return Ok(read?),
            }
        }
        let lacking = wanted.start..self.damaged.end;
        // The drop of the partition waits for this repair, and must not wait for other nodes.
        match select(pin!((self.copy)(lacking.clone())), pin!(self.until_stopped())).await {
            Either::Left((copied, _)) => {
                copied.filter(|copied| copied.end > lacking.start).ok_or(Halt::Lacking(lacking))
            }
            Either::Right((error, _)) => Err(error.into()),
        }
    }

    /// Writes placeholder batches for the offsets of a range that the new segment does not have yet. Other replicas
    /// have explained this gap, so they must be able to copy it from here.
    async fn fill(&self, rewritten: &mut Rewritten, gap: Range<Offset>) -> Result<(), StorageError> {
        while rewritten.reached.max(gap.start) < gap.end {
            let from = rewritten.reached.max(gap.start);
            let epoch = match rewritten.epoch {
                Some(epoch) => Some(epoch),
                None => epoch_at(self.core, self.old.partition, Offset(from.0.saturating_sub(1))).await.ok().flatten(),
            };
            let placeholder = BatchHeader::placeholder(from, gap.end, epoch.unwrap_or(LeaderEpoch(0)));
            rewritten.push(&placeholder, &placeholder.to_bytes()).await?;
        }
        Ok(())
    }

    /// Replaces the old segment by the new one, unless retention has deleted it meanwhile.
    fn replace(&self, old: &Segment, new: SegmentId, written: WrittenSegment) -> Result<(), Halt> {
        self.check_running()?;
        let WrittenSegment { bytes, end_offset, max_timestamp } = written;
        let SegmentId { base, generation, arrival, .. } = new;
        let segment =
            Segment { base, start: 0, end: bytes, end_offset, max_timestamp, times: old.times, generation, arrival };
        let mut partition = self.handle.borrow_mut();
        if !self.core.change(&mut partition, |partition| partition.replace_segments(&[self.old], Some(segment))) {
            return Err(Halt::Overtaken);
        }
        // The other replica may have compacted less. Its old values must go before their tombstones.
        if let Some(first) = self.first_copied.filter(|_| partition.may_have_gaps()) {
            partition.compacted_to = partition.compacted_to.min(first);
            partition.allow_gaps();
        }
        // It may also have aborted batches that this replica has never seen.
        if self.has_copied_transaction {
            let end = partition.high_watermark();
            self.core.change_producers(&mut partition, |producers| {
                producers.transactions_mut().into_iter().for_each(|listed| listed.unlist_below(end));
            });
        }
        Ok(())
    }

    fn check_running(&self) -> Result<(), StorageError> {
        self.core.lifecycle.check_poison()?;
        if self.core.lifecycle.is_stopping() {
            return Err(StorageError::Closing);
        }
        if self.handle.borrow().phase != Phase::Open {
            return Err(StorageError::UnknownPartition { partition: self.old.partition });
        }
        Ok(())
    }

    async fn until_stopped(&self) -> StorageError {
        let moved = Rc::clone(&self.handle.borrow().moved);
        loop {
            match self.check_running() {
                Ok(()) => moved.notified().await,
                Err(error) => return error,
            }
        }
    }
}

/// The new segment while it is written.
struct Rewritten {
    output: SegmentWriter,
    /// The offset after its last batch.
    reached: Offset,
    /// The leader epoch of its last batch.
    epoch: Option<LeaderEpoch>,
}

impl Rewritten {
    async fn push(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), StorageError> {
        (self.reached, self.epoch) = (header.end_offset(), Some(header.leader_epoch));
        self.output.push(header, batch).await
    }
}

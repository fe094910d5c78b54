//! Decides when permits are granted: a batch needs memory, disk space and capacity in the journal, any other entry only
//! the latter. Starts the work that frees capacity while somebody waits. Lives on the owner shard.

use std::rc::Rc;

use ouzel_protocol::limits::BATCH_BYTES_MAX;

use crate::config::BLOCK;
use crate::core::Core;
use crate::error::StorageError;
use crate::space::admission::{Rank, Reservation};
use crate::space::capacity::EntryTotals;

impl Core {
    /// Returns an error if the store is not open, the log is poisoned or the disk is full.
    pub(crate) fn check_appends(&self) -> Result<(), StorageError> {
        self.lifecycle.check_open()?;
        if self.space.is_full() { Err(StorageError::DiskFull { path: self.data_dir.clone() }) } else { Ok(()) }
    }

    /// See [`crate::Store::reserve`].
    pub(crate) async fn reserve(self: &Rc<Self>, bytes: usize) -> Result<Reservation, StorageError> {
        self.queue_for_permit(Rank::Other, bytes, || self.check_appends()).await
    }

    /// Does the same as [`Self::reserve`], but passes all waiting producers. A batch that `is_stored` in the journal
    /// already gets a permit on a full disk too.
    pub(crate) async fn reserve_first(
        self: &Rc<Self>,
        bytes: usize,
        is_stored: bool,
    ) -> Result<Reservation, StorageError> {
        let check = || if is_stored { self.lifecycle.check_open() } else { self.check_appends() };
        check()?;
        let has_capacity = |reserved, bytes| self.has_capacity(reserved, bytes, EntryTotals::one(bytes));
        match self.permits.batches.take(bytes, has_capacity) {
            Some(reservation) => Ok(reservation),
            None => self.queue_for_permit(Rank::Replica, bytes, check).await,
        }
    }

    /// Waits for the permit of a batch, until `check` fails.
    async fn queue_for_permit(
        self: &Rc<Self>,
        rank: Rank,
        bytes: usize,
        check: impl Fn() -> Result<(), StorageError>,
    ) -> Result<Reservation, StorageError> {
        if bytes > BATCH_BYTES_MAX {
            return Err(StorageError::BatchTooLarge { bytes, limit: BATCH_BYTES_MAX });
        }
        self.make_room_for(bytes);
        let has_capacity = |reserved, bytes| {
            let has_capacity = self.has_capacity(reserved, bytes, EntryTotals::one(bytes));
            if !has_capacity {
                self.relieve();
            }
            has_capacity
        };
        self.permits.batches.reserve(rank, bytes, has_capacity, || check().err()).await
    }

    /// See [`crate::Store::can_drain`].
    pub(crate) fn can_drain(&self, bytes: usize) -> bool {
        // An entry that waits for the journal holds up deletions. The spare file has capacity for a small one.
        let fits = bytes <= self.config.commit_bytes_max || self.has_journal_capacity(EntryTotals::one(bytes), 0);
        fits && self.is_covered(self.partitions.sizes().dirty_bytes + bytes as u64)
    }

    /// See [`crate::Store::try_reserve`].
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        if self.check_appends().is_err() || bytes > self.config.batch_bytes_max() {
            return None;
        }
        let has_capacity = |reserved, bytes| self.has_capacity(reserved, bytes, EntryTotals::batches_of(bytes));
        self.permits.batches.try_reserve(bytes, has_capacity)
    }

    /// Waits for the permit of an entry that appends no records. Such entries have priority over batches and are
    /// accepted on a full disk. The caller must not hold anything that recycling waits for: a write-back or a sync.
    /// Cancel-safe.
    pub(crate) async fn permit(self: &Rc<Self>, payload_bytes: usize) -> Result<Reservation, StorageError> {
        self.make_room_for(payload_bytes);
        let has_capacity = |_, bytes| {
            let has_capacity = self.has_journal_capacity(EntryTotals::one(bytes), 0);
            if !has_capacity {
                self.prepare_file_if_needed();
                self.journal.recycle_work.notify_all();
            }
            has_capacity
        };
        let refusal = || self.lifecycle.check_running().err();
        self.permits.changes.reserve(Rank::Other, payload_bytes.max(1), has_capacity, refusal).await
    }

    /// Lets the journal grow beyond its size if an entry would never fit otherwise. A replica must store every batch
    /// that its leader has accepted, even if its own journal is smaller.
    fn make_room_for(&self, payload_bytes: usize) {
        if payload_bytes <= self.config.batch_bytes_max() {
            return;
        }
        let files = self.config.journal_files_for(payload_bytes);
        if files > self.journal.files_max(&self.config) {
            self.journal.allow_files(files);
            let journal_bytes = files as u64 * self.config.journal_file_bytes;
            let shard = self.shard_index;
            tracing::info!(
                shard,
                payload_bytes,
                journal_bytes,
                "enlarging the journal for a large batch, until the next restart"
            );
        }
    }

    /// Grants waiting tasks the permits that fit now. If a batch is left waiting for memory or for the disk reserve,
    /// wakes the task that can provide it.
    pub(crate) fn admit(&self) {
        self.permits.changes.admit(|_, bytes| self.has_journal_capacity(EntryTotals::one(bytes), 0));
        self.permits.batches.admit(|reserved, bytes| self.has_capacity(reserved, bytes, EntryTotals::one(bytes)));
        self.ask_for_space();
        if self.lacks_memory() {
            self.cache.work.notify_all();
        }
    }

    /// Grants the permits that fit now, if anybody waits for one.
    pub(crate) fn admit_waiting(&self) {
        if self.permits.has_waiting() {
            self.admit();
        }
    }

    /// Starts all work that frees capacity, because a producer waits.
    fn relieve(self: &Rc<Self>) {
        self.queue_biggest();
        self.journal.work.notify_all();
        self.prepare_file_if_needed();
        self.journal.recycle_work.notify_all();
        self.cache.work.notify_all();
        self.space.work.notify_all();
    }

    /// Returns whether a permit for `bytes` more fits beside the dirty bytes and the `reserved` bytes of other permits.
    /// `entries` are the journal entries that the bytes will take. If it fits, the caller must take the permit.
    fn has_capacity(&self, reserved: usize, bytes: usize, entries: EntryTotals) -> bool {
        let sizes = self.partitions.sizes();
        // The last partial block of each partition cannot be written back. It must not block producers for ever.
        let dirty = (sizes.dirty_bytes as usize).saturating_sub(sizes.cached * BLOCK) + reserved;
        // A full disk has few journal files, and takes only references to entries that they have already.
        let spare = if self.space.is_full() { 0 } else { self.carry_reserve_bytes() };
        (dirty == 0 || dirty + bytes <= self.config.dirty_bytes_max)
            && self.is_covered(sizes.dirty_bytes + (reserved + bytes) as u64)
            && self.has_memory(reserved, bytes)
            && self.has_journal_capacity(entries, spare)
            && (bytes <= self.config.cache_bytes_max || self.try_exceed())
    }

    /// Returns whether the cache has room for `bytes` more. Remainders that padding is about to free are no reason to
    /// exceed its budget.
    fn has_memory(&self, reserved: usize, bytes: usize) -> bool {
        let is_within = self.cache.live_bytes() + reserved + bytes <= self.cache.budget();
        is_within || (!self.has_remainder_excess() && self.cache.has_capacity(reserved, bytes))
    }

    /// Returns whether this shard may now take a batch that exceeds its cache. If not, the shard waits for its turn.
    fn try_exceed(&self) -> bool {
        // Only the reclaimer leaves the line, and it ends with the store.
        if !self.lifecycle.is_running() {
            return true;
        }
        if !self.excess.is_in_line() {
            self.cache.work.notify_all();
        }
        self.excess.try_use_turn()
    }

    /// Gives up this shard's turn to append a batch that is larger than its cache, or its place in the line for that,
    /// once it no longer needs it. The shards of a node take turns at such batches.
    pub(crate) fn check_excess(&self) {
        let bytes_max = self.config.cache_bytes_max;
        // Chunks that only responses hold do not count, because other shards must not wait for a slow client.
        let full_bytes = self.partitions.sizes().cached_bytes.saturating_sub(self.cache.open_bytes());
        let is_exceeded = full_bytes > bytes_max || self.permits.batches.promised().payload_bytes > bytes_max as u64;
        self.excess.check(is_exceeded, self.permits.batches.front_wants(|_, bytes| bytes > bytes_max));
    }

    /// Returns whether memory should be freed, because the cache is nearly full or the first waiting producer needs it.
    pub(crate) fn wants_memory(&self) -> bool {
        self.cache.is_tight() || self.lacks_memory()
    }

    /// Returns whether the first waiting producer waits for memory.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.permits.batches.front_wants(|reserved, bytes| !self.has_memory(reserved, bytes))
    }

    /// Returns the journal bytes that producers leave free, so that recycling can carry remainders instead of ending
    /// segments: a block for every partition in memory, at least one file, and never so much that no batch would fit
    /// beside it.
    pub(crate) fn carry_reserve_bytes(&self) -> u64 {
        let remainders = EntryTotals::remainders_of(self.partitions.sizes().cached as u64);
        let bytes = self.config.queued_cost(remainders.bytes());
        bytes.max(self.config.journal_file_bytes).min(self.config.carry_bytes_max())
    }

    /// Returns whether the journal has capacity for these entries and `spare` bytes more, beside all that is queued or
    /// permitted. See `space/capacity.rs`.
    pub(crate) fn has_journal_capacity(&self, entries: EntryTotals, spare: u64) -> bool {
        let promised = self.permits.promised() + entries;
        self.journal.capacity_bytes(&self.config) >= self.config.journal_cost(promised) + spare
    }

    /// Returns the free journal bytes that no permit covers.
    pub(crate) fn journal_bytes_left(&self) -> u64 {
        let promised = self.config.journal_cost(self.permits.promised());
        self.journal.capacity_bytes(&self.config).saturating_sub(promised)
    }

    /// Returns whether the first waiting batch, or the first other waiting entry, waits for capacity in the journal.
    pub(crate) fn lacks_journal_capacity(&self) -> bool {
        let lacks = |bytes, spare| !self.has_journal_capacity(EntryTotals::one(bytes), spare);
        self.permits.changes.front_wants(|_, bytes| lacks(bytes, 0))
            || self.permits.batches.front_wants(|_, bytes| lacks(bytes, self.carry_reserve_bytes()))
    }

    /// Returns whether somebody waits for recycling: for capacity in a journal that cannot grow, or for memory.
    pub(crate) fn awaits_recycling(&self) -> bool {
        let lacks_capacity = self.lacks_journal_capacity();
        (lacks_capacity && !self.journal.can_grow(&self.config))
            || (!lacks_capacity && self.permits.batches.has_waiting() && self.wants_memory())
    }
}

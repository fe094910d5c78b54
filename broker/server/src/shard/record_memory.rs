//! Hands out the memory for the records of a shard's fetch responses, which a response holds from just before its read
//! until the socket has accepted it (`docs/design/memory.md`).
//!
//! All readers share one large pool, which the record cache makes room for. Slow readers can fill that pool for a long
//! time, so there are three reserves that they cannot use up: one for readers that have shown that they are fast, one
//! for those whose speed we do not know yet, and one for small responses, such as those of consumers at the tail.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use ouzel_runtime::sync::{Notify, RemotePermit, RemoteSemaphore};
use ouzel_runtime::{Account, Instant, Shard};
use ouzel_storage::MemoryScale;

use crate::limits::SMALL_RECORDS_BYTES;
use crate::memory::connection_budget::ConnectionBudget;
use crate::memory::fair_semaphore::{FairPermit, FairSemaphore};
use crate::memory::node_pools::NodePools;
use crate::shard::memory_waits::MemoryWaits;

/// How long the cache leaves room for a peak of responses.
const PEAK_TIME: Duration = Duration::from_secs(5);

/// How quickly a connection has drained its responses so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReaderSpeed {
    Slow,
    /// No response was large enough to tell, so the client might never read at all.
    Unknown,
    Fast,
}

/// The memory for records in the responses of one shard.
pub(crate) struct RecordMemory {
    shard: Shard,
    budget: ConnectionBudget,
    pool: FairSemaphore,
    fast_reserve: FairSemaphore,
    unknown_reserve: FairSemaphore,
    small_reserve: FairSemaphore,
    /// The node's memory for batches that are too large for a reserve.
    loans: RemoteSemaphore,
    /// The time and the size of the last peak of [`Self::unusual_bytes`].
    unusual_peak: Cell<(Instant, usize)>,
    pub(crate) waits: MemoryWaits,
    /// Signals that a fetch has found no memory.
    pub(crate) short: Notify,
}

impl RecordMemory {
    pub(crate) fn new(shard: &Shard, budget: ConnectionBudget, pools: &NodePools) -> Self {
        // Whatever one principal holds, the others have room for any single fetch.
        let reserve = |bytes| FairSemaphore::new(bytes, bytes);
        Self {
            shard: shard.clone(),
            budget,
            pool: FairSemaphore::new(budget.record_bytes, budget.reserved_record_bytes),
            fast_reserve: reserve(budget.reserved_record_bytes),
            unknown_reserve: reserve(budget.reserved_record_bytes),
            small_reserve: reserve(budget.small_record_bytes),
            loans: pools.reads.clone(),
            unusual_peak: Cell::new((shard.now(), 0)),
            waits: MemoryWaits::new(shard),
            short: Notify::new(),
        }
    }

    /// Scales the memory that several responses of one principal can hold together. That memory is borrowed from the
    /// cache, which is being scaled down too and has little left to lend, so the scale applies twice. Below a
    /// sixteenth, a reserve would be too small for two of the smallest grants.
    pub(crate) fn set_scale(&self, scale: MemoryScale) {
        let scaled = |bytes: usize| scale.of(scale.of(bytes)).max(bytes / 16);
        self.pool.set_concurrent_max(scaled(self.budget.record_bytes));
        for reserve in [&self.fast_reserve, &self.unknown_reserve] {
            reserve.set_concurrent_max(scaled(self.budget.reserved_record_bytes));
        }
    }

    /// Returns the smallest grant that is worth a read. Only a small response gets less.
    pub(crate) fn grant_bytes_min(&self) -> usize {
        self.budget.part_bytes / 16
    }

    /// Returns the most that a fetch can wait for. A larger batch needs a [loan](Self::borrow_for_read).
    pub(crate) fn first_batch_bytes_max(&self) -> usize {
        self.budget.reserved_record_bytes
    }

    /// Grants as much of `bytes` as is fair, or returns `None` if the reader would have to wait for the minimum.
    ///
    /// Grants shrink with the free memory, so that a few clients that stop reading cannot take all of it.
    pub(crate) fn try_reserve(&self, speed: ReaderSpeed, bytes: RangeInclusive<usize>) -> Option<FairPermit> {
        let divisor = if speed == ReaderSpeed::Fast { 2 } else { 8 };
        let take = |from: &FairSemaphore| {
            let fair_bytes = from.available_concurrently() / divisor;
            from.try_acquire(fair_bytes.min(*bytes.end()).max(*bytes.start()))
        };

        match self.reserve_of(speed) {
            None => take(&self.pool),
            Some(reserve) if reserve.available_concurrently() > self.pool.available_concurrently() => {
                take(reserve).or_else(|| take(&self.pool))
            }
            Some(reserve) => take(&self.pool).or_else(|| take(reserve)),
        }
    }

    /// Grants the memory for a small response to a fetch that has found no other.
    pub(crate) fn try_reserve_small(&self) -> Option<FairPermit> {
        if self.is_short(None) {
            self.short.notify_one();
        }
        self.small_reserve.try_acquire(SMALL_RECORDS_BYTES.min(self.budget.small_record_bytes))
    }

    /// Waits in line for `bytes`, which must not exceed [`Self::first_batch_bytes_max`]. Cancel-safe.
    pub(crate) async fn reserve(&self, speed: ReaderSpeed, bytes: usize) -> FairPermit {
        assert!(bytes <= self.first_batch_bytes_max(), "a larger request would wait for ever");
        if let Some(permit) = self.try_reserve(speed, bytes..=bytes) {
            return permit;
        }

        self.short.notify_one();
        let _waiting = self.waits.begin();
        let from_pool = pin!(self.pool.acquire(bytes));
        // New readers of large batches may all be slow, and in the reserve's line each would block every new consumer.
        let is_too_large = speed == ReaderSpeed::Unknown && bytes > self.budget.reserved_record_bytes / 4;
        match self.reserve_of(speed).filter(|_| !is_too_large) {
            Some(reserve) => select(from_pool, pin!(reserve.acquire(bytes))).await.factor_first().0,
            None => from_pool.await,
        }
    }

    /// Borrows the memory for a large batch from the node, and waits for it in line. Cancel-safe.
    pub(crate) async fn borrow_for_read(&self, bytes: usize) -> RemotePermit {
        self.loans.acquire(bytes.min(self.budget.read_pool_bytes)).await
    }

    /// Returns whether a task of any shard waits in [`borrow_for_read`](Self::borrow_for_read).
    pub(crate) fn is_read_loan_awaited(&self) -> bool {
        self.loans.is_awaited()
    }

    /// Returns whether fetches are held up by the memory that an account holds, or that any account holds.
    pub(crate) fn is_short(&self, account: Option<Account>) -> bool {
        let reserves = [&self.fast_reserve, &self.unknown_reserve];
        let is_awaited = self.pool.is_short(account) || reserves.iter().any(|reserve| reserve.is_short(account));

        // These readers do not wait in line as long as they can get small responses, but they are held up all the same.
        let is_full = |part: &FairSemaphore| part.is_exhausted(account, self.grant_bytes_min());
        let is_crowded = is_full(&self.pool) && reserves.into_iter().any(is_full);

        // We do not track who has a loan, but only a large response can have one.
        let is_loan_awaited = self.used_bytes(account) >= self.budget.part_bytes && self.loans.is_awaited();
        is_awaited || is_crowded || is_loan_awaited
    }

    /// Returns the bytes that an account holds, or that all accounts hold.
    pub(crate) fn used_bytes(&self, account: Option<Account>) -> usize {
        let parts = [&self.pool, &self.fast_reserve, &self.unknown_reserve, &self.small_reserve];
        parts.iter().map(|part| part.held(account)).sum()
    }

    /// Returns the bytes that responses hold beyond what the cache leaves for them anyway.
    pub(crate) fn unusual_bytes(&self) -> usize {
        self.used_bytes(None).saturating_sub(2 * self.budget.part_bytes)
    }

    /// Returns the peak of [`Self::unusual_bytes`] in the last few seconds. A cache that grew back between two
    /// responses would take fresh pages, while the allocator still holds those of the last response.
    pub(crate) fn recent_unusual_bytes(&self) -> usize {
        let now = self.shard.now();
        let (peak_at, peak_bytes) = self.unusual_peak.get();
        let bytes = self.unusual_bytes();
        if bytes < peak_bytes && now < peak_at + PEAK_TIME {
            return peak_bytes;
        }

        self.unusual_peak.set((now, bytes));
        bytes
    }

    /// Returns whether a permit is from the pool rather than from a reserve.
    pub(crate) fn is_from_pool(&self, permit: &FairPermit) -> bool {
        self.pool.has_granted(permit)
    }

    fn reserve_of(&self, speed: ReaderSpeed) -> Option<&FairSemaphore> {
        match speed {
            ReaderSpeed::Slow => None,
            ReaderSpeed::Unknown => Some(&self.unknown_reserve),
            ReaderSpeed::Fast => Some(&self.fast_reserve),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use ouzel_runtime::sim::{SimDisk, SimOutcome, run_sim};

    use super::*;

    const MIB: usize = 1024 * 1024;

    /// Runs a test with two shards of 256 MiB each, as with the defaults on two cores.
    fn with_two_shards(test: impl FnOnce(RecordMemory, RecordMemory)) {
        let budget = ConnectionBudget::new(256 * MIB).among(2);
        let pools = NodePools::new(&budget, 2);
        let outcome = run_sim(1, SimDisk::new(1), async |shard| {
            test(RecordMemory::new(&shard, budget, &pools), RecordMemory::new(&shard, budget, &pools));
        });
        assert!(matches!(outcome, SimOutcome::Done(())));
    }

    /// Takes batches of 1 MiB until there is no memory left for such a reader.
    fn fill(memory: &RecordMemory, speed: ReaderSpeed) -> Vec<FairPermit> {
        std::iter::from_fn(|| memory.try_reserve(speed, MIB..=MIB)).collect()
    }

    #[test]
    fn a_fast_reader_gets_half_of_the_free_memory_and_any_other_reader_an_eighth() {
        with_two_shards(|memory, _| {
            let granted = |speed, bytes| memory.try_reserve(speed, bytes).map(|permit| permit.count() / MIB);
            assert_eq!(granted(ReaderSpeed::Fast, MIB..=24 * MIB), Some(24));
            assert_eq!(granted(ReaderSpeed::Fast, MIB..=50 * MIB), Some(28));
            assert_eq!(granted(ReaderSpeed::Slow, MIB..=50 * MIB), Some(7));
            assert_eq!(granted(ReaderSpeed::Slow, 10 * MIB..=50 * MIB), Some(10));
        });
    }

    #[test]
    fn slow_readers_wait_only_for_each_other() {
        with_two_shards(|memory, _| {
            let mut slow = fill(&memory, ReaderSpeed::Slow);
            assert!(slow.len() == 56 && !memory.is_short(None));
            let mut waiting = Box::pin(memory.reserve(ReaderSpeed::Slow, MIB));
            assert!(waiting.as_mut().now_or_never().is_none() && memory.is_short(None));

            let unknown = fill(&memory, ReaderSpeed::Unknown);
            let fast = fill(&memory, ReaderSpeed::Fast);
            assert_eq!((unknown.len(), fast.len()), (12, 12));
            assert!(memory.try_reserve_small().is_some());

            slow.pop();
            assert!(waiting.now_or_never().is_some());
        });
    }

    #[test]
    fn a_waiting_reader_takes_whichever_memory_is_released_first() {
        for released in [ReaderSpeed::Slow, ReaderSpeed::Fast] {
            with_two_shards(|memory, _| {
                let mut held = [ReaderSpeed::Slow, ReaderSpeed::Fast].map(|speed| fill(&memory, speed));
                assert!(memory.is_short(None), "a fast reader would only get small responses");
                let mut waiting = Box::pin(memory.reserve(ReaderSpeed::Fast, MIB));
                assert!(waiting.as_mut().now_or_never().is_none());

                held[usize::from(released == ReaderSpeed::Fast)].pop();
                assert!(waiting.now_or_never().is_some());
                assert!(!memory.is_short(None));
            });
        }
    }

    #[test]
    fn new_readers_of_large_batches_do_not_block_other_new_readers() {
        with_two_shards(|memory, _| {
            let _pool = fill(&memory, ReaderSpeed::Slow);
            let _first = memory.try_reserve(ReaderSpeed::Unknown, 10 * MIB..=10 * MIB).expect("the reserve is free");
            let mut second = Box::pin(memory.reserve(ReaderSpeed::Unknown, 10 * MIB));
            assert!(second.as_mut().now_or_never().is_none());
            assert!(memory.reserve(ReaderSpeed::Unknown, MIB).now_or_never().is_some());
        });
    }

    #[test]
    fn a_shard_has_a_shortage_while_another_one_waits_for_its_loan() {
        with_two_shards(|one, other| {
            let bytes = one.first_batch_bytes_max();
            let _records = one.try_reserve(ReaderSpeed::Fast, bytes..=bytes).expect("free");
            let loan = one.borrow_for_read(100 * MIB).now_or_never().expect("the largest batch takes the whole pool");

            let mut waiting = Box::pin(other.borrow_for_read(5 * MIB));
            assert!(waiting.as_mut().now_or_never().is_none());
            assert!(one.is_short(None) && !other.is_short(None));

            drop(loan);
            assert!(waiting.now_or_never().is_some());
        });
    }
}

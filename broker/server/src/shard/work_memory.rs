//! Hands out a shard's work memory, which requests use while they are decoded, handled and encoded, even if some of
//! that happens on another shard. A request gets its grant before it allocates, and keeps part of it until its response
//! is sent.
//!
//! The initial grant is estimated from the rows of the request, and a response that describes broker state enlarges it
//! as it is built. A request waits if others hold the memory, and is rejected if it needs more than the current limit
//! for one request. Only one request per node at a time may exceed the memory of its shard.
//!
//! The memory has a part for small grants and a part for large ones. To avoid deadlocks, only the request that holds
//! the *turn* may wait for the large part, and a request that is waiting for the turn holds none of that part. A grant
//! that may still grow keeps the turn from its first large permit until its response. No request waits for the small
//! part while it holds a permit.

use std::cell::Cell;
use std::rc::Rc;

use ouzel_runtime::sync::{Notify, RemoteLock, RemotePermit, Semaphore};
use ouzel_runtime::{Account, Shard};
use ouzel_storage::MemoryScale;

use crate::limits::{WORK_CHECK_PAUSE, WORK_FREE_BYTES, WORK_SMALL_BYTES_MAX};
use crate::memory::fair_semaphore::{FairPermit, FairSemaphore};
use crate::memory::work_budget::WorkBudget;

/// Error: a request needs more work memory than one request may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the request needs at least {needed} bytes of memory, but the limit is {max}; split it, or raise memory.bytes.max"
)]
pub(crate) struct OverBudget {
    pub(crate) needed: usize,
    pub(crate) max: usize,
}

/// Whether a grant may be enlarged while its permits are in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growth {
    /// The request may wait long, for records, the disk or other nodes. So it does not keep the turn.
    Fixed,
    /// The request describes the state of the broker.
    Growing,
}

/// The result of a question whose response may take only a given number of bytes: the response with its bytes, or the
/// bytes that it would take.
pub(crate) type Fitted<R> = Result<(R, usize), usize>;

/// Returns `response` if its `bytes` fit into `room`.
pub(crate) fn fitted<R>(response: R, bytes: usize, room: usize) -> Fitted<R> {
    if bytes <= room { Ok((response, bytes)) } else { Err(bytes) }
}

/// The work memory of one request. Dropping it releases the memory.
#[derive(Default)]
pub(crate) struct WorkGrant {
    /// Bytes that the request has claimed.
    used: usize,
    permit: Option<FairPermit>,
    /// Whether `permit` is of the large part.
    is_large: bool,
    turn: Option<FairPermit>,
    excess: Option<Excess>,
}

impl WorkGrant {
    /// Returns the bytes that the request has claimed.
    pub(crate) fn used_bytes(&self) -> usize {
        self.used
    }

    /// Makes the grant [fixed](Growth::Fixed), because the request has all its memory and may wait long.
    pub(crate) fn fix(&mut self) {
        self.turn = None;
    }

    /// Releases all but the memory of an encoded response of `bytes`. Returns the bytes that the grant does not cover.
    pub(crate) fn keep(&mut self, bytes: usize) -> usize {
        self.turn = None;
        let Some(permit) = &mut self.permit else { return bytes };
        if bytes <= permit.count() {
            drop(permit.split(permit.count() - bytes));
            self.excess = None;
        }
        bytes - permit.count()
    }

    /// Returns the bytes that the request may claim in total without another permit.
    fn granted(&self) -> usize {
        match (&self.excess, &self.permit) {
            (Some(excess), _) => excess.bytes,
            (None, Some(permit)) => permit.count(),
            (None, None) => WORK_FREE_BYTES,
        }
    }

    /// Returns the bytes that the grant holds of the large part, or of the small one.
    fn held(&self, is_large: bool) -> usize {
        self.permit.as_ref().filter(|_| self.is_large == is_large).map_or(0, FairPermit::count)
    }

    /// Adds a permit. It replaces a permit of the other part.
    fn add(&mut self, more: FairPermit, is_large: bool) {
        match &mut self.permit {
            Some(permit) if self.is_large == is_large => permit.merge(more),
            _ => (self.permit, self.is_large) = (Some(more), is_large),
        }
    }
}

/// The right of one request of a node to exceed the work memory of its shard, up to `bytes`.
struct Excess {
    bytes: usize,
    _of_node: RemotePermit,
    is_here: Rc<Cell<bool>>,
}

impl Drop for Excess {
    fn drop(&mut self) {
        self.is_here.set(false);
    }
}

/// The permits of one shard.
pub(crate) struct WorkMemory {
    shard: Shard,
    budget: WorkBudget,
    scale: Cell<MemoryScale>,
    small: FairSemaphore,
    large: FairSemaphore,
    turn: FairSemaphore,
    /// Held while a request of any shard has the [`Excess`].
    excess_of_node: RemoteLock,
    is_excess_here: Rc<Cell<bool>>,
    /// Limits the tasks of native requests.
    pub(crate) tasks: Semaphore,
    /// Signals that a request has begun to wait for memory, or has got a large permit.
    pub(crate) changed: Notify,
    /// The peak number of bytes that were granted at the same time.
    #[cfg(feature = "sim")]
    pub(crate) used_bytes_max: Cell<usize>,
}

impl WorkMemory {
    pub(crate) fn new(shard: &Shard, budget: WorkBudget, excess_of_node: &RemoteLock) -> Self {
        Self {
            shard: shard.clone(),
            budget,
            scale: Cell::new(MemoryScale::FULL),
            small: FairSemaphore::new(budget.small_bytes, budget.reserve_bytes),
            large: FairSemaphore::new(budget.large_bytes, budget.reserve_bytes),
            turn: FairSemaphore::new(1, 0),
            excess_of_node: excess_of_node.clone(),
            is_excess_here: Rc::default(),
            tasks: Semaphore::new(budget.task_count),
            changed: Notify::new(),
            #[cfg(feature = "sim")]
            used_bytes_max: Cell::new(0),
        }
    }

    /// Returns the most bytes that one request may have.
    pub(crate) fn request_bytes_max(&self) -> usize {
        self.budget.request_bytes_max(self.scale.get())
    }

    /// Returns the most bytes of a new batch that a codec may hold unpacked. They come on top of the work memory, so
    /// large state halves them.
    pub(crate) fn unpacked_bytes_max(&self) -> usize {
        if self.scale.get() == MemoryScale::FULL { self.request_bytes_max() } else { self.request_bytes_max() / 2 }
    }

    /// Scales the memory of one request, and that of several requests of one principal. Earlier grants stay.
    pub(crate) fn set_scale(&self, scale: MemoryScale) {
        self.scale.set(scale);
        self.small.set_concurrent_max(scale.of(self.budget.small_bytes));
        self.large.set_concurrent_max(scale.of(self.budget.large_bytes));
    }

    /// Returns a [fixed](Growth::Fixed) grant of `bytes`, if that takes no waiting.
    pub(crate) fn try_grant(&self, bytes: usize) -> Option<WorkGrant> {
        let mut grant = WorkGrant { used: bytes, ..WorkGrant::default() };
        if bytes <= WORK_FREE_BYTES {
            return Some(grant);
        }
        let may_use_large = bytes <= self.request_bytes_max() && self.turn.available() > 0;
        match may_use_large.then(|| self.large.try_acquire(bytes)).flatten() {
            Some(permit) => grant.add(permit, true),
            None if bytes <= self.small_bytes_max() => grant.add(self.small.try_acquire(bytes)?, false),
            None => return None,
        }
        self.note_grant(&grant);
        Some(grant)
    }

    /// Waits for a grant of `bytes`. The caller must hold no other grant of the same request. Cancel-safe.
    pub(crate) async fn grant(&self, bytes: usize, growth: Growth) -> Result<WorkGrant, OverBudget> {
        if (growth == Growth::Fixed || bytes <= WORK_FREE_BYTES)
            && let Some(grant) = self.try_grant(bytes)
        {
            return Ok(grant);
        }
        self.check(bytes)?;
        let mut grant = WorkGrant { used: bytes, ..WorkGrant::default() };
        if bytes <= self.small_bytes_max() {
            grant.add(self.take(&self.small, 0, bytes).await, false);
        } else {
            // On the heap, because each connection would otherwise have memory for this rare case.
            Box::pin(self.enlarge(&mut grant, bytes, bytes)).await;
        }
        if growth == Growth::Fixed {
            grant.turn = None;
        }
        self.note_grant(&grant);
        Ok(grant)
    }

    /// Claims `bytes` more for a [growing](Growth::Growing) grant, or for one without permits. Waits if necessary.
    pub(crate) async fn claim(&self, grant: &mut WorkGrant, bytes: usize) -> Result<(), OverBudget> {
        self.make_room(grant, bytes).await?;
        grant.used += bytes;
        Ok(())
    }

    /// Asks a question whose response has an unknown size, and claims the memory of the response. `ask` gets the bytes
    /// that the response may take. If they are too few, the grant is enlarged and the question is asked again.
    pub(crate) async fn fit<R, F: Future<Output = Fitted<R>>>(
        &self,
        grant: &mut WorkGrant,
        mut ask: impl FnMut(usize) -> F,
    ) -> Result<R, OverBudget> {
        loop {
            match ask(grant.granted() - grant.used).await {
                Ok((response, bytes)) => return self.claim(grant, bytes).await.map(|()| response),
                Err(bytes) => self.make_room(grant, bytes).await?,
            }
        }
    }

    /// Returns whether requests wait for the memory of an account or of any account, or may do so on other shards.
    pub(crate) fn is_short(&self, account: Option<Account>) -> bool {
        let has_excess = self.is_excess_here.get() && self.large.held(account) >= self.budget.large_bytes;
        self.small.is_short(account) || self.large.is_short(account) || has_excess
    }

    /// Waits for a pause, and then until the caller's memory [is short](Self::is_short). Cancel-safe.
    pub(crate) async fn until_short(&self) {
        self.shard.sleep(WORK_CHECK_PAUSE).await;
        while !self.is_short(Some(Account::current())) {
            self.shard.sleep(WORK_CHECK_PAUSE).await;
        }
    }

    /// Returns the bytes of this shard that are granted now.
    pub(crate) fn used_bytes(&self) -> usize {
        self.small.held(None) + self.large.held(None)
    }

    /// Returns the size of the largest grant from the small part. A principal that uses the large part may keep the
    /// turn for long, so the others then get as much as the reserve has.
    fn small_bytes_max(&self) -> usize {
        let is_alone = self.large.held(Some(Account::current())) == self.large.held(None);
        if is_alone { WORK_SMALL_BYTES_MAX } else { self.budget.reserve_bytes }
    }

    fn check(&self, needed: usize) -> Result<(), OverBudget> {
        let max = self.request_bytes_max();
        if needed <= max { Ok(()) } else { Err(OverBudget { needed, max }) }
    }

    /// Enlarges a grant until `bytes` more can be claimed. Takes an eighth more, so that a response grows in few steps.
    async fn make_room(&self, grant: &mut WorkGrant, bytes: usize) -> Result<(), OverBudget> {
        let needed = grant.used.saturating_add(bytes);
        if needed <= grant.granted() {
            return Ok(());
        }
        self.check(needed)?;
        let wanted = needed + needed / 8;
        if wanted <= self.small_bytes_max()
            && grant.turn.is_none()
            && let Some(more) = self.small.try_acquire(wanted - grant.held(false))
        {
            grant.add(more, false);
        } else {
            Box::pin(self.enlarge(grant, needed, wanted)).await;
        }
        self.note_grant(grant);
        Ok(())
    }

    /// Takes the turn, and gives a grant `wanted` bytes of the large part, or all of that part. Also takes the
    /// [`Excess`] if `needed` is more than the part.
    async fn enlarge(&self, grant: &mut WorkGrant, needed: usize, wanted: usize) {
        if grant.turn.is_none() {
            assert_eq!(grant.held(true), 0, "a fixed grant does not grow");
            grant.turn = Some(self.turn.acquire(1).await);
        }
        let held = grant.held(true);
        let more = self.take(&self.large, held, wanted.min(self.budget.large_bytes) - held).await;
        grant.add(more, true);
        if let Some(excess) = &mut grant.excess {
            // The limit of a request has risen meanwhile.
            excess.bytes = needed;
        } else if needed > self.budget.large_bytes {
            let of_node = self.excess_of_node.lock().await;
            self.is_excess_here.set(true);
            grant.excess = Some(Excess {
                bytes: self.request_bytes_max().max(needed),
                _of_node: of_node,
                is_here: Rc::clone(&self.is_excess_here),
            });
        }
    }

    /// Takes `bytes` of a part, for a request that has `held` of it already.
    async fn take(&self, part: &FairSemaphore, held: usize, bytes: usize) -> FairPermit {
        if let Some(permit) = part.try_acquire(bytes) {
            return permit;
        }
        self.changed.notify_one();
        part.acquire_beside(held, bytes).await
    }

    /// Signals a large grant, so that the log's cache makes room for it.
    fn note_grant(&self, grant: &WorkGrant) {
        #[cfg(feature = "sim")]
        self.used_bytes_max.set(self.used_bytes_max.get().max(self.used_bytes()));
        if grant.granted() > self.budget.small_bytes {
            self.changed.notify_one();
        }
    }
}

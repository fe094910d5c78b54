//! Enforces a connection's produce and fetch quotas in both protocols (`docs/design/memory.md`).
//!
//! A produce request waits for its quota and pays before its body is read. A fetch waits before it reserves memory for
//! records, but pays afterwards, when its size is known. Other requests are never throttled.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ouzel_protocol::access::QuotaKey;
use ouzel_runtime::sync::{Permit, Semaphore};
use ouzel_runtime::{Account, Instant, timeout_at};

use crate::connection::Connection;
use crate::connection::backlog::Backlog;
use crate::limits::{FETCH_THROTTLE_TIME_MAX, PRODUCE_THROTTLE_TIME_MAX, QUOTA_CHECK_PAUSE, QUOTA_WAIT_MAX};
use crate::net::connection_error::ConnectionError;
use crate::security::bucket::{BURST, BucketUser, TURN_KEPT};

// The quota of an unused turn is not lost.
const _: () = assert!(TURN_KEPT.as_millis() + QUOTA_CHECK_PAUSE.as_millis() < BURST.as_millis());

/// The state of one connection's waits.
pub(super) struct Throttle {
    /// One permit. The fetch that waits at the connection's position in the queue holds it.
    fetches: Semaphore,
    /// The time until which the metric has the pauses of this connection.
    counted_until: Cell<Instant>,
    /// The payment for the current produce request, which is refundable until the client turns out to be allowed to
    /// write one of its batches.
    refundable: Cell<Option<(Rc<BucketUser>, usize)>>,
    backlog: RefCell<Backlog>,
}

/// The turn of a fetch. Dropping it passes an unused turn on.
pub(crate) struct FetchTurn {
    sharer: Rc<BucketUser>,
    _of_connection: Option<Permit>,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self {
            fetches: Semaphore::new(1),
            counted_until: Cell::new(Instant::from_nanos(0)),
            refundable: Cell::new(None),
            backlog: RefCell::default(),
        }
    }
}

impl Drop for FetchTurn {
    fn drop(&mut self) {
        self.sharer.leave();
    }
}

impl Connection {
    /// Charges bytes to the client's quota. Returns false if the client must wait for its turn instead.
    pub(crate) fn try_pay(&self, key: QuotaKey, bytes: usize) -> bool {
        bytes == 0 || self.gate.sharer(key).is_none_or(|sharer| sharer.try_pay(bytes, self.state.shard.now()))
    }

    /// Charges bytes that cannot wait, even if another connection has taken the turn since they were read.
    pub(crate) fn pay(&self, key: QuotaKey, bytes: usize) {
        if !self.try_pay(key, bytes)
            && let Some(sharer) = self.gate.sharer(key)
        {
            sharer.add_debt(bytes);
        }
    }

    /// Records where the next request's body is in the stream.
    pub(crate) fn begin_body(&self, position: u64, bytes: usize) {
        self.throttle.backlog.borrow_mut().begin(position..position + bytes as u64);
    }

    /// Pays for a produce request as [`Self::try_pay`] does. Without [`Self::keep_payment`], it is refunded.
    pub(crate) fn try_pay_for_produce(&self, bytes: usize) -> bool {
        let Some(sharer) = self.gate.sharer(QuotaKey::ProducerByteRate) else { return true };
        let is_paid = sharer.try_pay(bytes, self.state.shard.now());
        self.throttle.refundable.set(is_paid.then_some((sharer, bytes)));
        is_paid
    }

    /// Makes the payment for the current produce request final.
    pub(crate) fn keep_payment(&self) {
        self.throttle.refundable.set(None);
    }

    /// Refunds the last produce request if it was incomplete, denied or given up.
    pub(super) fn refund_unused(&self) {
        if let Some((sharer, bytes)) = self.throttle.refundable.take() {
            sharer.refund(bytes);
        }
    }

    /// Fails if the client may have given up on a produce request while it waited for the quota, since the retry would
    /// be a duplicate. Call it after reading the body, because the client's FIN only arrives after the body.
    pub(crate) fn check_awaited(&self, has_response: bool, timeout_ms: u32) -> Result<(), ConnectionError> {
        let mut backlog = self.throttle.backlog.borrow_mut();
        if !has_response || !backlog.has_waited() {
            return Ok(());
        }
        let progress = self.peer_progress();
        let is_in_time = backlog.finish(Duration::from_millis(timeout_ms.into()), progress.received);
        if is_in_time && !progress.is_closing { Ok(()) } else { Err(ConnectionError::QuotaTimeout) }
    }

    /// Waits until the client has paid for a produce request, or until the broker stops.
    pub(crate) async fn pay_for_produce(&self, bytes: usize) -> Result<(), ConnectionError> {
        let shard = &self.state.shard;
        let deadline = shard.now() + QUOTA_WAIT_MAX;
        while let Some(sharer) = self.gate.sharer(QuotaKey::ProducerByteRate)
            && !self.try_pay_for_produce(bytes)
            && !self.state.stopping.is_set()
        {
            let before = shard.now();
            if before >= deadline {
                return Err(ConnectionError::QuotaTimeout);
            }
            self.wait_in_queue(&sharer, bytes, deadline).await?;
            let wait = Duration::from_nanos(shard.now().as_nanos() - before.as_nanos());
            self.throttle.backlog.borrow_mut().note_wait(wait, self.peer_progress().received);
        }
        Ok(())
    }

    /// Waits until the client's quota allows a read, at most until about the deadline of the fetch. The connection then
    /// stays in the queue for its next fetch. Returns `None` in that case, and if the client has no quota.
    pub(crate) async fn fetch_turn(&self, deadline: Instant) -> Result<Option<FetchTurn>, ConnectionError> {
        let Some(sharer) = self.gate.sharer(QuotaKey::ConsumerByteRate) else { return Ok(None) };
        let now = self.state.shard.now();
        if sharer.turn_bytes(now) > 0 {
            return Ok(Some(FetchTurn { sharer, _of_connection: None }));
        }
        drop(sharer);
        // A client that ignores its throttle time must not ask in a busy loop.
        Box::pin(self.wait_for_fetch_turn(deadline.max(now + QUOTA_CHECK_PAUSE))).await
    }

    /// Returns the bytes of records that the client's quota allows in one response now. A long poll that outlasts its
    /// session gets none. Its client logs in again before the next one.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        if self.gate.is_expired() {
            return 0;
        }
        let sharer = self.gate.sharer(QuotaKey::ConsumerByteRate);
        sharer.map_or(usize::MAX, |sharer| sharer.turn_bytes(self.state.shard.now()))
    }

    /// Returns the time for which the client should send no further request, in milliseconds (KIP-219).
    pub(crate) fn throttle_time_ms(&self, key: QuotaKey) -> i32 {
        let Some(sharer) = self.gate.sharer(key) else { return 0 };
        let now = self.state.shard.now();
        let pause = sharer.bucket.debt(now).min(match key {
            QuotaKey::ProducerByteRate => PRODUCE_THROTTLE_TIME_MAX,
            QuotaKey::ConsumerByteRate => FETCH_THROTTLE_TIME_MAX,
        });
        self.count_pause(now, now + pause);
        pause.as_nanos().div_ceil(1_000_000) as i32
    }

    async fn wait_for_fetch_turn(&self, deadline: Instant) -> Result<Option<FetchTurn>, ConnectionError> {
        let state = &self.state;
        let Ok(permit) = timeout_at(&state.shard, deadline, self.throttle.fetches.acquire(1)).await else {
            return Ok(None);
        };
        let mut is_over = false;
        while let Some(sharer) = self.gate.sharer(QuotaKey::ConsumerByteRate) {
            if sharer.turn_bytes(state.shard.now()) > 0 {
                return Ok(Some(FetchTurn { sharer, _of_connection: Some(permit) }));
            }
            if is_over || state.stopping.is_set() || self.ended.is_set() {
                break;
            }
            self.wait_in_queue(&sharer, 0, deadline).await?;
            is_over = state.shard.now() >= deadline || state.memory.work.is_short(Some(Account::current()));
        }
        Ok(None)
    }

    /// Waits until the turn may have come, or until the caller should look for a changed quota.
    async fn wait_in_queue(&self, sharer: &BucketUser, bytes: usize, deadline: Instant) -> Result<(), ConnectionError> {
        let shard = &self.state.shard;
        let now = shard.now();
        let (due, woken) = sharer.join(bytes, now);
        let until = due.unwrap_or(deadline).min(deadline).min(now + QUOTA_CHECK_PAUSE);
        let _ = self.unless_closed(timeout_at(shard, until, woken)).await?;
        self.count_pause(now, shard.now());
        self.gate.check_login()
    }

    /// Adds a pause to the metric. A pause that is both announced and enforced counts once.
    fn count_pause(&self, from: Instant, until: Instant) {
        let counted_until = self.throttle.counted_until.get().max(from);
        if until > counted_until {
            self.throttle.counted_until.set(until);
            let pause_ms = until.as_nanos() / 1_000_000 - counted_until.as_nanos() / 1_000_000;
            self.state.security.throttled_ms.fetch_add(pause_ms, Ordering::Relaxed);
        }
    }
}

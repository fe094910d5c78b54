//! The schedule of the calls that store a share partition at its coordinator (rules S3, S4 and S7). Never knows the
//! stored state. Plain values, any core.

use ouzel_broker_core::coordination::MonotonicMs;
use ouzel_protocol::share::ShareSequence;

/// Bytes that a share partition may store in each millisecond.
const BYTES_PER_MS: u64 = 1_000;
/// Pause after a call without a result, in ms.
const RETRY_PAUSE_MS: u32 = 100;
/// Longest time without a call, in ms. Each call checks the ticket.
const CHECK_INTERVAL_MS: u32 = 10_000;

/// The number of the store that a response waits for. The default waits for none. A receipt is valid only at the
/// [`SharePartition`](super::SharePartition) that issued it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Receipt(u64);

/// The calls under one ticket.
#[derive(Debug, Default)]
pub(super) struct Stores {
    sequence: u64,
    /// The sequence of the last call that has succeeded.
    confirmed_sequence: u64,
    /// Whether the state has changed since the last call began.
    has_changes: bool,
    is_in_flight: bool,
    /// The newest call that a caller waits for, that has begun, and that has succeeded.
    wanted: Receipt,
    begun: Receipt,
    confirmed: Receipt,
    /// The end of the pause, in the time that one byte takes.
    paused_until: u64,
    check_at: MonotonicMs,
}

impl Stores {
    pub(super) fn new(now: MonotonicMs) -> Self {
        Self { check_at: now.after(CHECK_INTERVAL_MS), ..Self::default() }
    }

    /// Notes a change of the state. Returns the call that will store the change.
    pub(super) fn note_change(&mut self) -> Receipt {
        self.has_changes = true;
        self.request()
    }

    /// Requests a call that begins after this moment.
    pub(super) fn request(&mut self) -> Receipt {
        self.wanted = Receipt(self.begun.0 + 1);
        self.wanted
    }

    pub(super) fn is_confirmed(&self, receipt: Receipt) -> bool {
        receipt <= self.confirmed
    }

    pub(super) fn is_settled(&self) -> bool {
        self.is_confirmed(self.wanted)
    }

    pub(super) fn confirmed_sequence(&self) -> ShareSequence {
        ShareSequence(self.confirmed_sequence)
    }

    /// Returns the time of the next call.
    pub(super) fn deadline(&self) -> MonotonicMs {
        if self.is_in_flight {
            MonotonicMs::NEVER
        } else if self.is_settled() {
            self.check_at
        } else {
            MonotonicMs(self.paused_until / BYTES_PER_MS)
        }
    }

    /// Begins a call. The sequence rises only for a change, so the coordinator writes nothing for a check.
    pub(super) fn begin(&mut self, bytes: usize, now: MonotonicMs) -> ShareSequence {
        assert!(!self.is_in_flight, "a share partition has one store in flight");
        self.is_in_flight = true;
        self.begun.0 += 1;
        self.sequence += u64::from(std::mem::take(&mut self.has_changes));
        self.paused_until = self.paused_until.max(now.0 * BYTES_PER_MS) + bytes as u64;
        self.check_at = now.after(CHECK_INTERVAL_MS);
        ShareSequence(self.sequence)
    }

    pub(super) fn succeed(&mut self) {
        assert!(self.is_in_flight, "only a store in flight succeeds");
        self.is_in_flight = false;
        self.confirmed = self.begun;
        self.confirmed_sequence = self.sequence;
    }

    pub(super) fn fail(&mut self, now: MonotonicMs) {
        assert!(self.is_in_flight, "only a store in flight fails");
        self.is_in_flight = false;
        self.paused_until = self.paused_until.max(now.after(RETRY_PAUSE_MS).0 * BYTES_PER_MS);
    }
}

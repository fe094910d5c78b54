//! Detects clients that are too slow. Instead of setting a timer for every request, each connection records what it is
//! waiting for, and one task per shard (`connections.rs`) periodically compares that with the kernel's counts of
//! received and acknowledged bytes.
//!
//! As long as nobody waits for its memory, a client may be as slow as it likes, and is only closed if it stops for at
//! least [`ClientLimits::wait_ms`] in the middle of a frame or a response. During a shortage, a client that pauses or
//! would take too long becomes a *laggard* (`transfer.rs`), and the shard closes laggards until the shortage is over.
//! If a principal has only used up its own share of memory, that applies only to its own clients.

use std::cell::Cell;
use std::time::Duration;

use ouzel_runtime::{Instant, PeerProgress};

use crate::config::setup::ClientLimits;
use crate::connection::transfer::{Allowance, Direction, Laggard, Transfer};
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::shard::connection_memory::Shortage;

/// How long a reader may pause during a shortage, in multiples of [`ClientLimits::shortage_ms`]. That is longer than
/// for a frame because acknowledgements come in bursts, and longer still once we have seen it read slowly but steadily.
const READER_GRACE_FACTOR: u32 = 2;
const STEADY_READER_GRACE_FACTOR: u32 = 4;
/// How long a reader may pause while nobody waits for its memory, in multiples of [`ClientLimits::wait_ms`]. By default
/// that comes to the idle timeout, as in Kafka. We see no progress until a client has worked through a good part of its
/// receive buffer, which takes minutes for a kafka-go application with many partitions.
const READER_WAIT_FACTOR: u64 = 20;

/// The bytes that a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReceiveState {
    /// None: the requests of the client are being handled.
    Nothing,
    /// The next frame.
    Next { since: Instant },
    /// The rest of a frame.
    Frame(Frame),
}

/// A frame that has not arrived completely, or waits for memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    /// The progress since the frame began, or since it last got memory after a wait.
    transfer: Transfer,
    bytes: u64,
    /// Position of the frame's end in the stream.
    ends_at: u64,
    is_waiting_for_memory: bool,
}

/// What one connection is waiting for, and since when.
#[derive(Debug)]
pub(crate) struct Watch {
    receiving: Cell<ReceiveState>,
    /// The bytes of the message that is being sent.
    sending: Cell<Option<usize>>,
    /// The client's progress with its responses, once a check has seen it behind.
    drain: Cell<Option<Transfer>>,
    /// Whether checks have ever seen the client make progress with a response.
    is_steady_reader: Cell<bool>,
    /// Whether the client has got the memory of its last response on the assumption that it reads quickly.
    is_quick_read_expected: Cell<bool>,
    /// The time until which the client may have locks on jobs.
    locked_until: Cell<Option<Instant>>,
}

/// The circumstances of one check of a connection.
#[derive(Clone, Copy)]
pub(crate) struct Check<'a> {
    pub(crate) now: Instant,
    pub(crate) limits: &'a ClientLimits,
    /// The memory that requests are waiting for, and that the connection's principal holds.
    pub(crate) shortage: Shortage,
    /// Whether the client has requests without a response.
    pub(crate) is_asking: bool,
    /// The bytes of the responses that wait for the message that is being sent.
    pub(crate) queued_bytes: usize,
}

impl Watch {
    pub(crate) fn new() -> Self {
        Self {
            receiving: Cell::new(ReceiveState::Nothing),
            sending: Cell::new(None),
            drain: Cell::new(None),
            is_steady_reader: Cell::new(false),
            is_quick_read_expected: Cell::new(true),
            locked_until: Cell::new(None),
        }
    }

    pub(crate) fn receiving(&self, receiving: ReceiveState) {
        self.receiving.set(receiving);
    }

    /// Records that the next `bytes` bytes of the stream, starting at `position`, belong to one frame.
    pub(crate) fn frame(&self, now: Instant, position: u64, bytes: usize) {
        let bytes = bytes as u64;
        let transfer = Transfer::new(now, position);
        let frame = Frame { transfer, bytes, ends_at: position + bytes, is_waiting_for_memory: false };
        self.receiving.set(ReceiveState::Frame(frame));
    }

    /// Records that the frame is waiting for memory. The client may be unable to send more in the meantime.
    pub(crate) fn waits_for_memory(&self) {
        if let ReceiveState::Frame(frame) = self.receiving.get() {
            self.receiving.set(ReceiveState::Frame(Frame { is_waiting_for_memory: true, ..frame }));
        }
    }

    /// Records that the frame has its memory. The time that it spent waiting does not count against the client.
    pub(crate) fn has_memory(&self, now: Instant, position: u64) {
        if let ReceiveState::Frame(frame) = self.receiving.get() {
            self.frame(now, position, frame.ends_at.saturating_sub(position) as usize);
        }
    }

    /// Records that a message of this size is being sent, or that none is.
    pub(crate) fn sending(&self, bytes: Option<usize>) {
        self.sending.set(bytes);
        self.drain.set(None);
    }

    pub(super) fn is_sending(&self) -> bool {
        self.sending.get().is_some()
    }

    /// Records whether the next response is large because the client was fast, or uses reserved memory. Otherwise it is
    /// as small as it can be, so closing a slow client would only make it start the same response again.
    pub(super) fn expect_quick_read(&self, is_expected: bool) {
        self.is_quick_read_expected.set(is_expected);
    }

    /// Records that the client holds locks on jobs. Closing the connection would release them, so it does not count as
    /// idle while they last.
    pub(crate) fn has_locks(&self, until: Instant) {
        self.locked_until.update(|earlier| earlier.max(Some(until)));
    }

    /// Checks the client, and returns its rating if it is too slow for a shortage.
    /// `progress` reads the kernel's counts, and is only called if they matter.
    ///
    /// # Errors
    /// The reason why the connection has to be closed.
    pub(crate) fn check(
        &self,
        check: Check<'_>,
        progress: impl FnOnce() -> PeerProgress,
    ) -> Result<Option<Laggard>, ConnectionError> {
        let receiving = self.receiving.get();
        let is_sending = self.is_sending();
        // A client with requests in flight holds memory even if its unread responses are only in the socket's buffer.
        let may_be_behind = is_sending || (check.shortage.responses && check.is_asking);
        let needs_progress = may_be_behind || matches!(receiving, ReceiveState::Frame(_));
        let progress = if needs_progress { progress() } else { PeerProgress::default() };

        let mut of_frame = None;
        match receiving {
            ReceiveState::Frame(mut frame) => {
                frame.transfer = frame.transfer.observe(check.now, progress.received);
                self.receiving.set(ReceiveState::Frame(frame));
                of_frame = frame.check(check, progress)?;
            }
            ReceiveState::Next { since } if !is_sending && !check.is_asking => {
                let is_idle = check.now > since + Duration::from_millis(check.limits.idle_ms);
                if is_idle && Some(check.now) > self.locked_until.get() {
                    return Err(ConnectionError::Idle);
                }
            }
            ReceiveState::Next { .. } | ReceiveState::Nothing => {}
        }

        if is_sending || (may_be_behind && progress.unsent > 0) {
            return Ok(self.check_drain(check, progress)?.max(of_frame));
        }
        self.drain.set(None);
        Ok(of_frame)
    }

    fn check_drain(&self, check: Check<'_>, progress: PeerProgress) -> Result<Option<Laggard>, ConnectionError> {
        let Check { now, limits, .. } = check;
        let drain = self.drain.get().unwrap_or(Transfer::new(now, progress.acked)).observe(now, progress.acked);
        self.drain.set(Some(drain));
        self.is_steady_reader.update(|is_steady| is_steady || drain.has_moved());

        let pause_ms_max = limits.wait_ms.saturating_mul(READER_WAIT_FACTOR).min(limits.idle_ms);
        if drain.stalled_for(now) > Duration::from_millis(pause_ms_max) {
            return Err(ConnectionError::Slow("the client is not reading its responses"));
        }
        if !check.shortage.responses {
            return Ok(None);
        }

        let held_bytes = (self.sending.get().unwrap_or(progress.unsent as usize) + check.queued_bytes) as u64;
        let factor = if self.is_steady_reader.get() { STEADY_READER_GRACE_FACTOR } else { READER_GRACE_FACTOR };
        let pause = Duration::from_millis(limits.shortage_ms) * factor;
        let total =
            if self.is_quick_read_expected.get() { limits::SHORTAGE_QUICK_TIME_MAX } else { slow_time_max(held_bytes) };
        Ok(drain.laggard(now, held_bytes, Allowance { pause, total, direction: Direction::Response }))
    }
}

impl Frame {
    fn check(&self, check: Check<'_>, progress: PeerProgress) -> Result<Option<Laggard>, ConnectionError> {
        let Check { now, limits, .. } = check;
        if !self.is_waiting_for_memory && self.transfer.stalled_for(now) > Duration::from_millis(limits.wait_ms) {
            return Err(ConnectionError::Slow("the client sent only part of a request"));
        }

        let has_sent_all_it_can = progress.received >= self.ends_at || progress.is_receive_full;
        if !check.shortage.requests || (self.is_waiting_for_memory && has_sent_all_it_can) {
            return Ok(None);
        }

        // A frame that is still in line holds little memory, so it may take its time. It must not have stalled though,
        // or each of a thousand stalled frames would first get the memory and then hold up the line for a second.
        let total = if self.is_waiting_for_memory { Duration::MAX } else { slow_time_max(self.bytes) };
        let pause = Duration::from_millis(limits.shortage_ms);
        Ok(self.transfer.laggard(now, self.bytes, Allowance { pause, total, direction: Direction::Request }))
    }
}

/// Returns the time that a slow client may take over a transfer during a shortage.
fn slow_time_max(bytes: u64) -> Duration {
    Duration::from_millis(bytes / limits::SHORTAGE_BYTES_PER_MS_MIN).max(limits::SHORTAGE_SLOW_TIME_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Shortage = Shortage { requests: true, responses: true };
    const ENOUGH: Shortage = Shortage { requests: false, responses: false };
    const START: Instant = Instant::from_nanos(0);
    const MIB: usize = 1 << 20;

    #[derive(Debug, PartialEq, Eq)]
    enum Outcome {
        Kept,
        Lagging,
        Closed,
    }

    fn after(ms: u64) -> Instant {
        START + Duration::from_millis(ms)
    }

    fn check_with(watch: &Watch, ms: u64, shortage: Shortage, is_asking: bool, progress: PeerProgress) -> Outcome {
        let limits = ClientLimits { idle_ms: 1000, wait_ms: 100, shortage_ms: 10, ..ClientLimits::default() };
        let check = Check { now: after(ms), limits: &limits, shortage, is_asking, queued_bytes: 0 };
        match watch.check(check, || progress) {
            Ok(None) => Outcome::Kept,
            Ok(Some(_)) => Outcome::Lagging,
            Err(_) => Outcome::Closed,
        }
    }

    /// Checks a client that has sent and acknowledged this many bytes.
    fn check(watch: &Watch, ms: u64, shortage: Shortage, bytes: u64) -> Outcome {
        let progress = PeerProgress { acked: bytes, received: bytes, ..PeerProgress::default() };
        check_with(watch, ms, shortage, false, progress)
    }

    fn idle() -> Watch {
        let watch = Watch::new();
        watch.receiving(ReceiveState::Next { since: START });
        watch
    }

    /// Returns a connection in a frame of `bytes` bytes, which begins at position 0.
    fn in_frame(bytes: usize) -> Watch {
        let watch = Watch::new();
        watch.frame(START, 0, bytes);
        watch
    }

    fn waiting_for_memory(bytes: usize) -> Watch {
        let watch = in_frame(bytes);
        watch.waits_for_memory();
        watch
    }

    /// Returns a connection whose response a check has seen at the start.
    fn sending() -> Watch {
        let watch = Watch::new();
        watch.sending(Some(MIB));
        assert_eq!(check(&watch, 0, ENOUGH, 0), Outcome::Kept);
        watch
    }

    #[test]
    fn idle_connections_and_stalled_transfers_are_closed_after_their_time() {
        for (watch, last_ms) in [(idle(), 1000), (in_frame(MIB), 100), (sending(), 1000)] {
            assert_eq!(check(&watch, last_ms, ENOUGH, 0), Outcome::Kept, "{watch:?}");
            assert_eq!(check(&watch, last_ms + 1, ENOUGH, 0), Outcome::Closed, "{watch:?}");
        }

        let long_poll = check_with(&idle(), 5000, ENOUGH, true, PeerProgress::default());
        assert_eq!(long_poll, Outcome::Kept, "a long poll is not idle");
        assert_eq!(check(&Watch::new(), 5000, SHORT, 0), Outcome::Kept, "the shard is busy, not the client");
        assert_eq!(check(&waiting_for_memory(MIB), 5000, ENOUGH, 0), Outcome::Kept, "the shard has no memory");
    }

    #[test]
    fn a_transfer_that_makes_any_progress_is_kept_while_nobody_waits_for_memory() {
        for watch in [in_frame(MIB), sending()] {
            for step in 1..1000 {
                assert_eq!(check(&watch, step * 90, ENOUGH, step), Outcome::Kept, "{watch:?}");
            }
        }
    }

    #[test]
    fn during_a_shortage_a_stalled_frame_lags_with_memory_or_without() {
        for begin in [in_frame, waiting_for_memory] {
            assert_eq!(check(&begin(MIB), 9, SHORT, 0), Outcome::Kept, "it is too early to tell");
            assert_eq!(check(&begin(MIB), 10, SHORT, 0), Outcome::Lagging);
            assert_eq!(check(&begin(MIB), 10, ENOUGH, 0), Outcome::Kept, "nobody waits");

            let watch = begin(MIB);
            assert_eq!(check(&watch, 10, SHORT, 1 << 19), Outcome::Kept);
            assert_eq!(check(&watch, 20, SHORT, 1 << 19), Outcome::Lagging, "earlier progress does not count");
        }
    }

    #[test]
    fn during_a_shortage_a_moving_frame_lags_only_if_it_holds_its_memory_for_too_long() {
        for (watch, bytes_per_ms, expected) in [
            (in_frame(MIB), 40, Outcome::Kept),
            (in_frame(MIB), 30, Outcome::Lagging),
            (in_frame(50 * MIB), 65, Outcome::Kept),
            (in_frame(50 * MIB), 63, Outcome::Lagging),
            (waiting_for_memory(MIB), 1, Outcome::Kept),
        ] {
            assert_eq!(check(&watch, 50, SHORT, 50 * bytes_per_ms), expected, "{watch:?}");
        }
    }

    #[test]
    fn a_client_that_can_send_no_more_until_its_frame_has_memory_does_not_lag() {
        let stalled = |watch: Watch, progress| {
            check_with(&watch, 0, SHORT, false, progress);
            check_with(&watch, 50, SHORT, false, progress)
        };
        let received = |received| PeerProgress { received, ..PeerProgress::default() };
        assert_eq!(stalled(waiting_for_memory(1000), received(999)), Outcome::Lagging, "a byte is missing");
        assert_eq!(stalled(waiting_for_memory(1000), received(1000)), Outcome::Kept, "the frame has arrived");

        let full = PeerProgress { is_receive_full: true, ..PeerProgress::default() };
        assert_eq!(stalled(waiting_for_memory(1000), full), Outcome::Kept);
        assert_eq!(stalled(in_frame(1000), full), Outcome::Lagging, "it is being read from");
    }

    #[test]
    fn time_spent_waiting_for_memory_does_not_count_against_the_client() {
        let watch = waiting_for_memory(1000);
        watch.has_memory(after(5000), 10);
        assert_eq!(check(&watch, 5009, SHORT, 10), Outcome::Kept);
        assert_eq!(check(&watch, 5100, ENOUGH, 10), Outcome::Kept);
        assert_eq!(check(&watch, 5101, ENOUGH, 10), Outcome::Closed);
    }

    #[test]
    fn during_a_shortage_a_client_that_takes_no_responses_lags() {
        assert_eq!(check(&sending(), 19, SHORT, 0), Outcome::Kept, "it is too early to tell");
        assert_eq!(check(&sending(), 20, SHORT, 0), Outcome::Lagging);
        assert_eq!(check(&sending(), 20, ENOUGH, 0), Outcome::Kept, "nobody waits");

        let asking = Watch::new();
        let unread = PeerProgress { unsent: 1, ..PeerProgress::default() };
        assert_eq!(check_with(&asking, 1, SHORT, true, unread), Outcome::Kept);
        assert_eq!(check_with(&asking, 21, SHORT, true, unread), Outcome::Lagging);
        assert_eq!(check_with(&asking, 22, SHORT, true, PeerProgress::default()), Outcome::Kept, "it has caught up");
    }

    #[test]
    fn a_steady_reader_may_take_longer_over_a_response_that_could_not_have_been_smaller() {
        for (is_quick_read_expected, bytes_per_ms, expected) in
            [(true, 500, Outcome::Lagging), (false, 500, Outcome::Kept), (false, 50, Outcome::Lagging)]
        {
            let watch = Watch::new();
            watch.expect_quick_read(is_quick_read_expected);
            watch.sending(Some(10 * MIB));
            assert_eq!(check(&watch, 0, SHORT, 0), Outcome::Kept);
            assert_eq!(check(&watch, 50, SHORT, 50 * bytes_per_ms), expected, "{watch:?}");
        }
    }

    #[test]
    fn a_client_that_has_been_seen_reading_may_pause_for_longer() {
        let watch = sending();
        assert_eq!(check(&watch, 5, SHORT, 100_000), Outcome::Kept);
        assert_eq!(check(&watch, 44, SHORT, 100_000), Outcome::Kept);
        assert_eq!(check(&watch, 45, SHORT, 100_000), Outcome::Lagging);
    }
}

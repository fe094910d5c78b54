//! Detects clients that are too slow. Instead of setting a timer for every request, each connection records what it is
//! waiting for and since when. One task per shard (`connections.rs`) periodically passes these records to a pure
//! function here, which decides whether to close the connection.
//!
//! Normally a client gets the time given by [`ClientLimits::wait`]. While other requests are waiting for memory, the
//! rule is stricter: a client that is in the middle of sending a frame or receiving responses must keep making
//! progress, as measured by the kernel's counts of received and acknowledged bytes. Progress is measured from the first
//! byte of a frame, even if the frame has no memory yet, so that a single check closes all stalled clients however many
//! there are.
//!
//! There are two exceptions. A client whose frame is waiting for memory is not closed if it has sent all it can,
//! because the frame is complete or the socket buffer is full. And when a principal has only used up its own share of
//! memory, the stricter rule applies only to its own clients.

use std::cell::Cell;
use std::time::Duration;

use ouzel_runtime::{Instant, PeerProgress};

use crate::config::setup::ClientLimits;
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::shard::connection_memory::Shortage;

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
    /// Time at which the frame began, plus the time for which it waited for memory.
    since: Instant,
    bytes: usize,
    /// Position of the frame's end in the stream.
    ends_at: u64,
    /// Time since which the frame waits for memory; `None` if it does not.
    waits_since: Option<Instant>,
}

/// What one connection is waiting for, and since when.
#[derive(Debug)]
pub(crate) struct Watch {
    receiving: Cell<ReceiveState>,
    /// Start of the current send, and its bytes.
    sending: Cell<Option<(Instant, usize)>>,
    /// Bytes that had arrived when the frame began, or at a later check.
    received: Cell<Mark>,
    /// Bytes that the client had acknowledged at an earlier check.
    acked: Cell<Mark>,
    /// The time until which the client may have locks on jobs.
    locked_until: Cell<Option<Instant>>,
}

/// A count of bytes and the time at which it was read; `None` before the first check.
type Mark = Option<(Instant, u64)>;

impl Watch {
    pub(crate) fn new() -> Self {
        Self {
            receiving: Cell::new(ReceiveState::Nothing),
            sending: Cell::new(None),
            received: Cell::new(None),
            acked: Cell::new(None),
            locked_until: Cell::new(None),
        }
    }

    pub(crate) fn receiving(&self, receiving: ReceiveState) {
        self.receiving.set(receiving);
    }

    /// Records that the next `bytes` bytes of the stream, starting at `position`, belong to one frame.
    pub(crate) fn frame(&self, now: Instant, position: u64, bytes: usize) {
        let ends_at = position + bytes as u64;
        self.receiving.set(ReceiveState::Frame(Frame { since: now, bytes, ends_at, waits_since: None }));
        self.received.set(Some((now, position)));
    }

    /// Records that the frame is waiting for memory. The client may be unable to send more in the meantime.
    pub(crate) fn waits_for_memory(&self, now: Instant) {
        if let ReceiveState::Frame(frame) = self.receiving.get() {
            self.receiving.set(ReceiveState::Frame(Frame { waits_since: Some(now), ..frame }));
        }
    }

    /// Records that the frame has its memory. The time that it spent waiting does not count against the client.
    pub(crate) fn has_memory(&self, now: Instant, position: u64) {
        if let ReceiveState::Frame(Frame { since, waits_since: Some(waits_since), bytes, ends_at }) =
            self.receiving.get()
        {
            let since = since + now.saturating_duration_since(waits_since);
            self.receiving.set(ReceiveState::Frame(Frame { since, bytes, ends_at, waits_since: None }));
            self.received.set(Some((now, position)));
        }
    }

    pub(crate) fn sending(&self, sending: Option<(Instant, usize)>) {
        self.sending.set(sending);
        self.acked.set(None);
    }

    /// Records that the client holds locks on jobs. Closing the connection would release them, so it does not count as
    /// idle while they last.
    pub(crate) fn has_locks(&self, until: Instant) {
        self.locked_until.update(|earlier| earlier.max(Some(until)));
    }

    /// Checks the client. `is_asking` says whether it has requests without a response. `progress` reads the kernel's
    /// counts, and is called only if they matter. Returns the reason if the connection has to be closed.
    pub(crate) fn judge(
        &self,
        now: Instant,
        is_asking: bool,
        limits: &ClientLimits,
        shortage: Shortage,
        progress: impl FnOnce() -> PeerProgress,
    ) -> Option<ConnectionError> {
        let seen = self.seen(is_asking);
        let progress = if seen.needs_progress(shortage) { progress() } else { PeerProgress::default() };
        match judge(now, &seen, limits, shortage, progress) {
            Verdict::Mark { received, acked } => {
                self.received.set(received);
                self.acked.set(acked);
                None
            }
            Verdict::Close(ConnectionError::Idle) if Some(now) <= self.locked_until.get() => None,
            Verdict::Close(error) => Some(error),
        }
    }

    fn seen(&self, is_asking: bool) -> Observation {
        Observation {
            receiving: self.receiving.get(),
            sending: self.sending.get(),
            is_asking,
            received: self.received.get(),
            acked: self.acked.get(),
        }
    }
}

/// A connection's state at the time of one check.
#[derive(Clone, Copy, Debug)]
struct Observation {
    receiving: ReceiveState,
    sending: Option<(Instant, usize)>,
    /// Whether requests are in flight.
    is_asking: bool,
    received: Mark,
    acked: Mark,
}

impl Observation {
    /// Returns whether the kernel's counts matter. They do if a frame or a response is being transferred. While memory
    /// for responses is short, they also do if a client with requests in flight may have unread responses in the
    /// socket's buffer.
    fn needs_progress(&self, shortage: Shortage) -> bool {
        let is_moving = matches!(self.receiving, ReceiveState::Frame(_)) || self.sending.is_some();
        is_moving || (shortage.responses && self.is_asking)
    }
}

/// The result of a check.
#[derive(Debug)]
enum Verdict {
    /// The connection stays open. The counts are kept for the next check.
    Mark {
        received: Mark,
        acked: Mark,
    },
    Close(ConnectionError),
}

fn judge(
    now: Instant,
    seen: &Observation,
    limits: &ClientLimits,
    shortage: Shortage,
    progress: PeerProgress,
) -> Verdict {
    if let Some(error) = overdue(now, seen, limits) {
        return Verdict::Close(error);
    }
    let received = match seen.receiving {
        ReceiveState::Frame(frame) if frame.waits_since.is_some() && has_sent_all_it_can(&frame, progress) => {
            Pace::Moving
        }
        ReceiveState::Frame(_) => measure(now, seen.received, progress.received, limits),
        _ => Pace::Open,
    };
    if received == Pace::Stalled && shortage.requests {
        return Verdict::Close(ConnectionError::Slow(
            "the client is sending a request too slowly while other connections wait for memory",
        ));
    }
    let is_taking = seen.sending.is_some() || (seen.is_asking && progress.unsent > 0);
    let acked = if is_taking { measure(now, seen.acked, progress.acked, limits) } else { Pace::Open };
    if acked == Pace::Stalled && shortage.responses {
        return Verdict::Close(ConnectionError::Slow(
            "the client is reading responses too slowly while other connections wait for memory",
        ));
    }
    let marked = |pace, before, count| if pace == Pace::Open { before } else { Some((now, count)) };
    Verdict::Mark {
        received: marked(received, seen.received, progress.received),
        acked: if is_taking { marked(acked, seen.acked, progress.acked) } else { None },
    }
}

/// Returns the reason for closing a connection whose time is over, whether memory is short or not.
fn overdue(now: Instant, seen: &Observation, limits: &ClientLimits) -> Option<ConnectionError> {
    if let Some((since, bytes)) = seen.sending
        && now > since + limits.wait(bytes)
    {
        return Some(ConnectionError::Slow("the client is not reading its responses"));
    }
    match seen.receiving {
        ReceiveState::Frame(Frame { since, bytes, waits_since: None, .. }) if now > since + limits.wait(bytes) => {
            Some(ConnectionError::Slow("the client sent only part of a request"))
        }
        ReceiveState::Next { since }
            if seen.sending.is_none() && !seen.is_asking && now > since + Duration::from_millis(limits.idle_ms) =>
        {
            Some(ConnectionError::Idle)
        }
        _ => None,
    }
}

/// Returns whether the client can send no more of a frame until the broker reads from the socket.
fn has_sent_all_it_can(frame: &Frame, progress: PeerProgress) -> bool {
    progress.received >= frame.ends_at || progress.is_receive_full
}

/// The speed of a transfer since the last mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    /// Fast enough, or measured for the first time.
    Moving,
    /// Not known yet, because the last mark is too recent.
    Open,
    Stalled,
}

fn measure(now: Instant, mark: Mark, count: u64, limits: &ClientLimits) -> Pace {
    let Some((at, before)) = mark else { return Pace::Moving };
    let elapsed = now.saturating_duration_since(at);
    if elapsed < Duration::from_millis(limits.shortage_ms) {
        return Pace::Open;
    }
    let enough = limits::SHORTAGE_BYTES_PER_MS_MIN * elapsed.as_millis() as u64;
    if count.saturating_sub(before) < enough { Pace::Stalled } else { Pace::Moving }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Shortage = Shortage { requests: true, responses: true };
    const ENOUGH: Shortage = Shortage { requests: false, responses: false };
    const START: Instant = Instant::from_nanos(0);

    fn limits() -> ClientLimits {
        ClientLimits { idle_ms: 1000, wait_ms: 100, shortage_ms: 10, ..ClientLimits::default() }
    }

    fn verdict(after_ms: u64, seen: Observation, shortage: Shortage, progress: u64) -> Verdict {
        let progress = PeerProgress { acked: progress, received: progress, ..PeerProgress::default() };
        judge(START + Duration::from_millis(after_ms), &seen, &limits(), shortage, progress)
    }

    fn seen() -> Observation {
        Observation { receiving: ReceiveState::Nothing, sending: None, is_asking: false, received: None, acked: None }
    }

    /// Returns a connection in a frame of `bytes` bytes, which begins at position 0.
    fn in_frame(bytes: usize) -> Observation {
        let watch = Watch::new();
        watch.frame(START, 0, bytes);
        watch.seen(false)
    }

    fn waiting_for_memory(bytes: usize) -> Observation {
        let watch = Watch::new();
        watch.frame(START, 0, bytes);
        watch.waits_for_memory(START);
        watch.seen(false)
    }

    #[test]
    fn idle_connections_and_slow_transfers_are_closed_after_their_time() {
        let idle = Observation { receiving: ReceiveState::Next { since: START }, ..seen() };
        let untaken = Observation { sending: Some((START, 0)), ..seen() };
        for (case, last_ms) in [(idle, 1000), (in_frame(0), 100), (untaken, 100)] {
            assert!(matches!(verdict(last_ms, case, ENOUGH, 0), Verdict::Mark { .. }), "{case:?}");
            assert!(matches!(verdict(last_ms + 1, case, ENOUGH, 0), Verdict::Close(_)), "{case:?}");
        }
        let asking = Observation { is_asking: true, ..idle };
        assert!(matches!(verdict(5000, asking, ENOUGH, 0), Verdict::Mark { .. }), "a long poll is not idle");
        assert!(matches!(verdict(5000, seen(), SHORT, 0), Verdict::Mark { .. }), "the shard is busy, not the peer");
        let waiting = waiting_for_memory(0);
        assert!(matches!(verdict(5000, waiting, ENOUGH, 0), Verdict::Mark { .. }), "the shard has no memory");
    }

    #[test]
    fn under_shortage_a_frame_without_progress_is_closed_with_memory_or_without() {
        for case in [in_frame(1 << 20), waiting_for_memory(1 << 20)] {
            assert!(matches!(verdict(9, case, SHORT, 1), Verdict::Mark { .. }), "too early to say: {case:?}");
            assert!(matches!(verdict(10, case, SHORT, 1), Verdict::Close(_)), "{case:?}");
            assert!(matches!(verdict(10, case, ENOUGH, 1), Verdict::Mark { .. }), "nobody waits: {case:?}");
            let moved = verdict(10, case, SHORT, 1 << 19);
            assert!(matches!(moved, Verdict::Mark { received: Some((_, 0x8_0000)), .. }), "progress is noted anew");
        }
    }

    #[test]
    fn a_client_that_can_send_no_more_until_its_frame_has_memory_is_not_closed() {
        let waiting = waiting_for_memory(1000);
        assert!(matches!(verdict(50, waiting, SHORT, 999), Verdict::Close(_)), "a byte is missing");
        assert!(matches!(verdict(50, waiting, SHORT, 1000), Verdict::Mark { .. }), "the frame has arrived");
        let full = PeerProgress { is_receive_full: true, ..PeerProgress::default() };
        let now = START + Duration::from_millis(50);
        assert!(matches!(judge(now, &waiting, &limits(), SHORT, full), Verdict::Mark { received: Some(_), .. }));
        let reading = in_frame(1000);
        assert!(matches!(judge(now, &reading, &limits(), SHORT, full), Verdict::Close(_)), "it is being read from");
    }

    #[test]
    fn time_spent_waiting_for_memory_does_not_count_against_the_client() {
        let watch = Watch::new();
        watch.frame(START, 0, 1000);
        let after = |ms| START + Duration::from_millis(ms);
        watch.waits_for_memory(after(60));
        watch.has_memory(after(5000), 10);
        let seen = watch.seen(false);
        assert_eq!(seen.received, Some((after(5000), 10)));
        assert!(matches!(verdict(5040, seen, ENOUGH, 10), Verdict::Mark { .. }));
        assert!(matches!(verdict(5041, seen, ENOUGH, 10), Verdict::Close(_)));
    }

    #[test]
    fn under_shortage_a_client_that_takes_no_responses_is_closed() {
        let sending = Observation { sending: Some((START, 1 << 20)), ..seen() };
        let asking = Observation { is_asking: true, ..seen() };
        let untaken = PeerProgress { unsent: 1, ..PeerProgress::default() };
        for case in [sending, asking] {
            let at = |ms, case: Observation, shortage| {
                judge(START + Duration::from_millis(ms), &case, &limits(), shortage, untaken)
            };
            let Verdict::Mark { acked: Some(mark), .. } = at(1, case, SHORT) else { panic!("the first look notes") };
            let marked = Observation { acked: Some(mark), ..case };
            assert!(matches!(at(11, marked, SHORT), Verdict::Close(_)), "{case:?}");
            assert!(matches!(at(11, marked, ENOUGH), Verdict::Mark { .. }), "{case:?}");
        }
        let taken = Observation { acked: Some((START, 0)), ..asking };
        assert!(matches!(verdict(50, taken, SHORT, 0), Verdict::Mark { acked: None, .. }), "nothing is left to take");
    }
}

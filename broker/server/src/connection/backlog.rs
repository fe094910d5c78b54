//! Estimates how long a produce request has been delayed by its quota, including the time it spent in the socket while
//! earlier requests were throttled. This tells us whether the client may already have timed out and retried, in which
//! case storing the request would create a duplicate.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// Marks of one connection, and the least wait between two of them.
const MARK_COUNT_MAX: usize = 64;
const MARK_SPACING: Duration = Duration::from_secs(1);
/// Requests that are assumed in the client's buffers while the receive window is full. Most clients have five in
/// flight.
const HIDDEN_REQUEST_COUNT: u64 = 4;
/// Least `timeout_ms` that counts. Clients with a short one usually wait longer themselves.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// The same for a request with no bytes after it, in which case the node would notice if the client disconnected.
const LAST_TIMEOUT_MIN: Duration = Duration::from_secs(30);

/// The bytes of one connection that have waited for its quota.
#[derive(Default)]
pub(super) struct Backlog {
    /// The position of the current request in the stream.
    frame: Range<u64>,
    /// The sum of all waits.
    waited: Duration,
    /// Positions up to which the client had sent, each with `waited` at that time.
    marks: VecDeque<(u64, Duration)>,
}

impl Backlog {
    pub(super) fn begin(&mut self, frame: Range<u64>) {
        self.marks.retain(|(sent, _)| *sent > frame.start);
        self.frame = frame;
    }

    pub(super) fn has_waited(&self) -> bool {
        !self.marks.is_empty()
    }

    /// Records that the current request has waited, and that the kernel had `received` bytes of the stream by then.
    pub(super) fn note_wait(&mut self, wait: Duration, received: u64) {
        let Range { start, end } = self.frame;
        let sent = if received < end { end + HIDDEN_REQUEST_COUNT * (end - start) } else { received };
        let is_full = self.marks.len() == MARK_COUNT_MAX;
        match self.marks.back_mut() {
            Some((last, at)) if is_full || sent <= *last || self.waited < *at + MARK_SPACING => *last = sent.max(*last),
            _ => self.marks.push_back((sent, self.waited)),
        }
        self.waited += wait;
    }

    /// Records that the current request has been read. Returns whether it waited for less than its timeout.
    pub(super) fn finish(&mut self, timeout: Duration, received: u64) -> bool {
        let wait = self.marks.front().map_or(Duration::ZERO, |(_, at)| self.waited.saturating_sub(*at));
        if received > self.frame.end {
            return wait < timeout.max(TIMEOUT_MIN);
        }
        self.marks.clear();
        wait < timeout.max(LAST_TIMEOUT_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_counts_the_waits_of_earlier_ones_only_since_it_was_sent() {
        for (unread_bytes, expected) in [(100, None), (200, None), (500, Some(2)), (50, Some(2))] {
            let mut backlog = Backlog::default();
            let first_late = (0..20).map(|number| number * 100).position(|start| {
                backlog.begin(start..start + 100);
                backlog.note_wait(Duration::from_secs(11), start + unread_bytes);
                !backlog.finish(Duration::from_secs(30), start + 101)
            });
            assert_eq!(first_late, expected, "{unread_bytes}");
        }
    }
}

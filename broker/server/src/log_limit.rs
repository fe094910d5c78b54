//! Rate-limits log lines about events that a client can trigger over and over. The first few lines in each interval are
//! written, and the rest are only counted and summarized in a single line later.

use std::cell::Cell;

use ouzel_runtime::Instant;

use crate::limits::{LOG_INTERVAL, LOG_LINE_COUNT_MAX};

/// The count of lines of one kind.
#[derive(Debug, Default)]
pub struct LogLimit {
    /// Start of the interval; `None` before the first line.
    began: Cell<Option<Instant>>,
    written: Cell<u32>,
    left_out: Cell<u64>,
}

impl LogLimit {
    /// Counts a line. Returns whether to write it.
    pub fn admits(&self, now: Instant) -> bool {
        if self.began.get().is_none_or(|began| now >= began + LOG_INTERVAL) {
            self.began.set(Some(now));
            self.written.set(0);
        }
        let is_admitted = self.written.get() < LOG_LINE_COUNT_MAX;
        if is_admitted {
            self.written.set(self.written.get() + 1);
        } else {
            self.left_out.set(self.left_out.get() + 1);
        }
        is_admitted
    }

    /// Returns the number of lines that were left out since the last call, once their interval is over. `None` if there
    /// are none.
    pub(crate) fn take_left_out(&self, now: Instant) -> Option<u64> {
        let is_over = self.began.get().is_some_and(|began| now >= began + LOG_INTERVAL);
        if is_over && self.left_out.get() > 0 { Some(self.left_out.take()) } else { None }
    }
}

/// The log limits of a shard for lines about single connections.
#[derive(Debug, Default)]
pub(crate) struct ConnectionLines {
    /// Connections that were closed because of their client.
    pub(crate) closed: LogLimit,
    /// Connections that were refused because there are too many.
    pub(crate) refused: LogLimit,
    /// Connections that could not be accepted because the host lacks a resource.
    pub(crate) not_accepted: LogLimit,
    /// Requests that were refused because they need too much memory.
    pub(crate) over_budget: LogLimit,
    /// Producers that were refused because of their transaction timeout.
    pub(crate) timeout_refused: LogLimit,
    /// Transactions that were aborted at their timeout.
    pub(crate) timed_out: LogLimit,
}

impl ConnectionLines {
    /// Reports the number of lines that were left out. Call it from time to time.
    pub(crate) fn report_left_out(&self, shard: u16, now: Instant) {
        for (limit, what) in [
            (&self.closed, "more connections were closed; log level debug shows each one"),
            (&self.refused, "more connections were refused: too many connections"),
            (&self.not_accepted, "more connections were not accepted"),
            (&self.over_budget, "more requests were refused: they need too much memory"),
            (&self.timeout_refused, "more producers were refused because of their transaction timeout"),
            (&self.timed_out, "more transactions timed out and were aborted"),
        ] {
            if let Some(count) = limit.take_left_out(now) {
                tracing::warn!(shard, count, "{what}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_beyond_the_limit_are_counted_and_reported_once() {
        let limit = LogLimit::default();
        let start = Instant::from_nanos(1);
        assert_eq!((0..800).filter(|_| limit.admits(start)).count(), LOG_LINE_COUNT_MAX as usize);
        assert_eq!(limit.take_left_out(start), None, "the interval is not over");
        let later = start + LOG_INTERVAL;
        assert_eq!(limit.take_left_out(later), Some(800 - u64::from(LOG_LINE_COUNT_MAX)));
        assert_eq!(limit.take_left_out(later), None, "reported once");
        assert!(limit.admits(later), "another interval has lines of its own");
    }
}

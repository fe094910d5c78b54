//! A counter that also tracks its recent rate. It moves on to a new time window when it is updated, so it needs no
//! timer and costs nothing while it is idle.

use ouzel_runtime::Instant;

/// Length of the windows in which rates are measured, in seconds.
pub const RATE_WINDOW_S: u64 = 2;

/// See the module.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Meter {
    pub(crate) total: u64,
    /// The window of the last addition.
    window: u64,
    current: u64,
    previous: u64,
}

impl Meter {
    /// Returns the meter with a further amount. An amount from an earlier window counts in the current one.
    #[must_use]
    pub(crate) fn plus(mut self, amount: u64, now: Instant) -> Self {
        if window_of(now) > self.window {
            self = Self { total: self.total, window: window_of(now), current: 0, previous: self.recent(now) };
        }
        Self { total: self.total + amount, current: self.current + amount, ..self }
    }

    /// Returns the amount of the last whole window.
    pub(crate) fn recent(&self, now: Instant) -> u64 {
        match window_of(now).saturating_sub(self.window) {
            0 => self.previous,
            1 => self.current,
            _ => 0,
        }
    }
}

fn window_of(now: Instant) -> u64 {
    now.as_nanos() / (RATE_WINDOW_S * 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recent_amount_is_that_of_the_last_whole_window() {
        let at = |window: u64| Instant::from_nanos(window * RATE_WINDOW_S * 1_000_000_000);
        let meter = Meter::default().plus(1, at(5)).plus(2, at(5)).plus(10, at(6)).plus(20, at(5));
        assert_eq!([6, 7, 8].map(|window| meter.recent(at(window))), [3, 30, 0]);

        let after_pause = meter.plus(100, at(9));
        assert_eq!((after_pause.recent(at(9)), after_pause.total), (0, 133));
    }
}

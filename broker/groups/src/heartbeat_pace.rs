//! The heartbeat interval of members in KIP-848 groups. A member learns of a change at its next heartbeat, so the
//! interval is as short as is cheap. With few members a join takes effect within a second or so. With many members the
//! rate of heartbeats is bounded.
//!
//! Owns the estimate of the number of members, which follows from the heartbeats and from the intervals that members
//! were told. Pure; one value for each shard.

use ouzel_broker_core::coordination::MonotonicMs;

use super::limits::{HEARTBEAT_INTERVAL_MS_MIN, HEARTBEATS_PER_S};

/// Time for which heartbeats are counted before the interval changes, in ms.
const WINDOW_MS: u32 = 2_000;
/// Members that wait for partitions send heartbeats this many times as often.
const WAITING_FACTOR: u32 = 4;

/// The present heartbeat interval, and the heartbeats since it was chosen.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatPace {
    interval_ms: u32,
    window_begins: MonotonicMs,
    /// Sum of the intervals that members were told in this window, in ms.
    advertised_ms: u64,
}

impl HeartbeatPace {
    /// Begins with the shortest interval.
    #[must_use]
    pub fn new() -> HeartbeatPace {
        HeartbeatPace { interval_ms: HEARTBEAT_INTERVAL_MS_MIN, window_begins: MonotonicMs(0), advertised_ms: 0 }
    }

    /// Counts a heartbeat, and returns the time until the member's next one, in ms. `is_waiting` says whether the
    /// member waits for partitions that others have. `interval_ms_max` is the operator's setting.
    pub fn heard(&mut self, now: MonotonicMs, is_waiting: bool, interval_ms_max: u32) -> u32 {
        let elapsed_ms = now.0.saturating_sub(self.window_begins.0);
        if elapsed_ms >= u64::from(WINDOW_MS) {
            // A member sends one heartbeat in each interval that it was told, so the intervals of one member add up to
            // the window.
            let member_count = self.advertised_ms / elapsed_ms;
            let interval_ms = member_count * 1000 / u64::from(HEARTBEATS_PER_S);
            self.interval_ms = u32::try_from(interval_ms).unwrap_or(u32::MAX).max(HEARTBEAT_INTERVAL_MS_MIN);
            self.window_begins = now;
            self.advertised_ms = 0;
        }
        let interval_ms = self.interval_ms.min(interval_ms_max);
        let advertised_ms = if is_waiting { (interval_ms / WAITING_FACTOR).max(1) } else { interval_ms };
        self.advertised_ms += u64::from(advertised_ms);
        advertised_ms
    }
}

impl Default for HeartbeatPace {
    fn default() -> Self {
        HeartbeatPace::new()
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;
    use std::collections::BinaryHeap;

    use super::*;

    /// Simulates members that send each heartbeat when it is due. Returns the heartbeats per second at the end, and the
    /// last interval in ms.
    fn settled(member_count: u64, are_waiting: bool, interval_ms_max: u32) -> (u64, u32) {
        let mut pace = HeartbeatPace::new();
        let mut due: BinaryHeap<_> = (0..member_count).map(|member| Reverse(10_000 + member % 997)).collect();
        let mut last = 0;
        let mut heard = 0;
        while let Some(Reverse(now)) = due.pop().filter(|Reverse(now)| *now < 80_000) {
            last = pace.heard(MonotonicMs(now), are_waiting, interval_ms_max);
            due.push(Reverse(now + u64::from(last)));
            heard += u64::from(now >= 60_000);
        }
        (heard / 20, last)
    }

    #[test]
    fn few_members_have_a_short_interval_and_many_have_a_bounded_rate() {
        assert_eq!(settled(10, false, 5_000), (10, HEARTBEAT_INTERVAL_MS_MIN));
        let (rate, interval_ms) = settled(3_000, false, 5_000);
        assert!((800..=1_250).contains(&rate) && (2_400..=3_750).contains(&interval_ms), "{rate}, {interval_ms}");
        assert_eq!(settled(30_000, false, 5_000), (6_000, 5_000), "the operator's interval is the longest");
        assert_eq!(settled(10, false, 500).1, 500);
    }

    #[test]
    fn members_that_wait_are_counted_once_each() {
        let (_, interval_ms) = settled(800, true, 5_000);
        assert_eq!(interval_ms, HEARTBEAT_INTERVAL_MS_MIN / WAITING_FACTOR, "fewer than a thousand slow nobody down");
    }

    #[test]
    fn a_member_that_waits_has_a_shorter_interval() {
        let mut pace = HeartbeatPace::new();
        assert_eq!(pace.heard(MonotonicMs(5), true, 5_000), HEARTBEAT_INTERVAL_MS_MIN / WAITING_FACTOR);
        assert_eq!(pace.heard(MonotonicMs(5), true, 100), 25);
        assert_eq!(pace.heard(MonotonicMs(5), false, 5_000), HEARTBEAT_INTERVAL_MS_MIN);
    }
}

//! The stall detector of one core: measures each turn, and counts and logs the long ones (rule T4).
//!
//! A turn is judged by the CPU time of its thread, so a busy host causes no stalls. Reading that time is a system call.
//! It is made only between turns, and only if the last reading is older than [`READING_AGE_MAX`]. So every long turn
//! has a reading shortly before its start and one at its end.

use std::panic::Location;
use std::time::Duration;

use crate::time::Instant;

/// CPU time above which a turn is a stall.
const TURN_MAX: Duration = Duration::from_millis(10);
/// The most by which a turn is overestimated.
const READING_AGE_MAX: Duration = Duration::from_millis(1);
/// Shorter stalls are logged only at the level `debug`. A build without optimization is that much slower.
const LOGGED_MIN: Duration = if cfg!(debug_assertions) { TURN_MAX.saturating_mul(30) } else { TURN_MAX };
/// Time after a line in which only a stall of twice the length gets another one.
const LOG_PAUSE: Duration = Duration::from_secs(60);

/// The long turns of a shard since its start, in CPU time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stalls {
    /// The number of turns above 10 ms.
    pub count: u64,
    /// The sum of these turns.
    pub total: Duration,
    /// The longest turn, whether it was a stall or not.
    pub longest_turn: Duration,
}

/// The name of a task in the log.
#[derive(Clone, Copy, Default)]
pub(super) struct TaskName {
    /// The code that has spawned the task; `None` for the main future.
    pub(super) origin: Option<&'static Location<'static>>,
    /// The request that the task has begun last.
    pub(super) request: Option<&'static str>,
}

pub(super) struct StallDetector {
    pub(super) stalls: Stalls,
    /// The end of the last lap, and so the start of the current turn.
    pub(super) lap_start: Instant,
    read_at: Instant,
    read_cpu: Duration,
    /// The time and the length of the stall that was logged last.
    logged: Option<(Instant, Duration)>,
}

impl StallDetector {
    pub(super) fn new() -> Self {
        let start = Instant::from_nanos(0);
        Self { stalls: Stalls::default(), lap_start: start, read_at: start, read_cpu: Duration::ZERO, logged: None }
    }

    /// Returns the CPU time since the last call. Call it before and after each turn; once is enough between two turns.
    pub(super) fn lap(&mut self, now: Instant, thread_cpu: impl FnOnce() -> Duration) -> Duration {
        let elapsed = now - std::mem::replace(&mut self.lap_start, now);
        if now - self.read_at < READING_AGE_MAX {
            return elapsed;
        }

        let before = std::mem::replace(&mut self.read_cpu, thread_cpu());
        self.read_at = now;
        elapsed.min(self.read_cpu.saturating_sub(before))
    }

    /// Records a turn that has just ended.
    pub(super) fn record(&mut self, shard: u16, name: TaskName, cpu: Duration) {
        self.stalls.longest_turn = self.stalls.longest_turn.max(cpu);
        if cpu > TURN_MAX {
            self.report(shard, name, cpu);
        }
    }

    #[cold]
    fn report(&mut self, shard: u16, TaskName { origin, request }: TaskName, cpu: Duration) {
        self.stalls.count += 1;
        self.stalls.total += cpu;

        let task = origin.map_or_else(|| "main".to_owned(), |origin| format!("{}:{}", origin.file(), origin.line()));
        let cpu_ms = cpu.as_millis() as u64;
        if self.admits_line(cpu) {
            tracing::info!(shard, %task, request, cpu_ms, stalls = self.stalls.count, "a task stalled its shard");
        } else {
            tracing::debug!(shard, %task, request, cpu_ms, "a task stalled its shard");
        }
    }

    fn admits_line(&mut self, cpu: Duration) -> bool {
        let is_news = self.logged.is_none_or(|(at, length)| self.lap_start >= at + LOG_PAUSE || cpu >= 2 * length);
        let is_admitted = is_news && cpu >= LOGGED_MIN;
        if is_admitted {
            self.logged = Some((self.lap_start, cpu));
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_turns_share_a_reading_of_the_cpu_time() {
        let mut detector = StallDetector::new();
        let mut reading_count = 0;
        for micros in 1..=10_000 {
            let lap = detector.lap(Instant::from_nanos(micros * 1000), || {
                reading_count += 1;
                Duration::from_micros(micros)
            });
            assert_eq!(lap, Duration::from_micros(1));
        }
        assert_eq!(reading_count, 10);
    }

    #[test]
    fn repeated_stalls_get_one_line_and_hide_no_longer_one() {
        let mut detector = StallDetector::new();
        let admitted = [1, 1, 2, 3, 1].map(|factor| detector.admits_line(factor * LOGGED_MIN));
        assert_eq!(admitted, [true, false, true, false, false]);

        detector.lap_start += LOG_PAUSE;
        assert!(detector.admits_line(LOGGED_MIN));
    }
}

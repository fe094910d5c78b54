//! Chooses how a commit becomes durable: by a write that syncs itself, or by a write and an fdatasync. Pure.
//!
//! The first way is usually faster. But a kernel worker completes it, on the core that got the disk's interrupt. If a
//! busy thread runs there, the worker waits for milliseconds. That changes with the load, so the commit loop keeps
//! timing both ways (`docs/design/journal.md`).

use std::time::Duration;

/// Commits that are timed together.
const WINDOW: usize = 32;
/// Windows between two trials of the fdatasync. Such a trial costs little.
const WINDOWS_SELF_SYNCED: u32 = 8;
/// Windows between two trials of the write that syncs itself. They are less than 1 % of the commits.
const WINDOWS_FDATASYNC: u32 = 128;

/// The choice between the two methods. Uses the preferred one, and now and then tries the other for one window.
#[derive(Debug, Default)]
pub(super) struct SyncMethod {
    /// Set if the fdatasync has won the last trial.
    prefers_fdatasync: bool,
    /// Commit latencies in the current window.
    window: Vec<Duration>,
    windows_since_trial: u32,
    /// The upper quartile of the last window that used the preferred method.
    usual: Duration,
}

impl SyncMethod {
    /// Returns whether the write of the next commit should sync itself.
    pub(super) fn is_self_synced(&self) -> bool {
        if self.is_trial() { self.prefers_fdatasync } else { !self.prefers_fdatasync }
    }

    /// Notes the time from the write of a commit until it was durable. At the end of a trial, chooses the preferred
    /// method again.
    pub(super) fn note(&mut self, took: Duration) {
        self.window.push(took);
        if self.window.len() < WINDOW {
            return;
        }

        self.window.sort_unstable();
        let quartile = self.window[WINDOW * 3 / 4];
        self.window.clear();
        if self.is_trial() {
            let self_synced = if self.prefers_fdatasync { quartile } else { self.usual };
            let fdatasync = if self.prefers_fdatasync { self.usual } else { quartile };
            // The margin is larger than the usual noise.
            self.prefers_fdatasync = self_synced > fdatasync + fdatasync / 2;
            self.windows_since_trial = 0;
        } else {
            self.usual = quartile;
            self.windows_since_trial += 1;
        }
    }

    /// Returns whether the current window tries the method that is not preferred.
    fn is_trial(&self) -> bool {
        self.windows_since_trial == if self.prefers_fdatasync { WINDOWS_FDATASYNC } else { WINDOWS_SELF_SYNCED }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_stop_syncing_themselves_only_while_that_is_slow() {
        let mut method = SyncMethod::default();
        let mut self_synced_of_10_000 = |self_synced_us| {
            let commit = |_: &usize| {
                let is_self_synced = method.is_self_synced();
                method.note(Duration::from_micros(if is_self_synced { self_synced_us } else { 400 }));
                is_self_synced
            };
            (0..10_000).filter(commit).count()
        };
        assert!(self_synced_of_10_000(300) > 8_500);
        assert!(self_synced_of_10_000(3_000) < 400);
        assert!(self_synced_of_10_000(3_000) < 100);
        assert!(self_synced_of_10_000(300) > 5_000);
    }
}

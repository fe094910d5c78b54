//! Notifies systemd's watchdog as long as every shard responds. This module owns the interval and the thread; the
//! broker knows whether a shard is alive. Runs on a thread of its own, which ends with the broker.

use std::time::Duration;

use ouzel_broker::{LivenessError, LivenessProbe};

use super::notify::notify;

/// Notifications in one watchdog period. There are several, so that systemd does not restart the broker if a busy host
/// delays one.
const FEEDS_PER_PERIOD: u32 = 3;

/// Starts the notifications if systemd has set a watchdog for this process.
pub(crate) fn start(liveness: LivenessProbe) {
    let variable = |name| std::env::var(name).ok();
    let Some(period) = period(variable("WATCHDOG_USEC"), variable("WATCHDOG_PID"), std::process::id()) else { return };
    let thread = std::thread::Builder::new().name("watchdog".to_owned());
    if let Err(error) = thread.spawn(move || feed(liveness, period / FEEDS_PER_PERIOD)) {
        tracing::error!(%error, "cannot ping the watchdog, so systemd will restart the broker");
    }
}

/// Returns the watchdog period if systemd expects notifications from this process.
fn period(microseconds: Option<String>, for_process: Option<String>, process: u32) -> Option<Duration> {
    if for_process.is_some_and(|text| text.parse() != Ok(process)) {
        return None;
    }
    let microseconds = microseconds?.parse().ok().filter(|microseconds| *microseconds > 0)?;
    Some(Duration::from_micros(microseconds))
}

fn feed(mut liveness: LivenessProbe, interval: Duration) {
    loop {
        match liveness.beat(interval) {
            Ok(()) => {
                notify("WATCHDOG=1");
                std::thread::sleep(interval);
            }
            Err(silent @ LivenessError::Silent { .. }) => tracing::warn!(%silent, "skipping the watchdog ping"),
            // The broker stops and reports the reason. systemd limits the time for that.
            Err(LivenessError::Ended { .. }) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_watchdog_that_is_meant_for_this_process_is_fed() {
        let text = |text: &str| Some(text.to_owned());
        assert_eq!(period(text("30000000"), None, 7), Some(Duration::from_secs(30)));
        assert_eq!(period(text("30000000"), text("7"), 7), Some(Duration::from_secs(30)));
        assert_eq!(period(text("30000000"), text("8"), 7), None);
        for nothing in [None, text("0"), text("soon"), text("")] {
            assert_eq!(period(nothing, None, 7), None);
        }
    }
}

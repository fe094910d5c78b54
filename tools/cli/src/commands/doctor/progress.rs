//! The progress line of the long measurement: the current stage and the seconds left, on stderr. Nothing is shown if
//! stderr is not a terminal.

use std::fmt::Write;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use ouzel_runtime::host::{FlushPlan, FlushStage};

use crate::units::human_bytes;

/// Interval between two updates of the line.
const DRAW_EVERY: Duration = Duration::from_millis(200);

pub(super) struct Progress(ProgressBar);

impl Progress {
    /// Returns a line that is shown if stderr is a terminal.
    pub(super) fn shown() -> Self {
        let bar = ProgressBar::new_spinner();
        bar.enable_steady_tick(DRAW_EVERY);
        Self(bar)
    }

    /// Returns a line that is never shown.
    pub(super) fn hidden() -> Self {
        Self(ProgressBar::hidden())
    }

    /// Shows the stage that begins now.
    pub(super) fn begins(&self, stage: FlushStage, plan: FlushPlan) {
        let (words, left) = match stage {
            FlushStage::Writing => (format!("writing a test file of {}", human_bytes(plan.file_bytes)), None),
            FlushStage::Small(time) => ("measuring small writes".to_owned(), Some(2 * time + plan.large)),
            FlushStage::Concurrent(time) => ("measuring concurrent writes".to_owned(), Some(time + plan.large)),
            FlushStage::Large(time) => ("measuring large writes".to_owned(), Some(time)),
        };
        let countdown = move |state: &ProgressState, line: &mut dyn Write| {
            // Drawing fails only if the terminal is gone; then nobody needs the line.
            let _ = line.write_str(&left_of(left, state.elapsed()));
        };
        let style = ProgressStyle::with_template("{spinner} {msg}{left}").expect("a constant template");
        self.0.set_style(style.with_key("left", countdown));
        self.0.reset_elapsed();
        self.0.set_message(words);
    }

    /// Removes the line.
    pub(super) fn end(self) {
        self.0.finish_and_clear();
    }
}

/// Formats the seconds left, rounded up. Returns an empty text if they are unknown.
fn left_of(left: Option<Duration>, elapsed: Duration) -> String {
    left.map_or_else(String::new, |left| format!(", {:.0} s left", left.saturating_sub(elapsed).as_secs_f64().ceil()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_countdown_stops_at_zero() {
        let left = |ms| left_of(Some(Duration::from_secs(30)), Duration::from_millis(ms));
        assert_eq!(
            [0, 1, 1_000, 29_900, 30_000, 31_000].map(left),
            [", 30 s left", ", 30 s left", ", 29 s left", ", 1 s left", ", 0 s left", ", 0 s left"]
        );
        assert_eq!(left_of(None, Duration::ZERO), "");
    }
}

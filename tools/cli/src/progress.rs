//! The pace of a command that waits for the cluster, and its lines about the progress. Runs on the CLI's main thread.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::output::print_note;

const POLL: Duration = Duration::from_millis(250);
/// Time between two lines.
const LINE_EVERY: Duration = Duration::from_secs(2);

/// The lines of one wait.
pub(crate) struct Progress {
    json: bool,
    shown: Instant,
}

impl Progress {
    pub(crate) fn new(json: bool) -> Self {
        Self { json, shown: Instant::now() }
    }

    /// Prints the line if one is due, and waits until the next look.
    pub(crate) async fn pause(&mut self, line: String) {
        self.show(line);
        tokio::time::sleep(POLL).await;
    }

    /// Prints the line if one is due.
    pub(crate) fn show(&mut self, line: String) {
        if self.shown.elapsed() >= LINE_EVERY {
            self.shown = Instant::now();
            print_note(&if self.json { json!({ "progress": line }).to_string() } else { line });
        }
    }
}

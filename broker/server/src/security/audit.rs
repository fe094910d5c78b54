//! The audit log: one line of JSON for each failed login, denial, administrative change, and read in the console. The
//! lines go to the log with the target [`AUDIT_TARGET`]. Clients can cause failures and denials at will, so their rate
//! is limited, and one line counts those that were left out. Changes and reads are never left out.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, SecondsFormat};
use serde::Serialize;

/// The target of the lines in `tracing`.
pub const AUDIT_TARGET: &str = "audit";
/// Lines of one limited kind within [`INTERVAL`].
const LINE_COUNT_MAX: u64 = 100;
pub(super) const INTERVAL: Duration = Duration::from_secs(10);

/// One line, without its time.
#[derive(Debug, Serialize)]
pub(crate) struct AuditLine<'a> {
    /// `login`, `access`, `change` or `read`.
    pub(crate) event: &'static str,
    /// `failed`, `denied`, `would-deny`, `done` or `unknown`.
    pub(crate) result: &'static str,
    pub(crate) principal: &'a str,
    pub(crate) address: SocketAddr,
    pub(crate) client_id: &'a str,
    /// The mechanism, the operation of an ACL, or the change in words.
    pub(crate) operation: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<&'a str>,
}

impl AuditLine<'_> {
    pub(crate) fn write(&self) {
        write(self);
    }
}

fn write(fields: &impl Serialize) {
    #[derive(Serialize)]
    struct Stamped<T> {
        audit: String,
        #[serde(flatten)]
        fields: T,
    }
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let time = DateTime::from_timestamp_millis(now.as_millis() as i64).unwrap_or_default();
    let line = serde_json::to_string(&Stamped { audit: time.to_rfc3339_opts(SecondsFormat::Millis, true), fields });
    tracing::info!(target: AUDIT_TARGET, "{}", line.expect("the fields are texts and numbers"));
}

/// Counts the events of one kind, and limits their lines.
#[derive(Debug, Default)]
pub(crate) struct EventCount {
    total: AtomicU64,
    in_interval: AtomicU64,
}

impl EventCount {
    /// Counts an event. Returns whether to write its line.
    pub(super) fn admits(&self) -> bool {
        self.total.fetch_add(1, Ordering::Relaxed);
        self.in_interval.fetch_add(1, Ordering::Relaxed) < LINE_COUNT_MAX
    }

    pub(super) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    /// Begins the next interval, and reports the lines that the last one has left out.
    pub(super) fn end_interval(&self, event: &str) {
        let count = self.in_interval.swap(0, Ordering::Relaxed).saturating_sub(LINE_COUNT_MAX);
        if count > 0 {
            write(&serde_json::json!({ "event": event, "result": "omitted", "count": count }));
        }
    }
}

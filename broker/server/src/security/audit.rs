//! Writes the audit log, as JSON lines with the log target [`AUDIT_TARGET`]. `docs/guides/audit-log.md` describes the
//! fields.
//!
//! Clients can trigger logins and denials at will, so [`AuditLog`] rate-limits those lines. Each principal and each
//! kind of event has its own limit, so that a flood of one cannot hide another. All other lines are always written.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use chrono::{DateTime, SecondsFormat};
use ouzel_security::Keyring;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::json;

/// The target of the lines in `tracing`.
pub const AUDIT_TARGET: &str = "audit";
/// The interval of failed authentications and of denials.
pub(super) const INTERVAL: Duration = Duration::from_secs(10);
/// The interval of successful authentications, in multiples of [`INTERVAL`].
const LOGIN_INTERVALS: u64 = 6;
/// Lines of one series of failures or denials in an interval.
const SERIES_LINE_COUNT_MAX: u64 = 32;
/// Lines of a principal in an interval after which only the first line of each series is written.
const REPEATED_LINE_COUNT_MAX: u64 = 128;
/// Series of a principal in an interval. The lines of further ones are only counted.
const PRINCIPAL_SERIES_COUNT_MAX: usize = 1024;
/// Series of all principals in an interval. The lines of further ones are all written, so a full table hides nobody.
const AUDIT_SERIES_COUNT_MAX: usize = 8192;

/// One line, without its time.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct AuditLine<'a> {
    /// `login`, `join`, `access`, `change`, `read` or `write`.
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
    /// A public name of the secret that a login has proved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) credential: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<&'a str>,
}

impl AuditLine<'_> {
    pub(crate) fn write(&self) {
        write(self);
    }
}

/// The limits of the lines that clients can cause at will.
#[derive(Debug, Default)]
pub(super) struct AuditLog {
    logins: Mutex<LineCounts>,
    failed_logins: Mutex<LineCounts>,
    denials: Mutex<LineCounts>,
    interval_count: AtomicU64,
    pub(super) failed_login_count: AtomicU64,
    pub(super) denial_count: AtomicU64,
}

impl AuditLog {
    /// Writes a successful authentication, unless it repeats one of this interval.
    pub(super) fn login(&self, line: &AuditLine<'_>) {
        let kind = [Some(line.operation), line.resource, line.credential].map(Option::unwrap_or_default).join(" ");
        if self.logins.lock().admits(line.principal, (line.address.ip(), kind), 1) {
            line.write();
        }
    }

    /// Logs or counts a failed authentication. An attacker can invent any number of names, so all names that do not
    /// belong to a user share one limit.
    pub(super) fn failed_login(&self, line: &AuditLine<'_>, is_user: bool) {
        self.failed_login_count.fetch_add(1, Ordering::Relaxed);
        write_limited(&self.failed_logins, if is_user { line.principal } else { "" }, line);
    }

    /// Writes or counts a denial.
    pub(super) fn denial(&self, line: &AuditLine<'_>) {
        self.denial_count.fetch_add(1, Ordering::Relaxed);
        write_limited(&self.denials, line.principal, line);
    }

    /// Begins the next interval, and reports the lines that the last one has left out.
    pub(super) fn end_interval(&self) {
        let take = |counts: &Mutex<LineCounts>| std::mem::take(&mut *counts.lock());
        for (event, counts) in [("login", take(&self.failed_logins)), ("access", take(&self.denials))] {
            counts.report_repetitions(event);
            counts.report_excess(event, "failures from too many addresses");
        }
        if (self.interval_count.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(LOGIN_INTERVALS) {
            take(&self.logins).report_excess("login", "successes from too many addresses");
        }
    }
}

/// Writes a line for each token that a node starts with, adds or removes, and for a new CA. `old` is `None` at the
/// start.
pub(super) fn tokens(old: Option<&Keyring>, new: &Keyring) {
    let before = old.map_or(&[][..], Keyring::tokens);
    for added in new.tokens().iter().filter(|one| !before.contains(one)) {
        token(if old.is_some() { "add" } else { "start" }, &added.fingerprint());
    }
    for removed in before.iter().filter(|one| !new.tokens().contains(one)) {
        token("remove", &removed.fingerprint());
    }
    if old.is_some_and(|old| old.ca().fingerprint() != new.ca().fingerprint()) {
        token("replace the CA", &new.ca().fingerprint());
    }
}

/// Writes a line about the token with this fingerprint.
fn token(operation: &str, fingerprint: &str) {
    let credential = format!("token {fingerprint}");
    write(&json!({ "event": "token", "result": "done", "operation": operation, "credential": credential }));
}

fn write_limited(counts: &Mutex<LineCounts>, principal: &str, line: &AuditLine<'_>) {
    let series = (line.address.ip(), line.operation.to_owned());
    if counts.lock().admits(principal, series, SERIES_LINE_COUNT_MAX) {
        line.write();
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

/// The address and the operation that some lines of one principal share.
type Series = (IpAddr, String);

/// The lines of one kind in one interval.
#[derive(Debug, Default)]
struct LineCounts {
    by_principal: BTreeMap<String, PrincipalLines>,
    series_count: usize,
}

#[derive(Debug, Default)]
struct PrincipalLines {
    by_series: BTreeMap<Series, SeriesLines>,
    written: u64,
    /// Lines beyond [`PRINCIPAL_SERIES_COUNT_MAX`].
    excess: u64,
}

#[derive(Debug)]
struct SeriesLines {
    written: u64,
    omitted: u64,
}

impl LineCounts {
    /// Counts a line. Returns whether to write it.
    fn admits(&mut self, principal: &str, series: Series, count_max: u64) -> bool {
        if let Some(of_principal) = self.by_principal.get_mut(principal) {
            if let Some(lines) = of_principal.by_series.get_mut(&series) {
                let is_admitted = lines.written < count_max && of_principal.written < REPEATED_LINE_COUNT_MAX;
                of_principal.written += u64::from(is_admitted);
                lines.written += u64::from(is_admitted);
                lines.omitted += u64::from(!is_admitted);
                return is_admitted;
            }
            if of_principal.by_series.len() >= PRINCIPAL_SERIES_COUNT_MAX {
                of_principal.excess += 1;
                return false;
            }
        }

        if self.series_count < AUDIT_SERIES_COUNT_MAX {
            let of_principal = self.by_principal.entry(principal.to_owned()).or_default();
            of_principal.by_series.insert(series, SeriesLines { written: 1, omitted: 0 });
            of_principal.written += 1;
            self.series_count += 1;
        }
        true
    }

    fn report_repetitions(&self, event: &str) {
        for (principal, of_principal) in &self.by_principal {
            for ((address, operation), lines) in of_principal.by_series.iter().filter(|(_, lines)| lines.omitted > 0) {
                write(&json!({
                    "event": event,
                    "result": "omitted",
                    "principal": principal,
                    "address": address,
                    "operation": operation,
                    "count": lines.omitted,
                }));
            }
        }
    }

    fn report_excess(&self, event: &str, reason: &str) {
        for (principal, lines) in self.by_principal.iter().filter(|(_, lines)| lines.excess > 0) {
            write(&json!({
                "event": event,
                "result": "omitted",
                "principal": principal,
                "reason": reason,
                "count": lines.excess,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(counts: &mut LineCounts, principal: &str, host: u32, operation: &str) -> bool {
        counts.admits(principal, (host.to_be_bytes().into(), operation.to_owned()), SERIES_LINE_COUNT_MAX)
    }

    #[test]
    fn a_noisy_principal_hides_no_other_principal_address_or_operation() {
        let counts = &mut LineCounts::default();
        let written = (0..1000).filter(|_| admits(counts, "noisy", 0, "describe")).count();
        assert_eq!(written as u64, SERIES_LINE_COUNT_MAX);

        let written = (0..10_000).filter(|number| admits(counts, "noisy", number % 20, "describe")).count();
        assert_eq!(written as u64, REPEATED_LINE_COUNT_MAX - SERIES_LINE_COUNT_MAX);
        assert!(admits(counts, "other", 0, "describe"));
        assert!(admits(counts, "noisy", 20, "describe"));
        assert!(admits(counts, "noisy", 0, "delete"));
    }

    #[test]
    fn a_full_table_hides_nobody() {
        let counts = &mut LineCounts::default();
        for principal in 0..AUDIT_SERIES_COUNT_MAX / PRINCIPAL_SERIES_COUNT_MAX {
            let written = (0..2000).filter(|host| admits(counts, &principal.to_string(), *host, "read")).count();
            assert_eq!(written, PRINCIPAL_SERIES_COUNT_MAX);
        }
        assert!(admits(counts, "other", 0, "read"));
        assert_eq!(counts.series_count, AUDIT_SERIES_COUNT_MAX);
    }
}

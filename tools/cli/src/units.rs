//! Sizes and times in the form that people write: `16KiB`, `512MB`, `2026-01-01T00:00:00Z`. This module parses texts
//! from flags, files and the environment, and formats numbers for people. Never reads a clock. Runs on the CLI's main
//! thread.

use chrono::{DateTime, Datelike, SecondsFormat};
use ouzel_protocol::ClusterId;
pub(crate) use ouzel_protocol::units::{human_age, human_bytes, parse_bytes};

/// Parses an RFC 3339 time into milliseconds since 1970.
pub(crate) fn parse_timestamp_ms(text: &str) -> Option<i64> {
    Some(DateTime::parse_from_rfc3339(text).ok()?.timestamp_millis())
}

/// Parses the value of a flag that takes an RFC 3339 time.
pub(crate) fn parse_time(text: &str) -> Result<i64, &'static str> {
    parse_timestamp_ms(text).ok_or("expected a time like 2026-01-31T08:00:00Z")
}

/// Parses the value of a flag that takes the id of a cluster.
pub(crate) fn parse_cluster_id(text: &str) -> Result<ClusterId, &'static str> {
    ClusterId::parse(text).ok_or("expected a 22-character cluster id")
}

/// Formats milliseconds since 1970 with a fixed width, in UTC. A time outside the calendar stays a number.
pub(crate) fn rfc_3339(ms: i64) -> String {
    let time = DateTime::from_timestamp_millis(ms).filter(|time| (0..=9999).contains(&time.year()));
    time.map_or_else(|| ms.to_string(), |time| time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Formats a number of bytes exactly, in the largest unit without a remainder. [`parse_bytes`] returns the same number.
pub(crate) fn exact_bytes(bytes: u64) -> String {
    const UNITS: &[(&str, u32)] = &[("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let fits = |(_, bits): &&(&str, u32)| bytes >> bits > 0 && bytes.trailing_zeros() >= *bits;
    UNITS.iter().find(fits).map_or_else(|| bytes.to_string(), |(unit, bits)| format!("{}{unit}", bytes >> bits))
}

/// Formats a rate per second: as a whole number, but with one decimal below 10.
pub(crate) fn human_rate(per_s: f64) -> String {
    if per_s == 0.0 || per_s >= 9.95 { format!("{per_s:.0}") } else { format!("{per_s:.1}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_rfc_3339() {
        assert_eq!(parse_timestamp_ms("1970-01-01T00:00:01Z"), Some(1000));
        assert_eq!(parse_timestamp_ms("1970-01-01T01:00:00.5+01:00"), Some(500));
        assert_eq!(parse_timestamp_ms("1970-01-01"), None);
        assert_eq!(rfc_3339(61_020), "1970-01-01T00:01:01.020Z");
        assert_eq!([-1, 253_402_300_800_000].map(rfc_3339), ["1969-12-31T23:59:59.999Z", "253402300800000"]);
    }

    #[test]
    fn bytes_are_shown_in_a_readable_unit() {
        assert_eq!(human_bytes(0), "0 B");
        assert_eq!(human_bytes(1023), "1023 B");
        assert_eq!([(1 << 20) - 1, (1 << 30) - 1].map(human_bytes), ["1.0 MiB", "1.0 GiB"]);
        assert_eq!(human_bytes(1536), "1.5 KiB");
        assert_eq!(human_bytes(1 << 30), "1.0 GiB");
    }

    #[test]
    fn exact_bytes_are_read_again_as_they_were() {
        for (bytes, text) in [(512 << 20, "512MiB"), (528 << 20, "528MiB"), (2 << 30, "2GiB"), (1025, "1025"), (0, "0")]
        {
            assert_eq!(exact_bytes(bytes), text);
            assert_eq!(parse_bytes(text), Ok(bytes));
        }
    }

    #[test]
    fn ages_and_rates_are_rounded_for_display() {
        let ages = [999, 59_999, 60_000, 3_723_000, 90_000_000].map(human_age);
        assert_eq!(ages, ["0s", "59s", "1m 00s", "1h 02m", "1d 01h"]);
        assert_eq!([0.0, 0.25, 9.94, 10.4, 12_345.6].map(human_rate), ["0", "0.2", "9.9", "10", "12346"]);
    }
}

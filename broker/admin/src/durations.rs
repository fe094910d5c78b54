//! Formats durations with their unit. A number without one means milliseconds, which is easy to overlook, so our tools
//! always show how they have read it.

use ouzel_protocol::units::{counted, parse_ms};

const MINUTE_MS: u64 = 60_000;
const UNITS: [(&str, u64); 4] = [("day", 86_400_000), ("hour", 3_600_000), ("minute", MINUTE_MS), ("second", 1_000)];

/// Formats a duration without rounding, in the largest unit that fits: `30 days`, `90 seconds` or `30 ms`.
#[must_use]
pub fn exact_duration(ms: u64) -> String {
    let unit = UNITS.into_iter().find(|(_, unit_ms)| ms > 0 && ms.is_multiple_of(*unit_ms));
    unit.map_or_else(|| format!("{ms} ms"), |(unit, unit_ms)| counted(ms / unit_ms, unit))
}

/// Formats the value of a setting as a duration. Returns `None` if it isn't one, or if it stands for "unlimited".
#[must_use]
pub fn setting_duration(key: &str, value: &str) -> Option<String> {
    let ms = match key.rsplit('.').next()? {
        "ms" => parse_ms(value).ok()?,
        "minutes" => value.parse::<u64>().ok()?.checked_mul(MINUTE_MS)?,
        _ => return None,
    };
    (ms < i64::MAX.unsigned_abs()).then(|| exact_duration(ms))
}

/// Returns the value of a setting, with a unit if it is a duration: `259200000 (3 days)` or `30 ms`.
#[must_use]
pub fn with_unit(key: &str, value: &str) -> String {
    match setting_duration(key, value) {
        Some(duration) if duration.split(' ').next() == Some(value) => duration,
        Some(duration) => format!("{value} ({duration})"),
        None => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_durations_get_a_unit() {
        for (key, value, shown) in [
            ("retention.ms", "30", "30 ms"),
            ("retention.ms", "0", "0 ms"),
            ("retention.ms", "604800", "604800 ms"),
            ("retention.ms", "90000", "90000 (90 seconds)"),
            ("retention.ms", "30m", "30m (30 minutes)"),
            ("retention.ms", "-1", "-1"),
            ("flush.ms", "9223372036854775807", "9223372036854775807"),
            ("offsets.retention.minutes", "1440", "1440 (1 day)"),
            ("retention.bytes", "30", "30"),
        ] {
            assert_eq!(with_unit(key, value), shown);
        }
    }
}

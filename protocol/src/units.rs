//! Numbers with units: parses sizes and times such as `64MiB` and `7d`, and formats them and counts for people.

use std::fmt::Display;

/// Units of bytes, longest suffix first so that `KiB` is not taken for `B`.
const BYTES: &[(&str, u64)] = &[
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
    ("kb", 1_000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("k", 1 << 10),
    ("m", 1 << 20),
    ("g", 1 << 30),
    ("b", 1),
];

/// Units of time in milliseconds, longest suffix first so that `ms` is not taken for `s`.
const MILLISECONDS: &[(&str, u64)] =
    &[("min", 60_000), ("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("w", 604_800_000)];

/// Parses a number of bytes with an optional unit: `1024`, `16KiB`, `512MB`, `1GiB`. The error is a sentence for the
/// person who wrote the text.
pub fn parse_bytes(text: &str) -> Result<u64, String> {
    parse(text, BYTES)
        .ok_or_else(|| format!("`{text}` is not a valid size; use a value such as 65536, 64KiB or 1GiB"))?
        .ok_or_else(|| format!("the size `{text}` is too large"))
}

/// Parses a span of time with an optional unit into milliseconds: `1500`, `90s`, `12h`, `7d`. The error is a sentence
/// for the person who wrote the text.
pub fn parse_ms(text: &str) -> Result<u64, String> {
    parse(text, MILLISECONDS)
        .ok_or_else(|| {
            format!("`{text}` is not a valid duration; use a value such as 1500 (milliseconds), 90s, 12h or 7d")
        })?
        .ok_or_else(|| format!("the duration `{text}` is too long"))
}

/// Returns a number with its noun, such as `1 partition` or `2 partitions`. The plural of the noun must end in `s`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Formats a number of bytes in a unit that is easy to read, such as `1.5 KiB`.
pub fn human_bytes(bytes: u64) -> String {
    const UNITS: &[&str] = &["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    // The unit is chosen for the rounded value, which must not be 1024.0.
    while value >= 1023.95 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{bytes} B") } else { format!("{value:.1} {}", UNITS[unit]) }
}

/// Formats a duration in its largest two units, such as `1h 02m`.
pub fn human_age(ms: u64) -> String {
    let seconds = ms / 1_000;
    let minutes = ms / 60_000;
    let hours = ms / 3_600_000;
    let days = ms / 86_400_000;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{minutes}m {:02}s", seconds % 60),
        3_600..86_400 => format!("{hours}h {:02}m", minutes % 60),
        _ => format!("{days}d {:02}h", hours % 24),
    }
}

/// Returns `None` for a text that is not a number with a unit, and `Some(None)` for a number that is too large.
fn parse(text: &str, units: &[(&str, u64)]) -> Option<Option<u64>> {
    let lower = text.trim().to_ascii_lowercase();
    let with_unit = units.iter().find_map(|(suffix, factor)| Some((lower.strip_suffix(suffix)?, *factor)));
    let (digits, factor) = with_unit.unwrap_or((&lower, 1));
    let number: u64 = digits.trim().parse().ok()?;
    Some(number.checked_mul(factor))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_are_read_with_and_without_units() {
        let sizes =
            [("0", 0), ("1024", 1024), ("16KiB", 16384), ("16k", 16384), ("1 MiB", 1 << 20), ("2MB", 2_000_000)];
        for (text, bytes) in sizes {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for (text, ms) in
            [("5", 5), ("5ms", 5), ("90s", 90_000), ("2 m", 120_000), ("2min", 120_000), ("7d", 604_800_000)]
        {
            assert_eq!(parse_ms(text), Ok(ms), "{text}");
        }
        for text in ["", "KiB", "d", "1.5KiB", "-1", "99999999999TiB", "99999999999999999d", "12 parsecs"] {
            assert!(parse_bytes(text).is_err() && parse_ms(text).is_err(), "{text}");
        }
    }
}

//! Positions in a partition and times, as people write them: `earliest`, `4711`, `-5`, `-1h`, `2026-01-01`.

use std::str::FromStr;

use ouzel_protocol::units::parse_ms;
use ouzel_toolkit::host::now_ms;

use crate::units::parse_timestamp_ms;

/// Digits of the milliseconds since 1970, from 2001 to 2286. A bare number of this length is a time.
const TIME_DIGITS: usize = 13;
const TIMES: &str = "-1h, 2026-01-01, 2026-01-01T00:00:00Z (RFC 3339) or @1767225600000 (milliseconds)";

/// A position that applies to each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// This many offsets after the first record that the partition keeps.
    AfterStart(u64),
    /// This many offsets before the end.
    BeforeEnd(u64),
    Offset(u64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl Position {
    pub(crate) const EARLIEST: Position = Position::AfterStart(0);
    pub(crate) const END: Position = Position::BeforeEnd(0);

    fn parse(text: &str, now_ms: i64) -> Option<Position> {
        let after = |prefix| text.strip_prefix(prefix)?.parse().ok();
        match text {
            "earliest" | "beginning" | "start" | "oldest" => Some(Position::EARLIEST),
            "latest" | "end" | "newest" => Some(Position::END),
            _ => after("-")
                .map(Position::BeforeEnd)
                .or_else(|| after("+").map(Position::AfterStart))
                .or_else(|| time_ms(text, now_ms).map(Position::Time))
                .or_else(|| after("o@").or(after("")).map(Position::Offset)),
        }
    }
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Position, String> {
        Position::parse(text, now_ms())
            .ok_or_else(|| format!("expected earliest, end, an offset, -5 for the last five, or a time like {TIMES}"))
    }
}

/// Parses a time into milliseconds since 1970.
pub(crate) fn parse_time(text: &str) -> Result<i64, String> {
    time_ms(text, now_ms()).ok_or_else(|| format!("expected a time like {TIMES}"))
}

fn time_ms(text: &str, now_ms: i64) -> Option<i64> {
    // rpk marks a time with `@`, and kcat with `s@`.
    let marked = text.strip_prefix('@').or(text.strip_prefix("s@"));
    let text = marked.unwrap_or(text);
    let span = |span| i64::try_from(parse_ms(span).ok()?).ok();
    let ms = if let Ok(ms) = text.parse::<i64>() {
        (ms >= 0 && (marked.is_some() || text.len() == TIME_DIGITS)).then_some(ms)?
    } else if text == "now" {
        now_ms
    } else if let Some(ago) = text.strip_prefix('-') {
        now_ms.checked_sub(span(ago)?)?
    } else if let Some(ahead) = text.strip_prefix('+') {
        now_ms.checked_add(span(ahead)?)?
    } else {
        date_ms(text)?
    };
    // In ListOffsets, negative times have other meanings.
    Some(ms.max(0))
}

/// Parses RFC 3339, in which the time, its seconds and the zone may be missing.
fn date_ms(text: &str) -> Option<i64> {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let (time, zone) = time.find(['Z', 'z', '+', '-']).map_or((time, "Z"), |at| time.split_at(at));
    ["", ":00"].iter().find_map(|seconds| parse_timestamp_ms(&format!("{date}T{time}{seconds}{zone}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_a_word_an_offset_a_distance_or_a_time() {
        for (text, expected) in [
            ("beginning", Position::EARLIEST),
            ("latest", Position::END),
            ("17", Position::Offset(17)),
            ("o@1767225600000", Position::Offset(1_767_225_600_000)),
            ("-5", Position::BeforeEnd(5)),
            ("+5", Position::AfterStart(5)),
            ("now", Position::Time(4_000_000)),
            ("-1h", Position::Time(400_000)),
            ("@-1h", Position::Time(400_000)),
            ("+2s", Position::Time(4_002_000)),
            ("-9d", Position::Time(0)),
            ("s@17", Position::Time(17)),
            ("1767225600000", Position::Time(1_767_225_600_000)),
            ("1970-01-02", Position::Time(86_400_000)),
            ("1970-01-01 01:01+01:00", Position::Time(60_000)),
            ("1970-01-01T00:00:02Z", Position::Time(2000)),
        ] {
            assert_eq!(Position::parse(text, 4_000_000), Some(expected), "{text}");
        }
        for text in ["", "yesterday", "1h", "-", "--5", "@-1", "2026-13-01", "5:9"] {
            assert_eq!(Position::parse(text, 0), None, "{text}");
        }
    }
}

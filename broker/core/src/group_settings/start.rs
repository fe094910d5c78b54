//! The values of `share.auto.offset.reset`, and their parser.

/// Longest duration, in bytes.
const DURATION_BYTES_MAX: usize = 64;

/// The first record of a share group in a topic that is new to the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareStart {
    /// The next record that is produced.
    Latest,
    /// The record at the log start.
    Earliest,
    /// The first record that is not older than a duration.
    ByDuration {
        /// The duration in ms. It fits an `i64`.
        ms: u64,
    },
}

impl ShareStart {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            _ => {
                let duration = text.strip_prefix("by_duration:").filter(|text| text.len() <= DURATION_BYTES_MAX)?;
                Some(Self::ByDuration { ms: duration_ms(&duration.to_ascii_uppercase())?.try_into().ok()? })
            }
        }
    }
}

/// Parses a duration of ISO 8601 in days, hours, minutes and seconds, such as `P1DT12H` or `PT0.5S`.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let date_ms = sum_ms(date, &[('D', 86_400_000)])?;
    date_ms.checked_add(sum_ms(time, &[('H', 3_600_000), ('M', 60_000), ('S', 1_000)])?)
}

/// Adds numbers with units. Each unit is optional, and they have the order of `units`. Only seconds have a fraction.
fn sum_ms(mut text: &str, units: &[(char, i64)]) -> Option<i64> {
    let mut total_ms = 0_i64;
    for &(unit, unit_ms) in units {
        let Some((number, rest)) = text.split_once(unit) else { continue };
        let (whole, fraction) = number.split_once(['.', ',']).filter(|_| unit == 'S').unwrap_or((number, ""));
        if !whole.bytes().chain(fraction.bytes()).all(|digit| digit.is_ascii_digit()) {
            return None;
        }

        let whole_ms = unit_ms.checked_mul(whole.parse().ok()?)?;
        let fraction_ms = format!("{fraction:0<3.3}").parse().ok()?;
        total_ms = total_ms.checked_add(whole_ms)?.checked_add(fraction_ms)?;
        text = rest;
    }
    text.is_empty().then_some(total_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_days_hours_minutes_and_seconds_in_this_order() {
        let parse = |duration| ShareStart::parse(&format!("by_duration:{duration}"));
        for (duration, ms) in [("PT1H", 3_600_000), ("p1dt2m3s", 86_523_000), ("PT0.5S", 500), ("PT1,0019S", 1_001)] {
            assert_eq!(parse(duration), Some(ShareStart::ByDuration { ms }), "{duration}");
        }
        for duration in ["", "P", "PT", "P1DT", "1h", "P1M", "PT1S1H", "PT-1S", "PTS", "PT1.5H", "P999999999999D"] {
            assert_eq!(parse(duration), None, "{duration}");
        }
    }
}

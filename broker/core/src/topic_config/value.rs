//! The types of values of settings, and their parsers. `7d` and `604800000` are the same value. The
//! parsers follow Kafka's: they drop blanks around a value and around each element of a list, and only switches ignore
//! the case.

use ouzel_protocol::units::{parse_bytes, parse_ms};

use crate::limits::{CONFIG_LIST_BYTES_MAX, CONFIG_TEXT_BYTES_MAX};

/// The type of a setting's values, as Kafka's DescribeConfigs reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    /// `true` or `false`.
    Boolean,
    /// One of a few words, or any text.
    Word,
    /// Words with commas between.
    List,
    /// A whole number of 32 bits.
    Int,
    /// A whole number of 64 bits.
    Long,
    /// A fraction.
    Double,
}

/// The legal values of a setting.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Domain {
    Number(i64, i64),
    /// In milliseconds.
    Time(i64, i64),
    Bytes(i64, i64),
    /// From 0 to 1.
    Ratio,
    /// A floating-point number. It is only stored, so its `Value` has no number.
    Double(f64, f64),
    Switch,
    Word(&'static [&'static str]),
    /// None or more of these words.
    Words(&'static [&'static str]),
    /// None or more of any texts.
    List,
    Text,
    /// The texts that pass a check, with their description.
    Checked(&'static str, fn(&str) -> bool),
}

/// A parsed value: its text as stored and shown, and its number. `true` has the number 1, a ratio has its millionths,
/// and other words have 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Value {
    pub(crate) text: String,
    pub(crate) number: i64,
}

impl Value {
    /// Returns the number as an upper bound; `None` for a negative number, which means "no bound".
    pub(super) fn bound(&self) -> Option<u64> {
        u64::try_from(self.number).ok()
    }

    /// Returns the number of a setting that has no negative values.
    pub(crate) fn count(&self) -> u64 {
        self.bound().expect("the domain begins at 0 or above")
    }
}

impl Domain {
    pub(crate) fn kind(self) -> ConfigKind {
        match self {
            Self::Number(_, most) | Self::Time(_, most) | Self::Bytes(_, most) if most <= i64::from(i32::MAX) => {
                ConfigKind::Int
            }
            Self::Number(..) | Self::Time(..) | Self::Bytes(..) => ConfigKind::Long,
            Self::Ratio | Self::Double(..) => ConfigKind::Double,
            Self::Switch => ConfigKind::Boolean,
            Self::Words(_) | Self::List => ConfigKind::List,
            Self::Word(_) | Self::Text | Self::Checked(..) => ConfigKind::Word,
        }
    }

    /// Describes the legal values.
    pub(crate) fn expected(self) -> String {
        match self {
            Self::Number(least, most) => format!("a whole number from {least} to {most}"),
            Self::Time(least, most) => format!("milliseconds from {least} to {most}, or a time like 90s, 12h or 7d"),
            Self::Bytes(least, most) => format!("bytes from {least} to {most}, or a size like 64MiB"),
            Self::Ratio => "a number from 0 to 1".to_owned(),
            Self::Double(least, most) => format!("a number from {least:?} to {most:?}"),
            Self::Switch => "true or false".to_owned(),
            Self::Word([earlier @ .., last]) if !earlier.is_empty() => format!("{} or {last}", earlier.join(", ")),
            Self::Word(words) => words.concat(),
            Self::Words(words) => format!("a list of {}, which may be empty", words.join(" and ")),
            Self::List => format!("a list of at most {CONFIG_LIST_BYTES_MAX} bytes"),
            Self::Text => format!("a string of at most {CONFIG_TEXT_BYTES_MAX} bytes"),
            Self::Checked(expected, _) => expected.to_owned(),
        }
    }

    /// Parses a value; `None` if it is not legal.
    pub(crate) fn parse(self, text: &str) -> Option<Value> {
        let text = trimmed(text);
        let bytes_max = if matches!(self, Self::List) { CONFIG_LIST_BYTES_MAX } else { CONFIG_TEXT_BYTES_MAX };
        if text.len() > bytes_max {
            return None;
        }
        let within = |number: i64, (least, most): (i64, i64)| {
            (least..=most).contains(&number).then(|| Value { text: number.to_string(), number })
        };
        let with_unit = |parsed: Result<u64, String>| i64::try_from(parsed.ok()?).ok();
        let word = |word: &str| Value { text: word.to_owned(), number: 0 };
        match self {
            Self::Number(least, most) => within(text.parse().ok()?, (least, most)),
            Self::Time(least, most) => within(text.parse().ok().or_else(|| with_unit(parse_ms(text)))?, (least, most)),
            Self::Bytes(least, most) => {
                within(text.parse().ok().or_else(|| with_unit(parse_bytes(text)))?, (least, most))
            }
            Self::Ratio => Some(Value { text: text.to_owned(), number: (ratio(text)? * 1e6).round() as i64 }),
            Self::Double(least, most) => (least..=most).contains(&double(text)?).then(|| word(text)),
            Self::Switch => {
                let is_on = text.to_ascii_lowercase().parse::<bool>().ok()?;
                Some(Value { text: is_on.to_string(), number: i64::from(is_on) })
            }
            Self::Word(words) => words.contains(&text).then(|| word(text)),
            Self::Words(_) if text.is_empty() => Some(word(text)),
            Self::Words(words) => {
                let mut chosen: Vec<&str> = Vec::new();
                for part in text.split(',').map(trimmed) {
                    let known = words.iter().find(|known| **known == part)?;
                    if !chosen.contains(known) {
                        chosen.push(known);
                    }
                }
                Some(word(&chosen.join(",")))
            }
            Self::List => Some(word(&text.split(',').map(trimmed).collect::<Vec<_>>().join(","))),
            Self::Text => Some(word(text)),
            Self::Checked(_, is_legal) => is_legal(text).then(|| word(text)),
        }
    }
}

/// Drops blanks at both ends. Java counts control characters as blanks.
fn trimmed(text: &str) -> &str {
    text.trim_matches(|letter: char| letter <= ' ' || letter.is_whitespace())
}

/// Parses a number from 0 to 1. Kafka also takes `NaN`. No ratio is above that, so it acts as 1.
fn ratio(text: &str) -> Option<f64> {
    if text == "NaN" {
        return Some(1.0);
    }
    double(text).filter(|ratio| (0.0..=1.0).contains(ratio))
}

/// Parses a floating-point number, which may have the suffix of a Java literal.
fn double(text: &str) -> Option<f64> {
    text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text).parse().ok()
}

//! The broker settings that Kafka takes in several units, such as `log.retention.ms` and `log.retention.hours`.
//!
//! The finest unit that is set wins. The coarser ones can only be set in a node's configuration, where we convert them
//! to milliseconds, and also store them as they were given so that DescribeConfigs can report them.

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// A key that gives a time in minutes or hours.
#[derive(Debug)]
pub struct TimeUnitKey {
    /// Kafka's name for the key.
    pub name: &'static str,
    /// The length of its unit, in milliseconds.
    pub unit_ms: i64,
    /// Kafka's default, which only the coarsest unit has.
    pub default: Option<&'static str>,
}

/// Each key in milliseconds, with its alternatives from the finest to the coarsest.
pub const TIME_KEYS: [(&str, &[TimeUnitKey]); 3] = [
    (
        "log.retention.ms",
        &[
            TimeUnitKey { name: "log.retention.minutes", unit_ms: MINUTE_MS, default: None },
            TimeUnitKey { name: "log.retention.hours", unit_ms: HOUR_MS, default: Some("168") },
        ],
    ),
    ("log.roll.ms", &[TimeUnitKey { name: "log.roll.hours", unit_ms: HOUR_MS, default: Some("168") }]),
    ("log.roll.jitter.ms", &[TimeUnitKey { name: "log.roll.jitter.hours", unit_ms: HOUR_MS, default: Some("0") }]),
];

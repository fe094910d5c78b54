//! A topic's rules for single records, and the records that break them. Owns the one test of a key and a timestamp,
//! for a single record and for a whole batch. Any core.

/// The timestamp of a record that has none.
pub(super) const NO_TIMESTAMP: i64 = -1;

/// The conditions that each record of a produced batch must meet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordRules {
    /// Whether a record must have a key.
    pub needs_key: bool,
    /// Lowest legal timestamp, in ms. A record without a timestamp is always legal.
    pub timestamp_min: i64,
    /// Highest legal timestamp, in ms.
    pub timestamp_max: i64,
}

impl RecordRules {
    /// The rules that every record meets.
    pub const NONE: Self = Self { needs_key: false, timestamp_min: i64::MIN, timestamp_max: i64::MAX };

    /// Returns the first rule that one record breaks, or `None` if it is valid.
    #[inline]
    pub(super) fn fault_of(&self, has_key: bool, timestamp: i64) -> Option<RecordFault> {
        self.fault(has_key, if timestamp == NO_TIMESTAMP { i64::MAX } else { timestamp }, timestamp)
    }

    /// Returns a rule that records with timestamps from `oldest` to `newest` break.
    #[inline]
    pub(super) fn fault(&self, has_key: bool, oldest: i64, newest: i64) -> Option<RecordFault> {
        if self.needs_key && !has_key {
            Some(RecordFault::MissingKey)
        } else if oldest < self.timestamp_min {
            Some(RecordFault::TooOld)
        } else {
            (newest > self.timestamp_max).then_some(RecordFault::TooNew)
        }
    }
}

/// A record for which its batch is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InvalidRecord {
    /// Position of the record in its batch, from 0.
    pub index: u32,
    /// The first rule that the record breaks.
    pub fault: RecordFault,
}

/// The reason why a record is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecordFault {
    /// The record has no key, and the topic needs one.
    MissingKey,
    /// The timestamp is below the lowest legal one.
    TooOld,
    /// The timestamp is above the highest legal one.
    TooNew,
    /// The bytes of the record break the rule of the layout that the text names.
    Malformed(&'static str),
}

impl RecordFault {
    /// Returns one sentence for the producer.
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::MissingKey => "a compacted topic needs a key in every record",
            Self::TooOld => "the timestamp is older than message.timestamp.before.max.ms allows",
            Self::TooNew => "the timestamp is newer than message.timestamp.after.max.ms allows",
            Self::Malformed(what) => what,
        }
    }
}

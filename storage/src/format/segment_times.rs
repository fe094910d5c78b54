//! The times of a segment that retention and compaction count from. A checkpoint stores them, and replay takes later
//! ones from the commits of the journal, so a restart changes none. Any thread may use them.

/// The times of one segment, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentTimes {
    /// Time of the oldest batch: its timestamp, or its append if the timestamp is missing or later.
    pub oldest_ms: i64,
    /// Time of the first append, by this node's clock.
    pub first_append_ms: i64,
    /// Time of the last append, by this node's clock.
    pub last_append_ms: i64,
}

impl SegmentTimes {
    /// The times of a segment without batches, or of one from a checkpoint that has no times.
    pub const NONE: Self = Self { oldest_ms: i64::MAX, first_append_ms: i64::MAX, last_append_ms: i64::MIN };

    /// Returns the times of one batch.
    pub(crate) fn of_batch(max_timestamp: i64, append_ms: i64) -> Self {
        Self { oldest_ms: record_ms(max_timestamp, append_ms), first_append_ms: append_ms, last_append_ms: append_ms }
    }

    /// Returns the times of a segment that has the batches of both.
    pub(crate) fn join(self, other: Self) -> Self {
        Self {
            oldest_ms: self.oldest_ms.min(other.oldest_ms),
            first_append_ms: self.first_append_ms.min(other.first_append_ms),
            last_append_ms: self.last_append_ms.max(other.last_append_ms),
        }
    }

    /// Returns the time of the newest batch, by the same rule as [`Self::oldest_ms`].
    pub(crate) fn newest_ms(self, max_timestamp: i64) -> i64 {
        record_ms(max_timestamp, self.last_append_ms)
    }

    /// Moves times in the future to the present. They stem from a clock that was set back since.
    pub(crate) fn clamp_to(&mut self, now_ms: i64) {
        if self.last_append_ms > now_ms {
            *self = Self { last_append_ms: now_ms, ..self.join(Self::of_batch(now_ms, now_ms)) };
        }
    }
}

fn record_ms(timestamp: i64, append_ms: i64) -> i64 {
    if timestamp < 0 { append_ms } else { timestamp.min(append_ms) }
}

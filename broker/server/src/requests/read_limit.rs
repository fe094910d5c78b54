//! The limit of a read. As in Kafka, the first batch of a response is returned even if it exceeds the client's limits,
//! because a consumer could otherwise never get past it. That batch still needs memory, which the caller has to
//! reserve.

use crate::requests::partition_requests::ReadOutcome;

/// The amount that one read may return.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadLimit {
    pub(crate) bytes_max: usize,
    pub(crate) first_batch: FirstBatch,
}

/// How far the first batch of a read may exceed `bytes_max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FirstBatch {
    /// Not at all.
    WithinLimit,
    /// Up to the bytes that the caller has reserved. For a larger batch, the read only returns its size, in
    /// [`ReadOutcome::oversized_bytes`].
    UpTo(usize),
    /// Without a limit. The read borrows the memory for a large batch from the node.
    Any,
}

impl ReadLimit {
    /// The limit of a read that only returns the partition's offsets.
    pub(crate) const NOTHING: Self = Self { bytes_max: 0, first_batch: FirstBatch::WithinLimit };

    /// Returns this limit of a response for one partition, which has a limit of its own.
    pub(crate) fn within(self, bytes_max: usize) -> Self {
        Self { bytes_max: self.bytes_max.min(bytes_max), ..self }
    }

    /// Returns what is left of a response's limit after one partition.
    pub(crate) fn after(self, outcome: &ReadOutcome) -> Self {
        match outcome.response_bytes() {
            // The whole read will be repeated with more memory.
            _ if outcome.oversized_bytes.is_some() => Self::NOTHING,
            0 => self,
            bytes => Self { bytes_max: self.bytes_max.saturating_sub(bytes), first_batch: FirstBatch::WithinLimit },
        }
    }

    pub(crate) fn at_least_one(self) -> bool {
        self.first_batch != FirstBatch::WithinLimit
    }

    pub(crate) fn admits_records(self) -> bool {
        self.bytes_max > 0 || self.at_least_one()
    }

    /// Returns whether a read has returned more than the caller has memory for.
    pub(crate) fn is_exceeded_by(self, bytes: usize) -> bool {
        matches!(self.first_batch, FirstBatch::UpTo(covered_bytes) if bytes > covered_bytes.max(self.bytes_max))
    }
}

impl FirstBatch {
    /// Returns the rule for a caller that has asked for `needed_bytes` for the first batch, and got `granted_bytes`.
    pub(crate) fn covered_by(granted_bytes: usize, needed_bytes: usize) -> Self {
        if granted_bytes >= needed_bytes { Self::UpTo(granted_bytes) } else { Self::Any }
    }
}

//! Computes the largest request and the largest batch that a node accepts, and tells the operator which settings to
//! raise if they are unusually low.

use ouzel_broker_core::BatchLimits;
use ouzel_protocol::kafka::limits::FRAME_BYTES_MAX;
use ouzel_protocol::limits::BATCH_BYTES_MAX;

use crate::memory::connection_budget::ConnectionBudget;

const MIB: usize = 1024 * 1024;
/// A journal of a given size takes batches of up to 1/4 of a shard's part.
const JOURNAL_SHARE: usize = 4;

/// The sizes beyond which producers get `MESSAGE_TOO_LARGE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeLimits {
    /// Largest request, in bytes.
    pub request_bytes_max: usize,
    /// Largest batch, in bytes, even if `max.message.bytes` allows more.
    pub batch_bytes_max: usize,
    /// Largest batch that the journal allows.
    journaled_bytes_max: usize,
    shards: usize,
}

impl SizeLimits {
    /// Derives the limits. `journal_bytes` is the journal of one shard; `None` if it may grow for a large batch.
    pub(crate) fn new(budget: &ConnectionBudget, journal_bytes: Option<u64>, shards: u16) -> Self {
        let journaled_bytes_max = journal_bytes.map_or(usize::MAX, |bytes| bytes as usize / JOURNAL_SHARE);
        Self {
            request_bytes_max: budget.frame_bytes_max,
            batch_bytes_max: BATCH_BYTES_MAX.min(budget.frame_bytes_max).min(journaled_bytes_max),
            journaled_bytes_max,
            shards: shards.into(),
        }
    }

    /// Returns the limits that the node reports to its cluster.
    pub(crate) fn batch_limits(&self) -> BatchLimits {
        let limit = |bytes: usize| bytes.min(BATCH_BYTES_MAX) as u32;
        BatchLimits { of_memory: limit(self.request_bytes_max), of_journal: limit(self.journaled_bytes_max) }
    }

    /// Returns the settings that raise the limits to their usual values; `None` if the limits have these values.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        let memory_mib = ConnectionBudget::NODE_BYTES_FOR_ALL_FRAMES / MIB;
        let journal_mib = self.shards * JOURNAL_SHARE * BATCH_BYTES_MAX / MIB;
        let memory = format!("memory.bytes.max to {memory_mib}MiB or more");
        let journal = format!("journal.bytes.max to auto, or to {journal_mib}MiB or more");
        match (self.request_bytes_max < FRAME_BYTES_MAX, self.journaled_bytes_max < BATCH_BYTES_MAX) {
            (true, true) => Some(format!("set {memory}, and {journal}")),
            (true, false) => Some(format!("set {memory}")),
            (false, true) => Some(format!("set {journal}")),
            (false, false) => None,
        }
    }
}

/// Returns the memory in MiB with which a node of any number of shards takes a batch of this size.
pub(crate) fn memory_mib_for(batch_bytes: usize) -> usize {
    // The last MiB covers the rounding in each shard.
    batch_bytes.div_ceil(ConnectionBudget::new(MIB).frame_bytes_max) + 1
}

impl std::fmt::Display for SizeLimits {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let limits =
            [("request", self.request_bytes_max, FRAME_BYTES_MAX), ("batch", self.batch_bytes_max, BATCH_BYTES_MAX)];
        let [request, batch] = limits.map(|(name, bytes, usual)| {
            let instead = if bytes < usual { format!(" instead of {} MiB", usual / MIB) } else { String::new() };
            format!("the largest {name} is {:.1} MiB ({bytes} bytes){instead}", bytes as f64 / MIB as f64)
        });
        write!(f, "{request}, and {batch}")
    }
}

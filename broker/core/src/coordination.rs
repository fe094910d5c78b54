//! The values that every coordinator exchanges with its shard. An event and its time go in, and [`Effects`] come out.
//! Never reads a clock, appends a record or sends a response. Plain values, any core.

use ouzel_protocol::PartitionIndex;

/// Returns the partition whose coordinator has a key, such as the id of a group. It is Java's string hash over
/// UTF-16, without its sign bit, modulo `partition_count`. Kafka takes the absolute value of a negative hash instead.
pub fn partition_for(key: &str, partition_count: u32) -> PartitionIndex {
    assert!(partition_count > 0, "a topic has partitions");
    let hash = key.encode_utf16().fold(0u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(u32::from(unit)));
    PartitionIndex((hash & 0x7fff_ffff) % partition_count)
}

/// A request that needs a response, as a token of the shard. Each request gets exactly one response, at once or later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Waiter(pub u64);

impl Waiter {
    /// The shard itself. A response to it is work that may begin once the records before it are durable.
    pub const SHARD: Waiter = Waiter(u64::MAX);
}

/// The records and responses that follow from an event.
///
/// The shard appends `records` as one batch to the coordinator's partition, and sends `responses` when the batch is
/// durable. The effects of one partition complete in their order. A response without records, and a value that a caller
/// read from the state, must wait for the records before them. Otherwise a client could see a state that a crash takes
/// back.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "every waiter is owed its response"]
pub struct Effects<Record, Response> {
    /// Records to append, all or none.
    pub records: Vec<Record>,
    /// Responses to send when the records are durable.
    pub responses: Vec<(Waiter, Response)>,
}

impl<Record, Response> Effects<Record, Response> {
    /// Creates effects without records and responses.
    pub fn new() -> Self {
        Self { records: Vec::new(), responses: Vec::new() }
    }

    /// Returns whether there are neither records nor responses.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.responses.is_empty()
    }

    /// Adds a record.
    pub fn record(&mut self, record: Record) {
        self.records.push(record);
    }

    /// Adds a response.
    pub fn respond(&mut self, waiter: Waiter, response: Response) {
        self.responses.push((waiter, response));
    }
}

impl<Record, Response> Default for Effects<Record, Response> {
    fn default() -> Self {
        Self::new()
    }
}

/// Milliseconds of a clock that never goes back, from an arbitrary start. Deadlines use this clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct MonotonicMs(pub u64);

impl MonotonicMs {
    /// A deadline that never passes.
    pub const NEVER: MonotonicMs = MonotonicMs(u64::MAX);

    /// Returns the time `ms` milliseconds later.
    #[must_use]
    pub fn after(self, ms: u32) -> MonotonicMs {
        MonotonicMs(self.0.saturating_add(u64::from(ms)))
    }

    /// Returns the milliseconds until `then`; 0 if `then` has passed.
    #[must_use]
    pub fn until(self, then: MonotonicMs) -> u64 {
        then.0.saturating_sub(self.0)
    }
}

/// Milliseconds since 1970 by the wall clock, as Kafka stores them. Records and retention use this clock. It may jump.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct WallMs(pub i64);

/// The time of an event by both clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    /// Time for deadlines.
    pub monotonic: MonotonicMs,
    /// Time for stored values.
    pub wall: WallMs,
}

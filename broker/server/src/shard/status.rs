//! Builds a shard's row in the node status: whether its log is online, and its counters by name. The counters
//! themselves are kept by the store and by `metrics.rs`.

use std::collections::BTreeMap;

use ouzel_protocol::counters;
use ouzel_storage::StoreStats;

use crate::shard::state::ShardState;

/// The state and the counters of a shard.
#[derive(Debug)]
pub struct ShardStatus {
    /// State in one word: `online`, `disk-full` or `poisoned`.
    pub state: &'static str,
    /// Reason why the shard is not online, for people. Empty if it is online.
    pub reason: String,
    /// The counters, by the names in [`counters`].
    pub counters: BTreeMap<String, u64>,
}

/// Returns the time for which the shard has served, in milliseconds.
pub(crate) fn uptime_ms(state: &ShardState) -> u64 {
    let uptime = state.shard.now().saturating_duration_since(state.serving_since);
    u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the state of this shard's log in a word, and the reason for it. All partitions of the shard share this
/// state.
pub(crate) fn log_state(stats: &StoreStats) -> (&'static str, String) {
    match &stats.poisoned {
        Some(reason) => ("poisoned", reason.clone()),
        None if stats.disk_full => ("disk-full", "writes are rejected until space is freed".to_owned()),
        None => ("online", String::new()),
    }
}

/// Returns the state and the counters of this shard.
pub(crate) fn describe(state: &ShardState) -> ShardStatus {
    let stats = state.store.stats();
    let (word, reason) = log_state(&stats);
    let named = [
        (counters::PAYLOAD_BYTES, stats.payload_bytes),
        (counters::JOURNAL_BYTES, stats.journal_bytes),
        (counters::SEGMENT_BYTES, stats.segment_bytes),
        (counters::JOURNAL_COMMITS, stats.journal_commits),
        (counters::JOURNAL_SYNCS, stats.fdatasyncs),
        (counters::SEGMENT_SYNCS, stats.segment_fdatasyncs),
        (counters::JOURNAL_FILES_TAKEN, stats.wraps_files),
        (counters::JOURNAL_FILES, stats.journal_files),
        (counters::JOURNAL_USED_BYTES, stats.journal_used_bytes),
        (counters::JOURNAL_BYTES_MAX, stats.journal_bytes_max),
        (counters::CARRIES, stats.carries),
        (counters::CARRY_BYTES, stats.carry_bytes),
        (counters::CHECKPOINTS, stats.checkpoints),
        (counters::DIRTY_BYTES, stats.dirty_bytes),
        (counters::CACHE_BYTES, stats.cache_bytes),
        (counters::RESERVE_BYTES, stats.reserve_bytes),
        (counters::PARTITIONS, stats.partitions),
        (counters::CONNECTIONS, state.metrics.open_connection_count()),
        (counters::CONNECTION_BYTES, state.memory.connection_bytes() as u64),
        (counters::REQUESTS_IN_FLIGHT, state.requests_in_flight.count() as u64),
    ];
    let mut counters = state.metrics.request_counts();
    counters.extend(named.map(|(name, value)| (name.to_owned(), value)));
    ShardStatus { state: word, reason, counters }
}

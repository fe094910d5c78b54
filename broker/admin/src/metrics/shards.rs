//! Metrics of each shard: state, connections, journal, memory, cache, transactions. A shard that did not respond has
//! only two: the fact itself, and the length of its queues, which the admin thread can read.

use std::sync::Arc;

use ouzel_broker::admin::{NoResponse, ProtocolMetrics, ShardHandle, ShardSnapshot, WireProtocol};
use strum::VariantArray;

use super::table::{self, Metric};
use super::text::Text;

/// The names of the states of a log.
const LOG_STATES: [&str; 3] = ["online", "disk-full", "poisoned"];

type Value = fn(&ShardSnapshot) -> String;

/// Metrics with one value for each shard.
static VALUES: &[(&Metric, Value)] = &[
    (&table::SHARD_UPTIME, |shard| (shard.uptime_ms as f64 / 1e3).to_string()),
    (&table::PARTITIONS, |shard| shard.stats.partitions.to_string()),
    (&table::CONNECTIONS_REFUSED, |shard| shard.requests.connections_refused.to_string()),
    (&table::REQUESTS_IN_FLIGHT, |shard| shard.requests_in_flight.to_string()),
    (&table::STALLS, |shard| shard.stalls.count.to_string()),
    (&table::STALL_TIME, |shard| shard.stalls.total.as_secs_f64().to_string()),
    (&table::LONGEST_TURN, |shard| shard.stalls.longest_turn.as_secs_f64().to_string()),
    (&table::HOPS, |shard| shard.requests.hops.to_string()),
    (&table::COALESCED_REQUESTS, |shard| shard.requests.coalesced.to_string()),
    (&table::EARLY_ACKS, |shard| shard.requests.early_acks.to_string()),
    (&table::CONNECTION_MEMORY, |shard| shard.connection_bytes.to_string()),
    (&table::FETCH_MEMORY_WAIT, |shard| (shard.fetch_memory_wait_ms as f64 / 1e3).to_string()),
    (&table::SLOW_CONNECTIONS_CLOSED, |shard| shard.requests.slow_connections_closed.to_string()),
    (&table::PAYLOAD_BYTES, |shard| shard.stats.payload_bytes.to_string()),
    (&table::JOURNAL_BYTES, |shard| shard.stats.journal_bytes.to_string()),
    (&table::JOURNAL_COMMITS, |shard| shard.stats.journal_commits.to_string()),
    (&table::COMMIT_LIMIT, |shard| shard.store.commit_limit.unwrap_or(0).to_string()),
    (&table::JOURNAL_SYNCS, |shard| shard.stats.fdatasyncs.to_string()),
    (&table::JOURNAL_USED, |shard| shard.stats.journal_used_bytes.to_string()),
    (&table::JOURNAL_LIMIT, |shard| shard.stats.journal_bytes_max.to_string()),
    (&table::JOURNAL_OCCUPANCY, |shard| shard.stats.journal_occupancy.to_string()),
    (&table::JOURNAL_WRAPS, |shard| shard.stats.wraps.to_string()),
    (&table::CARRIES, |shard| shard.stats.carries.to_string()),
    (&table::CARRY_BYTES, |shard| shard.stats.carry_bytes.to_string()),
    (&table::PADDING, |shard| shard.stats.padded_blocks.to_string()),
    (&table::CHECKPOINTS, |shard| shard.stats.checkpoints.to_string()),
    (&table::SEGMENT_BYTES, |shard| shard.stats.segment_bytes.to_string()),
    (&table::SEGMENT_SYNCS, |shard| shard.stats.segment_fdatasyncs.to_string()),
    (&table::SCRUBBED_BYTES, |shard| shard.stats.scrubbed_bytes.to_string()),
    (&table::DAMAGES_FOUND, |shard| shard.stats.damages_found.to_string()),
    (&table::SET_ASIDE_BYTES, |shard| shard.set_aside_bytes.to_string()),
    (&table::DAMAGED_SEGMENTS, |shard| shard.stats.damaged_segments.to_string()),
    (&table::SEGMENTS_REPAIRED, |shard| shard.stats.segments_repaired.to_string()),
    (&table::COMPACTIONS, |shard| shard.stats.compactions.to_string()),
    (&table::COMPACTED_BYTES, |shard| shard.stats.compacted_bytes.to_string()),
    (&table::COMPACTION_REMOVED, |shard| shard.stats.compaction_removed_bytes.to_string()),
    (&table::COMPARED_BYTES, |shard| shard.compared_bytes.to_string()),
    (&table::PARTITIONS_WITH_LOSSES, |shard| shard.partitions_with_losses.to_string()),
    (&table::DIFFERING_PARTITIONS, |shard| shard.differing_partitions.to_string()),
    (&table::DIRTY_BYTES, |shard| shard.stats.dirty_bytes.to_string()),
    (&table::CACHE_BYTES, |shard| shard.stats.cache_bytes.to_string()),
    (&table::CACHE_OVERHEAD, |shard| shard.stats.cache_overhead_bytes.to_string()),
    (&table::CACHE_HITS, |shard| shard.store.reads_memory.to_string()),
    (&table::CACHE_MISSES, |shard| shard.store.reads_disk.to_string()),
    (&table::PRODUCERS, |shard| shard.stats.producers.to_string()),
    (&table::PRODUCERS_FORGOTTEN, |shard| shard.stats.producers_forgotten_early.to_string()),
    (&table::RESERVE_BYTES, |shard| shard.stats.reserve_bytes.to_string()),
    (&table::LAST_STABLE_AGE, |shard| (shard.last_stable_age_ms as f64 / 1e3).to_string()),
    (&table::TRANSACTIONAL_IDS, |shard| shard.transactions.id_count.to_string()),
    (&table::TRANSACTIONS_OPEN, |shard| shard.transactions.open_count.to_string()),
    (&table::TRANSACTIONS_ENDING, |shard| shard.transactions.ending_count.to_string()),
    (&table::TRANSACTIONS_COMMITTED, |shard| shard.transactions.committed.to_string()),
    (&table::TRANSACTIONS_ABORTED, |shard| shard.transactions.aborted.to_string()),
    (&table::TRANSACTIONS_TIMED_OUT, |shard| shard.transactions.timed_out.to_string()),
    (&table::TRANSACTION_ORPHANS, |shard| shard.transactions.orphans.to_string()),
    (&table::ABORTED_SCAN, |shard| shard.stats.aborted_scan_bytes.to_string()),
];

/// Metrics with one value for each shard and protocol.
type ProtocolValue = fn(&ProtocolMetrics) -> u64;
static BY_PROTOCOL: &[(&Metric, ProtocolValue)] = &[
    (&table::CONNECTIONS, |of_protocol| of_protocol.open),
    (&table::CONNECTIONS_OPENED, |of_protocol| of_protocol.opened),
    (&table::RECEIVED_BYTES, |of_protocol| of_protocol.received_bytes),
    (&table::SENT_BYTES, |of_protocol| of_protocol.sent_bytes),
];

pub(super) fn write(text: &mut Text, responses: &[Result<Arc<ShardSnapshot>, NoResponse>], addresses: &[ShardHandle]) {
    let mut up = text.family(&table::SHARD_UP);
    for (shard, response) in responses.iter().enumerate() {
        up.sample(&[&shard.to_string()], u8::from(response.is_ok()));
    }
    let mut queues = text.family(&table::QUEUE_LENGTH);
    for (shard, address) in addresses.iter().enumerate() {
        for (queue, queued) in address.queue_lengths() {
            queues.sample(&[&shard.to_string(), queue], queued);
        }
    }
    let responded: Vec<(String, &ShardSnapshot)> = responses
        .iter()
        .enumerate()
        .filter_map(|(shard, response)| Some((shard.to_string(), &**response.as_ref().ok()?)))
        .collect();
    let mut states = text.family(&table::LOG_STATE);
    for (shard, snapshot) in &responded {
        for state in LOG_STATES {
            states.sample(&[shard, state], u8::from(snapshot.described.state == state));
        }
    }
    for (metric, value) in VALUES {
        let mut family = text.family(metric);
        responded.iter().for_each(|(shard, snapshot)| family.sample(&[shard], value(snapshot)));
    }
    for (metric, value) in BY_PROTOCOL {
        let mut family = text.family(metric);
        for (shard, snapshot) in &responded {
            for (protocol, of_protocol) in WireProtocol::VARIANTS.iter().zip(&snapshot.requests.protocols) {
                family.sample(&[shard, protocol.into()], value(of_protocol));
            }
        }
    }
}

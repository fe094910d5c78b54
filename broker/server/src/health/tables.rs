//! Reads the use of the bounded tables, for the status and the metrics. Runs on every shard.

use std::sync::atomic::Ordering;

use ouzel_broker_core::StateKind;
use ouzel_broker_core::tables::{Table, TableUsage};
use ouzel_groups::limits::NEWCOMER_QUARTERS;
use ouzel_protocol::ShardIndex;

use crate::shard::state::ShardState;

/// Returns this shard's part for [`TableUsage::of_node`]. Shard 0 adds the tables whose refusals the node counts.
pub(crate) fn of_shard(state: &ShardState) -> Vec<TableUsage> {
    let mut tables = vec![producers(state), connections(state)];
    if state.index == ShardIndex(0) {
        tables.extend(StateKind::ALL.map(|kind| state_memory(state, kind)));
        tables.push(state.security.buckets.usage(state.shard.now()));
    }
    tables
}

fn producers(state: &ShardState) -> TableUsage {
    let stats = state.store.stats();
    TableUsage {
        table: Table::Producers,
        used: state.store.live_producer_count(),
        limit: stats.producers_max,
        refusals: Some(stats.producers_refused),
    }
}

fn connections(state: &ShardState) -> TableUsage {
    TableUsage {
        table: Table::Connections,
        used: state.node_connection_count.load(Ordering::Relaxed) as u64,
        limit: state.limits.count_max.min(state.descriptors.get().client_connections) as u64,
        refusals: Some(state.metrics.refused_connection_count()),
    }
}

fn state_memory(state: &ShardState, kind: StateKind) -> TableUsage {
    let usage = state.state_memory.usage(kind);
    let quarters = if kind == StateKind::Topics { 4 } else { NEWCOMER_QUARTERS };
    TableUsage {
        table: kind.into(),
        used: usage.used_bytes as u64,
        limit: (usage.bytes_max / 4 * quarters) as u64,
        refusals: Some(usage.refusals),
    }
}

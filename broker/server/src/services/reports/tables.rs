//! Reads how full the bounded tables are, for the status and the metrics.

use ouzel_broker_core::StateKind;
use ouzel_broker_core::allowance::NEWCOMER_QUARTERS;
use ouzel_broker_core::tables::{Table, TableUsage};
use ouzel_protocol::ShardIndex;

use crate::shard::state::ShardState;

/// Returns this shard's part for [`TableUsage::of_node`]. Shard 0 adds the tables that the whole node shares.
pub(super) fn of_shard(state: &ShardState) -> Vec<TableUsage> {
    let mut tables = vec![producers(state), connections(state)];
    if state.index == ShardIndex(0) {
        tables.extend(StateKind::ALL.map(|kind| state_memory(state, kind)));
        tables.push(state.security.buckets.usage(state.shard.now()));
    }
    tables
}

fn producers(state: &ShardState) -> TableUsage {
    let stats = state.store.stats();
    let live = state.store.live_producers();
    TableUsage {
        table: Table::Producers,
        used: live.total(),
        limit: stats.producers_max,
        refusals: Some(stats.producers_refused),
        holders: live.shown(),
    }
}

fn connections(state: &ShardState) -> TableUsage {
    let table = state.connection_limits.table();
    TableUsage {
        table: Table::Connections,
        used: table.holdings().total(),
        limit: state.connection_limits.count_max() as u64,
        refusals: Some(state.metrics.refused_connection_count()),
        holders: table.holdings().shown(),
    }
}

fn state_memory(state: &ShardState, kind: StateKind) -> TableUsage {
    let usage = state.memory.node_state.usage(kind);
    let quarters = if kind == StateKind::Topics { 4 } else { NEWCOMER_QUARTERS };
    TableUsage {
        table: kind.into(),
        used: usage.used_bytes as u64,
        limit: (usage.bytes_max / 4 * quarters) as u64,
        refusals: Some(usage.refusals),
        holders: match kind {
            StateKind::Topics => state.topics.image().memory_holdings(state.node).shown(),
            _ => state.memory.node_state.holders(kind),
        },
    }
}

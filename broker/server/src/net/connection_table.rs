//! Counts a node's client connections by holder (`docs/design/memory.md`). When the node or a source address is at its
//! limit, a new connection either evicts the newest connection of the largest holder there, or is rejected. The table
//! only makes the decision, and `connection/admission.rs` acts on it.
//!
//! All shards share one table, but they only lock it when a connection opens, authenticates or closes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ouzel_protocol::ShardIndex;
use ouzel_protocol::holders::{Holder, Holdings};
use ouzel_runtime::Mailbox;

/// The id of a connection. A newer connection has a greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId {
    number: u64,
    pub(crate) shard: ShardIndex,
    pub(crate) source: IpAddr,
}

/// The limit at which a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooManyConnections {
    #[error("see `ouzel cluster usage`, and raise connections.max or the open file limit")]
    OfNode,
    #[error("raise connections.per.source.max")]
    OfSource,
}

/// The client connections of all shards.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTable {
    /// Each connection with a descriptor. It has no holder before its admission, and after its eviction.
    open: BTreeMap<ConnectionId, Option<Holder>>,
    by_holder: BTreeMap<Holder, BTreeSet<ConnectionId>>,
    of_node: Holdings,
    of_sources: BTreeMap<(ShardIndex, IpAddr), Holdings>,
    next_number: u64,
    /// The queue through which each shard learns which of its connections to close.
    eviction_queues: BTreeMap<ShardIndex, Mailbox<ConnectionId>>,
}

impl ConnectionTable {
    /// Returns the admitted connections.
    pub(crate) fn holdings(&self) -> &Holdings {
        &self.of_node
    }

    pub(crate) fn set_eviction_queue(&mut self, shard: ShardIndex, queue: Mailbox<ConnectionId>) {
        self.eviction_queues.insert(shard, queue);
    }

    /// Returns the eviction queue of the shard that serves a connection.
    pub(crate) fn eviction_queue(&self, id: ConnectionId) -> Mailbox<ConnectionId> {
        self.eviction_queues.get(&id.shard).expect("a shard opens its queue before it accepts connections").clone()
    }

    /// Adds a connection without a holder, unless `open_max` are open.
    pub(crate) fn open(&mut self, shard: ShardIndex, source: IpAddr, open_max: usize) -> Option<ConnectionId> {
        if self.open.len() >= open_max {
            return None;
        }
        let id = ConnectionId { number: self.next_number, shard, source };
        self.next_number += 1;
        self.open.insert(id, None);
        Some(id)
    }

    /// Charges an open connection to a holder. Returns the connection that has to close for it.
    pub(crate) fn admit(
        &mut self,
        id: ConnectionId,
        holder: &Holder,
        node_max: usize,
        source_max: usize,
    ) -> Result<Option<ConnectionId>, TooManyConnections> {
        if self.open.get(&id).is_none_or(|known| known.as_ref() == Some(holder)) {
            return Ok(None);
        }
        self.discharge(id);

        let source = (id.shard, id.source);
        let evicted = if let Some(full) = self.of_sources.get(&source).filter(|all| all.total() >= source_max as u64) {
            let largest = full.evicted_for(holder, 1).ok_or(TooManyConnections::OfSource)?;
            self.by_holder[largest].iter().rfind(|other| (other.shard, other.source) == source).copied()
        } else if self.of_node.total() >= node_max as u64 {
            let largest = self.of_node.evicted_for(holder, 1).ok_or(TooManyConnections::OfNode)?;
            self.by_holder[largest].last().copied()
        } else {
            None
        };
        if let Some(evicted) = evicted {
            self.discharge(evicted);
        }

        self.open.insert(id, Some(holder.clone()));
        self.by_holder.entry(holder.clone()).or_default().insert(id);
        self.of_node.add(holder, 1);
        self.of_sources.entry(source).or_default().add(holder, 1);
        Ok(evicted)
    }

    /// Removes a connection that has ended.
    pub(crate) fn close(&mut self, id: ConnectionId) {
        self.discharge(id);
        self.open.remove(&id);
    }

    fn discharge(&mut self, id: ConnectionId) {
        let Some(holder) = self.open.get_mut(&id).and_then(Option::take) else { return };
        self.of_node.remove(&holder, 1);

        let of_holder = self.by_holder.get_mut(&holder).expect("a charged connection is listed");
        of_holder.remove(&id);
        if of_holder.is_empty() {
            self.by_holder.remove(&holder);
        }

        let of_source = self.of_sources.get_mut(&(id.shard, id.source)).expect("a charged connection is counted");
        of_source.remove(&holder, 1);
        if of_source.total() == 0 {
            self.of_sources.remove(&(id.shard, id.source));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TooManyConnections::{OfNode, OfSource};
    use super::*;

    #[test]
    fn at_either_limit_the_largest_holder_is_refused_or_loses_its_newest_connection() {
        // The user, its host, the shard, and the row of the evicted connection.
        let rows = [
            ("tenant", 1, 0, Ok(None)),
            ("tenant", 1, 0, Ok(None)),
            ("tenant", 1, 0, Err(OfSource)),
            ("tenant", 1, 1, Ok(None)),
            ("tenant", 2, 0, Ok(None)),
            ("tenant", 3, 0, Err(OfNode)),
            ("admin", 1, 0, Ok(Some(1))),
            ("shop", 3, 1, Ok(Some(4))),
            ("shop", 3, 1, Err(OfNode)),
        ];
        let mut table = ConnectionTable::default();
        for (user, host, shard, expected) in rows {
            let id = table.open(ShardIndex(shard), [10, 0, 0, host].into(), rows.len()).unwrap();
            let outcome = table.admit(id, &Holder::user(user), 4, 2);
            assert_eq!(outcome.map(|evicted| evicted.map(|id| id.number)), expected, "{id:?}");
        }
        assert_eq!(table.open(ShardIndex(0), [10, 0, 0, 9].into(), rows.len()), None, "no descriptor is left");

        table.open.clone().into_keys().for_each(|id| table.close(id));
        assert!(table.by_holder.is_empty() && table.of_sources.is_empty() && table.holdings().total() == 0);
    }
}

//! Counts the connections of the node, and those of each address at this shard. Owns the counts, and refuses
//! connections beyond the limits. Lives on every shard. The node's count is the one number that the shards share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::setup::ClientLimits;

/// The connection counts of one shard.
#[derive(Debug)]
pub(crate) struct ConnectionCount {
    of_node: Arc<AtomicUsize>,
    of_sources: RefCell<BTreeMap<IpAddr, usize>>,
    limits: ClientLimits,
}

/// Error: too many connections. Holds the counts without the refused connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TooManyConnections {
    /// Connections of the node.
    pub(crate) of_node: usize,
    /// Connections from the same address at this shard.
    pub(crate) of_source: usize,
}

impl ConnectionCount {
    pub(crate) fn new(of_node: Arc<AtomicUsize>, limits: ClientLimits) -> Self {
        Self { of_node, of_sources: RefCell::default(), limits }
    }

    /// Counts a connection. When it ends, call [`leave`](Self::leave). Too many connections are refused, and not
    /// counted. `descriptors` is the node's number of descriptors for connections.
    pub(crate) fn enter(&self, source: IpAddr, descriptors: usize) -> Result<(), TooManyConnections> {
        let mut sources = self.of_sources.borrow_mut();
        let of_source = sources.get(&source).copied().unwrap_or(0);
        let of_node = self.of_node.fetch_add(1, Ordering::Relaxed);
        let is_refused =
            of_node >= self.limits.count_max.min(descriptors) || of_source >= self.limits.count_per_source_max;
        if is_refused {
            self.of_node.fetch_sub(1, Ordering::Relaxed);
            return Err(TooManyConnections { of_node, of_source });
        }
        sources.insert(source, of_source + 1);
        Ok(())
    }

    pub(crate) fn leave(&self, source: IpAddr) {
        self.of_node.fetch_sub(1, Ordering::Relaxed);
        let mut sources = self.of_sources.borrow_mut();
        match sources.get_mut(&source) {
            Some(1) | None => drop(sources.remove(&source)),
            Some(count) => *count -= 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_and_each_address_have_their_limits() {
        let of_node = Arc::new(AtomicUsize::new(0));
        let limits = ClientLimits { count_max: 3, count_per_source_max: 2, ..ClientLimits::default() };
        let count = ConnectionCount::new(Arc::clone(&of_node), limits);
        let elsewhere = ConnectionCount::new(of_node, limits);
        let one = IpAddr::from([10, 0, 0, 1]);
        let two = IpAddr::from([10, 0, 0, 2]);
        assert!(count.enter(one, 9).is_ok() && count.enter(one, 9).is_ok());
        assert_eq!(count.enter(one, 9), Err(TooManyConnections { of_node: 2, of_source: 2 }), "one address has two");
        assert!(elsewhere.enter(two, 9).is_ok(), "another shard counts addresses for itself");
        assert_eq!(count.enter(two, 9), Err(TooManyConnections { of_node: 3, of_source: 0 }), "the node has three");
        elsewhere.leave(two);
        assert!(count.enter(two, 9).is_ok());
        count.leave(one);
        assert!(count.enter(one, 9).is_ok(), "a connection that ended makes room");
        count.leave(one);
        assert!(count.enter(two, 2).is_err(), "the node has only two descriptors");
    }
}

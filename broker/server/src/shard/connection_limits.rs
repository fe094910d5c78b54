//! The limits on client connections, and the node-wide table that is counted against them.
//!
//! How many connections a node accepts depends on its settings and on the open file limit, which can change while the
//! node runs. `connection/admission.rs` enforces the result.

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::config::descriptors::DescriptorBudget;
use crate::config::setup::{ClientLimits, ShardSetup};
use crate::limits;
use crate::net::connection_table::ConnectionTable;
use crate::security::node_security::{Security, SecurityMode};

/// One shard's view of the node's connection limits.
pub(crate) struct ConnectionLimits {
    /// The configured counts and timeouts.
    pub(crate) settings: ClientLimits,
    /// The current division of the open file limit.
    pub(crate) descriptors: Cell<DescriptorBudget>,
    table: Arc<Mutex<ConnectionTable>>,
    security: Arc<Security>,
    shard_count: usize,
}

impl ConnectionLimits {
    pub(crate) fn new(setup: &ShardSetup) -> Self {
        Self {
            settings: setup.limits,
            descriptors: Cell::new(DescriptorBudget::UNLIMITED),
            table: Arc::clone(&setup.connections),
            security: Arc::clone(&setup.security),
            shard_count: usize::from(setup.shards),
        }
    }

    /// Locks the table of the client connections of all shards.
    pub(crate) fn table(&self) -> MutexGuard<'_, ConnectionTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of file descriptors that the node has for client connections.
    pub(crate) fn client_descriptors(&self) -> usize {
        self.descriptors.get().client_connections
    }

    /// Returns how many connections the node admits. A node with a token keeps some descriptors free, so that new
    /// clients can still authenticate when it is full.
    pub(crate) fn count_max(&self) -> usize {
        let descriptors = self.client_descriptors();
        let reserved = match self.security.mode() {
            SecurityMode::Open => 0,
            _ => (descriptors / 8).min(limits::UNAUTHENTICATED_DESCRIPTOR_COUNT * self.shard_count),
        };
        self.settings.count_max.min(descriptors - reserved)
    }
}

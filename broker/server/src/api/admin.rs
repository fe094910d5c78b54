//! The broker as the admin server sees it from its own thread: the broker's phase, and a handle to each shard.
//!
//! This is the admin server's only way to the shards. It can send them a fixed set of calls and gets copies of their
//! state back, so none of its code ever runs on a shard.

pub(crate) mod parts;
pub(crate) mod reading;
pub(crate) mod shard_handle;
pub(crate) mod view;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

pub use ouzel_remote::{BackupLabel, DescribedBackup, Omissions};
pub use reading::{ReadPart, ReadStart};
pub use shard_handle::{NoResponse, PendingResponse, ShardHandle};
pub use view::View;

pub use crate::limits::{
    ACCEPT_RETRY_MS, ADMIN_QUEUE_COUNT_MAX, ADMIN_READ_BYTES_MAX, ADMIN_RESPONSE_MS_MAX, ADMIN_ROW_COUNT_MAX,
};
pub use crate::memory::state_memory::StateUsage;
pub use crate::peers::calls::MadeBackup;
pub use crate::peers::reports::{
    ClientTraffic, ClientsReport, FullSecurityReport, GroupLag, GroupsReport, JobCounts, Lag, LocksReport, LogQuery,
    PartitionLog, QueuesReport, RequestsReport, TopicLag, TopicPart, TopicsReport,
};
pub use crate::requests::change_log::Requester;
pub use crate::requests::partition_requests::{PartitionRef, PartitionStatus};
pub use crate::requests::wire_protocol::{RequestKind, WireProtocol};
pub use crate::security::authorizer::{Authorizer, Denial};
pub use crate::security::keys::Keys;
pub use crate::security::logins::{AuthenticationOrigin, ClientCertificate, TOO_MANY_FAILURES};
pub use crate::security::node_security::{Security, SecurityMetrics, SecurityMode};
pub use crate::security::produce_quota::{HTTP_PRODUCER_NAME, ProduceQuota, QuotaWait, http_producer_name};
pub use crate::security::violations::MissingSecurity;
pub use crate::services::comparisons::{NodeDifference, VerificationOptions, VerificationReport};
pub use crate::services::coordinators::{CoordinatorError, partition_of};
pub use crate::services::reports::connections::{ConnectionSnapshot, ConnectionsSnapshot};
pub use crate::services::reports::counters::{BucketSnapshot, ShardSnapshot};
pub use crate::services::reports::groups::{GroupDetail, GroupSnapshot, GroupsSnapshot, PartitionCommit};
pub use crate::services::reports::logs::LogSource;
pub use crate::services::reports::scope::{Responses, Scope};
pub use crate::services::reports::security::SecurityReports;
pub use crate::services::reports::share_progress::ShareProgress;
pub use crate::services::reports::survey::Reports;
pub use crate::services::reports::topics::{KeptTopics, TopicTotals, TopicsSnapshot};
pub use crate::services::transactions::TransactionStats;
pub use crate::shard::leaders::Leaders;
pub use crate::shard::meter::RATE_WINDOW_S;
pub use crate::shard::metrics::{MetricsSnapshot, ProtocolMetrics, Stage};
pub use crate::shard::status::ShardStatus;

use crate::config::descriptors::DescriptorBudget;
use crate::net::addresses::Addresses;

/// A handle to a broker, for any thread. It exists before recovery begins.
#[derive(Clone, Debug)]
pub struct BrokerHandle(Arc<SharedState>);

#[derive(Debug)]
struct SharedState {
    addresses: Addresses,
    security: Arc<Security>,
    descriptors: DescriptorBudget,
    shards: OnceLock<Vec<ShardHandle>>,
    is_stopping: AtomicBool,
}

/// The phase of the broker's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The broker is recovering.
    Starting,
    /// The listeners of all shards are open.
    Serving,
    /// The broker accepts no new requests.
    Stopping,
}

impl BrokerHandle {
    /// Returns the addresses that the broker listens on, with the ports that were bound.
    pub fn addresses(&self) -> &Addresses {
        &self.0.addresses
    }

    /// Returns the keys of the node, and its checks of authentications and permissions.
    pub fn security(&self) -> &Arc<Security> {
        &self.0.security
    }

    /// Returns how many connections the admin server may have: its part of the limit of open files.
    pub fn admin_connections_max(&self) -> usize {
        self.0.descriptors.admin_connections
    }

    /// Returns how many connections the listener for applications may have.
    pub fn http_connections_max(&self) -> usize {
        self.0.descriptors.http_connections
    }

    /// Returns the current phase.
    pub fn phase(&self) -> Phase {
        if self.0.is_stopping.load(Ordering::Relaxed) {
            Phase::Stopping
        } else if self.0.shards.get().is_some() {
            Phase::Serving
        } else {
            Phase::Starting
        }
    }

    /// Returns all shards, by index. There are none before the shards serve.
    pub fn shards(&self) -> &[ShardHandle] {
        self.0.shards.get().map_or(&[], Vec::as_slice)
    }

    pub(crate) fn new(addresses: Addresses, security: Arc<Security>, descriptors: DescriptorBudget) -> Self {
        let is_stopping = AtomicBool::new(false);
        Self(Arc::new(SharedState { addresses, security, descriptors, shards: OnceLock::new(), is_stopping }))
    }

    /// Publishes the shards. Call it once, when the listeners of all shards are open.
    pub(crate) fn mark_serving(&self, shards: Vec<ShardHandle>) {
        assert!(self.0.shards.set(shards).is_ok(), "a broker starts once");
    }

    /// Marks the broker as stopping. Call it when the broker accepts no new requests.
    pub(crate) fn mark_stopping(&self) {
        self.0.is_stopping.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_starts_then_serves_then_stops() {
        let native = ([127, 0, 0, 1], 0).into();
        let addresses =
            Addresses { native, shards: Vec::new(), kafka: None, admin: None, http: None, listeners: Vec::new() };
        let broker = BrokerHandle::new(addresses, Arc::default(), DescriptorBudget::UNLIMITED);
        assert_eq!(broker.phase(), Phase::Starting);
        broker.mark_serving(Vec::new());
        assert_eq!(broker.phase(), Phase::Serving);
        broker.mark_stopping();
        assert_eq!(broker.phase(), Phase::Stopping);
    }
}

//! Adds a partition's current leader to Produce and Fetch errors (KIP-951), so that the client can retry immediately
//! without a Metadata request. Nothing is allocated unless a partition needs a hint.

use ouzel_protocol::kafka::{Array, CurrentLeader, KafkaError, NodeEndpoint};

use crate::connection::Connection;
use crate::connection::advertised_nodes::{AdvertisedNode, advertised_nodes};
use crate::requests::partition_requests::PartitionRef;

/// The leaders that one response names.
#[derive(Default)]
pub(super) struct LeaderHints {
    /// Each node, and whether a partition result names it. Empty until the first hint.
    nodes: Vec<(AdvertisedNode, bool)>,
}

impl LeaderHints {
    /// Returns the hint for a partition result with this error. `at` is called only if the error is about the leader.
    #[inline]
    pub(super) fn of(
        &mut self,
        connection: &Connection,
        error: KafkaError,
        at: impl FnOnce() -> PartitionRef,
    ) -> CurrentLeader {
        let is_about_leader = matches!(error, KafkaError::NOT_LEADER_OR_FOLLOWER | KafkaError::FENCED_LEADER_EPOCH);
        is_about_leader.then(|| self.find(connection, error, at())).flatten().unwrap_or_default()
    }

    /// Returns the addresses of the leaders that partition results name.
    #[inline]
    pub(super) fn endpoints(&self) -> Array<'_, NodeEndpoint<'_>> {
        if self.nodes.is_empty() {
            return Array::EMPTY;
        }
        let named = self.nodes.iter().filter(|(_, is_named)| *is_named).map(|(advertised, _)| NodeEndpoint {
            node_id: advertised.id.0.cast_signed(),
            host: &advertised.host,
            port: advertised.port.into(),
            rack: advertised.rack.as_deref(),
        });
        named.collect()
    }

    #[cold]
    fn find(&mut self, connection: &Connection, error: KafkaError, at: PartitionRef) -> Option<CurrentLeader> {
        let state = &connection.state;
        let image = connection.state.topics.image();
        let partition = state.topics.resolve(image.partition(at.topic_id, at.partition)?);
        let leader = partition.leader?;
        // A leader that stops or has lost its lease does not know its successor.
        if image.members().is_empty() || (leader == state.node && error == KafkaError::NOT_LEADER_OR_FOLLOWER) {
            return None;
        }
        if self.nodes.is_empty() {
            self.nodes = advertised_nodes(connection).into_iter().map(|advertised| (advertised, false)).collect();
        }
        self.nodes.iter_mut().find(|(advertised, _)| advertised.id == leader)?.1 = true;
        Some(CurrentLeader { leader_id: leader.0.cast_signed(), leader_epoch: partition.leader_epoch.0.cast_signed() })
    }
}

//! Requests that move partitions to other nodes, and list such moves.

use ouzel_protocol::kafka::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, Array, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, ReassignedPartition, ReassignedTopic,
};
use ouzel_protocol::{NodeId, PartitionIndex, check_topic_name};

use crate::admin::{Admin, check_topic};
use crate::control::{index_of, version};
use crate::error::ClientError;

/// A partition reassignment in progress, whether a client or the cluster started it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reassignment {
    /// The topic's name.
    pub topic: String,
    /// The partition index.
    pub partition: PartitionIndex,
    /// The nodes that are gaining a replica.
    pub adding: Vec<NodeId>,
    /// The nodes that will drop their replicas when the reassignment finishes.
    pub removing: Vec<NodeId>,
}

impl Admin {
    /// Moves a partition to 1, 3 or 5 nodes, the first of which is the preferred leader. If you list 2 or 4 nodes, the
    /// cluster adds one. This returns once the reassignment is queued, and [`reassignments`](Self::reassignments) lists
    /// it until it finishes. Automatic balancing then leaves the partition where it is.
    ///
    /// # Errors
    /// Fails if the partition does not exist, the list of nodes is invalid, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the reassignment may or may not be queued.
    pub async fn reassign(&self, topic: &str, partition: PartitionIndex, nodes: &[NodeId]) -> Result<(), ClientError> {
        self.alter_reassignment(topic, partition, Some(nodes.iter().map(|node| node.0.cast_signed()).collect())).await
    }

    /// Cancels a partition's reassignment.
    ///
    /// # Errors
    /// Fails if the partition is not being reassigned, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the reassignment may or may not be cancelled.
    pub async fn cancel_reassignment(&self, topic: &str, partition: PartitionIndex) -> Result<(), ClientError> {
        self.alter_reassignment(topic, partition, None).await
    }

    /// Returns all unfinished reassignments, including those that the cluster planned by itself.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn reassignments(&self) -> Result<Vec<Reassignment>, ClientError> {
        let request = ListPartitionReassignmentsRequest::default();
        let response = self.cluster().retried(|| self.cluster().ask(version::REASSIGNMENTS, &request)).await?;
        let listed = response.decode::<ListPartitionReassignmentsResponse<'_>>()?;
        response.check(listed.error_code, listed.error_message)?;
        let ids = |nodes: &Array<'_, i32>| nodes.iter().map(|node| NodeId(node.cast_unsigned())).collect();
        let mut moves = Vec::new();
        for topic in &listed.topics {
            moves.extend(topic.partitions.iter().map(|moving| Reassignment {
                topic: topic.name.to_owned(),
                partition: PartitionIndex(moving.partition_index.cast_unsigned()),
                adding: ids(&moving.adding_replicas),
                removing: ids(&moving.removing_replicas),
            }));
        }
        Ok(moves)
    }

    async fn alter_reassignment(
        &self,
        name: &str,
        partition: PartitionIndex,
        replicas: Option<Array<'_, i32>>,
    ) -> Result<(), ClientError> {
        check_topic_name(name)?;
        let partitions = [ReassignedPartition { partition_index: index_of(partition), replicas }].into();
        let topics = [ReassignedTopic { name, partitions }].into();
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let response = self.cluster().ask(version::REASSIGNMENTS, &request).await?;
        let altered = response.decode::<AlterPartitionReassignmentsResponse<'_>>()?;
        response.check(altered.error_code, altered.error_message)?;
        let outcome = response.only(&response.only(&altered.responses)?.partitions)?;
        check_topic(name, outcome.error_code, outcome.error_message)
    }
}

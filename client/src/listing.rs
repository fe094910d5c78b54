//! Lists of which each node has a part: groups and transactional ids. This module joins the parts, and names those
//! that are missing.

use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::{ErrorCode, PartitionIndex};
use tokio::time::Instant;

use crate::admin::Admin;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::missing_part::MissingPart;

/// Time for which a node that fails is asked again, before its part counts as missing.
const NODE_WAIT: Duration = Duration::from_secs(3);

/// A list that may be incomplete during an outage.
#[derive(Debug, Clone)]
pub struct Listing<T> {
    /// The entries that the available nodes returned.
    pub items: Vec<T>,
    /// The part that is missing, or `None` if the list is complete.
    pub missing: Option<MissingPart>,
}

/// The response of one node.
pub(crate) struct NodeList<T> {
    pub(crate) items: Vec<T>,
    /// The error code that came with the entries.
    pub(crate) outcome: Result<(), ClientError>,
}

impl<T> Listing<T> {
    /// Returns the entries, provided that the list is complete.
    ///
    /// # Errors
    /// Fails with [`ClientError::Incomplete`] if a part is missing.
    pub fn complete(self) -> Result<Vec<T>, ClientError> {
        self.missing.map_or(Ok(self.items), |missing| Err(ClientError::Incomplete { missing }))
    }
}

impl Admin {
    /// Joins the lists of all nodes that run. `topic` stores their entries.
    pub(crate) async fn list_at_all_nodes<T, F: Future<Output = Result<NodeList<T>, ClientError>>>(
        &self,
        topic: &'static str,
        ask: impl Fn(Connection) -> F,
    ) -> Result<Listing<T>, ClientError> {
        let partial_from = Instant::now() + NODE_WAIT.min(self.cluster().config.operation_timeout / 2);
        self.cluster().retried(|| self.try_to_list(topic, &ask, partial_from)).await
    }

    async fn try_to_list<T, F: Future<Output = Result<NodeList<T>, ClientError>>>(
        &self,
        topic: &'static str,
        ask: &impl Fn(Connection) -> F,
        partial_from: Instant,
    ) -> Result<Listing<T>, ClientError> {
        let mut requests = Vec::new();
        for (node, connection) in self.cluster().connections_to_all_nodes().await? {
            requests.push(async move { (node, async { ask(connection?).await }.await) });
        }
        let node_count = requests.len();

        let mut items = Vec::new();
        let mut nodes = Vec::new();
        let mut has_leaderless_partition = false;
        for (node, outcome) in join_all(requests).await {
            let checked = outcome.and_then(|list: NodeList<T>| {
                items.extend(list.items);
                list.outcome
            });
            let Err(error) = checked else { continue };

            // With this code, the node has listed all of its own entries.
            if error.code() == Some(ErrorCode::LeaderNotAvailable) {
                has_leaderless_partition = true;
                continue;
            }

            nodes.push(node);
            let has_nothing = nodes.len() == node_count && items.is_empty();
            if !error.is_retriable() || Instant::now() < partial_from || has_nothing {
                return Err(error);
            }
        }

        if !has_leaderless_partition && nodes.is_empty() {
            return Ok(Listing { items, missing: None });
        }
        let partitions = self.leaderless_partitions(topic).await?;
        Ok(Listing { items, missing: Some(MissingPart { topic, partitions, nodes }) })
    }

    async fn leaderless_partitions(&self, topic: &str) -> Result<Vec<PartitionIndex>, ClientError> {
        let topics = self.metadata(Some(vec![topic.to_owned()])).await?.topics;
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.filter(|partition| partition.leader.is_none()).map(|partition| partition.index).collect())
    }
}

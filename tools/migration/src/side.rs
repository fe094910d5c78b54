//! One of the two clusters of a check, with a connection to each node that was asked. Belongs to one thread.

use std::collections::BTreeMap;

use ouzel_client::ClientSecurity;
use ouzel_protocol::kafka::{KafkaError, Message};
use ouzel_protocol::{NodeId, Offset};
use ouzel_toolkit::kafka::{Cluster, Connection, Response, RunError, Target, retried};
use ouzel_toolkit::wire::CLIENT_ID;

use crate::error::CheckError;

/// A client of one cluster.
#[derive(Debug)]
pub struct Side {
    pub cluster_id: Option<String>,
    /// The client for the requests that any node handles.
    pub cluster: Cluster,
    client_id: &'static str,
    name: String,
    security: ClientSecurity,
    connections: BTreeMap<NodeId, Connection>,
}

impl Side {
    pub async fn connect(target: &Target) -> Result<Side, CheckError> {
        let connected = Self::connect_as(CLIENT_ID, target).await;
        connected.map_err(|error| CheckError::Cluster { name: target.name.clone(), error: Box::new(error) })
    }

    /// Connects with another `client.id`, which the cluster's logs and quotas go by.
    pub async fn connect_as(client_id: &'static str, target: &Target) -> Result<Side, RunError> {
        let Target { name, security, .. } = target.clone();
        let (cluster, layout) = Cluster::connect(target).await?;
        Ok(Side { cluster_id: layout.cluster_id, cluster, client_id, name, security, connections: BTreeMap::new() })
    }

    /// Returns a client of the same cluster that has no connection yet.
    pub fn sibling(&self) -> Side {
        Side {
            cluster_id: self.cluster_id.clone(),
            cluster: self.cluster.sibling(),
            client_id: self.client_id,
            name: self.name.clone(),
            security: self.security.clone(),
            connections: BTreeMap::new(),
        }
    }

    /// Repeats an operation while its errors are retriable, for one minute at most.
    pub async fn retried<T>(
        &mut self,
        mut operation: impl AsyncFnMut(&mut Side) -> Result<T, RunError>,
    ) -> Result<T, CheckError> {
        let result = retried(async || operation(self).await).await;
        result.map_err(|error| CheckError::Cluster { name: self.name.clone(), error: Box::new(error) })
    }

    /// Sends a request to a node. After a failure, the next call connects again.
    pub async fn call<'a, M: Message<'a>>(&mut self, node: NodeId, request: &M) -> Result<Response, RunError> {
        let mut connection = match self.connections.remove(&node) {
            Some(connection) => connection,
            None => {
                let address = self.cluster.layout(None).await?.nodes.remove(&node);
                let message = format!("node {node}");
                let gone = RunError::Refused { api: M::API, code: KafkaError::LEADER_NOT_AVAILABLE, message };
                Connection::open_as(self.client_id, &address.ok_or(gone)?, &self.security).await?
            }
        };
        let response = connection.call(request).await?;
        self.connections.insert(node, connection);
        Ok(response)
    }
}

/// Returns an offset of a response; `None` for the negative number that stands for no offset.
pub fn offset(on_wire: i64) -> Option<Offset> {
    u64::try_from(on_wire).ok().map(Offset)
}

//! The admin ports of all nodes of a cluster, as one node lists them. Runs on the CLI's main thread.

use anyhow::{Context, Result, ensure};
use ouzel_admin_api::client::{CLUSTER_PATH, Http, HttpError};
use ouzel_admin_api::{ClusterStatus, NodeLevel};

use crate::connect::parse;

/// The path of a node's log level. The response also has the id of the node.
pub(crate) const LOG_PATH: &str = "/api/v1/log";

/// A member of a cluster.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: u32,
    admin: Option<String>,
}

impl Node {
    /// Returns the members, beginning with the node that responds. That node keeps its address, because a tunnel may
    /// lead to it.
    pub(crate) async fn all(port: &mut Http) -> Result<Vec<Node>> {
        let cluster: ClusterStatus = parse(&port.get(CLUSTER_PATH).await?)?;
        if let Some(cluster_id) = &cluster.cluster_id {
            // A dead node's address may have been taken over by another cluster.
            *port = port.at(port.address()).for_cluster(cluster_id);
        }

        let mut nodes: Vec<_> = cluster.nodes.into_iter().map(|node| Node { id: node.id, admin: node.admin }).collect();
        nodes.first_mut().context("the broker did not report any nodes")?.admin = Some(port.address().to_owned());
        Ok(nodes)
    }

    /// Returns a client of this node's admin port, with the login of `like`. Fails if the port does not respond.
    pub(crate) async fn reach(&self, like: &Http) -> Result<Http> {
        let address = self.admin.as_deref().context("it has no admin port")?;
        let mut port = like.at(address);
        match port.get(LOG_PATH).await {
            // Nodes that listen on the loopback interface may all have the same address.
            Ok(body) => {
                let found = parse::<NodeLevel>(&body)?.node;
                ensure!(
                    found == self.id,
                    "{address} connects to node {found} instead; run the command on this node's own host"
                );
            }
            // The node is running, and may allow other requests.
            Err(HttpError::Refused { .. } | HttpError::Denied { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(port)
    }
}

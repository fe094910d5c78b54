//! Discovers a cluster's admin ports through its brokers, so that tools need only a bootstrap address.

use ouzel_protocol::NodeId;
use ouzel_protocol::kafka::{DescribeClusterRequest, DescribeClusterResponse, endpoint_type};

use crate::address::Address;
use crate::admin::Admin;
use crate::control::version;
use crate::error::ClientError;

/// The addresses at which a cluster serves its HTTP API, metrics and console.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdminPorts {
    /// The cluster id.
    pub cluster_id: String,
    /// The node that responded.
    pub node: NodeId,
    /// The addresses of the running nodes, starting with those of `node`. Empty if that node has no admin port.
    pub addresses: Vec<Address>,
}

impl Admin {
    /// Returns the admin addresses that the nodes advertise, which may not be reachable from this host. This needs no
    /// ACL, and works even if the cluster has lost its majority.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn admin_ports(&self) -> Result<AdminPorts, ClientError> {
        self.cluster().retried(|| self.ask_for_admin_ports()).await
    }

    async fn ask_for_admin_ports(&self) -> Result<AdminPorts, ClientError> {
        let connection = self.cluster().any_connection().await?;
        let request = DescribeClusterRequest { endpoint_type: endpoint_type::ADMIN_PORTS, ..Default::default() };
        let response = self.cluster().ask_at(&connection, version::DESCRIBE_CLUSTER, &request).await?;
        let described: DescribeClusterResponse<'_> = response.decode()?;
        response.check(described.error_code, described.error_message)?;

        let node = connection.hello().node;
        let mut own = Vec::new();
        let mut others = Vec::new();
        for broker in &described.brokers {
            let Ok(port) = u16::try_from(broker.port) else { continue };
            if u32::try_from(broker.broker_id) == Ok(node.0) {
                // The advertised host may only work in another network, but the one that we connected to works here.
                own = vec![Address::new(broker.host, port), Address::new(connection.address().host.clone(), port)];
            } else {
                others.push(Address::new(broker.host, port));
            }
        }
        own.dedup();
        Ok(AdminPorts { cluster_id: described.cluster_id.to_owned(), node, addresses: [own, others].concat() })
    }
}

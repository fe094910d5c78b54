//! One of the two clusters, with a pool of clients in Kafka's protocol for concurrent requests.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

use ouzel_migration::side::Side;
use ouzel_toolkit::kafka::{RunError, Target};

use crate::error::MirrorError;

/// The name of the copier in a cluster's logs and quotas.
pub(crate) const CLIENT_ID: &str = "ouzel-mirror";
/// How many partitions or groups are read concurrently.
pub(crate) const CONCURRENCY: usize = 8;
/// How many nodes are asked concurrently. The source chooses how many it has, and each may respond with 100 MiB.
pub(crate) const NODE_CONCURRENCY: usize = 16;

/// A cluster.
#[derive(Debug)]
pub(crate) struct Endpoint {
    /// What messages call the cluster.
    pub(crate) name: &'static str,
    pub(crate) target: Target,
    pub(crate) cluster_id: String,
    /// The client from which the others get the known addresses. It never sends a request.
    template: Side,
    idle: RefCell<Vec<Side>>,
}

/// A client that returns to its pool when it is dropped.
pub(crate) struct Lease<'a> {
    endpoint: &'a Endpoint,
    side: Option<Side>,
}

impl Endpoint {
    /// Connects to a cluster. Returns `None` if it is too old to have an id.
    pub(crate) async fn connect(name: &'static str, target: &Target) -> Result<Option<Endpoint>, Box<RunError>> {
        let side = Side::connect_as(CLIENT_ID, target).await?;
        let Some(cluster_id) = side.cluster_id.clone() else { return Ok(None) };
        let template = side.sibling();
        Ok(Some(Endpoint { name, target: target.clone(), cluster_id, template, idle: vec![side].into() }))
    }

    pub(crate) fn lease(&self) -> Lease<'_> {
        let side = self.idle.borrow_mut().pop().unwrap_or_else(|| self.template.sibling());
        Lease { endpoint: self, side: Some(side) }
    }

    /// Adds the name of this cluster to an error.
    pub(crate) fn failed(&self, error: RunError) -> MirrorError {
        MirrorError::Read { cluster: self.name, error: Box::new(error) }
    }
}

impl Deref for Lease<'_> {
    type Target = Side;

    fn deref(&self) -> &Side {
        self.side.as_ref().expect("it is only taken on drop")
    }
}

impl DerefMut for Lease<'_> {
    fn deref_mut(&mut self) -> &mut Side {
        self.side.as_mut().expect("it is only taken on drop")
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        self.endpoint.idle.borrow_mut().extend(self.side.take());
    }
}

//! The refresh of the routing table. Any node may be frozen, cut off or behind, so nodes take turns, and no refresh
//! waits for one node alone.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::kafka::{DescribeClusterRequest, DescribeClusterResponse};
use ouzel_protocol::native::MetadataRequest;
use tokio::time::{sleep, timeout};

use super::{Cluster, more_telling};
use crate::address::Address;
use crate::connection::Connection;
use crate::control::version;
use crate::error::ClientError;
use crate::metadata::MetadataImage;

/// Time without a response after which a refresh asks one more node.
const NEXT_NODE_AFTER: Duration = Duration::from_millis(100);
/// Time without a response after which a request is overdue, and the time between two refreshes from then on.
const OVERDUE_AFTER: Duration = Duration::from_millis(200);
/// Longest part of a long poll that passes without a refresh.
const WAIT_UNCHECKED_MAX: Duration = Duration::from_millis(600);

/// The next routing table, and the id of its cluster.
type RefreshResult = (MetadataImage, Option<String>);

impl Cluster {
    /// Refreshes the routing table, unless it is already newer than generation `seen`. Only one refresh runs at a time.
    /// Cancel-safe.
    pub(crate) fn refresh(&self, seen: u64) -> BoxFuture<'_, Result<Arc<MetadataImage>, ClientError>> {
        // Boxed, so that the many callers neither compile a refresh again nor carry its state.
        Box::pin(async move {
            let mut known_id = self.refreshing.lock().await;
            let image = self.image();
            if image.generation > seen {
                return Ok(image);
            }
            let (next, id) = if image.generation == 0 || image.has_several_nodes() {
                self.ask_in_turn(&image, known_id.as_deref()).await?
            } else {
                self.ask_node(&self.any_connection().await?, &image, None).await?
            };
            *known_id = id;
            let next = Arc::new(next);
            self.drop_strangers(&next);
            self.image.send_replace(Arc::clone(&next));
            Ok(next)
        })
    }

    /// Sends later requests for any broker to another node, if there is one. The present one may be cut off.
    pub(crate) async fn change_node(&self) {
        let image = self.image();
        if image.has_several_nodes()
            && let Err(error) = self.refresh(image.generation).await
        {
            tracing::debug!(%error, "metadata refresh failed");
        }
    }

    /// Waits for a request that a broker may hold for `max_wait`. While the request is overdue, refreshes the routing
    /// table, and gives the request up if `is_outdated` says that it went to the wrong node.
    pub(crate) async fn unless_outdated<T>(
        &self,
        mut max_wait: Duration,
        request: impl Future<Output = Result<T, ClientError>>,
        is_outdated: impl Fn(&MetadataImage) -> bool,
    ) -> Result<T, ClientError> {
        if !self.image().has_several_nodes() {
            return request.await;
        }
        let outdated = async {
            loop {
                let seen = self.image().generation;
                let pause = max_wait.min(WAIT_UNCHECKED_MAX) + OVERDUE_AFTER;
                sleep(pause).await;
                max_wait = max_wait.saturating_sub(pause);
                if self.refresh(seen).await.is_ok_and(|image| is_outdated(&image)) {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            response = request => response,
            () = outdated => Err(ClientError::Abandoned),
        }
    }

    /// Asks one node after another without waiting for the slow ones. Returns the first usable response.
    async fn ask_in_turn(&self, image: &MetadataImage, known_id: Option<&str>) -> Result<RefreshResult, ClientError> {
        let mut turns = self.turns(image).into_iter();
        let mut requests = FuturesUnordered::new();
        let mut last = None;
        // A node that has lost its data may have founded another cluster. It counts only if no other node responds.
        let mut foreign = None;
        loop {
            if let Some(address) = turns.next() {
                requests.push(async move { self.ask_node(&self.connection(&address).await?, image, known_id).await });
            }
            match timeout(NEXT_NODE_AFTER, requests.next()).await {
                Ok(Some(Ok(refreshed))) if known_id.is_some() && refreshed.1.as_deref() != known_id => {
                    foreign = Some(refreshed)
                }
                Ok(Some(Ok(refreshed))) => return Ok(refreshed),
                Ok(Some(Err(error))) => last = Some(more_telling(last, error)),
                Ok(None) => return foreign.ok_or_else(|| last.expect("the bootstrap list has at least one address")),
                Err(_) => {}
            }
        }
    }

    /// Returns the addresses to ask: the nodes that run, from the one after the last source on, and then all others.
    fn turns(&self, image: &MetadataImage) -> Vec<Address> {
        let mut turns: Vec<Address> = image.live_nodes().map(|(_, address)| address.clone()).collect();
        let last = turns.iter().position(|address| Some(address) == image.source.as_ref());
        turns.rotate_left(last.map_or(0, |last| last + 1));
        for address in self.bootstrap.iter().chain(image.public_addresses()) {
            if !turns.contains(address) {
                turns.push(address.clone());
            }
        }
        turns
    }

    /// Asks one node. Refuses an older version than that of `image`, unless a new cluster has the address now.
    async fn ask_node(
        &self,
        connection: &Connection,
        image: &MetadataImage,
        known_id: Option<&str>,
    ) -> Result<RefreshResult, ClientError> {
        let request = MetadataRequest { topics: Some(self.topics.lock().iter().cloned().collect()) };
        let response = connection.metadata(&request, self.config.request_timeout).await?;
        let address = connection.address();
        let needs_id = if known_id.is_some() { response.version < image.version } else { response.nodes.len() > 1 };
        if !needs_id {
            return Ok((image.merged(response, address), known_id.map(str::to_owned)));
        }
        let described =
            self.ask_unwatched(connection, version::DESCRIBE_CLUSTER, &DescribeClusterRequest::default()).await?;
        let id = described.decode::<DescribeClusterResponse<'_>>()?.cluster_id.to_owned();
        match known_id {
            None => Ok((image.merged(response, address), Some(id))),
            Some(known) if known != id => Ok((image.emptied().merged(response, address), Some(id))),
            Some(_) => Err(ClientError::Refused {
                what: "metadata",
                address: address.clone(),
                code: ErrorCode::LeaderNotAvailable,
                message: "the node has not caught up with its cluster".to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::native::{Api, MetadataResponse, NodeInfo, response_frame};
    use ouzel_protocol::{MetadataVersion, NodeId};

    use super::*;
    use crate::testing::{Peer, config, control_frame};

    /// Starts a node of the cluster `cluster_id` that has this version of the metadata.
    async fn node(cluster_id: &'static str, version: u64) -> Address {
        let info = |node| NodeInfo { node: NodeId(node), host: "a".into(), port: 1, shard_ports: vec![2] };
        let metadata =
            MetadataResponse { version: MetadataVersion(version), nodes: vec![info(1), info(2)], topics: Vec::new() };
        let peer = Peer::start(move |mut stream| async move {
            while let Some((header, _)) = stream.request().await {
                let described = DescribeClusterResponse { cluster_id, ..DescribeClusterResponse::default() };
                let frame = match header.api {
                    Api::Control => control_frame(&header, version::DESCRIBE_CLUSTER, &described),
                    api => response_frame(api, header.correlation, |out| metadata.encode(out)),
                };
                stream.send(frame).await;
            }
        });
        peer.address().await
    }

    #[tokio::test]
    async fn older_metadata_is_taken_only_from_a_new_cluster() {
        let cluster = Cluster::connect(vec![node("ours", 5).await], config()).await.unwrap();
        let known_id = cluster.refreshing.lock().await.clone();
        for (id, version, is_taken) in [("ours", 6, true), ("ours", 5, true), ("ours", 4, false), ("new", 4, true)] {
            let connection = cluster.connection(&node(id, version).await).await.unwrap();
            let refreshed = cluster.ask_node(&connection, &cluster.image(), known_id.as_deref()).await;
            let found = refreshed.ok().map(|(image, id)| (image.version.0, id.unwrap()));
            assert_eq!(found, is_taken.then(|| (version, id.to_owned())));
        }
    }
}

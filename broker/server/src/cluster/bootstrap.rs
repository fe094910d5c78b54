//! Gives a new cluster its settings, and prevents a node that has lost its data from starting a second cluster next to
//! its old one (rule G25). Runs on shard 0.
//!
//! Members never stop dialing each other, so a call from a member of another cluster shows that this address belongs to
//! that cluster. If this node's own cluster has fewer than three nodes, it has no replicated records and gives way.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::limits::REPLICATION_FACTOR_DEFAULT;
use ouzel_broker_core::{Command, MetadataImage};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Hello, Message};
use ouzel_protocol::{ClusterId, NodeId, SetId};
use ouzel_runtime::timeout_at;

use super::member::ShardPeers;
use crate::peers::callers::{Callers, PeerPort};
use crate::shard::metadata_changes::propose;

/// Time for which a node listens for an older cluster. A member dials again within 1.1 s, also if packets were lost.
pub(crate) const LISTENING: Duration = Duration::from_secs(2);
/// The same time for a node whose `--join` list has just responded. Only a node that the list leaves out can call.
pub(crate) const LISTENING_AFTER_LIST: Duration = Duration::from_millis(300);
const RETRY: Duration = Duration::from_millis(200);
/// Time for which other nodes leave it to the bootstrap node to offer its settings.
const BOOTSTRAP_NODE_WAIT: Duration = Duration::from_secs(10);

/// A call from a member of another cluster.
#[derive(Debug, thiserror::Error)]
#[error(
    "node {node} at {host} expects a member of cluster {cluster_id} at this peer address, so this node must not run a \
     second cluster; start it with an empty data directory and --join, or stop the nodes of the other cluster"
)]
pub(crate) struct Claim {
    cluster_id: ClusterId,
    node: NodeId,
    host: IpAddr,
}

impl Claim {
    /// Returns the claim in a hello, if a node with this metadata must give way to it.
    fn of(hello: &Hello, caller: SocketAddr, image: &MetadataImage) -> Option<Self> {
        let cluster_id = ClusterId(hello.cluster_id);
        let is_foreign = hello.cluster_id != 0 && image.cluster_id() != Some(cluster_id);
        let claim = Self { cluster_id, node: hello.replica?.node(), host: caller.ip() };
        (is_foreign && gives_way(image)).then_some(claim)
    }
}

fn gives_way(image: &MetadataImage) -> bool {
    image.members().len() < REPLICATION_FACTOR_DEFAULT.into() && !Mutation::SecondCluster.is_active()
}

/// Listens for another cluster before a node serves. Responds to nobody, so callers try again.
pub(crate) async fn listen(port: PeerPort<'_>, image: &MetadataImage, time: Duration) -> Result<(), Claim> {
    let shard = port.shard;
    let mut callers = Callers::new(port);
    let first_claim = async {
        loop {
            let (wire, hello) = callers.next().await;
            if let Some(claim) = Claim::of(&hello, wire.peer(), image) {
                return claim;
            }
        }
    };
    if gives_way(image) { timeout_at(shard, shard.now() + time, first_claim).await.map_or(Ok(()), Err) } else { Ok(()) }
}

/// Stops a serving node that another cluster claims. A member calls again at once, so a single stray frame is ignored.
pub(super) fn hear(member: &ShardPeers, hello: &Hello, caller: SocketAddr) {
    if let Some(claim) = Claim::of(hello, caller, &member.state.topics.image())
        && member.claimed_by.replace(Some(claim.cluster_id)) == Some(claim.cluster_id)
    {
        tracing::error!("stopping: {claim}");
        member.failed.set();
    }
}

/// Tells other nodes that want to join that this node belongs to no cluster either.
pub(crate) async fn greet_as_empty(port: PeerPort<'_>, hello: Hello) -> Infallible {
    let mut callers = Callers::new(port);
    loop {
        let (wire, theirs) = callers.next().await;
        if theirs.replica.is_none()
            && let Err(error) = wire.send(Message::Hello(hello)).await
        {
            tracing::debug!(address = %wire.peer(), %error, "a node that wants to join has not waited for the hello");
        }
    }
}

/// Offers this node's configuration as that of the cluster. Another node does so only if the bootstrap node has gone
/// down before its own offer.
pub(super) async fn offer_settings(member: Rc<ShardPeers>) {
    let state = &member.state;
    let node = state.node;
    let is_wanted = || state.topics.image().takes_settings_of(node);
    if state.topics.image().set(SetId::METADATA).is_some_and(|set| set.nodes[0] != node) && is_wanted() {
        state.topics.until(|| state.topics.leaders().is_started).await;
        state.shard.sleep(BOOTSTRAP_NODE_WAIT).await;
    }
    let own = state.topics.image().node_settings().entries();
    let configs: Vec<_> = own.into_iter().map(|(name, text)| (name.to_owned(), text)).collect();
    let command = Command::FoundSettings { node, configs };

    // The retries are silent, and in this case they only end once the operator has raised the feature level.
    if is_wanted()
        && let Err(error) = state.topics.image().check_enabled(&command)
    {
        tracing::warn!(%error, "the cluster cannot use this node's settings yet");
    }
    while is_wanted() && propose(state, command.clone()).await.is_err() {
        state.shard.sleep(RETRY).await;
    }
}

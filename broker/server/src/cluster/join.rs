//! Joins a data directory to a cluster as a new member, and tells the cluster each time the node starts. Runs on shard
//! 0.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use ouzel_broker_core::{BatchLimits, Command, MetadataError, MetadataImage, Registration};
use ouzel_protocol::peer::{Hello, Message};
use ouzel_protocol::{ErrorCode, FeatureLevel, NodeId, ReplicaId, SetId, ShardIndex};
use ouzel_runtime::timeout_at;

use super::batch_limits;
use super::bootstrap::greet_as_empty;
use super::member::ShardPeers;
use crate::net::addresses::Addresses;
use crate::net::join_list::JoinList;
use crate::net::loopback;
use crate::peers::call::{CallError, CallResult, PeerCall, Raw};
use crate::peers::callers::PeerPort;
use crate::peers::calls::JoinCluster;
use crate::peers::link::call_once;
use crate::peers::proof;
use crate::peers::wire::{HELLO_BYTES_MAX, Wire};
use crate::shard::metadata_changes::propose;

const RETRY: Duration = Duration::from_millis(100);
/// Longest time for one attempt, and the time between two log lines. Most refusals are retried for as long, because the
/// cluster may not have noticed yet that the node's last process has ended.
const PATIENCE: Duration = JoinCluster::TIME_LIMIT;

/// Reason why a node cannot join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No node will admit this one, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The data directory is that of a member which was removed.
    #[error("node {0} was removed")]
    Removed(NodeId),
    /// The metadata that the cluster has sent is invalid.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// The response of one node to a request to join.
enum JoinOutcome {
    /// That node belongs to no cluster. `bootstrap_node` is its id if its `--join` begins with itself.
    Empty { bootstrap_node: Option<NodeId> },
    /// The metadata, or a refusal.
    Decided(CallResult<Raw>),
}

/// A node that wants to join a cluster.
pub(crate) struct JoiningNode<'a> {
    pub(crate) node: NodeId,
    pub(crate) port: PeerPort<'a>,
    pub(crate) addresses: &'a Addresses,
    pub(crate) list: &'a JoinList,
    /// The metadata in its data directory.
    pub(crate) known: &'a MetadataImage,
    pub(crate) registration: &'a Registration,
    /// See [`Command::RegisterNode`].
    pub(crate) may_lose: bool,
    pub(crate) limits: BatchLimits,
}

impl JoiningNode<'_> {
    /// Asks the nodes of `--join` and the known members to admit this one, until one does or refuses. Returns its
    /// metadata.
    ///
    /// Returns `None` if this node is to found the cluster: it is the first node of `--join`, and all others have said
    /// that they are empty. A node that does not respond may have the cluster's data, so it prevents that.
    pub(crate) async fn join(&self) -> Result<Option<MetadataImage>, JoinError> {
        if self.known.cluster_id().is_some() {
            return self.ask_all().await;
        }
        let replica = self.list.is_first.then(|| ReplicaId::first(self.node));
        let hello = Hello { cluster_id: 0, replica, shard: ShardIndex(0), level: FeatureLevel::newest() };
        match select(pin!(self.ask_all()), pin!(greet_as_empty(self.port, hello))).await {
            Either::Left((image, _)) => image,
            Either::Right((never, _)) => match never {},
        }
    }

    async fn ask_all(&self) -> Result<Option<MetadataImage>, JoinError> {
        let shard = self.port.shard;
        let members = self.known.members().values().filter(|member| member.id.node() != self.node);
        let members = members.map(|member| member.registration.first_peer_address());
        let seeds: Vec<_> = self.list.others.iter().map(|(host, port)| (host.as_str(), *port)).chain(members).collect();
        let may_bootstrap = self.known.members().is_empty() && self.list.is_first;
        let begun = shard.now();
        let mut logged = shard.now();
        let is_final = |code: ErrorCode| {
            code == ErrorCode::PolicyViolation || (!code.is_retriable() && shard.now() > begun + PATIENCE)
        };
        let mut empty_in_a_row = 0;
        let mut refusal = None;
        for (host, port) in seeds.iter().copied().cycle() {
            let response = timeout_at(shard, shard.now() + PATIENCE, self.ask(host, port)).await;
            // If the lists differ in their order, several nodes would bootstrap. The one with the lowest id does.
            let is_empty = match response {
                Ok(Ok(JoinOutcome::Empty { bootstrap_node })) => bootstrap_node.is_none_or(|id| id >= self.node),
                _ => false,
            };
            empty_in_a_row = if is_empty { empty_in_a_row + 1 } else { 0 };
            if may_bootstrap && empty_in_a_row == seeds.len() {
                tracing::info!("all other nodes in --join are empty: bootstrapping a cluster");
                return Ok(None);
            }
            let reason = match response {
                Ok(Ok(JoinOutcome::Decided(Ok(Raw(snapshot))))) => {
                    return Ok(Some(MetadataImage::decode_snapshot(&snapshot)?));
                }
                Ok(Ok(JoinOutcome::Decided(Err(CallError { code, message: reason })))) if is_final(code) => {
                    return Err(JoinError::Refused(format!("{host}:{port} rejected the request: {reason}")));
                }
                Ok(Ok(JoinOutcome::Decided(Err(error)))) => refusal.insert((host, port, error.message)).2.clone(),
                Ok(Ok(JoinOutcome::Empty { .. })) => "that node is also waiting to join".to_owned(),
                Ok(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
                    refusal.insert((host, port, error.to_string())).2.clone()
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => "no response".to_owned(),
            };
            // A bootstrap node waits only for the nodes that are not empty.
            if shard.now() >= logged + PATIENCE && !(may_bootstrap && is_empty) {
                logged = shard.now();
                // The reason of a node that responds says more than the silence of another one.
                let (host, port, reason) = refusal.take().unwrap_or((host, port, reason));
                tracing::warn!(host, port, reason, "waiting to join the cluster: {}", self.hint(host));
            }
            shard.sleep(RETRY).await;
        }
        Err(JoinError::Refused(
            "--join does not list any other node; pass the same list of all nodes to every node".to_owned(),
        ))
    }

    /// Returns the advice for a node that has waited in vain for `asked`.
    fn hint(&self, asked: &str) -> String {
        let (host, port) = self.registration.first_peer_address();
        if loopback::is_loopback(host) && !loopback::is_loopback(asked) {
            return format!("no other host can reach this node at {host}:{port}; start it with --advertise");
        }
        if self.known.members().len() > 1 {
            return "a new member can only join while a majority of the other nodes are in sync, so start them"
                .to_owned();
        }
        format!(
            "the first node in --join bootstraps the cluster once all the others are running and empty, so a node that \
             has data must be listed first; use the same --join on every node, and list this node as {host}:{port}"
        )
    }

    /// Asks one node to admit this one.
    async fn ask(&self, host: &str, port: u16) -> io::Result<JoinOutcome> {
        let refused = |code, message| Ok(JoinOutcome::Decided(Err(CallError { code, message })));
        let PeerPort { shard, security, .. } = self.port;
        let mut wire = Wire::new(proof::as_dialer(shard, security, proof::connect(shard, host, port).await?).await?);
        if let Some(flaw) = loopback::flaw_of_node(self.node, self.addresses)
            && loopback::is_another_host(wire.peer())
        {
            return refused(ErrorCode::PolicyViolation, flaw);
        }
        let cluster_id = self.known.cluster_id().map_or(0, |id| id.0);
        wire.send(Message::Hello(Hello {
            cluster_id,
            replica: None,
            shard: ShardIndex(0),
            level: FeatureLevel::newest(),
        }))
        .await?;
        let received = wire.receive(HELLO_BYTES_MAX).await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset if security.keys().is_none() => {
                let reason =
                    "that node closed the connection; if it has a cluster token, start this node with --token-file";
                io::Error::new(io::ErrorKind::PermissionDenied, reason)
            }
            _ => error,
        });
        match received? {
            Message::Refusal(refusal) if refusal.is_final => {
                return refused(ErrorCode::PolicyViolation, refusal.reason);
            }
            Message::Refusal(refusal) => {
                let reason = format!("{}; only an empty data directory can join it", refusal.reason);
                return refused(ErrorCode::InvalidRequest, reason);
            }
            Message::Hello(Hello { level, .. }) if level < FeatureLevel::OLDEST => {
                let reason = format!(
                    "its binary only supports up to feature level {level}, but this one needs {}: create a new cluster \
                     with a newer ouzel on every node",
                    FeatureLevel::OLDEST
                );
                return refused(ErrorCode::PolicyViolation, reason);
            }
            Message::Hello(Hello { cluster_id: 0, replica, .. }) => {
                return Ok(JoinOutcome::Empty { bootstrap_node: replica.map(ReplicaId::node) });
            }
            _ => {}
        }

        let call = JoinCluster {
            node: self.node,
            registration: self.registration.clone(),
            may_lose: self.may_lose,
            limits: self.limits,
        };
        Ok(JoinOutcome::Decided(call_once(&mut wire, call).await?))
    }
}

/// Handles the request of a node that wants to join. A new data directory may replace only a node that is down.
///
/// `greeted` is the metadata from before this node's hello. The joining process still ran after that hello. It may have
/// ended since, so a member that is newer than `greeted` may be its successor, and is not replaced.
pub(super) async fn admit(
    member: &ShardPeers,
    greeted: &MetadataImage,
    caller: &Wire,
    call: JoinCluster,
) -> CallResult<Raw> {
    let state = &member.state;
    let JoinCluster { node, registration, may_lose, limits } = call;
    let flaw = loopback::flaw_of_join(node, &registration, greeted);
    if let Some(flaw) = flaw.or_else(|| loopback::flaw_of_node(state.node, &state.addresses))
        && loopback::is_another_host(caller.peer())
    {
        return Err(CallError::new(ErrorCode::PolicyViolation, flaw));
    }
    if let Some(flaw) = batch_limits::flaw(greeted, node, limits) {
        return Err(CallError::new(ErrorCode::PolicyViolation, flaw));
    }
    if state.topics.leaders().is_live(node) {
        let reason =
            format!("node {node} is running: choose another --node-id and an empty directory, or stop it first");
        return Err(CallError::new(ErrorCode::InvalidRequest, reason));
    }
    // The old member never votes again, and only a majority without it can replace it.
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    for (id, _) in image.sets().filter(|(_, set)| set.nodes.contains(&node)) {
        let in_sync = leaders.leader(id).map_or(&[][..], |_| &leaders.statuses[&id].in_sync);
        // A first join may have been interrupted. The metadata set has fewer voters then than it plans.
        let is_unused = id == SetId::METADATA && image.node(node).is_none();
        if !is_unused
            && in_sync.iter().filter(|other| leaders.is_live(**other)).count() <= image.plan(id).voters.len() / 2
        {
            return Err(CallError::new(
                ErrorCode::NotEnoughReplicas,
                format!("replica set {id} has no majority in sync without node {node}"),
            ));
        }
    }
    let replaces = greeted.members().get(&node).map(|known| known.id);
    let outcome = propose(state, Command::RegisterNode { node, registration, replaces, may_lose }).await;
    if matches!(outcome, Ok(_) | Err((ErrorCode::RequestTimedOut, _))) {
        state.security.node_joined(node, caller.peer(), caller.token.as_ref(), outcome.is_ok());
    }
    outcome.map_err(|(code, message)| CallError { code, message })?;
    Ok(Raw(state.topics.image().encode_snapshot().into()))
}

/// Registers the addresses of this start, and then the start itself, as soon as the metadata has a leader.
pub(super) async fn announce_start(member: Rc<ShardPeers>) {
    let state = &member.state;
    let node = member.state.node;
    let registered = || state.topics.image().members().get(&node).map(|own| own.registration.clone());
    let Some(known) = registered() else { return };
    let registration = state.addresses.registration(known.directory_id, member.rack.clone());
    let is_registered = || registered().is_none_or(|known| known == registration);
    let start = Command::NodeStarted { node, incarnation: state.topics.incarnation, shards: registration.shards() };
    let mut is_logged = false;
    while !state.topics.leaders().is_started || !is_registered() {
        let register =
            Command::RegisterNode { node, registration: registration.clone(), replaces: None, may_lose: false };
        if let Err((_, reason)) = propose(state, if is_registered() { start.clone() } else { register }).await {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    reason,
                    "this node's startup is not registered with the cluster yet; its unreplicated partitions are \
                     unavailable until it is"
                );
            }
            state.shard.sleep(RETRY).await;
        }
    }
}

//! Makes a data directory a member of a cluster, and tells the cluster of each start. Lives on shard 0.

use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{Command, MetadataError, MetadataImage, Registration};
use ouzel_protocol::native::{FRAME_BYTES_MAX, Field, Reader};
use ouzel_protocol::peer::{Call, Hello, Message, Payload, Request};
use ouzel_protocol::{ErrorCode, SetId, ShardIndex};
use ouzel_runtime::{Listener, Shard, timeout_at};

use super::member::Member;
use crate::peers::link::{PeerResponse, opened};
use crate::peers::wire::{HELLO_BYTES_MAX, Wire};
use crate::setup::ShardSetup;
use crate::shard::metadata_changes::propose;

const RETRY: Duration = Duration::from_millis(100);
/// Longest time for one attempt, and the time between two log lines. Most refusals are retried for as long, because the
/// cluster may not have noticed yet that the node's last process has ended.
const PATIENCE: Duration = Duration::from_secs(5);
/// Longest wait of an empty node for a hello. The node handles one connection at a time.
const GREETING_WAIT: Duration = Duration::from_secs(1);

/// Reason why a node cannot join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No node will admit this one, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The metadata that the cluster has sent is invalid.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// Asks the nodes of `--join` and of `known` to admit this one, until one does or refuses. Returns its metadata.
/// [`Command::RegisterNode`] explains `may_lose`.
///
/// Returns `None` if this node is to found the cluster: it is the first node of `--join`, and all others have said that
/// they are empty. A node that does not respond may have the cluster's data, so it prevents that.
pub(crate) async fn join(
    shard: &Shard,
    setup: &ShardSetup,
    known: &MetadataImage,
    registration: Registration,
    may_lose: bool,
) -> Result<Option<MetadataImage>, JoinError> {
    let others = known.members().values().filter(|member| member.id.node() != setup.node);
    let others =
        others.map(|member| member.registration.peer_address()).map(|(host, ports)| (host.to_owned(), ports[0]));
    let (own_host, own_ports) = registration.peer_address();
    let own_address = format!("{own_host}:{}", own_ports[0]);
    let is_other = |(host, port): &(String, u16)| host != own_host || !own_ports.contains(port);
    let seeds: Vec<_> = setup.cluster.join.iter().cloned().chain(others).filter(is_other).collect();
    let may_found = known.members().is_empty() && setup.cluster.join.first().is_some_and(|first| !is_other(first));
    let hello =
        Hello { cluster_id: known.cluster_id().map_or(0, |id| id.0), replica: None, shard: setup.index, features: 0 };
    let mut request = Vec::new();
    ((setup.node, registration), may_lose).write(&mut request);
    let begun = shard.now();
    let mut logged = shard.now();
    let is_final = |code: ErrorCode| {
        code == ErrorCode::PolicyViolation || (!code.is_retriable() && shard.now() > begun + PATIENCE)
    };
    let mut empty_in_a_row = 0;
    for (host, port) in seeds.iter().cycle() {
        let response =
            timeout_at(shard, shard.now() + PATIENCE, ask(shard, (host, *port), hello, request.clone())).await;
        empty_in_a_row = if matches!(response, Ok(Ok(None))) { empty_in_a_row + 1 } else { 0 };
        if may_found && empty_in_a_row == seeds.len() {
            tracing::info!("all other nodes of --join are empty: founding a cluster");
            return Ok(None);
        }
        let reason = match response {
            Ok(Ok(Some(Ok(snapshot)))) => return Ok(Some(MetadataImage::decode_snapshot(&snapshot)?)),
            Ok(Ok(Some(Err((code, reason))))) if is_final(code) => {
                return Err(JoinError::Refused(format!("{host}:{port} refuses: {reason}")));
            }
            Ok(Ok(Some(Err((_, reason))))) => reason,
            Ok(Ok(None)) => "that node waits to join too".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no response".to_owned(),
        };
        if shard.now() >= logged + PATIENCE {
            logged = shard.now();
            let hint = match empty_in_a_row >= seeds.len() {
                true => format!(
                    "all nodes are empty, and the first one of --join must found the cluster; give all nodes the same \
                     --join, in which this node is spelt {own_address}"
                ),
                false => "--join needs the --peer address of a running node".to_owned(),
            };
            tracing::warn!(host, port, reason, "waiting to join the cluster: {hint}");
        }
        shard.sleep(RETRY).await;
    }
    Err(JoinError::Refused("--join names no other node; leave it out to found a cluster".to_owned()))
}

/// Asks one node to admit this one. Returns `None` if that node is empty.
async fn ask(
    shard: &Shard,
    (host, port): (&str, u16),
    hello: Hello,
    request: Vec<u8>,
) -> io::Result<Option<PeerResponse>> {
    let mut wire = Wire::connect(shard, host, port).await?;
    wire.send(Message::Hello(hello)).await?;
    match wire.receive(HELLO_BYTES_MAX).await? {
        Message::Refusal(refusal) => {
            let reason = format!("{}; only an empty data directory can join it", refusal.reason);
            return Ok(Some(Err((ErrorCode::InvalidRequest, reason))));
        }
        Message::Hello(Hello { cluster_id: 0, .. }) => return Ok(None),
        _ => {}
    }
    wire.send(Message::Request(Request { id: 0, call: Call::Join, body: Payload::new(request) })).await?;
    match wire.receive(FRAME_BYTES_MAX).await? {
        Message::Response(response) => Ok(Some(opened(response))),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Tells other nodes that want to join that this node belongs to no cluster either.
pub(crate) async fn greet_as_empty(shard: &Shard, listener: &Listener) -> Infallible {
    let hello = Hello { cluster_id: 0, replica: None, shard: ShardIndex(0), features: 0 };
    loop {
        let Ok((socket, address)) = listener.accept().await else {
            shard.sleep(RETRY).await;
            continue;
        };
        let mut wire = Wire::new(socket);
        let theirs = timeout_at(shard, shard.now() + GREETING_WAIT, wire.receive(HELLO_BYTES_MAX)).await;
        if matches!(theirs, Ok(Ok(Message::Hello(Hello { replica: None, .. }))))
            && let Err(error) = wire.send(Message::Hello(hello)).await
        {
            tracing::debug!(%address, %error, "a node that wants to join has not waited for the hello");
        }
    }
}

/// Handles the request of a node that wants to join. A new data directory may replace only a node that is down.
///
/// `greeted` is the metadata from before this node's hello. The joining process still ran after that hello. It may have
/// ended since, so a member that is newer than `greeted` may be its successor, and is not replaced.
pub(super) async fn admit(member: &Member, greeted: &MetadataImage, request: &[u8]) -> PeerResponse {
    let state = &member.state;
    let read = Reader::new("request to join", request).read("node");
    let ((node, registration), may_lose) = read.map_err(|error| (ErrorCode::InvalidRequest, error.to_string()))?;
    if state.topics.leaders().is_live(node) {
        return Err((ErrorCode::InvalidRequest, format!("node {node} is running: choose another --node-id")));
    }
    // The old member never votes again, and only a majority without it can replace it.
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    for (id, set) in image.sets().filter(|(_, set)| set.nodes.contains(&node)) {
        let in_sync = leaders.leader(id).map_or(&[][..], |_| &leaders.statuses[&id].in_sync);
        // A first join may have been interrupted. The metadata set has fewer voters then than it plans.
        let is_unused = id == SetId::METADATA && image.node(node).is_none();
        if !is_unused
            && in_sync.iter().filter(|other| leaders.is_live(**other)).count() <= image.plan(set).voters.len() / 2
        {
            return Err((
                ErrorCode::NotEnoughReplicas,
                format!("replica set {id} has no majority in sync without node {node}"),
            ));
        }
    }
    let replaces = greeted.members().get(&node).map(|known| known.id);
    propose(state, Command::RegisterNode { node, registration, replaces, may_lose }).await?;
    Ok(state.topics.image().encode_snapshot().into())
}

/// Registers the addresses of this start, and then the start itself, as soon as the metadata has a leader.
pub(super) async fn announce_start(member: Rc<Member>) {
    let state = &member.state;
    let node = member.state.node;
    let registered = || state.topics.image().members()[&node].registration.clone();
    let registration = state.addresses.registration(registered().directory_id, member.rack.clone());
    let start = Command::NodeStarted { node, incarnation: state.topics.incarnation, shards: registration.shards() };
    let mut is_logged = false;
    while !state.topics.leaders().is_started || registered() != registration {
        let register =
            Command::RegisterNode { node, registration: registration.clone(), replaces: None, may_lose: false };
        if let Err((_, reason)) =
            propose(state, if registered() == registration { start.clone() } else { register }).await
        {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(
                    reason,
                    "the cluster does not know this start yet: partitions without replicas wait for that"
                );
            }
            state.shard.sleep(RETRY).await;
        }
    }
}

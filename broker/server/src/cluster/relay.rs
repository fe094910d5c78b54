//! Reaches a node through a third one while the link to it is down. Gossip, the messages of the metadata and calls take
//! such a relay route; records do not. A relay route has one third node. Lives on shard 0.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::peer::{Call, Message, Relay};
use ouzel_protocol::{ErrorCode, NodeId, SetId, ShardIndex};
use ouzel_runtime::Instant;

use super::member::ShardPeers;
use super::plain_links;
use crate::peers::calls::PeerResponse;
use crate::peers::link::RelayRoute;

/// Time between two messages with gossip on a relay route. They replace the pings of a link.
const GOSSIP_PAUSE: Duration = Duration::from_millis(100);
/// Time without gossip after which a node behind a relay route counts as down.
const SILENCE_MAX: Duration = Duration::from_millis(1_500);

/// Keeps a relay route to each node that only other nodes reach, and sends `news` there. Rests while there is none.
pub(super) async fn keep_relay_routes(member: Rc<ShardPeers>, news: impl Fn(&ShardPeers) -> Message) {
    let state = &member.state;
    let mut kept = BTreeMap::new();
    loop {
        let relay_routes = relay_routes(&member);
        for node in kept.keys() {
            member.link((*node, ShardIndex(0))).relay_route.take();
        }
        for (&to, &via) in &relay_routes {
            let link = member.link((to, ShardIndex(0)));
            let via = Rc::downgrade(&member.link((via, ShardIndex(0))));
            link.relay_route.replace(Some(RelayRoute { via, from: state.node, to }));
            link.send(news(&member));
        }
        note_reached(&member, &relay_routes, state.shard.now());
        kept = relay_routes;
        if kept.is_empty() {
            member.version_heard.notified().await;
        } else {
            state.shard.sleep(GOSSIP_PAUSE).await;
        }
    }
}

/// Returns the third node for each member that needs one.
fn relay_routes(member: &ShardPeers) -> BTreeMap<NodeId, NodeId> {
    let state = &member.state;
    let linked = &state.topics.leaders().linked;
    let links_of = member.links_of_others.borrow();
    let via = |to: &NodeId| linked.iter().find(|via| links_of.get(via).is_some_and(|links| links.contains(to)));
    let image = state.topics.image();
    let unlinked = image.members().keys().filter(|node| **node != state.node && !linked.contains(node));
    unlinked.filter_map(|to| Some((*to, *via(to)?))).collect()
}

/// Notes the nodes whose gossip arrives on a relay route. The word of the third node is not enough: it may notice the
/// end of a node later than this one.
fn note_reached(member: &ShardPeers, relay_routes: &BTreeMap<NodeId, NodeId>, now: Instant) {
    let topics = &member.state.topics;
    let is_heard = |node: &&NodeId| member.relayed_at.borrow().get(node).is_some_and(|at| now < *at + SILENCE_MAX);
    let reached: BTreeSet<_> = relay_routes.keys().filter(is_heard).copied().collect();
    let known = topics.leaders();
    for node in reached.difference(&known.relayed) {
        tracing::info!(
            node = node.0,
            via = relay_routes[node].0,
            "cannot reach a node directly; relaying through another node"
        );
    }
    if reached != known.relayed {
        topics.hear(|leaders| leaders.relayed = reached);
    }
}

/// Passes a message of `sender` on, or returns it with its origin if it is for this node.
pub(super) fn pass(member: &ShardPeers, sender: NodeId, relay: Relay) -> Option<(NodeId, Message)> {
    let state = &member.state;
    if relay.to != state.node {
        if relay.from == sender && state.topics.leaders().linked.contains(&relay.to) {
            member.link((relay.to, ShardIndex(0))).relay(relay);
        }
        return None;
    }
    let is_other_member = relay.from != state.node && state.topics.image().members().contains_key(&relay.from);
    let message = relay.message().ok().filter(|_| is_other_member)?;
    match &message {
        Message::Gossip(_) => _ = member.relayed_at.borrow_mut().insert(relay.from, state.shard.now()),
        Message::Raft(raft) if raft.set == SetId::METADATA => {}
        _ => return None,
    }
    Some((relay.from, message))
}

/// Handles a call for another node.
pub(super) async fn handle(member: &ShardPeers, request: &[u8], is_plain: bool) -> Result<PeerResponse, DecodeError> {
    let mut reader = Reader::new("relayed call", request);
    let node: NodeId = reader.read("node")?;
    let call: Call = reader.read("call")?;
    let body = request.get(NodeId::BYTES_MIN + Call::BYTES_MIN..).unwrap_or_default();
    if call == Call::RelayCall {
        return Ok(Err((ErrorCode::InvalidRequest, "a call cannot be relayed twice".to_owned())));
    }
    // The leader sees only the link from this node.
    if call == Call::ProposeCommands
        && let Err(refusal) = plain_links::read_commands(&member.state, body, is_plain)?
    {
        return Ok(Err(refusal));
    }
    if !member.state.topics.leaders().linked.contains(&node) {
        return Ok(Err((
            ErrorCode::RequestTimedOut,
            format!("node {} is not connected to node {node}", member.state.node),
        )));
    }
    Ok(member.link((node, ShardIndex(0))).call_encoded(call, body.to_vec()).await)
}

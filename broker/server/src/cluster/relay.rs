//! Picks a third node to relay for each node whose link is down, so that one cut link does not split the cluster.
//!
//! Gossip and the metadata's Raft messages travel through the relay here, and `shard/rpc.rs` sends calls the same way.
//! The replication of records is never relayed, and a route never has more than one relay. Runs on shard 0.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::peer::{Message, Relay};
use ouzel_protocol::{NodeId, SetId};
use ouzel_runtime::Instant;

use super::member::ShardPeers;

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
            state.peer_links.set_relay(state.node, *node, None);
        }
        for (&to, &via) in &relay_routes {
            state.peer_links.set_relay(state.node, to, Some(via));
            state.peer_links.send(to, news(&member));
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
            state.peer_links.forward(relay);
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

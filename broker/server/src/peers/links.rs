//! One shard's links to the shards of other nodes. `cluster/connect.rs` keeps them connected, replicas send their Raft
//! messages over them, and `shard/rpc.rs` picks one for each call.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use ouzel_protocol::peer::{Message, Relay};
use ouzel_protocol::{NodeId, ShardIndex};

use crate::peers::link::{Link, RelayRoute};

/// A shard of some node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Peer {
    pub(crate) node: NodeId,
    pub(crate) shard: ShardIndex,
}

impl Peer {
    /// Returns shard 0 of a node, which has a link to every other node.
    pub(crate) fn first(node: NodeId) -> Self {
        Self { node, shard: ShardIndex(0) }
    }
}

/// The links of one shard. A link outlives its connections, so it may be down.
#[derive(Default)]
pub(crate) struct PeerLinks(RefCell<BTreeMap<Peer, Rc<Link>>>);

impl PeerLinks {
    /// Returns the link to a peer, creating it without a connection if it is new.
    pub(crate) fn link(&self, peer: Peer) -> Rc<Link> {
        Rc::clone(self.0.borrow_mut().entry(peer).or_default())
    }

    /// Returns the link to a peer if it is up.
    pub(crate) fn connected(&self, peer: Peer) -> Option<Rc<Link>> {
        self.0.borrow().get(&peer).filter(|link| link.is_up()).cloned()
    }

    /// Returns a link to any shard of a node, if one is up.
    pub(crate) fn connected_to_node(&self, node: NodeId) -> Option<Rc<Link>> {
        let links = self.0.borrow();
        let mut to_node = links.range(Peer::first(node)..=Peer { node, shard: ShardIndex(u16::MAX) });
        to_node.find(|(_, link)| link.is_up()).map(|(_, link)| Rc::clone(link))
    }

    /// Returns the link to the third node that relays messages for `node`. Only shard 0 has relay routes.
    pub(crate) fn relay_for(&self, node: NodeId) -> Option<Rc<Link>> {
        self.0.borrow().get(&Peer::first(node))?.relay_route.borrow().as_ref()?.via.upgrade()
    }

    pub(crate) fn is_up(&self, peer: Peer) -> bool {
        self.connected(peer).is_some()
    }

    /// Sends a message to shard 0 of a node, through a relay if necessary. Drops it if the node cannot be reached.
    pub(crate) fn send(&self, node: NodeId, message: Message) {
        self.link(Peer::first(node)).send(message);
    }

    /// Forwards a message between two other nodes.
    pub(crate) fn forward(&self, relay: Relay) {
        self.link(Peer::first(relay.to)).relay(relay);
    }

    /// Sets the third node through which this node, `from`, reaches `to` while their link is down.
    pub(crate) fn set_relay(&self, from: NodeId, to: NodeId, via: Option<NodeId>) {
        let route = via.map(|via| RelayRoute { via: Rc::downgrade(&self.link(Peer::first(via))), from, to });
        self.link(Peer::first(to)).relay_route.replace(route);
    }

    /// Closes the connections to the selected nodes.
    pub(crate) fn close(&self, is_selected: impl Fn(NodeId) -> bool) {
        for (peer, link) in self.0.borrow().iter() {
            if is_selected(peer.node) {
                link.close();
            }
        }
    }
}

//! Lists the nodes that a client is told about. For each node, the client gets the address of the same listener that it
//! used to connect to this one.

use std::time::Duration;

use ouzel_broker_core::{Endpoint, ListenerProtocol, Registration};
use ouzel_protocol::{NodeId, SetId};
use ouzel_runtime::timeout_at;

use crate::connection::Connection;
use crate::connection::advertised_host::host_of;
use crate::net::addresses::BoundListener;
use crate::shard::leaders::Leaders;
use crate::shard::state::ShardState;

/// Longest time for which a request for leaders waits for elections.
const ELECTION_WAIT: Duration = Duration::from_millis(250);
/// Time by which a client may notice the end of a node before this node does. The sockets of a process close in turn.
const NOTICE_WAIT: Duration = Duration::from_millis(5);

/// A node as one client reaches it.
pub(crate) struct AdvertisedNode {
    /// Id of the node.
    pub(crate) id: NodeId,
    /// Host that the client connects to.
    pub(crate) host: String,
    /// Public port on that host.
    pub(crate) port: u16,
    pub(crate) shard_ports: Vec<u16>,
    /// Rack of the node, if it has one.
    pub(crate) rack: Option<String>,
}

/// Returns the nodes that run and have the listener of this connection, ordered by id. A node that is cut off from the
/// majority cannot know which nodes run. It names all of them, so that its clients can find the majority.
pub(crate) fn advertised_nodes(connection: &Connection) -> Vec<AdvertisedNode> {
    nodes_where(connection, connection.listener(), Leaders::is_live)
}

/// Returns the nodes of [`advertised_nodes`], and those that have just departed. If one response moves a partition and
/// omits its old leader, librdkafka forgets the new leader for up to a second.
pub(crate) fn advertised_and_departed_nodes(connection: &Connection) -> Vec<AdvertisedNode> {
    nodes_where(connection, connection.listener(), |leaders, node| {
        leaders.is_live(node) || leaders.departed.contains(&node)
    })
}

/// Returns all nodes of the cluster that have the listener of this connection, whether they run or not.
pub(crate) fn registered_nodes(connection: &Connection) -> Vec<AdvertisedNode> {
    nodes_where(connection, connection.listener(), |_, _| true)
}

/// Returns the admin ports of the running nodes, or nothing if this node has no admin port.
pub(crate) fn admin_ports(connection: &Connection) -> Vec<AdvertisedNode> {
    let mut listeners = connection.state.addresses.listeners.iter();
    let Some(mut admin) = listeners.find(|own| own.endpoint.protocol == ListenerProtocol::Admin).cloned() else {
        return Vec::new();
    };

    // The node's advertised name may not lead to an admin port that is bound to one address. Without a token, for
    // example, the port stays on loopback, where it can be reached from the node's host or through an SSH tunnel.
    if !admin.bound.ip().is_unspecified() && admin.endpoint.port == admin.bound.port() {
        admin.endpoint.host = Some(admin.bound.ip().to_string());
    }
    nodes_where(connection, &admin, Leaders::is_live)
}

fn nodes_where(
    connection: &Connection,
    listener: &BoundListener,
    is_advertised: fn(&Leaders, NodeId) -> bool,
) -> Vec<AdvertisedNode> {
    let state = &connection.state;
    let own = &listener.endpoint;
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    let advertised = |id, host, endpoint: &Endpoint| AdvertisedNode {
        id,
        host,
        port: endpoint.port,
        shard_ports: endpoint.shard_ports.clone(),
        rack: image.members().get(&id).and_then(|member| member.registration.rack.clone()),
    };
    let peer = |id, registration: &Registration| {
        let is_same = |other: &&Endpoint| other.listener == own.listener && other.protocol == own.protocol;
        let endpoint = registration.endpoints.iter().find(is_same)?;
        Some(advertised(id, endpoint.host.as_deref().unwrap_or(registration.peer_address().0).to_owned(), endpoint))
    };
    let is_cut_off = leaders.leader(SetId::METADATA).is_none()
        && image.set(SetId::METADATA).is_some_and(|set| !leaders.has_majority(set));
    let peers =
        image.members().iter().filter(|(id, _)| **id != state.node && (is_cut_off || is_advertised(&leaders, **id)));
    let mut nodes: Vec<_> = peers.filter_map(|(id, member)| peer(*id, &member.registration)).collect();
    nodes.push(advertised(state.node, host_of(listener, connection.peer), own));
    nodes.sort_unstable_by_key(|node| node.id);
    nodes
}

/// Waits a moment while replica sets elect, or this node has only just started. Clients ask for leaders as soon as a
/// connection breaks. If they are told of none, they back off for much longer than an election takes.
pub(crate) async fn await_elections(state: &ShardState) {
    if !state.topics.leaders().linked.is_empty() {
        state.shard.sleep(NOTICE_WAIT).await;
    }
    let is_settled = || {
        let image = state.topics.image();
        let leaders = state.topics.leaders();
        leaders.is_started && !image.sets().any(|(id, set)| leaders.elects(id, set))
    };
    if !is_settled() {
        // After the time-out, the response says which partitions have no leader.
        let _ = timeout_at(&state.shard, state.shard.now() + ELECTION_WAIT, state.topics.until(is_settled)).await;
    }
}

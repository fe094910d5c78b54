//! Detects loopback addresses that cannot work in a cluster that spans several hosts, and explains to the operator how
//! to fix them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use ouzel_broker_core::{Endpoint, ListenerProtocol, MetadataImage, Registration};
use ouzel_protocol::NodeId;

use crate::net::addresses::{Addresses, BoundListener};

/// Returns whether a name or an address means the host that uses it.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

/// Returns whether the other end of a connection is on another host.
pub(crate) fn is_another_host(peer: SocketAddr) -> bool {
    let address = peer.ip().to_canonical();
    !address.is_loopback() && !towards(SocketAddr::new(address, peer.port())).is_ok_and(|own| own == address)
}

/// Returns the local address that this host uses for connections to a peer. Sends nothing.
pub(crate) fn towards(peer: SocketAddr) -> io::Result<IpAddr> {
    let any = if peer.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
    socket.connect(peer)?;
    Ok(socket.local_addr()?.ip())
}

/// Returns the reason why other hosts cannot use this node, as far as its own listeners show one.
pub(crate) fn flaw_of_node(node: NodeId, addresses: &Addresses) -> Option<String> {
    let of =
        |protocols: &'static [_]| addresses.listeners.iter().filter(|at| protocols.contains(&at.endpoint.protocol));
    let is_hidden = |listener: &BoundListener| {
        listener.bound.ip().is_loopback() && listener.endpoint.host.as_deref().is_none_or(is_loopback)
    };
    if let Some(peer) = of(&[ListenerProtocol::Peer]).find(|peer| advertises_loopback(&peer.endpoint)) {
        return Some(refusal(node, &peer.endpoint));
    }
    of(&[ListenerProtocol::Kafka, ListenerProtocol::Native])
        .all(is_hidden)
        .then(|| format!("node {node} listens for clients only on a loopback address{}", remedy(node)))
}

/// Returns the reason why a node on another host cannot join the members of `image`.
///
/// Containers publish a listener for clients on the loopback address of their host. That works only if all nodes do it,
/// each with a port of its own.
pub(crate) fn flaw_of_join(node: NodeId, joining: &Registration, image: &MetadataImage) -> Option<String> {
    let others = image.members().iter().filter(|(id, _)| **id != node);
    let known = others.flat_map(|(id, member)| member.registration.endpoints.iter().map(move |known| (*id, known)));
    known.filter(|(_, known)| known.protocol != ListenerProtocol::Admin).find_map(|(id, known)| {
        let new = joining.endpoints.iter().find(|new| new.listener == known.listener)?;
        match (advertises_loopback(new), advertises_loopback(known)) {
            (true, true) if new.protocol != ListenerProtocol::Peer && new.port != known.port => None,
            (true, _) => Some(refusal(node, new)),
            (false, true) => Some(refusal(id, known)),
            (false, false) => None,
        }
    })
}

/// Returns the reason why a member cannot start with this registration: it has lost the address that its peers dial.
pub(crate) fn flaw_of_restart(node: NodeId, registration: &Registration, image: &MetadataImage) -> Option<String> {
    let peer = registration.endpoints.iter().find(|endpoint| endpoint.protocol == ListenerProtocol::Peer)?;
    let mut hosts = image.members().values().map(|member| member.registration.peer_address().0);
    (advertises_loopback(peer) && hosts.len() > 1 && !hosts.any(is_loopback)).then(|| refusal(node, peer))
}

fn advertises_loopback(endpoint: &Endpoint) -> bool {
    endpoint.host.as_deref().is_some_and(is_loopback)
}

fn refusal(node: NodeId, Endpoint { listener, host, port, .. }: &Endpoint) -> String {
    let host = host.as_deref().unwrap_or_default();
    format!("node {node} advertises the loopback address {host}:{port} for its listener `{listener}`{}", remedy(node))
}

fn remedy(node: NodeId) -> String {
    format!(
        ", but the cluster spans several hosts; start node {node} with --advertise set to a name or address that the \
         other hosts can reach"
    )
}

#[cfg(test)]
mod tests {
    use ouzel_broker_core::Command;
    use ouzel_protocol::DirectoryId;

    use super::*;

    /// Returns a node with the listeners `peer` and `kafka`. `-` is a listener on 127.0.0.1 that advertises no host.
    fn addresses(peer: &str, kafka: &str, kafka_port: u16) -> Addresses {
        let listener = |protocol: ListenerProtocol, host: &str, port| {
            let bound = SocketAddr::from((if host == "-" { [127, 0, 0, 1] } else { [0; 4] }, port));
            let host = (host != "-").then(|| host.to_owned());
            let endpoint = Endpoint { listener: protocol.name().into(), protocol, host, port, shard_ports: vec![port] };
            BoundListener { bound, endpoint }
        };
        let listeners =
            vec![listener(ListenerProtocol::Peer, peer, 9), listener(ListenerProtocol::Kafka, kafka, kafka_port)];
        Addresses { native: listeners[0].bound, shards: Vec::new(), kafka: None, admin: None, http: None, listeners }
    }

    fn cluster(nodes: &[Addresses]) -> MetadataImage {
        let mut image = MetadataImage::new();
        for (node, addresses) in (0..).map(NodeId).zip(nodes) {
            let registration = addresses.registration(DirectoryId(1), None);
            let command = Command::RegisterNode { node, registration, replaces: None, may_lose: false };
            image.apply(&image.propose(command).expect("legal")).expect("fits");
        }
        image
    }

    #[test]
    fn a_join_from_another_host_names_the_node_with_the_loopback_address() {
        for (bootstrap_node, joining, expected) in [
            (("a", "a", 1), ("b", "b", 1), None),
            (("a", "127.0.0.1", 1), ("b", "127.0.0.1", 2), None),
            (("a", "a", 1), ("127.0.0.1", "b", 1), Some("node 1 advertises the loopback address 127.0.0.1:9")),
            (("::1", "a", 1), ("b", "b", 1), Some("node 0 advertises the loopback address ::1:9")),
            (("a", "a", 1), ("b", "LocalHost", 2), Some("node 1 advertises")),
            (("a", "localhost", 1), ("b", "b", 2), Some("node 0 advertises")),
            (("a", "localhost", 1), ("b", "localhost", 1), Some("its listener `kafka`")),
            (("a", "a", 1), ("b", "-", 1), Some("node 1 listens for clients only on a loopback address")),
        ] {
            let image = cluster(&[addresses(bootstrap_node.0, bootstrap_node.1, bootstrap_node.2)]);
            let new = addresses(joining.0, joining.1, joining.2);
            let flaw = flaw_of_join(NodeId(1), &new.registration(DirectoryId(2), None), &image);
            let flaw = flaw.or_else(|| flaw_of_node(NodeId(1), &new));
            assert_eq!(flaw.is_some(), expected.is_some(), "{bootstrap_node:?} {joining:?}: {flaw:?}");
            assert!(
                flaw.zip(expected).is_none_or(|(flaw, words)| flaw.contains(words) && flaw.contains("--advertise"))
            );
        }
    }

    #[test]
    fn a_member_of_a_cluster_on_several_hosts_cannot_move_to_a_loopback_address() {
        let moved = addresses("127.0.0.1", "-", 1).registration(DirectoryId(1), None);
        for (hosts, is_refused) in [(&["a", "b"][..], true), (&["a"], false), (&["127.0.0.1", "127.0.0.2"], false)] {
            let nodes: Vec<_> = hosts.iter().map(|host| addresses(host, host, 1)).collect();
            assert_eq!(flaw_of_restart(NodeId(0), &moved, &cluster(&nodes)).is_some(), is_refused, "{hosts:?}");
        }
    }
}

//! Chooses the host name to give a client for a listener: either the advertised host, or the address through which the
//! client reached us.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::net::addresses::BoundListener;
use crate::net::loopback::towards;

/// Returns the host that a client at `peer` is told for a listener.
pub(super) fn host_of(listener: &BoundListener, peer: SocketAddr) -> String {
    match &listener.endpoint.host {
        Some(host) => host.clone(),
        None => reached_at(listener.bound.ip(), peer).to_string(),
    }
}

/// Returns the address that a client at `peer` is told for a listener, as `HOST:PORT`.
pub(crate) fn address_of(listener: &BoundListener, peer: SocketAddr) -> String {
    let host = host_of(listener, peer);
    let port = listener.endpoint.port;
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns the address at which a client reaches a listener that is bound to several addresses.
fn reached_at(bound: IpAddr, peer: SocketAddr) -> IpAddr {
    let client = peer.ip().to_canonical();
    if bound.is_loopback() {
        return loopback_for(bound, client);
    }
    match towards(SocketAddr::new(client, peer.port())) {
        Ok(address) => address.to_canonical(),
        Err(error) => {
            tracing::warn!(%peer, %error, "the local address of a client connection is unknown; advertising the bound address");
            bound
        }
    }
}

/// Returns the loopback address for a client on this host. The listener is bound to both families, and the client can
/// reach the one that it has connected to. The client's own address may be any address of the loopback network, so only
/// its family counts.
fn loopback_for(bound: IpAddr, client: IpAddr) -> IpAddr {
    match (bound, client) {
        (IpAddr::V4(_), IpAddr::V6(_)) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        (IpAddr::V6(_), IpAddr::V4(_)) => IpAddr::V4(Ipv4Addr::LOCALHOST),
        _ => bound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advertised_address_is_the_address_that_the_client_connected_to() {
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        for (bound, client, expected) in [
            ("127.0.0.1", "127.0.0.1", "127.0.0.1"),
            ("127.0.0.1", "127.0.0.9", "127.0.0.1"),
            ("127.0.0.1", "::ffff:127.0.0.9", "127.0.0.1"),
            ("127.0.0.1", "::1", "::1"),
            ("::1", "127.0.0.1", "127.0.0.1"),
            ("0.0.0.0", "127.0.0.1", "127.0.0.1"),
            ("::", "::ffff:127.0.0.1", "127.0.0.1"),
        ] {
            let peer = SocketAddr::new(address(client), 9);
            assert_eq!(reached_at(address(bound), peer), address(expected), "{bound} {client}");
        }
    }
}

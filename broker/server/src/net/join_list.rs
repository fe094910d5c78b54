//! Interprets the `--join` list for one node: which entries are its peers, and whether it comes first and therefore
//! bootstraps the cluster.

use ouzel_broker_core::ListenerProtocol;

use crate::net::addresses::Addresses;

/// The nodes of `--join`, and this node's place among them.
#[derive(Debug)]
pub(crate) struct JoinList {
    /// Hosts and peer ports of the other nodes, each once.
    pub(crate) others: Vec<(String, u16)>,
    /// Set if the list begins with this node, which then bootstraps the cluster.
    pub(crate) is_first: bool,
}

impl JoinList {
    /// Reads the list. A node finds itself by the address that it advertises to its peers.
    pub(crate) fn new(join: &[(String, u16)], addresses: &Addresses) -> Self {
        let mut endpoints = addresses.listeners.iter().map(|listener| &listener.endpoint);
        let own = endpoints.find(|endpoint| endpoint.protocol == ListenerProtocol::Peer);
        let is_own = |(host, port): &(String, u16)| {
            own.is_some_and(|own| {
                own.host.as_ref().is_some_and(|own| is_same_host(own, host)) && own.shard_ports.contains(port)
            })
        };
        let mut others = Vec::new();
        for address in join {
            if !is_own(address) && !others.contains(address) {
                others.push(address.clone());
            }
        }
        Self { others, is_first: join.first().is_some_and(is_own) }
    }

    /// Returns the number of nodes that the list promises, whether it names this one or not.
    pub(crate) fn node_count(&self) -> usize {
        self.others.len() + 1
    }
}

/// Compares two hosts without asking DNS. A node that listens on `localhost` advertises the address that it has bound.
fn is_same_host(advertised: &str, listed: &str) -> bool {
    advertised.eq_ignore_ascii_case(listed)
        || (listed.eq_ignore_ascii_case("localhost") && matches!(advertised, "127.0.0.1" | "::1"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_only_stands_for_the_usual_loopback_addresses() {
        assert!(is_same_host("127.0.0.1", "localhost"));
        assert!(is_same_host("::1", "LocalHost"));
        assert!(!is_same_host("127.0.0.2", "localhost"));
    }
}

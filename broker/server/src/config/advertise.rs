//! Works out which listeners a node needs and which address to advertise for each of them. The two can differ, because
//! clients may reach the node through NAT, a published port or a load balancer. This module only plans and validates;
//! `startup/listeners.rs` binds the sockets.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ouzel_broker_core::ListenerProtocol;

use crate::config::broker::{BrokerConfig, ImpossibleSetting, impossible};
use crate::net::loopback::is_loopback;

/// Longest host name in bytes (RFC 1035).
const HOST_BYTES_MAX: usize = 253;
/// Name that Kafka's tools show for the first Kafka listener. No other listener may use it.
const RESERVED: &str = "plaintext";

/// An additional listener of a protocol, with a name of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerConfig {
    /// Name of the listener: lower-case letters, digits, `-` and `_`.
    pub name: String,
    /// Kafka or native. There can be only one admin listener.
    pub protocol: ListenerProtocol,
    /// Address to bind. Port 0 asks for a free one.
    pub bind: SocketAddr,
}

/// An address that clients are told instead of the bound one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdvertisedAddress {
    /// Name of the listener. `None` applies to every listener that has no entry of its own.
    pub listener: Option<String>,
    /// Name or address of the host. An IPv6 address has no brackets.
    pub host: String,
    /// Port, or `None` for the bound one. In an entry without a listener it applies to the only Kafka listener.
    pub port: Option<u16>,
}

/// A listener to bind, with the host and port that its clients are told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListenerPlan {
    pub(crate) name: String,
    pub(crate) protocol: ListenerProtocol,
    pub(crate) bind: SocketAddr,
    /// Further addresses to bind, with the same ports.
    pub(crate) extra_hosts: Vec<IpAddr>,
    /// Advertised host; `None` if nothing is advertised.
    pub(crate) host: Option<String>,
    /// Advertised port; `None` for the bound one.
    pub(crate) port: Option<u16>,
}

impl BrokerConfig {
    /// Returns every listener. The first listener of each protocol precedes those with names of their own.
    pub(crate) fn planned_listeners(&self) -> Vec<ListenerPlan> {
        let first = [
            (ListenerProtocol::Native, Some(self.native)),
            (ListenerProtocol::Kafka, self.kafka),
            (ListenerProtocol::Admin, self.admin),
            (ListenerProtocol::Peer, self.cluster.peer),
            (ListenerProtocol::Http, self.http),
        ];
        let first = first.into_iter().filter_map(|(protocol, bind)| Some((protocol.name(), protocol, bind?)));
        let more = self.listeners.iter().map(|more| (more.name.as_str(), more.protocol, more.bind));
        first.chain(more).map(|(name, protocol, bind)| self.planned(name, protocol, bind)).collect()
    }

    /// Moves every listener that would bind all addresses to those of the Kafka listeners and to loopback, so that the
    /// node is reachable nowhere that a Kafka broker with these listeners would not be. `is_exempt` selects the
    /// protocols whose addresses the operator has chosen.
    pub fn confine_to_kafka_hosts(&mut self, is_exempt: impl Fn(ListenerProtocol) -> bool) {
        let planned = self.planned_listeners();
        let of_kafka = planned.iter().filter(|listener| listener.protocol == ListenerProtocol::Kafka);
        let mut hosts = Vec::from_iter(of_kafka.map(|listener| listener.bind.ip()));
        if hosts.iter().any(IpAddr::is_unspecified) {
            return;
        }

        // The first address is the one that other nodes use, so it is only on loopback if all of them are.
        hosts.insert(0, Ipv4Addr::LOCALHOST.into());
        hosts.sort_by_key(IpAddr::is_loopback);
        let mut seen = BTreeSet::new();
        hosts.retain(|host| seen.insert(*host));

        for ListenerPlan { name, protocol, bind, .. } in planned {
            if bind.ip().is_unspecified() && !is_exempt(protocol) {
                self.bind_mut(&name, protocol).set_ip(hosts[0]);
                self.extra_hosts.extend(hosts[1..].iter().map(|host| (name.clone(), *host)));
            }
        }
    }

    /// Returns the further addresses of a listener.
    #[must_use]
    pub fn extra_hosts_of(&self, listener: &str) -> Vec<IpAddr> {
        self.extra_hosts.iter().filter(|(name, _)| name == listener).map(|(_, host)| *host).collect()
    }

    /// Returns the address of a planned listener. A new protocol has to be added here, and is then confined too.
    fn bind_mut(&mut self, name: &str, protocol: ListenerProtocol) -> &mut SocketAddr {
        if let Some(named) = self.listeners.iter_mut().find(|listener| listener.name == name) {
            return &mut named.bind;
        }
        let first = match protocol {
            ListenerProtocol::Native => Some(&mut self.native),
            ListenerProtocol::Kafka => self.kafka.as_mut(),
            ListenerProtocol::Admin => self.admin.as_mut(),
            ListenerProtocol::Peer => self.cluster.peer.as_mut(),
            ListenerProtocol::Http => self.http.as_mut(),
        };
        first.expect("a planned listener has an address")
    }

    /// Returns the distance of each shard's port for peers from the first one. Shards leave out the ports of other
    /// listeners, because the port of a Kafka controller usually lies between those of clients.
    pub(crate) fn peer_port_offsets(&self) -> Vec<u32> {
        let Some(peer) = self.cluster.peer else { return Vec::new() };
        let mut others = self.planned_listeners();
        others.retain(|other| other.protocol != ListenerProtocol::Peer && is_on_one_host(other.bind, peer));
        others.retain(|other| other.bind.port() != 0 && peer.port() != 0);
        let is_taken = |port: u32| {
            let distance = |other: &ListenerPlan| port.checked_sub(other.bind.port().into());
            others.iter().any(|other| distance(other).is_some_and(|above| above <= self.ports_above(other)))
        };
        let is_free = |offset: &u32| *offset == 0 || !is_taken(u32::from(peer.port()) + offset);
        (0..).filter(is_free).take(self.shards.into()).collect()
    }

    /// Returns the distance from a listener's own port to the highest port of its shards.
    pub(crate) fn ports_above(&self, listener: &ListenerPlan) -> u32 {
        match listener.protocol {
            ListenerProtocol::Native => self.shards.into(),
            ListenerProtocol::Peer => self.peer_port_offsets().pop().unwrap_or(0),
            ListenerProtocol::Kafka | ListenerProtocol::Admin | ListenerProtocol::Http => 0,
        }
    }

    /// Returns whether the advertised host of a listener can be reached from other hosts, so is not on the loopback
    /// interface.
    #[must_use]
    pub fn advertises_to_others(&self, listener: &str) -> bool {
        self.advertised_by(listener).is_some_and(|advertised| !is_loopback(&advertised.host))
    }

    /// Returns whether a listener that is bound to the loopback address `bound` advertises another address, at which
    /// it does not accept connections. That includes another loopback address.
    #[must_use]
    pub fn advertises_elsewhere(&self, listener: &str, bound: IpAddr) -> bool {
        self.advertised_by(listener).is_some_and(|advertised| match advertised.host.parse::<IpAddr>() {
            Ok(address) => address.to_canonical() != bound.to_canonical(),
            Err(_) => !is_loopback(&advertised.host),
        })
    }

    /// Returns the names of the listeners that other hosts can reach.
    #[must_use]
    pub fn exposed_listeners(&self) -> Vec<String> {
        let exposed = self.planned_listeners().into_iter().filter(|one| !one.bind.ip().to_canonical().is_loopback());
        exposed.map(|listener| listener.name).collect()
    }

    /// Returns the entry of this listener, or else the common one.
    fn advertised_by(&self, listener: &str) -> Option<&AdvertisedAddress> {
        let entry = |name: Option<&str>| self.advertised.iter().find(|entry| entry.listener.as_deref() == name);
        entry(Some(listener)).or_else(|| entry(None))
    }

    fn planned(&self, name: &str, protocol: ListenerProtocol, bind: SocketAddr) -> ListenerPlan {
        let advertised = self.advertised_by(name);
        // A port in an entry without a listener applies to Kafka only.
        let is_its_port = |entry: &&AdvertisedAddress| entry.listener.is_some() || protocol == ListenerProtocol::Kafka;
        let port = advertised.filter(is_its_port).and_then(|entry| entry.port);
        let host = advertised.map(|entry| entry.host.clone());
        ListenerPlan { name: name.to_owned(), protocol, bind, extra_hosts: self.extra_hosts_of(name), host, port }
    }

    /// Checks the names of the listeners and the advertised addresses.
    pub(crate) fn check_listeners(&self) -> Result<(), ImpossibleSetting> {
        let mut names: Vec<&str> = vec!["native", "kafka", "admin", "peer", RESERVED];
        // Version 0.1.0 allowed this name for other listeners, so it is only taken if it is in use.
        names.extend(self.http.map(|_| ListenerProtocol::Http.name()));
        for listener in &self.listeners {
            let key = listener.protocol.name();
            let name = listener.name.as_str();
            if !matches!(listener.protocol, ListenerProtocol::Kafka | ListenerProtocol::Native) {
                return impossible(key, format!("only one {key} listener is allowed; remove `{name}`"));
            }
            if name.is_empty()
                || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-_".contains(&b))
            {
                return impossible(
                    key,
                    format!("`{name}` is not a valid name: use lower-case letters, digits, `-` and `_`"),
                );
            }
            if names.contains(&name) {
                return impossible(key, format!("the name `{name}` is taken: choose another one for this listener"));
            }
            names.push(name);
        }
        let planned = self.planned_listeners();
        for (index, advertised) in self.advertised.iter().enumerate() {
            if self.advertised[..index].iter().any(|before| before.listener == advertised.listener) {
                let twice =
                    advertised.listener.as_ref().map_or("every listener".to_owned(), |name| format!("`{name}`"));
                return impossible("advertise", format!("{twice} has two addresses; remove one"));
            }
            self.check_advertised(advertised, &planned)?;
        }
        for listener in &planned {
            let first = listener.port.unwrap_or(0);
            if u32::from(first) + self.ports_above(listener) > u32::from(u16::MAX) {
                let reason = format!("port {first} leaves no room for {} shard ports above it", self.shards);
                return impossible("advertise", reason);
            }
        }
        Ok(())
    }

    fn check_advertised(
        &self,
        advertised: &AdvertisedAddress,
        planned: &[ListenerPlan],
    ) -> Result<(), ImpossibleSetting> {
        let AdvertisedAddress { listener, host, port } = advertised;
        if let Some(name) = listener.as_ref().filter(|name| planned.iter().all(|planned| planned.name != **name)) {
            let names: Vec<String> = planned.iter().map(|planned| format!("`{}`", planned.name)).collect();
            return impossible(
                "advertise",
                format!("there is no listener `{name}`; the listeners are {}", names.join(", ")),
            );
        }
        if host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_unspecified()) {
            let reason = format!(
                "no client can connect to {host}; specify the name or address that clients use to reach this host"
            );
            return impossible("advertise", reason);
        }
        let is_name = |host: &str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if host.is_empty() || host.len() > HOST_BYTES_MAX || !(is_name(host) || host.parse::<IpAddr>().is_ok()) {
            return impossible("advertise", format!("`{host}` is not a valid host name or IP address"));
        }
        if *port == Some(0) {
            return impossible(
                "advertise",
                format!("no client can connect to port 0 on {host}; omit the port or specify the real one"),
            );
        }
        let of_kafka = planned.iter().filter(|planned| planned.protocol == ListenerProtocol::Kafka).count();
        if let (None, Some(port), true) = (listener, port, of_kafka != 1) {
            let reason = format!(
                "port {port} is ambiguous with {of_kafka} Kafka listeners; specify which one: NAME={host}:{port}"
            );
            return impossible("advertise", reason);
        }
        Ok(())
    }
}

/// Returns whether two listeners share an IP address. Ports do not matter.
pub(crate) fn is_on_one_host(one: SocketAddr, other: SocketAddr) -> bool {
    one.ip() == other.ip() || one.ip().is_unspecified() || other.ip().is_unspecified()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(listener: Option<&str>, host: &str, port: Option<u16>) -> AdvertisedAddress {
        AdvertisedAddress { listener: listener.map(str::to_owned), host: host.to_owned(), port }
    }

    fn external(name: &str, protocol: ListenerProtocol) -> ListenerConfig {
        ListenerConfig { name: name.to_owned(), protocol, bind: SocketAddr::from(([0, 0, 0, 0], 9094)) }
    }

    fn config(listeners: Vec<ListenerConfig>, advertised: Vec<AdvertisedAddress>) -> BrokerConfig {
        let kafka = Some(SocketAddr::from(([0, 0, 0, 0], 9092)));
        BrokerConfig { shards: 2, kafka, listeners, advertised, ..BrokerConfig::new("d") }
    }

    #[test]
    fn a_listeners_own_entry_wins_and_a_common_port_is_kafkas() {
        let common = advertised(None, "broker.example", Some(19092));
        let plan = config(Vec::new(), vec![common]).planned_listeners();
        let seen: Vec<_> = plan.iter().map(|listener| (listener.name.as_str(), listener.port)).collect();
        assert_eq!(seen, [("native", None), ("kafka", Some(19092))]);
        assert!(plan.iter().all(|listener| listener.host.as_deref() == Some("broker.example")));

        let own = vec![advertised(None, "broker.lan", None), advertised(Some("external"), "broker.example", Some(1))];
        let plan = config(vec![external("external", ListenerProtocol::Kafka)], own).planned_listeners();
        let seen: Vec<_> = plan.iter().map(|listener| (listener.host.as_deref(), listener.port)).collect();
        assert_eq!(seen, [(Some("broker.lan"), None), (Some("broker.lan"), None), (Some("broker.example"), Some(1))]);
    }

    #[test]
    fn a_listener_on_loopback_is_reached_only_at_its_own_address() {
        let hosts = [("127.0.0.1", false), ("localhost", false), ("127.0.0.11", true), ("::1", true), ("a.lan", true)];
        for (host, expected) in hosts {
            let config = config(Vec::new(), vec![advertised(None, host, None)]);
            assert_eq!(config.advertises_elsewhere("kafka", IpAddr::from([127, 0, 0, 1])), expected, "{host}");
        }
    }

    #[test]
    fn the_peer_ports_of_shards_leave_out_the_ports_of_other_listeners() {
        let mut config = config(vec![external("external", ListenerProtocol::Kafka)], vec![advertised(None, "h", None)]);
        config.shards = 3;
        for (port, expected) in [(9093, Some([0, 2, 3])), (9191, Some([0, 5, 6])), (0, Some([0, 1, 2])), (9094, None)] {
            config.cluster.peer = Some(SocketAddr::from(([0, 0, 0, 0], port)));
            assert_eq!(config.check().ok().map(|()| config.peer_port_offsets()), expected.map(Vec::from), "{port}");
        }
    }

    #[test]
    fn impossible_listeners_and_addresses_are_refused_with_a_reason() {
        fn none<T>() -> Vec<T> {
            Vec::new()
        }
        let kafka = ListenerProtocol::Kafka;
        let admin = ListenerProtocol::Admin;
        for (listeners, advertised, reason) in [
            (none(), vec![advertised(None, "0.0.0.0", None)], "no client can connect to 0.0.0.0"),
            (none(), vec![advertised(None, "::", None)], "no client can connect to ::"),
            (none(), vec![advertised(None, "h", Some(0))], "port 0"),
            (none(), vec![advertised(None, "", None)], "not a valid host name"),
            (none(), vec![advertised(None, "http://h", None)], "not a valid host name"),
            (
                none(),
                vec![advertised(Some("extern"), "h", None)],
                "there is no listener `extern`; the listeners are `native`, `kafka`",
            ),
            (none(), vec![advertised(None, "h", None), advertised(None, "i", None)], "every listener has two"),
            (none(), vec![advertised(Some("native"), "h", Some(65_534))], "no room for 2 shard ports"),
            (vec![external("e", kafka)], vec![advertised(None, "h", Some(1))], "specify which one: NAME=h:1"),
            (vec![external("kafka", kafka)], none(), "the name `kafka` is taken"),
            (vec![external("e", kafka), external("e", kafka)], none(), "the name `e` is taken"),
            (vec![external("E E", kafka)], none(), "is not a valid name"),
            (vec![external("e", admin)], none(), "only one admin listener"),
        ] {
            let refusal = config(listeners, advertised).check().expect_err(reason).to_string();
            assert!(refusal.contains(reason), "{refusal}");
        }
    }
}

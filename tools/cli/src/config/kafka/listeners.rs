//! Translates Kafka's listeners and their advertised addresses into `kafka` and `advertise`.

use std::collections::BTreeMap;

use ouzel_broker::is_loopback;

use super::given::{KafkaSetting, items};
use super::remarks::Outcome;
use super::sources::BITNAMI_PREFIX;
use super::translation::Translation;
use crate::config::addresses;
use crate::config::effective::Layer;

pub(super) const PLAINTEXT: &str = "PLAINTEXT";
pub(super) const SASL_PLAINTEXT: &str = "SASL_PLAINTEXT";
pub(super) const SSL: &str = "SSL";
const PROTOCOLS: [&str; 4] = [PLAINTEXT, SSL, SASL_PLAINTEXT, "SASL_SSL"];
/// The names that ouzel's own listeners have or show.
const TAKEN: [&str; 5] = ["kafka", "native", "admin", "peer", "plaintext"];
pub(super) const ANY: &str = "0.0.0.0";
const KAFKA_PORT: u16 = 9092;

/// One item of `listeners` or `advertised.listeners`.
#[derive(Clone)]
pub(super) struct Listener {
    /// The name, in upper case.
    pub(super) name: String,
    /// The host; empty for all addresses, or for the name of this host.
    pub(super) host: String,
    pub(super) port: u16,
}

/// A list of listeners, and the setting that has it.
struct List {
    given: KafkaSetting,
    listeners: Vec<Listener>,
}

/// A listener's security protocol, and the setting that chooses it.
pub(super) struct Protocol {
    pub(super) name: String,
    /// Kafka's name of the listener.
    pub(super) listener: String,
    pub(super) is_of_controller: bool,
    pub(super) is_on_loopback: bool,
    pub(super) given: KafkaSetting,
}

impl Protocol {
    pub(super) fn has_sasl(&self) -> bool {
        self.name.starts_with("SASL")
    }
}

/// All of Kafka's settings for listeners.
pub(super) struct Listeners {
    bound: Option<List>,
    advertised: Option<List>,
    controller_names: Vec<String>,
    inter_broker_name: String,
    pub(super) protocols: Vec<Protocol>,
}

impl Listeners {
    /// Takes the settings, and refuses those with an invalid form.
    pub(super) fn read(translation: &mut Translation<'_>) -> Self {
        let mut bound = List::take(translation, "listeners");
        let mut advertised = List::take(translation, "advertised.listeners");
        if advertised.is_none() {
            advertised = List::take_old_form(translation, &mut bound);
        }
        let mut names = |key| {
            let given = translation.take(key)?;
            translation.remarks.applied(&given);
            Some(items(&given.text).map(str::to_ascii_uppercase).collect::<Vec<_>>())
        };
        let controller_names = names("controller.listener.names").unwrap_or_else(|| vec!["CONTROLLER".to_owned()]);
        let inter_broker_name = names("inter.broker.listener.name").and_then(|names| names.into_iter().next());
        let inter_broker_name = inter_broker_name.unwrap_or_else(|| PLAINTEXT.to_owned());
        let mut listeners = Self { bound, advertised, controller_names, inter_broker_name, protocols: Vec::new() };
        listeners.protocols = listeners.take_protocols(translation);
        listeners
    }

    /// Returns the listener of the controller.
    pub(super) fn controller(&self) -> Option<&Listener> {
        self.bound.as_ref()?.find(self.controller_names.first()?)
    }

    /// Returns the host on which Kafka would accept other nodes: that of the controller, or else that of the listener
    /// between brokers. It is empty for all addresses.
    pub(super) fn peer_host(&self) -> &str {
        let Some(bound) = &self.bound else { return "" };
        let listener = self.controller().or(bound.find(&self.inter_broker_name)).or(bound.listeners.first());
        listener.map_or("", |listener| &listener.host)
    }

    /// Returns the hosts by which other brokers may know this one, the most likely first.
    pub(super) fn own_hosts(&self) -> Vec<&str> {
        let all = [&self.advertised, &self.bound].into_iter().flatten().flat_map(|list| &list.listeners);
        let mut named: Vec<_> = all.filter(|listener| has_host(listener)).collect();
        named.sort_by_key(|listener| (is_loopback(&listener.host), listener.name != self.inter_broker_name));
        named.into_iter().map(|listener| &*listener.host).collect()
    }

    /// Returns ouzel's name and the protocol of each listener for clients; none if the settings list no listeners.
    pub(super) fn of_clients(&self, translation: &Translation<'_>) -> Vec<(String, &Protocol)> {
        let Some(list) = self.bound.as_ref().or(self.advertised.as_ref()) else { return Vec::new() };
        let each = self.for_clients(list, translation).into_iter().enumerate().filter_map(|(index, listener)| {
            let protocol = self.protocols.iter().find(|protocol| protocol.listener == listener.name)?;
            Some((name_here(index, &listener), protocol))
        });
        each.collect()
    }

    /// Sets `kafka` and `advertise`. `of_cluster` has the entries of `advertise` that a node of a cluster needs.
    pub(super) fn apply(&self, translation: &mut Translation<'_>, of_cluster: Option<(Vec<String>, KafkaSetting)>) {
        let (mut entries, mut source) = of_cluster.map_or((Vec::new(), None), |(all, given)| (all, Some(given)));
        if let Some(list) = self.bound.as_ref().or(self.advertised.as_ref()) {
            let clients = self.for_clients(list, translation);
            if clients.is_empty() {
                translation.remarks.add(
                    Outcome::Refused,
                    &list.given,
                    "every node serves clients; add a listener for them",
                );
                return;
            }
            let bound = clients.iter().enumerate().map(|(index, listener)| {
                let host = if listener.host.is_empty() { ANY } else { &listener.host };
                let address = address(host, listener.port);
                if index == 0 { address } else { format!("{}={address}", name_here(index, listener)) }
            });
            // Advertised listeners are applied also if a flag has chosen the addresses to bind.
            if self.bound.is_some() || !translation.is_overridden("kafka") {
                translation.offer("kafka", bound.collect::<Vec<_>>().join(","), &list.given);
            }
            let own = self.advertised_entries(&clients, translation);
            if self.advertised.is_some() || !own.is_empty() {
                source = Some(self.advertised.as_ref().unwrap_or(list).given.clone());
            }
            entries.extend(own);
        }
        match source {
            Some(given) if entries.is_empty() => translation.remarks.applied(&given),
            Some(given) => translation.offer("advertise", entries.join(","), &given),
            None => {}
        }
    }

    /// Returns the listeners to bind for clients. The first has the same name on all nodes of a cluster.
    fn for_clients(&self, list: &List, translation: &Translation<'_>) -> Vec<Listener> {
        let all = list.listeners.iter().filter(|listener| !self.controller_names.contains(&listener.name));
        let mut clients: Vec<Listener> = all.cloned().collect();
        clients.sort_by_key(|one| (one.name != PLAINTEXT, one.name != self.inter_broker_name, one.name.clone()));
        if self.bound.is_some() {
            return clients;
        }
        // The images of Apache and Confluent bind the advertised ports. Kafka itself and Bitnami's image bind 9092.
        let is_fixed = clients.len() == 1 && (!list.given.is_variable || list.given.name.starts_with(BITNAMI_PREFIX));
        let is_default = translation.settings.value("kafka").layer == Layer::Default;
        for listener in &mut clients {
            listener.host = if is_default && is_loopback(&listener.host) { "127.0.0.1" } else { ANY }.to_owned();
            listener.port = if is_fixed { KAFKA_PORT } else { listener.port };
        }
        clients
    }

    /// Returns the entries of `advertise` for the listeners of clients.
    fn advertised_entries(&self, clients: &[Listener], translation: &mut Translation<'_>) -> Vec<String> {
        let is_overridden = translation.is_overridden("kafka");
        let in_use = translation.settings.value("kafka").clone();
        let mut entries = Vec::new();
        for (index, bound) in clients.iter().enumerate() {
            let name = name_here(index, bound);
            let advertised = self.advertised.as_ref().and_then(|list| Some((list.find(&bound.name)?, &list.given)));
            let exists =
                !is_overridden || index == 0 || addresses::named(&in_use.text).any(|(at, _)| at == Some(&name));
            match advertised {
                Some((_, given)) if !exists => {
                    let reason = format!("{} has no listener named `{name}`", in_use.source);
                    translation.remarks.add(Outcome::NotApplied, given, reason);
                }
                Some((listener, _)) if !listener.host.is_empty() => {
                    entries.push(format!("{name}={}", address(&listener.host, listener.port)));
                }
                Some((listener, _)) if listener.port != bound.port => {
                    entries.push(format!("{name}={}", address(&host_name(), listener.port)));
                }
                None if has_host(bound) && !is_overridden => {
                    entries.push(format!("{name}={}", bound.host));
                }
                // The broker advertises the address that the client has connected to.
                _ => {}
            }
        }
        if let (Some(bound), Some(advertised)) = (&self.bound, &self.advertised) {
            let is_known =
                |one: &Listener| bound.find(&one.name).is_some() || self.controller_names.contains(&one.name);
            for stray in advertised.listeners.iter().filter(|listener| !is_known(listener)) {
                let reason = format!("{} has no listener {}; add it there", bound.given.name, stray.name);
                translation.remarks.add(Outcome::Refused, &advertised.given, reason);
            }
        }
        entries
    }

    /// Returns the protocol of each listener. Without listeners, each name of the map counts that is no protocol.
    fn take_protocols(&self, translation: &mut Translation<'_>) -> Vec<Protocol> {
        let map = translation.take("listener.security.protocol.map");
        let text = map.as_ref().map(|map| map.text.to_ascii_uppercase()).unwrap_or_default();
        let pairs = items(&text).map(|item| item.split_once(':').unwrap_or((item, "")));
        let pairs: BTreeMap<&str, &str> = pairs.map(|(name, protocol)| (name.trim(), protocol.trim())).collect();
        let lists = [&self.advertised, &self.bound].into_iter().flatten();
        let mut used: BTreeMap<&str, &KafkaSetting> =
            lists.flat_map(|list| list.listeners.iter().map(|listener| (&*listener.name, &list.given))).collect();
        if let Some(map) = &map {
            translation.remarks.applied(map);
            if used.is_empty() {
                used.extend(pairs.iter().filter(|(name, protocol)| name != protocol).map(|(name, _)| (*name, map)));
            }
        }
        let mut protocols = Vec::new();
        for (name, list) in used {
            let is_of_controller = self.controller_names.iter().any(|controller| controller == name);
            let (protocol, given) = match pairs.get(name).zip(map.as_ref()) {
                Some((protocol, map)) if *protocol != name => (*protocol, map),
                None if is_of_controller && !PROTOCOLS.contains(&name) => (PLAINTEXT, list),
                _ => (name, list),
            };
            if PROTOCOLS.contains(&protocol) {
                let bound = self.bound.as_ref().and_then(|list| list.find(name));
                protocols.push(Protocol {
                    name: protocol.to_owned(),
                    listener: name.to_owned(),
                    is_of_controller,
                    is_on_loopback: bound.is_some_and(|listener| is_loopback(&listener.host)),
                    given: given.clone(),
                });
            } else {
                let reason = format!(
                    "the listener {name} needs a protocol in listener.security.protocol.map, like {name}:PLAINTEXT"
                );
                translation.remarks.add(Outcome::Refused, given, reason);
            }
        }
        protocols
    }
}

impl List {
    fn take(translation: &mut Translation<'_>, key: &str) -> Option<Self> {
        let given = translation.take(key)?;
        let listeners: Option<Vec<_>> = items(&given.text).map(parse).collect();
        let is_once = |all: &[Listener], one: &Listener| all.iter().filter(|other| other.name == one.name).count() == 1;
        let Some(listeners) = listeners.filter(|all| all.iter().all(|one| is_once(all, one))) else {
            let reason = "expected a list like PLAINTEXT://:9092,EXTERNAL://localhost:9094, without duplicate names";
            translation.remarks.add(Outcome::Refused, &given, reason);
            return None;
        };
        Some(Self { given, listeners })
    }

    /// Takes the advertised address in the form of Kafka before 3.0, and the port that belongs to it.
    fn take_old_form(translation: &mut Translation<'_>, bound: &mut Option<Self>) -> Option<Self> {
        let host = translation.take("advertised.host.name")?;
        let mut take_port = |key| {
            let given = translation.take(key)?;
            let port = given.text.parse::<u16>().ok();
            match port {
                Some(_) => translation.remarks.applied(&given),
                None => translation.remarks.add(Outcome::Refused, &given, "the value must be a port"),
            }
            port
        };
        let one = |host: &str, port| vec![Listener { name: PLAINTEXT.to_owned(), host: host.to_owned(), port }];
        let bound = bound.get_or_insert_with(|| Self {
            given: host.clone(),
            listeners: one("", take_port("port").unwrap_or(KAFKA_PORT)),
        });
        let port = take_port("advertised.port").or(bound.find(PLAINTEXT).map(|listener| listener.port));
        Some(Self { listeners: one(&host.text, port.unwrap_or(KAFKA_PORT)), given: host })
    }

    fn find(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.name == name)
    }
}

/// Formats a host and a port as ouzel's settings take them.
pub(super) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns the name of this host, which Kafka advertises for an empty host.
pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Parses `NAME://HOST:PORT`.
fn parse(item: &str) -> Option<Listener> {
    let (name, address) = item.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:%".contains(&byte));
    let is_valid = !name.is_empty() && is_plain(name) && is_plain(&host);
    Some(Listener { name: name.to_ascii_uppercase(), host, port: port.parse().ok().filter(|_| is_valid)? })
}

fn has_host(listener: &Listener) -> bool {
    !["", ANY, "::"].contains(&&*listener.host)
}

/// Returns ouzel's name for the listener at this place of the list.
fn name_here(index: usize, listener: &Listener) -> String {
    let name = listener.name.to_ascii_lowercase();
    match index {
        0 => "kafka".to_owned(),
        _ if TAKEN.contains(&&*name) => format!("{name}-listener"),
        _ => name,
    }
}

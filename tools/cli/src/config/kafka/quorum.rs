//! Translates the quorum of Kafka's controllers into `join` and `peer`. The port of a controller becomes the peer port.

use ouzel_broker::is_loopback;

use super::given::{KafkaSetting, items};
use super::listeners::{ANY, Listeners, address, host_name};
use super::remarks::Outcome;
use super::translation::Translation;
use crate::config::addresses::{PEER_PORT, host_and_port};

const VOTERS: &str = "controller.quorum.voters";

/// One controller of the quorum.
struct Voter {
    /// `None` in `controller.quorum.bootstrap.servers`.
    id: Option<u64>,
    host: String,
    port: u16,
}

impl Translation<'_> {
    /// Makes the node a part of a cluster, unless it is the only voter. Returns the entries of `advertise` by which the
    /// other nodes reach it, and their source.
    pub(super) fn quorum(&mut self, node: Option<u64>, listeners: &Listeners) -> Option<(Vec<String>, KafkaSetting)> {
        let is_controller = self.roles();
        let quorum = self.take_first([VOTERS, "controller.quorum.bootstrap.servers"]);
        self.zookeeper(quorum.is_some(), node, listeners);
        let (key, given) = quorum?;
        if self.is_overridden("join") {
            self.remarks.overridden(&given, &self.settings.value("join").source);
            return None;
        }
        let voters: Option<Vec<_>> = items(&given.text).map(|item| parse(item, key == VOTERS)).collect();
        let Some(voters) = voters.filter(|voters| !voters.is_empty()) else {
            let example = if key == VOTERS { "1@kafka-1:9093,2@kafka-2:9093" } else { "kafka-1:9093,kafka-2:9093" };
            self.remarks.add(Outcome::Refused, &given, format!("expected a list like {example}"));
            return None;
        };
        let own = own_voter(&voters, node, listeners);
        if own.is_none() && is_controller && key == VOTERS {
            self.remarks.add(
                Outcome::Refused,
                &given,
                "this node's id is not in the list of voters; fix node.id or the list",
            );
            return None;
        }
        let is_alone = own.is_some() && voters.len() == 1;
        self.remarks.applied(&given);
        if is_alone && self.settings.value("peer").text == "auto" {
            return None;
        }
        if own.is_none() && voters.len() == 1 {
            let reason = "a single voter runs standalone and does not listen for other nodes, so this node will wait \
                          until you set OUZEL_PEER on the voter; list all nodes as voters instead";
            self.remarks.add(Outcome::NotApplied, &given, reason);
        }
        let controller = listeners.controller();
        let port = own.map(|own| own.port).or(controller.map(|listener| listener.port)).unwrap_or(PEER_PORT);
        let host = own.map(|own| &*own.host).or(listeners.own_hosts().first().copied());
        let host = host.map_or_else(host_name, str::to_owned);
        if !is_alone {
            let bound_host = Some(listeners.peer_host()).filter(|host| !host.is_empty());
            let bound = address(bound_host.unwrap_or(ANY), controller.map_or(port, |listener| listener.port));
            let all: Vec<_> = voters.iter().map(|voter| address(&voter.host, voter.port)).collect();
            self.offer("join", all.join(","), &given);
            if !self.is_overridden("peer") {
                self.offer("peer", bound, &given);
            }
        }
        let peer = own.map(|own| format!("peer={}", address(&own.host, own.port)));
        Some(([host].into_iter().chain(peer).collect(), given))
    }

    /// Warns about a default replication factor above 1 with two voters. Kafka can provide 2, but ouzel cannot.
    pub(super) fn check_default_factor(&mut self, given: Option<&KafkaSetting>) {
        let is_pair = items(&self.settings.value("join").text).count() == 2;
        if let Some(given) = given
            && is_pair
            && self.settings.value("default.replication.factor").text.parse().is_ok_and(|factor: u16| factor > 1)
        {
            let reason = "writes are committed by a majority, so two replicas would not survive a restart of either \
                          node; add a third node or remove this setting, or topics that use it will be rejected";
            self.remarks.add(Outcome::NotApplied, given, reason);
        }
    }

    /// Refuses a node that is only a controller. Returns whether the node is one at all.
    fn roles(&mut self) -> bool {
        let Some(given) = self.take("process.roles") else { return false };
        let has = |role: &str| items(&given.text).any(|item| item.eq_ignore_ascii_case(role));
        if has("broker") {
            self.remarks.add(Outcome::NotNeeded, &given, "every node is a broker, and the cluster chooses its voters");
        } else {
            let reason = "ouzel has no separate controllers; remove this node, and list the brokers as the voters";
            self.remarks.add(Outcome::Refused, &given, reason);
        }
        has("controller")
    }
}

/// Finds this node among the voters: by its id, or else by its host and the port of its controller.
fn own_voter<'a>(voters: &'a [Voter], node: Option<u64>, listeners: &Listeners) -> Option<&'a Voter> {
    let name = host_name();
    let hosts = listeners.own_hosts();
    let is_here =
        |host: &str| is_loopback(host) || hosts.contains(&host) || host.split('.').next() == name.split('.').next();
    voters.iter().find(|voter| match (voter.id, node) {
        (Some(id), Some(node)) => id == node,
        (Some(_), None) => voters.len() == 1,
        (None, _) => is_here(&voter.host) && listeners.controller().is_some_and(|own| own.port == voter.port),
    })
}

/// Parses `ID@HOST:PORT`, or `HOST:PORT`.
fn parse(item: &str, has_id: bool) -> Option<Voter> {
    let (id, address) = match item.split_once('@') {
        Some((id, address)) if has_id => (Some(id.parse().ok()?), address),
        None if !has_id => (None, item),
        _ => return None,
    };
    let (host, port) = host_and_port(address)?;
    Some(Voter { id, host: host.to_owned(), port: port? })
}

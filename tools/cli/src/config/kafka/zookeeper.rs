//! Judges a broker that names a ZooKeeper. ouzel cannot find other brokers there, so a node that seems to have siblings
//! must not start a cluster of its own.

use super::listeners::Listeners;
use super::remarks::Outcome;
use super::translation::Translation;
use crate::config::addresses::PEER_PORT;

/// The ids that people and ZooKeeper give to the first broker, besides 0.
const FIRST_IDS: [u64; 3] = [1, 101, 1001];
/// Numbers of replicas that are settings here too, and those that are not.
const OWN_FACTORS: [&str; 2] = ["default.replication.factor", "min.insync.replicas"];
const OTHER_FACTORS: [&str; 2] = ["offsets.topic.replication.factor", "transaction.state.log.replication.factor"];

impl Translation<'_> {
    pub(super) fn zookeeper(&mut self, has_quorum: bool, node: Option<u64>, listeners: &Listeners) {
        let Some(given) = self.take("zookeeper.connect") else { return };
        if has_quorum || self.is_overridden("join") || self.settings.value("join").text != "none" {
            return self.remarks.add(Outcome::NotNeeded, &given, "ouzel does not use ZooKeeper");
        }
        let key = if given.is_variable { "KAFKA_CONTROLLER_QUORUM_VOTERS" } else { "controller.quorum.voters" };
        let voters = [1, 2, 3].map(|id| format!("{id}@kafka-{id}:{PEER_PORT}")).join(",");
        let remedy = format!("for a cluster, add {key}={voters} to each broker, with your ids and hosts");
        let (outcome, reason) = match self.sign_of_siblings(node, listeners) {
            Some(sign) => (
                Outcome::Refused,
                format!(
                    "{sign} suggests several brokers, but ouzel does not use ZooKeeper to find them; {remedy}; for a \
                     single broker, add OUZEL_JOIN=none"
                ),
            ),
            None => (Outcome::NotApplied, format!("ouzel does not use ZooKeeper, so this node runs alone; {remedy}")),
        };
        self.remarks.add(outcome, &given, reason);
    }

    /// Returns a setting that a single broker would hardly have.
    fn sign_of_siblings(&self, node: Option<u64>, listeners: &Listeners) -> Option<&'static str> {
        let own = OWN_FACTORS.map(|key| (key, &self.settings.value(key).text));
        let others = OTHER_FACTORS.into_iter().filter_map(|key| Some((key, &self.given.get(key)?.text)));
        if let Some((key, _)) = others.chain(own).find(|(_, text)| text.parse().is_ok_and(|count: u16| count > 1)) {
            return Some(key);
        }
        match node {
            Some(id) if FIRST_IDS.contains(&id) => None,
            Some(1..) => Some("the broker id"),
            None if self.given.contains_key("broker.id.command") => Some("the computed broker id"),
            // Of the brokers 0, 1 and 2, only one may start.
            _ => {
                let number = listeners.own_hosts().into_iter().find_map(number_of);
                number.filter(|number| *number != 1 || node.is_some()).map(|_| "the number in the host name")
            }
        }
    }
}

/// Returns the number in a name like `kafka-2` or `broker2.lan`.
fn number_of(host: &str) -> Option<u8> {
    let label = host.split('.').next()?;
    let (word, number) = label.split_at(label.find(|letter: char| letter.is_ascii_digit())?);
    number.parse().ok().filter(|_| word.starts_with(char::is_alphabetic))
}

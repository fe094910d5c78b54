//! Gives a remark to each of Kafka's settings that has no counterpart here.

use ouzel_broker::{SETTINGS, Scope};

use super::remarks::Verdict;
use super::translation::Translation;
use crate::config::nearest;

/// Families of settings that nobody misses: parts of their keys, and the reason.
const NOT_NEEDED: &[(&[&str], &str)] = &[
    (&["log4j", "loglevel"], "use OUZEL_LOG to set the log level"),
    (&["jmx", "metric"], "Prometheus metrics are served on the admin port"),
    (&["opts", "heap", "jvm", "daemon."], "ouzel has no JVM"),
    (&["zookeeper", "kraft.storage", "enable.kraft", "initial.controllers"], "ouzel manages its own metadata"),
    (&["cluster.id"], "a cluster chooses its own id"),
    (
        &["allow.plaintext", "allow.everyone", "security.", "ssl.", "tls.", "reauth"],
        "this value does not turn on any security",
    ),
    (&["confluent."], "only Confluent Server has these features"),
    (
        &["offsets.topic.", "transaction.state.log."],
        "ouzel sizes its internal topics itself, and gives them three replicas once there are three nodes",
    ),
    (&["replica.", "controller.", "leader.", "controlled.shutdown", "inter.broker."], "replication needs no tuning"),
    (
        &["log.cleaner.threads", "log.cleaner.backoff", "log.cleaner.dedupe", "log.cleaner.io"],
        "compaction needs no tuning",
    ),
    (&["max.request.size", "max.partition.fetch.bytes", "bootstrap.servers"], "this is a client setting"),
];

/// Features that are always on.
const ALWAYS_ON: [(&str, &str); 4] = [
    ("auto.leader.rebalance.enable", "the cluster still moves leaders; see `balance.enable`"),
    ("delete.topic.enable", "topic deletion is always enabled; use ACLs to restrict it"),
    ("group.share.enable", "share groups are always enabled; use ACLs to restrict them"),
    ("log.cleaner.enable", "topics with the cleanup policy `compact` are always compacted"),
];

/// Addresses in the form of Kafka 2. Some are left if there is a list of listeners, or no advertised host.
const OLD_ADDRESS: [&str; 4] = ["advertised.host.name", "advertised.port", "host.name", "port"];

impl Translation<'_> {
    /// Takes all settings that are left.
    pub(super) fn unused(&mut self) {
        for (key, given) in std::mem::take(&mut self.given) {
            let (verdict, reason) = verdict_on(&key, &given.text);
            self.remarks.add(verdict, &given, reason);
        }
    }
}

fn verdict_on(key: &str, text: &str) -> (Verdict, String) {
    if let Some((_, reason)) = ALWAYS_ON.iter().find(|(known, _)| *known == key) {
        let is_on = text.eq_ignore_ascii_case("true");
        return if is_on { (Verdict::Obeyed, String::new()) } else { (Verdict::NotObeyed, (*reason).to_owned()) };
    }
    if OLD_ADDRESS.contains(&key) {
        return (Verdict::NotObeyed, "set the address in `listeners` and `advertised.listeners`".to_owned());
    }
    if let Some(reason) = nearest::ignored_by_share_groups(key) {
        return (Verdict::NotObeyed, reason.to_owned());
    }
    let family = NOT_NEEDED.iter().find(|(parts, _)| parts.iter().any(|part| key.contains(part)));
    if let Some(reason) = family.map(|(_, reason)| *reason).or_else(|| nearest::not_needed(key)) {
        return (Verdict::NotNeeded, reason.to_owned());
    }
    let shared = SETTINGS.iter().filter(|setting| setting.scope != Scope::Node).map(|setting| setting.key);
    let others = ["listeners", "advertised.listeners", "log.dirs", "log.retention.hours", "log.retention.minutes"];
    let hint = nearest::of_topics(key).unwrap_or_else(|| nearest::suggestion(key, shared.chain(others)));
    (Verdict::NotObeyed, format!("ouzel does not recognize this setting{hint}"))
}

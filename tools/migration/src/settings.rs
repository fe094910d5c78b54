//! The comparison of topics: their presence, their partition counts and their effective settings. Pure.

use std::collections::BTreeSet;

use ouzel_protocol::kafka::config_source;
use ouzel_protocol::units::counted;

use crate::args::{CheckArgs, matches};
use crate::report::{Finding, Kind, Report, shell_word};
use crate::snapshot::Snapshot;
use crate::topics::{Setting, Topic};

/// The settings about Kafka's replicas. ouzel always waits for a majority, and has no unclean election.
pub const NOT_COMPARED: [&str; 4] = [
    "min.insync.replicas",
    "unclean.leader.election.enable",
    "leader.replication.throttled.replicas",
    "follower.replication.throttled.replicas",
];

/// Reports the differences of all topics.
pub(crate) fn compare(snapshot: &Snapshot, args: &CheckArgs, report: &mut Report) {
    for (name, kafka) in &snapshot.kafka {
        let Some(ouzel) = snapshot.ouzel.get(name) else {
            report.add(Finding::new(Kind::Topic, "is missing on ouzel, or hidden from the user").of_topic(name));
            continue;
        };
        report.topics += 1;
        let findings = shape(kafka, ouzel).into_iter().chain(differences(name, kafka, ouzel, args));
        report.findings.extend(findings.map(|finding| finding.of_topic(name)));
    }
}

fn shape(kafka: &Topic, ouzel: &Topic) -> Vec<Finding> {
    let differs = |kind, noun, kafka, ouzel| {
        Finding::new(kind, format!("has {} on Kafka but {ouzel} on ouzel", counted(kafka, noun)))
    };
    let mut findings = Vec::new();
    // With more partitions, the new records of a key would go to another partition than its old ones.
    if kafka.partitions.len() != ouzel.partitions.len() {
        findings.push(differs(Kind::Topic, "partition", kafka.partitions.len(), ouzel.partitions.len()));
    }
    if kafka.replicas > ouzel.replicas {
        findings.push(differs(Kind::Note, "replica", kafka.replicas, ouzel.replicas));
    }
    findings
}

fn differences(topic: &str, kafka: &Topic, ouzel: &Topic, args: &CheckArgs) -> Vec<Finding> {
    let unread = |cluster, reason| {
        let text = format!("its records were not compared, because its settings on {cluster} cannot be read: {reason}");
        vec![Finding::new(Kind::Unchecked, text)]
    };
    let (kafka, ouzel) = match (&kafka.settings, &ouzel.settings) {
        (Ok(kafka), Ok(ouzel)) => (kafka, ouzel),
        (Err(reason), _) => return unread("Kafka", reason),
        (_, Err(reason)) => return unread("ouzel", reason),
    };
    let is_compared = |name: &str| !NOT_COMPARED.contains(&name) && !matches(&args.skipped_settings, name);
    let compared = kafka.iter().filter(|(name, _)| is_compared(name));
    compared.filter_map(|(name, setting)| difference(topic, name, setting, ouzel.get(name))).collect()
}

fn difference(topic: &str, name: &str, kafka: &Setting, ouzel: Option<&Setting>) -> Option<Finding> {
    let Setting { value, source } = kafka;
    let origin = if *source == config_source::TOPIC { "" } else { " (broker default)" };
    let at_kafka = format!("{name} is {value} on Kafka{origin}");
    match ouzel {
        Some(ouzel) if is_same(value, &ouzel.value) => None,
        Some(ouzel) => {
            // In the command, an empty value would restore the default.
            let assignment = shell_word(&format!("{name}={}", if value.is_empty() { "[]" } else { value }));
            let command = format!("ouzel topic alter {} --config {assignment}", shell_word(topic));
            let text = format!("{at_kafka} and {} on ouzel", ouzel.value);
            Some(Finding::new(Kind::Setting, text).mended_by(Some(command)))
        }
        // Other versions of Kafka have settings that ouzel does not list. Nobody has chosen this value.
        None if *source == config_source::DEFAULT => None,
        None => Some(Finding::new(Kind::Setting, format!("{at_kafka}, and ouzel does not list it"))),
    }
}

/// Returns whether two values mean the same. The order in a list and the spelling of a fraction do not matter.
pub fn is_same(one: &str, other: &str) -> bool {
    let fraction = |text: &str| text.parse::<f64>().ok().map(f64::to_bits);
    let is_same_fraction = (one.contains('.') || other.contains('.')) && fraction(one).is_some();
    items(one) == items(other) || (is_same_fraction && fraction(one) == fraction(other))
}

/// Returns the items of a list.
pub fn items(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).collect()
}

//! Gives a remark to each of Kafka's settings that no other step has taken, based on the table of Kafka's keys.

use ouzel_broker::{SETTINGS, Scope};
use ouzel_broker_core::{KafkaKey, Treatment, UpdateMode};

use super::protection::is_about_security;
use super::remarks::Outcome;
use super::translation::Translation;
use crate::config::nearest;

/// Variables and keys that are not Kafka's own, but are common in its container images. A name that ends with a dot
/// stands for a whole namespace.
const OF_IMAGES: &[(&[&str], &str)] = &[
    (&["log4j.", "tools.log4j.loglevel"], "use OUZEL_LOG to set the log level"),
    (&["jmx."], "Prometheus metrics are served on the admin port"),
    (&["opts", "heap.opts", "gc.log.opts", "jvm.performance.opts", "daemon."], "ouzel has no JVM"),
    (&["zookeeper.", "enable.kraft", "initial.controllers"], "ouzel manages its own metadata"),
    (&["cluster.id", "kraft.cluster.id"], "a cluster chooses its own id"),
    (&["confluent."], "only Confluent Server has these features"),
    (&["max.request.size", "max.partition.fetch.bytes", "bootstrap.servers"], "this is a client setting"),
];

const NO_SECURITY: &str = "this value does not turn on any security";

impl Translation<'_> {
    /// Takes all settings that are left.
    pub(super) fn unused(&mut self) {
        for (key, given) in std::mem::take(&mut self.given) {
            let (outcome, reason) = match KafkaKey::broker(&key) {
                Some(known) => {
                    if matches!(known.treatment, Treatment::NoEffect { .. }) {
                        self.store(&key, &given.text);
                    }
                    let (outcome, reason) = outcome_of_known(&key, known, &given.text);
                    (outcome, reason.to_owned())
                }
                None => outcome_of_unknown(&key),
            };
            self.remarks.add(outcome, &given, reason);
        }
    }
}

fn outcome_of_known(key: &str, known: &KafkaKey, text: &str) -> (Outcome, &'static str) {
    match known.treatment {
        _ if known.is_built_in(text) => (Outcome::Applied, ""),
        // The security step has taken every value that asks for something.
        _ if known.protects.is_some() => (Outcome::NotNeeded, NO_SECURITY),
        Treatment::NoEffect { why, is_noticeable: true } => (Outcome::NotApplied, why),
        Treatment::NoEffect { why, is_noticeable: false } => (Outcome::NotNeeded, why),
        Treatment::Rejected(why) => (Outcome::Refused, why),
        Treatment::Honoured if key != known.name => {
            (Outcome::NotApplied, "ouzel cannot set this for a single listener")
        }
        Treatment::Honoured if known.update_mode == UpdateMode::ReadOnly => {
            (Outcome::NotNeeded, "nothing in the other settings uses it")
        }
        Treatment::Honoured => (Outcome::NotApplied, "this can only be set at run time, with `kafka-configs`"),
    }
}

fn outcome_of_unknown(key: &str) -> (Outcome, String) {
    let matches = |name: &&str| *name == key || (name.ends_with('.') && key.starts_with(name));
    if let Some((_, reason)) = OF_IMAGES.iter().find(|(names, _)| names.iter().any(matches)) {
        return (Outcome::NotNeeded, (*reason).to_owned());
    }
    if is_about_security(key) {
        return (Outcome::NotNeeded, NO_SECURITY.to_owned());
    }

    let shared = SETTINGS.iter().filter(|setting| setting.scope != Scope::Node).map(|setting| setting.key);
    let known = shared.chain(KafkaKey::of_brokers().iter().map(|known| known.name));
    let hint = nearest::of_topics(key).unwrap_or_else(|| nearest::suggestion(key, known));
    (Outcome::NotApplied, format!("ouzel does not recognize this setting{hint}"))
}

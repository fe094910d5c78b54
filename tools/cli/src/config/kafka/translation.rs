//! The state of a translation of Kafka's settings, and the operations that all of its steps use.

use std::collections::BTreeMap;

use ouzel_broker::{Kind, Setting};
use ouzel_broker_core::KafkaKey;

use super::given::KafkaSetting;
use super::remarks::{Outcome, Remarks};
use crate::config::effective::{EffectiveSettings, Layer};

/// Settings of a node: Kafka's key, and the key here.
pub(super) const OF_NODES: [(&str, &str); 5] = [
    ("broker.rack", "rack"),
    ("connections.max.idle.ms", "connections.max.idle.ms"),
    ("create.topics", "topics"),
    ("max.connections", "connections.max"),
    ("max.connections.per.ip", "connections.per.source.max"),
];

/// Limits for which -1 or a huge number is Kafka's way to say that there is no limit.
const LIMITS: [&str; 4] =
    ["connections.max", "connections.max.idle.ms", "connections.per.source.max", "group.max.size"];

/// Kafka's settings on their way into ouzel's.
pub(in crate::config) struct Translation<'a> {
    pub(super) settings: &'a mut EffectiveSettings,
    /// The settings that no step has taken yet, by Kafka's keys.
    pub(super) given: BTreeMap<String, KafkaSetting>,
    pub(super) remarks: Remarks,
}

impl Translation<'_> {
    pub(super) fn take(&mut self, key: &str) -> Option<KafkaSetting> {
        self.given.remove(key)
    }

    /// Takes all of these keys, and returns the first that is given. The others get a remark.
    pub(super) fn take_first(
        &mut self,
        keys: impl IntoIterator<Item = &'static str>,
    ) -> Option<(&'static str, KafkaSetting)> {
        let mut found = keys.into_iter().filter_map(|key| Some((key, self.given.remove(key)?)));
        let first = found.next()?;
        found.for_each(|(_, weaker)| self.remarks.overridden(&weaker, &first.1.source));
        Some(first)
    }

    /// Returns whether a flag or an `OUZEL_*` variable has set a key.
    pub(super) fn is_overridden(&self, key: &str) -> bool {
        self.settings.value(key).layer > Layer::Kafka
    }

    /// Returns whether the node opens no port for peers.
    pub(super) fn is_alone(&self) -> bool {
        self.settings.value("join").text == "none" && self.settings.value("peer").text == "auto"
    }

    /// Sets one of ouzel's settings, unless a stronger source has set it.
    pub(super) fn offer(&mut self, key: &str, text: String, given: &KafkaSetting) {
        if self.is_overridden(key) {
            return self.remarks.overridden(given, &self.settings.value(key).source);
        }
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return self.remarks.add(Outcome::Refused, given, "the value is not UTF-8; check its encoding");
        }
        let nearest = nearest_supported(key, &text);
        let is_unlimited = LIMITS.contains(&key) && matches!(text.parse::<i64>(), Ok(-1 | 2_147_483_647..));
        let text = nearest.map_or(text, |number| number.to_string());
        match self.settings.try_set(key, text, Layer::Kafka, given.source.clone()) {
            Ok(()) if nearest.is_some() && !is_unlimited => {
                let used = &self.settings.value(key).text;
                let reason = format!("the value is outside the range that ouzel supports, so it uses {used}");
                self.remarks.add(Outcome::NotApplied, given, reason);
            }
            Ok(()) => self.remarks.applied(given),
            Err(why) => self.remarks.add(Outcome::Refused, given, why),
        }
    }

    /// Keeps the value of a key that has no effect, or has another name in ouzel, so that DescribeConfigs can report
    /// it. Free text is left out, because it may contain a secret.
    pub(super) fn store(&mut self, key: &str, text: &str) {
        if KafkaKey::broker(key).is_some_and(|known| !known.extremes().is_empty() && known.accepts(text)) {
            self.settings.stored.set(key, Some(text)).expect("the table accepts the value");
        }
    }
}

/// Returns the number to use instead of one that Kafka accepts, but that is outside the range of our setting `key`.
fn nearest_supported(key: &str, text: &str) -> Option<u64> {
    let Kind::Number { least, most, .. } = Setting::find(key)?.kind else { return None };
    let number: i64 = text.parse().ok()?;
    let of_kafka = OF_NODES.iter().find(|(_, here)| *here == key).map_or(key, |(of_kafka, _)| *of_kafka);
    let is_accepted = KafkaKey::broker(of_kafka)?.accepts(text);
    match (u64::try_from(number), key) {
        (Ok(number), _) if (least..=most).contains(&number) => None,
        // In Kafka, a limit of 0 locks clients out, so raising it would be unsafe.
        (Ok(0), "connections.max" | "connections.per.source.max") => None,
        (Err(_), _) if LIMITS.contains(&key) && (is_accepted || number == -1) => Some(most),
        // Kafka cannot create a topic with such a factor either, and a guess could cost durability.
        (Ok(0) | Err(_), "default.replication.factor") => None,
        (number, _) => is_accepted.then(|| number.unwrap_or(0).clamp(least, most)),
    }
}

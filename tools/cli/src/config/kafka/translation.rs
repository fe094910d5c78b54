//! The state of a translation of Kafka's settings, and the operations that all of its steps use.

use std::collections::BTreeMap;

use super::given::KafkaSetting;
use super::remarks::{Remarks, Verdict};
use crate::config::effective::{EffectiveSettings, Layer};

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
            return self.remarks.add(Verdict::Refused, given, "the value is not UTF-8; check its encoding");
        }
        match self.settings.try_set(key, text, Layer::Kafka, given.source.clone()) {
            Ok(()) => self.remarks.obeyed(given),
            Err(why) => self.remarks.add(Verdict::Refused, given, why),
        }
    }
}

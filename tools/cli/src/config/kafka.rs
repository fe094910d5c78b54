//! Translates Kafka's settings, from the variables of its images and from a `server.properties`, into ouzel's. Each one
//! is applied, gets a remark, or stops the start. Only applied values are ever printed, because others may be secrets.
//! Runs on the CLI's main thread before a broker starts.

mod concessions;
mod given;
mod jaas;
mod listeners;
mod mounts;
mod properties;
mod protection;
mod quorum;
mod remarks;
mod security;
mod sources;
mod store_variables;
mod stores;
mod translation;
mod unused;
mod volume;
mod zookeeper;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use anyhow::Result;
use ouzel_broker::{Scope, Setting};
use ouzel_broker_core::TIME_KEYS;

use self::given::{KafkaSetting, first_directory, items};
pub(crate) use self::jaas::{client_option, client_section};
use self::listeners::Listeners;
pub(crate) use self::mounts::is_in_container;
pub(super) use self::properties::is_properties;
pub(crate) use self::properties::read_properties;
use self::remarks::Outcome;
pub(crate) use self::remarks::Remarks;
pub(crate) use self::sources::is_variable_of_kafka;
use self::translation::OF_NODES;
pub(super) use self::translation::Translation;
pub(crate) use self::volume::{check_remains_of_kafka, data_dir_of_kafka};
use super::effective::{EffectiveSettings, Layer};

impl<'a> Translation<'a> {
    /// Applies Kafka's settings to `settings`, which has all other sources already. `secure` applies the remaining
    /// sources of security. It runs in between, because a properties file may name the token.
    pub(super) fn apply(
        settings: &'a mut EffectiveSettings,
        file: Option<&Path>,
        environment: &BTreeMap<OsString, OsString>,
        secure: impl FnOnce(&mut EffectiveSettings) -> Result<()>,
    ) -> Result<Remarks> {
        let mut remarks = Remarks::default();
        let given = sources::collect(&volume::properties_files(file)?, environment, &mut remarks)?;
        let mut translation = Self { settings, given, remarks };
        let node = translation.node_id();
        translation.data_dir();
        translation.times();
        translation.schema_registry();
        let default_factor = translation.given.get("default.replication.factor").cloned();
        translation.single_keys();
        let listeners = Listeners::read(&mut translation);
        let own_addresses = translation.quorum(node, &listeners);
        translation.check_default_factor(default_factor.as_ref());
        listeners.apply(&mut translation, own_addresses);
        secure(translation.settings)?;
        translation.security(&listeners);
        translation.unused();
        translation.remarks.or_refusal()
    }

    /// Applies the id of the node. Returns the id in Kafka's settings, or else the one from another source.
    fn node_id(&mut self) -> Option<u64> {
        let old = self.take("broker.id");
        // With ZooKeeper, -1 asks for a generated id.
        if let Some(old) = old.as_ref().filter(|old| old.text == "-1") {
            self.remarks.add(Outcome::NotNeeded, old, "a single node uses id 0");
        }
        let ids: Vec<KafkaSetting> =
            self.take("node.id").into_iter().chain(old.filter(|old| old.text != "-1")).collect();
        match &ids[..] {
            [new, old] if new.text != old.text => {
                self.remarks.add(
                    Outcome::Refused,
                    old,
                    format!("{} sets a different id; remove one of the two", new.name),
                );
            }
            _ => ids.iter().for_each(|id| self.offer("node.id", id.text.clone(), id)),
        }
        let own = self.settings.number("node.id").filter(|_| self.settings.value("node.id").layer > Layer::Default);
        ids.first().and_then(|id| id.text.parse().ok()).or(own)
    }

    fn data_dir(&mut self) {
        let Some((_, given)) = self.take_first(["log.dirs", "log.dir"]) else { return self.volume() };
        let first = first_directory(&given.text);
        if self.has_data_dir_of_image() && volume::misses_volume(&given.name, Path::new(first)) {
            let reason = format!("{first} is not on a volume, so records are stored on the Kafka data volume instead");
            self.remarks.add(Outcome::NotApplied, &given, reason);
            return self.volume();
        }

        if items(&given.text).count() > 1 && !self.is_overridden("data_dir") {
            let reason = format!("ouzel uses only one data directory, so all records go to {first}");
            self.remarks.add(Outcome::NotApplied, &given, reason);
        }
        self.offer("data_dir", first.to_owned(), &given);
    }

    /// Moves the data directory of the image into the volume that was mounted for Kafka's image.
    fn volume(&mut self) {
        if self.has_data_dir_of_image()
            && let Some((volume, data_dir)) = volume::volume_to_use()
        {
            let name = format!("the volume at {volume}");
            let given = KafkaSetting { source: name.clone(), name, text: data_dir.to_owned(), is_variable: false };
            self.offer("data_dir", given.text.clone(), &given);
        }
    }

    fn has_data_dir_of_image(&self) -> bool {
        let value = self.settings.value("data_dir");
        (value.layer, &*value.text) == (Layer::File, volume::IMAGE_DATA_DIR)
    }

    fn times(&mut self) {
        for (key, others) in TIME_KEYS {
            // As in Kafka, each unit reads back as it was given, even if a finer one wins.
            for other in others {
                if let Some(given) = self.given.get(other.name).cloned() {
                    self.store(other.name, &given.text);
                }
            }

            let keys = std::iter::once(key).chain(others.iter().map(|other| other.name));
            let Some((found, given)) = self.take_first(keys) else { continue };
            let unit_ms = others.iter().find(|other| other.name == found).map_or(1, |other| other.unit_ms);
            match given.text.parse::<i64>() {
                // Kafka takes every negative retention for no limit.
                Ok(..0) if key == "log.retention.ms" => self.offer(key, "-1".to_owned(), &given),
                Ok(number) => self.offer(key, number.saturating_mul(unit_ms).to_string(), &given),
                Err(_) if unit_ms == 1 => self.offer(key, given.text.clone(), &given),
                Err(_) => self.remarks.add(Outcome::Refused, &given, "the value must be a whole number"),
            }
        }
    }

    fn schema_registry(&mut self) {
        let Some((_, given)) = self.take_first(["confluent.schema.registry.url"]) else { return };
        if !given.text.starts_with("http://") || given.text.contains(['@', ',', '?']) {
            let reason = "the console can only use a single http:// URL without credentials";
            return self.remarks.add(Outcome::NotApplied, &given, reason);
        }
        self.offer("schema.registry.url", normalized(&given.text), &given);
    }

    /// Applies the settings that are one key here too. A properties file may also have ouzel's own keys.
    fn single_keys(&mut self) {
        let key_here = |key: &str, given: &KafkaSetting| {
            if let Some((_, here)) = OF_NODES.iter().find(|(of_kafka, _)| *of_kafka == key) {
                return Some(*here);
            }
            let setting = Setting::find(key).filter(|_| !security::SAME_KEYS.contains(&key))?;
            (setting.scope != Scope::Node || !given.is_variable).then_some(setting.key)
        };
        for (key, given) in std::mem::take(&mut self.given) {
            match key_here(&key, &given) {
                Some(here) => {
                    if here != key && !self.is_overridden(here) {
                        self.store(&key, &given.text);
                    }
                    self.offer(here, normalized(&given.text), &given);
                }
                None => drop(self.given.insert(key, given)),
            }
        }
    }
}

/// Returns a value of Kafka's in the form that ouzel takes it. Kafka's switches ignore the case.
fn normalized(text: &str) -> String {
    let is_switch = ["true", "false"].iter().any(|switch| text.eq_ignore_ascii_case(switch));
    if is_switch { text.to_ascii_lowercase() } else { text.to_owned() }
}

#[cfg(test)]
mod tests;

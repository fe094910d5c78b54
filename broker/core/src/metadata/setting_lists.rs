//! The encoding of the settings of topics, groups and the cluster in records and snapshots.
//!
//! Settings are stored as a list of names and values, both as text, and only those that somebody has set. Reading them
//! parses every value again, so a decoded setting is as trustworthy as one that a client has just sent.

use ouzel_protocol::native::{DecodeError, Field, Reader, write_text};

use crate::cluster_settings::ClusterSettings;
use crate::error::MetadataError;
use crate::group_settings::{ConfiguredGroup, GroupSettings};
use crate::limits::{
    BROKER_SETTINGS_BYTES_MAX, CONFIG_ENTRY_COUNT_MAX, CONFIG_LIST_BYTES_MAX, CONFIG_TEXT_BYTES_MAX,
    CONFIGURED_GROUP_COUNT_MAX, GROUP_ID_BYTES_MAX, with_reserve,
};
use crate::topic_config::TopicConfig;

const LIST_BYTES_MIN: usize = usize::BYTES_MIN;
const LEGAL_SETTING: &str = "a known setting with a legal value";

impl Field for TopicConfig {
    const BYTES_MIN: usize = LIST_BYTES_MIN;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let mut config = Self::default();
        read_list(reader, what, CONFIG_ENTRY_COUNT_MAX, CONFIG_LIST_BYTES_MAX, |name, text| {
            config.set(name, Some(text))
        })?;
        Ok(config)
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_list(self.overrides(), out);
    }
}

/// Two lists: the defaults of topic settings, under the names that they have in a topic, and then all other settings.
impl Field for ClusterSettings {
    const BYTES_MIN: usize = 2 * LIST_BYTES_MIN;

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let mut settings = Self::of_topics(reader.read(what)?);
        read_list(reader, what, BROKER_SETTINGS_BYTES_MAX, CONFIG_LIST_BYTES_MAX, |name, text| {
            settings.set(name, Some(text))
        })?;
        Ok(settings)
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.topics.write(out);
        let numbers = self.numbers.iter().map(|(key, value)| (key.name(), key.text(*value)));
        let stored = self.stored().map(|(name, text)| (name, text.to_owned()));
        write_list(Vec::from_iter(numbers.chain(stored)).into_iter(), out);
    }
}

/// The id of the group, its holder, and the list of all its settings.
impl Field for ConfiguredGroup {
    const BYTES_MIN: usize = 2 * String::BYTES_MIN + LIST_BYTES_MIN;
    const LIST_MAX: usize = with_reserve(CONFIGURED_GROUP_COUNT_MAX);

    fn read(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError> {
        let id = reader.text("group id", GROUP_ID_BYTES_MAX)?.into();
        let holder = reader.read("holder")?;

        let start = *reader;
        let mut values = Vec::new();
        read_list(reader, what, CONFIG_ENTRY_COUNT_MAX, CONFIG_TEXT_BYTES_MAX, |name, text| {
            values.push((name, Some(text)));
            Ok(())
        })?;
        let settings = GroupSettings::unset().changed(values).map_err(|_| start.invalid(what, LEGAL_SETTING))?;
        Ok(Self { id, holder, settings })
    }

    fn write(&self, out: &mut Vec<u8>) {
        write_text(&self.id, out);
        self.holder.write(out);
        write_list(self.settings.values(), out);
    }
}

/// Reads a list of settings and passes each name and value to `set`.
fn read_list<'a>(
    reader: &mut Reader<'a>,
    what: &'static str,
    count_max: usize,
    value_bytes_max: usize,
    mut set: impl FnMut(&'a str, &'a str) -> Result<(), MetadataError>,
) -> Result<(), DecodeError> {
    for _ in 0..reader.count(what, 2 * String::BYTES_MIN, count_max)? {
        let start = *reader;
        let name = reader.text("name of a setting", CONFIG_TEXT_BYTES_MAX)?;
        let text = reader.text("value of a setting", value_bytes_max)?;
        set(name, text).map_err(|_| start.invalid(what, LEGAL_SETTING))?;
    }
    Ok(())
}

fn write_list<'a>(settings: impl ExactSizeIterator<Item = (&'a str, impl AsRef<str>)>, out: &mut Vec<u8>) {
    settings.len().write(out);
    for (name, text) in settings {
        write_text(name, out);
        write_text(text.as_ref(), out);
    }
}

//! Parses the `topics` setting, which lists topics to create at startup, such as `orders:6` or `prices:3:1:compact`.
//! `node/declared.rs` creates the ones that are missing.

use ouzel_broker_core::limits::{REPLICATION_FACTOR_MAX, TOPIC_PARTITION_COUNT_MAX};
use ouzel_broker_core::metadata::internal::is_internal;
use ouzel_broker_core::{Command, TopicConfig};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{TopicId, check_topic_name};

/// A topic that a start creates if it is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeclaredTopic {
    pub(crate) name: String,
    /// 0 for the default.
    pub(crate) partitions: u32,
    /// 0 for the default.
    pub(crate) replication_factor: u16,
    configs: Vec<(String, String)>,
}

impl DeclaredTopic {
    /// Parses `none`, or a list of `NAME[:PARTITIONS[:REPLICAS]][:KEY=VALUE]...` with commas. A value has `+` in place
    /// of a comma, and a cleanup policy needs no key.
    pub fn parse_list(list: &str) -> Result<Vec<Self>, String> {
        let mut topics: Vec<Self> = Vec::new();
        for item in list.split(',').map(str::trim).filter(|item| !item.is_empty() && list != "none") {
            let topic = Self::parse(item).map_err(|why| {
                format!("`{item}`: {why}; expected a topic like orders:6 or orders:6:3:retention.ms=1d")
            })?;
            if topics.iter().any(|other| other.name == topic.name) {
                return Err(format!("the topic {} is declared twice; remove one", topic.name));
            }
            topics.push(topic);
        }
        Ok(topics)
    }

    /// Returns the command that creates the topic.
    pub(crate) fn command(&self, topic_id: TopicId) -> Command {
        let Self { name, partitions, replication_factor, configs } = self.clone();
        Command::CreateTopic { name, topic_id, partitions, replication_factor, configs, holder: Holder::UNKNOWN }
    }

    fn parse(item: &str) -> Result<Self, String> {
        let mut fields = item.split(':').map(str::trim).peekable();
        let name = fields.next().unwrap_or_default().to_owned();
        check_topic_name(&name).map_err(|error| error.to_string())?;
        if is_internal(&name) {
            return Err("the broker creates its internal topics itself".to_owned());
        }
        let mut count = |unit: &str, most: u32| match fields.next_if(|field| !field.starts_with(char::is_alphabetic)) {
            None | Some("") => Ok(0),
            Some(field) => {
                let count = field.parse().ok().filter(|count| (1..=most).contains(count));
                count.ok_or_else(|| format!("expected 1 to {most} {unit}"))
            }
        };
        let partitions = count("partitions", TOPIC_PARTITION_COUNT_MAX)?;
        let replication_factor = count("replicas", REPLICATION_FACTOR_MAX.into())? as u16;
        let pairs = fields.map(|field| field.split_once('=').unwrap_or(("cleanup.policy", field)));
        let configs: Vec<_> = pairs.map(|(key, value)| (key.to_owned(), value.replace('+', ","))).collect();
        TopicConfig::from_entries(configs.iter().map(|(key, value)| (&**key, &**value)))
            .map_err(|error| error.to_string())?;
        Ok(Self { name, partitions, replication_factor, configs })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_and_settings_are_optional() {
        let topics = DeclaredTopic::parse_list("a, b:6,c::3:compact+delete,d:2:retention.ms=1d").expect("valid");
        let seen: Vec<_> = topics.iter().map(|at| (at.partitions, at.replication_factor, at.configs.len())).collect();
        assert_eq!(seen, [(0, 0, 0), (6, 0, 0), (0, 3, 1), (2, 0, 1)]);
        assert_eq!(topics[2].configs[0].1, "compact,delete");
        assert_eq!(DeclaredTopic::parse_list("none"), Ok(Vec::new()));
        for list in ["a/b", ":1", "a:0", "a:-1", "a:1:6", "a:1:1:1", "a:1:retention=1", "a,a", "__consumer_offsets"] {
            assert!(DeclaredTopic::parse_list(list).is_err(), "{list}");
        }
    }
}

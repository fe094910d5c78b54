//! The table of all broker, topic, group and quota keys of Kafka 4.4, with what ouzel does about each one.
//!
//! A key is honoured, stored without effect, or rejected because ignoring it would be unsafe. Properties files,
//! `KAFKA_*` variables and the config and quota APIs all look keys up here, so they cannot disagree. The types and
//! ranges are Kafka's. What an honoured key does is defined in `cluster_settings`, `topic_config` and `group_settings`.

mod broker;
mod reasons;
mod resources;
#[cfg(test)]
mod tests;
mod time_units;

use ouzel_protocol::access::QuotaEntity;

use crate::error::MetadataError;
use crate::limits::QUOTED_CHARS_MAX;
use crate::topic_config::{ConfigKind, Domain, Value};

pub use time_units::{TIME_KEYS, TimeUnitKey};

/// The Kafka release that we match, in the form of its `metadata.version`.
pub const KAFKA_VERSION: &str = "4.4-IV2";
/// The level that Kafka's `metadata.version` feature has for [`KAFKA_VERSION`].
pub const KAFKA_METADATA_LEVEL: i16 = 33;

/// One of Kafka's keys.
#[derive(Debug)]
pub struct KafkaKey {
    /// Kafka's name for the key.
    pub name: &'static str,
    /// What ouzel does with a value.
    pub treatment: Treatment,
    /// How Kafka lets a broker key change at run time.
    pub update_mode: UpdateMode,
    /// Set for a key that is part of Kafka's security. Its value may be a secret, so it is never stored.
    pub protects: Option<Protects>,
    /// A value that describes how ouzel behaves anyway, and so needs no warning.
    built_in: Option<&'static str>,
    pub(crate) domain: Domain,
}

/// What ouzel does with one of Kafka's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// The key works as it does in Kafka.
    Honoured,
    /// The value is stored and reported back, with a warning.
    NoEffect {
        /// What ouzel does instead.
        why: &'static str,
        /// Whether clients or operators may notice the difference. If not, the key only tunes Kafka's internals.
        is_noticeable: bool,
    },
    /// Ignoring the key would be unsafe, for this reason.
    Rejected(&'static str),
}

/// The resources on which Kafka lets a broker key change at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// None, because the key is only read at startup.
    ReadOnly,
    /// Individual brokers.
    PerBroker,
    /// Individual brokers, and the default for all of them.
    ClusterWide,
}

/// The part of Kafka's security that a key configures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protects {
    /// Listeners with TLS.
    Tls,
    /// Listeners with SASL.
    Sasl,
    /// The authorizer.
    Acls,
    /// The key can turn security on by itself, whatever the listeners are.
    Node,
}

impl KafkaKey {
    /// Returns all broker keys.
    pub fn of_brokers() -> &'static [Self] {
        broker::KEYS
    }

    /// Returns all group keys.
    pub fn of_groups() -> &'static [Self] {
        resources::GROUP
    }

    /// Returns the broker keys that a tool can set at run time. The metadata stores no others from this table.
    pub(crate) fn storable_broker_keys() -> impl Iterator<Item = &'static Self> {
        broker::KEYS.iter().filter(|key| {
            let is_rejected = matches!(key.treatment, Treatment::Rejected(_));
            key.update_mode != UpdateMode::ReadOnly && key.protects.is_none() && !is_rejected
        })
    }

    /// Returns the quota keys of all kinds of entities.
    pub(crate) fn of_quotas() -> impl Iterator<Item = &'static Self> {
        resources::CLIENT_QUOTA.iter().chain(resources::IP_QUOTA)
    }

    /// Looks up a broker key. A name like `listener.name.internal.max.connections` returns the key that it overrides.
    pub fn broker(name: &str) -> Option<&'static Self> {
        let Some(rest) = name.strip_prefix("listener.name.") else { return find(broker::KEYS, name) };
        // Such a name is stored and logged, so a client must not be able to put just anything into it.
        if rest.len() > LISTENER_KEY_BYTES_MAX || !rest.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        // A SASL mechanism may follow the listener's name, and a variable turns underscores in that name into dots.
        rest.match_indices('.').find_map(|(at, _)| find(broker::KEYS, &rest[at + 1..]))
    }

    /// Looks up a group key.
    pub fn group(name: &str) -> Option<&'static Self> {
        find(resources::GROUP, name)
    }

    /// Looks up a quota that this kind of entity can have.
    pub fn quota(entity: &QuotaEntity, name: &str) -> Option<&'static Self> {
        find(if entity.ip.is_some() { resources::IP_QUOTA } else { resources::CLIENT_QUOTA }, name)
    }

    /// Looks up a topic key at compile time, where an unknown name fails the build.
    pub(crate) const fn topic(name: &str) -> &'static Self {
        let mut index = 0;
        while !resources::TOPIC[index].name.as_bytes().eq_ignore_ascii_case(name.as_bytes()) {
            index += 1;
        }
        &resources::TOPIC[index]
    }

    /// Returns the type of the values.
    pub fn kind(&self) -> ConfigKind {
        self.domain.kind()
    }

    /// Returns whether a value has Kafka's type and is within Kafka's range.
    pub fn accepts(&self, text: &str) -> bool {
        self.domain.parse(text).is_some()
    }

    /// Returns whether ouzel behaves as this value says, even though it does not honour the key.
    pub fn is_built_in(&self, text: &str) -> bool {
        self.built_in.is_some_and(|built_in| built_in.eq_ignore_ascii_case(text))
    }

    /// Returns the warning for a stored value that has no effect, in the form that follows the name of the key.
    pub fn warning(&self, text: &str) -> Option<String> {
        match self.treatment {
            Treatment::NoEffect { why, .. } if !self.is_built_in(text) => Some(format!("has no effect: {why}")),
            _ => None,
        }
    }

    /// Returns the lowest and the highest value in Kafka's range, or all values of a switch or a choice, for tests.
    /// Returns nothing for free text.
    pub fn extremes(&self) -> Vec<String> {
        match self.domain {
            Domain::Number(least, most) | Domain::Time(least, most) | Domain::Bytes(least, most) => {
                vec![least.to_string(), most.to_string()]
            }
            Domain::Double(least, most) => vec![format!("{least:?}"), format!("{most:?}")],
            Domain::Ratio => vec!["0".to_owned(), "1".to_owned()],
            Domain::Switch => vec!["false".to_owned(), "true".to_owned()],
            Domain::Word(words) | Domain::Words(words) => words.iter().map(|word| (*word).to_owned()).collect(),
            Domain::List | Domain::Text | Domain::Checked(..) => Vec::new(),
        }
    }

    pub(crate) fn parse(&self, text: &str) -> Result<Value, MetadataError> {
        self.domain.parse(text).ok_or_else(|| MetadataError::InvalidConfig {
            key: self.name,
            value: text.chars().take(QUOTED_CHARS_MAX).collect(),
            expected: self.domain.expected(),
        })
    }

    const fn dynamic(self) -> Self {
        Self { update_mode: UpdateMode::ClusterWide, ..self }
    }

    const fn per_broker(self) -> Self {
        Self { update_mode: UpdateMode::PerBroker, ..self }
    }

    const fn protects(self, part: Protects) -> Self {
        Self { protects: Some(part), ..self }
    }

    const fn unless(self, built_in: &'static str) -> Self {
        Self { built_in: Some(built_in), ..self }
    }
}

fn find(keys: &'static [KafkaKey], name: &str) -> Option<&'static KafkaKey> {
    keys.iter().find(|key| key.name == name)
}

const fn key(name: &'static str, domain: Domain, treatment: Treatment) -> KafkaKey {
    KafkaKey { name, treatment, update_mode: UpdateMode::ReadOnly, protects: None, built_in: None, domain }
}

/// The longest that a listener's name and the key after it can be together, in bytes.
const LISTENER_KEY_BYTES_MAX: usize = 255;

const INT_MIN: i64 = i32::MIN as i64;
const INT_MAX: i64 = i32::MAX as i64;

const INT: Domain = int(INT_MIN);
const LONG: Domain = long(i64::MIN);
const SHORT: Domain = short(i16::MIN as i64);
const DOUBLE: Domain = Domain::Double(f64::MIN, f64::MAX);
const CODECS: Domain = Domain::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]);
const POLICIES: Domain = Domain::Words(&["delete", "compact"]);
const TIMESTAMPS: Domain = Domain::Word(&["CreateTime", "LogAppendTime"]);

const fn short(least: i64) -> Domain {
    Domain::Number(least, i16::MAX as i64)
}

const fn int(least: i64) -> Domain {
    Domain::Number(least, INT_MAX)
}

const fn long(least: i64) -> Domain {
    Domain::Number(least, i64::MAX)
}

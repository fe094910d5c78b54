//! Presents our settings in the form that Kafka clients expect, with Kafka's types, sources and synonyms. The settings
//! of topics, groups and the cluster come from the metadata, while the read-only ones that this broker read at startup
//! are listed here.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use ouzel_broker_core::metadata::internal::INTERNAL_PARTITION_COUNT;
use ouzel_broker_core::{
    ClusterKey, ClusterSettings, ConfigKind, ConfigOrigin, ConfigWarning, GroupSetting, KAFKA_VERSION, KafkaKey,
    ListenerProtocol, MetadataImage, TIME_KEYS, TimeUnitKey, Topic, TopicConfig, TopicSetting, UpdateMode,
};
use ouzel_protocol::kafka::config_type::{BOOLEAN, DOUBLE, INT, LIST, LONG, STRING};
use ouzel_protocol::kafka::{CONFIG_WARNING_MARK, config_source};
use ouzel_security::server::listener::ClientAuth;

use super::metadata;
use crate::config::settings::Setting;
use crate::config::setup::ClientLimits;
use crate::connection::advertised_host::address_of;
use crate::net::addresses::BoundListener;
use crate::security::concessions::WithoutTls;
use crate::shard::state::ShardState;

/// The name of a setting. Only those of loggers and of a single listener's settings are not known at compile time.
pub(super) type Name = Cow<'static, str>;

/// A setting with its value, as DescribeConfigs returns it.
#[derive(Debug)]
pub(super) struct ConfigEntry {
    pub(super) name: Name,
    /// `None` for a key that is not set and has no default.
    pub(super) value: Option<String>,
    pub(super) read_only: bool,
    pub(super) source: i8,
    pub(super) kind: i8,
    pub(super) about: Cow<'static, str>,
    /// Name, value and source of the value in use, then of each value that would be used without it.
    pub(super) synonyms: Vec<(Name, String, i8)>,
}

impl ConfigEntry {
    /// Creates a setting that has a value from only one source.
    pub(super) fn new(name: impl Into<Name>, value: String, source: i8, kind: i8, about: &'static str) -> Self {
        let name = name.into();
        let synonyms = vec![(name.clone(), value.clone(), source)];
        Self { name, value: Some(value), read_only: false, source, kind, about: about.into(), synonyms }
    }

    fn warn(&mut self, message: &str) {
        self.about = format!("{}{CONFIG_WARNING_MARK}{message}.", self.about).into();
    }
}

/// The documentation of a key that ouzel only knows from the table of Kafka's keys.
const KAFKA_KEY: &str = "See Apache Kafka's documentation for this setting.";

/// Returns Kafka's number for the source of a value.
pub(super) fn source(origin: ConfigOrigin) -> i8 {
    match origin {
        ConfigOrigin::BuiltIn => config_source::DEFAULT,
        ConfigOrigin::Node => config_source::STATIC_BROKER,
        ConfigOrigin::Cluster => config_source::BROKER_DEFAULT,
        ConfigOrigin::Topic => config_source::TOPIC,
    }
}

fn kind(kind: ConfigKind) -> i8 {
    match kind {
        ConfigKind::Boolean => BOOLEAN,
        ConfigKind::Word => STRING,
        ConfigKind::List => LIST,
        ConfigKind::Int => INT,
        ConfigKind::Long => LONG,
        ConfigKind::Double => DOUBLE,
    }
}

pub(super) fn topic_entries(image: &MetadataImage, topic: &Topic) -> Vec<ConfigEntry> {
    let entries = topic.config.listed().map(|setting| {
        let mut entry = topic_entry(setting.name, setting, &topic.config, ConfigOrigin::Topic);
        if let Some((ms_key, units)) = TIME_KEYS.iter().find(|(ms_key, _)| setting.broker_name == Some(*ms_key)) {
            add_unit_synonyms(&mut entry, ms_key, units, image.node_settings());
        }
        entry
    });
    with_warnings(entries.collect(), topic.warnings())
}

pub(super) fn group_entries(image: &MetadataImage, group: &str) -> Vec<ConfigEntry> {
    let settings = image.group_settings(group);
    let entries = GroupSetting::ALL.iter().map(|setting| {
        let GroupSetting { name, default, cluster_key, about, .. } = *setting;
        let own = settings.get(name).map(|text| (Name::from(name), text.to_owned(), config_source::GROUP));
        let defaults = match cluster_key {
            Some(key) => cluster_entry(image, key).synonyms,
            None => vec![(name.into(), default.to_owned(), config_source::DEFAULT)],
        };
        let synonyms: Vec<_> = own.into_iter().chain(defaults).collect();
        let (_, value, source) = synonyms.first().expect("there is a default").clone();
        ConfigEntry { synonyms, ..ConfigEntry::new(name, value, source, kind(setting.kind()), about) }
    });
    let stored =
        settings.values().filter(|(name, _)| GroupSetting::named(name).is_none()).filter_map(|(name, text)| {
            let kind = kind(KafkaKey::group(name)?.kind());
            Some(ConfigEntry::new(name, text.to_owned(), config_source::GROUP, kind, KAFKA_KEY))
        });
    with_warnings(entries.chain(stored).collect(), image.group_warnings(group))
}

/// Appends each warning to the documentation of its setting. Kafka's protocol has no other place for a warning.
fn with_warnings(mut entries: Vec<ConfigEntry>, warnings: Vec<ConfigWarning>) -> Vec<ConfigEntry> {
    for ConfigWarning { key, message } in warnings {
        let entry = entries.iter_mut().find(|entry| entry.name == key).expect("a setting with a warning is listed");
        entry.warn(&message);
    }
    entries
}

/// Returns a topic setting, or its cluster-wide default. `own` is the origin of the overrides in `config`.
fn topic_entry(
    name: &'static str,
    setting: &'static TopicSetting,
    config: &TopicConfig,
    own: ConfigOrigin,
) -> ConfigEntry {
    let synonyms = config.values(setting, own).map(|(value, origin)| {
        let name =
            if origin == ConfigOrigin::Topic { setting.name } else { setting.broker_name.unwrap_or(setting.name) };
        (Name::from(name), value.to_owned(), source(origin))
    });
    let synonyms: Vec<_> = synonyms.collect();
    let (_, value, source) = synonyms.first().expect("there is a built-in default").clone();
    ConfigEntry { synonyms, ..ConfigEntry::new(name, value, source, kind(setting.kind()), setting.about) }
}

/// Returns the cluster-wide defaults that somebody has set at run time.
pub(super) fn default_entries(state: &ShardState) -> Vec<ConfigEntry> {
    let image = state.topics.image();
    let mut entries = cluster_entries(&image);
    overlay(&mut entries, image.changed_settings().stored(), config_source::BROKER_DEFAULT);
    entries.retain(|entry| entry.source == config_source::BROKER_DEFAULT);
    warn_all(&mut entries, image.changed_settings().stored_warnings());
    entries
}

/// Returns the settings that the nodes of a cluster share, without the values of individual brokers.
fn cluster_entries(image: &MetadataImage) -> Vec<ConfigEntry> {
    let configured = Arc::new(image.configured_settings().topics().clone());
    let defaults = image.changed_settings().topics().clone().following(&configured);
    let of_topics = TopicConfig::settings()
        .iter()
        .filter_map(|setting| Some(topic_entry(setting.broker_name?, setting, &defaults, ConfigOrigin::Cluster)));
    let mut entries = with_warnings(of_topics.collect(), image.topic_defaults().warnings_as_defaults());
    entries.extend(ClusterKey::ALL.iter().map(|key| cluster_entry(image, *key)));
    entries
}

/// Puts the values of a stronger source on top of the entries. A key without an effect is only listed once it is set.
fn overlay<'a>(entries: &mut Vec<ConfigEntry>, values: impl Iterator<Item = (&'a str, &'a str)>, source: i8) {
    for (name, text) in values {
        if let Some(entry) = entries.iter_mut().find(|entry| entry.name == name) {
            entry.synonyms.retain(|(.., other)| *other != source);
            entry.synonyms.insert(0, (entry.name.clone(), text.to_owned(), source));
            entry.value = Some(text.to_owned());
            entry.source = source;
        } else if let Some(key) = KafkaKey::broker(name) {
            let entry = ConfigEntry::new(name.to_owned(), text.to_owned(), source, kind(key.kind()), KAFKA_KEY);
            entries.push(ConfigEntry { read_only: key.update_mode == UpdateMode::ReadOnly, ..entry });
        }
    }
}

fn warn_all(entries: &mut [ConfigEntry], warnings: impl IntoIterator<Item = (impl AsRef<str>, String)>) {
    for (name, message) in warnings {
        entries.iter_mut().filter(|entry| entry.name == name.as_ref()).for_each(|entry| entry.warn(&message));
    }
}

fn cluster_entry(image: &MetadataImage, key: ClusterKey) -> ConfigEntry {
    // Kafka's tools expect a number in place of `auto`.
    let text = |value| match (key, value) {
        (ClusterKey::ReplicationFactor, 0) => image.replication_factor_default().to_string(),
        _ => key.text(value),
    };
    if key == ClusterKey::DeleteTopics && image.node_settings().value(key) == 0 {
        return ConfigEntry { read_only: !image.is_changeable(key), ..setting(key.name(), BOOLEAN, false, false) };
    }
    let configured = image.configured_settings().value(key);
    let kind = if key == ClusterKey::RetentionCheckMs { LONG } else { kind(key.kind()) };
    let mut entry = setting(key.name(), kind, text(configured), configured == key.default_value());
    entry.read_only = !image.is_changeable(key);
    if let Some(changed) = image.changed_settings().get(key) {
        (entry.value, entry.source) = (Some(text(changed)), config_source::BROKER_DEFAULT);
        entry.synonyms.insert(0, (entry.name.clone(), text(changed), entry.source));
    }
    entry
}

/// Marks the values that hide this node's configuration. They come from the cluster, and the node's value follows.
fn with_differences(mut entries: Vec<ConfigEntry>, image: &MetadataImage) -> Vec<ConfigEntry> {
    let mut warnings = Vec::new();
    for differing in image.differing_settings() {
        let key = differing.key;
        warnings.push(ConfigWarning { key, message: differing.to_string() });
        if differing.is_used_by_node() {
            continue;
        }

        let entry = entries.iter_mut().find(|entry| entry.name == key).expect("every cluster setting has an entry");
        entry.source = config_source::BROKER_DEFAULT;
        entry.synonyms.retain(|(.., source)| *source == config_source::DEFAULT);
        let value = entry.value.clone().expect("every cluster setting has a value");
        let values = [(value, entry.source), (differing.of_node.clone(), config_source::STATIC_BROKER)];
        entry.synonyms.splice(..0, values.map(|(value, source)| (key.into(), value, source)));
    }
    with_warnings(entries, warnings)
}

/// Lists the keys in minutes and hours, such as `log.retention.hours`, also as synonyms of those in milliseconds.
fn add_time_units(entries: &mut Vec<ConfigEntry>, node: &ClusterSettings) {
    for (ms_key, units) in TIME_KEYS {
        let entry = entries.iter_mut().find(|entry| entry.name == ms_key).expect("every topic default has an entry");
        add_unit_synonyms(entry, ms_key, units, node);

        for (index, unit) in units.iter().enumerate() {
            let mut synonyms = unit_values(&units[index..], node);
            let own = synonyms.first().filter(|(name, ..)| name == unit.name).cloned();
            if own.is_none() {
                synonyms.clear();
            }
            entries.push(ConfigEntry {
                name: unit.name.into(),
                source: own.as_ref().map_or(config_source::DEFAULT, |(.., source)| *source),
                value: own.map(|(_, value, _)| value),
                read_only: true,
                kind: INT,
                about: format!("An alternative to {ms_key} for a node's configuration. The finest unit wins.").into(),
                synonyms,
            });
        }
    }
}

/// Replaces the built-in default among an entry's synonyms with the keys in coarser units, where Kafka keeps that
/// default. Like Kafka, it only lists them if the key in milliseconds is set.
fn add_unit_synonyms(entry: &mut ConfigEntry, ms_key: &str, units: &[TimeUnitKey], node: &ClusterSettings) {
    entry.synonyms.retain(|(.., source)| *source != config_source::DEFAULT);
    if entry.synonyms.iter().any(|(name, ..)| name == ms_key) {
        entry.synonyms.extend(unit_values(units, node));
    }
}

/// Returns the configured values and the defaults of these keys, in order of precedence.
fn unit_values(units: &[TimeUnitKey], node: &ClusterSettings) -> Vec<(Name, String, i8)> {
    let mut values = Vec::new();
    for unit in units {
        if let Some((_, text)) = node.stored().find(|(name, _)| *name == unit.name) {
            values.push((unit.name.into(), text.to_owned(), config_source::STATIC_BROKER));
        }
        if let Some(text) = unit.default {
            values.push((unit.name.into(), text.to_owned(), config_source::DEFAULT));
        }
    }
    values
}

/// Returns a setting of this node that cannot be changed while it runs.
fn fixed(
    name: &'static str,
    kind: i8,
    value: impl ToString,
    is_default: bool,
    about: impl Into<Cow<'static, str>>,
) -> ConfigEntry {
    let source = if is_default { config_source::DEFAULT } else { config_source::STATIC_BROKER };
    ConfigEntry { read_only: true, about: about.into(), ..ConfigEntry::new(name, value.to_string(), source, kind, "") }
}

/// Returns such a setting with the explanation from the table of settings.
fn setting(name: &'static str, kind: i8, value: impl ToString, is_default: bool) -> ConfigEntry {
    let explain = Setting::find(name).expect("the table has it").explain;
    fixed(name, kind, value, is_default, format!("{explain}."))
}

/// Returns every setting of this broker, for a client at `peer`.
pub(super) fn broker_entries(state: &ShardState, peer: SocketAddr) -> Vec<ConfigEntry> {
    let idle_ms = state.connection_limits.settings.idle_ms;
    let protocols: Vec<_> =
        kafka_listeners(state).map(|(name, listener)| format!("{name}:{}", protocol_of(state, listener))).collect();
    let advertised = listeners(state, |listener| address_of(listener, peer));
    let bound = listeners(state, |listener| listener.bound.to_string());
    let request_bytes = state.memory.budget.frame_bytes_max;
    let mut entries = vec![
        setting("connections.max.idle.ms", LONG, idle_ms, idle_ms == ClientLimits::default().idle_ms),
        fixed("advertised.listeners", LIST, advertised, false, "Advertised address of each listener."),
        fixed("broker.id", INT, metadata::node(state.node), false, "The older name of node.id."),
        // Kafka 4 has dropped this key, but tools such as Kafbat UI look here first, and may not know our feature
        // level.
        fixed("inter.broker.protocol.version", STRING, KAFKA_VERSION, true, "The Kafka version that ouzel matches."),
        fixed(
            "listener.security.protocol.map",
            STRING,
            protocols.join(","),
            false,
            "Security protocol of each listener.",
        ),
        fixed("listeners", LIST, bound, false, "Where this broker listens."),
        fixed("log.dirs", STRING, state.log_dir(), false, "Where this broker keeps its data."),
        fixed("node.id", INT, metadata::node(state.node), false, "The id of this node in the cluster."),
        fixed("offsets.topic.num.partitions", INT, INTERNAL_PARTITION_COUNT, true, "Partitions of __consumer_offsets."),
        fixed(
            "socket.request.max.bytes",
            INT,
            request_bytes,
            false,
            "The largest request that is accepted, in bytes; it is lower on a node with little memory.",
        ),
    ];
    let rack = state.topics.image().members().get(&state.node).and_then(|member| member.registration.rack.clone());
    entries.extend(rack.map(|rack| fixed("broker.rack", STRING, rack, false, "The rack of this node.")));

    let image = state.topics.image();
    entries.extend(with_differences(cluster_entries(&image), &image));
    // Where we have already listed what the node really uses, a value without effect from its file must not hide that.
    let mut from_file: Vec<_> = image.node_settings().stored().collect();
    let is_time_unit = |name: &str| TIME_KEYS.iter().flat_map(|(_, units)| *units).any(|unit| unit.name == name);
    from_file.retain(|(name, _)| !is_time_unit(name) && entries.iter().all(|entry| entry.name != *name));
    overlay(&mut entries, from_file.into_iter(), config_source::STATIC_BROKER);
    overlay(&mut entries, image.changed_settings().stored(), config_source::BROKER_DEFAULT);
    let own = image.node_overrides(state.node).map(ClusterSettings::declared).unwrap_or_default();
    overlay(&mut entries, own.iter().map(|(name, text)| (name.as_str(), text.as_str())), config_source::BROKER);
    add_time_units(&mut entries, image.node_settings());
    warn_all(&mut entries, image.broker_warnings(state.node));
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    entries
}

/// Kafka's name for a listener that neither encrypts nor authenticates, and for the first listener.
const PLAINTEXT: &str = "PLAINTEXT";

/// Returns the Kafka listeners with the names that Kafka's tools show: upper case.
fn kafka_listeners(state: &ShardState) -> impl Iterator<Item = (String, &BoundListener)> {
    let all = state.addresses.listeners.iter();
    all.filter(|listener| listener.endpoint.protocol == ListenerProtocol::Kafka).map(|listener| {
        let name = &listener.endpoint.listener;
        let is_first = name == ListenerProtocol::Kafka.name();
        (if is_first { PLAINTEXT.to_owned() } else { name.to_ascii_uppercase() }, listener)
    })
}

fn protocol_of(state: &ShardState, listener: &BoundListener) -> &'static str {
    let name = &listener.endpoint.listener;
    let config = &state.security.config;
    let rules = config.concessions.of_listener(name);
    match rules.without_tls {
        _ if rules.is_anonymous_with_tls || config.client_auth.get(name) == Some(&ClientAuth::Required) => "SSL",
        WithoutTls::Refused if state.security.keys().is_some() => "SASL_SSL",
        WithoutTls::Sasl => "SASL_PLAINTEXT",
        WithoutTls::Refused | WithoutTls::Anonymous => PLAINTEXT,
    }
}

/// Lists the Kafka listeners as `NAME://HOST:PORT`.
fn listeners(state: &ShardState, address: impl Fn(&BoundListener) -> String) -> String {
    let all = kafka_listeners(state).map(|(name, listener)| format!("{name}://{}", address(listener)));
    all.collect::<Vec<_>>().join(",")
}

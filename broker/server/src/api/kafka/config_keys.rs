//! Presents our settings in the form that Kafka clients expect, with Kafka's types, sources and synonyms. The settings
//! of topics, groups and the cluster come from the metadata, while the read-only ones that this broker read at startup
//! are listed here.

use std::borrow::Cow;
use std::net::SocketAddr;

use ouzel_broker_core::metadata::internal::INTERNAL_PARTITION_COUNT;
use ouzel_broker_core::{
    ClusterKey, ConfigKind, ConfigOrigin, ConfigWarning, GroupSetting, ListenerProtocol, MetadataImage, Topic,
    TopicConfig, TopicSetting,
};
use ouzel_protocol::kafka::config_type::{BOOLEAN, DOUBLE, INT, LIST, LONG, STRING};
use ouzel_protocol::kafka::{CONFIG_WARNING_MARK, config_source};

use super::metadata;
use crate::config::settings::Setting;
use crate::config::setup::ClientLimits;
use crate::connection::advertised_host::address_of;
use crate::net::addresses::BoundListener;
use crate::security::concessions::WithoutTls;
use crate::shard::state::ShardState;

/// A setting with its value, as DescribeConfigs returns it.
#[derive(Debug)]
pub(super) struct ConfigEntry {
    pub(super) name: &'static str,
    pub(super) value: String,
    pub(super) read_only: bool,
    pub(super) source: i8,
    pub(super) kind: i8,
    pub(super) about: Cow<'static, str>,
    /// Name, value and source of the value in use, then of each value that would be used without it.
    pub(super) synonyms: Vec<(&'static str, String, i8)>,
}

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

pub(super) fn topic_entries(topic: &Topic) -> Vec<ConfigEntry> {
    let entries = topic.config.listed();
    let entries = entries.map(|setting| topic_entry(setting.name, setting, &topic.config, ConfigOrigin::Topic));
    with_warnings(entries.collect(), topic.warnings())
}

pub(super) fn group_entries(image: &MetadataImage, group: &str) -> Vec<ConfigEntry> {
    let settings = image.group_settings(group);
    let entries = GroupSetting::ALL.iter().map(|setting| {
        let GroupSetting { name, default, cluster_key, about, .. } = *setting;
        let own = settings.get(name).map(|text| (name, text.to_owned(), config_source::GROUP));
        let defaults = match cluster_key {
            Some(key) => cluster_entry(image, key).synonyms,
            None => vec![(name, default.to_owned(), config_source::DEFAULT)],
        };
        let synonyms: Vec<_> = own.into_iter().chain(defaults).collect();
        let (_, value, source) = synonyms.first().expect("there is a default").clone();
        ConfigEntry { name, value, read_only: false, source, kind: kind(setting.kind()), about: about.into(), synonyms }
    });
    with_warnings(entries.collect(), image.group_warnings(group))
}

/// Appends each warning to the documentation of its setting. Kafka's protocol has no other place for a warning.
fn with_warnings(mut entries: Vec<ConfigEntry>, warnings: Vec<ConfigWarning>) -> Vec<ConfigEntry> {
    for ConfigWarning { key, message } in warnings {
        let entry = entries.iter_mut().find(|entry| entry.name == key).expect("a setting with a warning is listed");
        entry.about = format!("{}{CONFIG_WARNING_MARK}{message}.", entry.about).into();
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
        (name, value.to_owned(), source(origin))
    });
    let synonyms: Vec<_> = synonyms.collect();
    let (_, value, source) = synonyms.first().expect("there is a built-in default").clone();
    ConfigEntry {
        name,
        value,
        read_only: false,
        source,
        kind: kind(setting.kind()),
        about: setting.about.into(),
        synonyms,
    }
}

/// Returns the settings that the nodes of a cluster share.
pub(super) fn cluster_entries(state: &ShardState) -> Vec<ConfigEntry> {
    let image = state.topics.image();
    let of_topics = TopicConfig::settings().iter().filter_map(|setting| {
        Some(topic_entry(setting.broker_name?, setting, image.topic_defaults(), ConfigOrigin::Cluster))
    });
    let mut entries = with_warnings(of_topics.collect(), image.topic_defaults().warnings_as_defaults());
    entries.extend(ClusterKey::ALL.iter().map(|key| cluster_entry(&image, *key)));
    entries
}

fn cluster_entry(image: &MetadataImage, key: ClusterKey) -> ConfigEntry {
    // Kafka's tools expect a number in place of `auto`.
    let text = |value| match (key, value) {
        (ClusterKey::ReplicationFactor, 0) => image.replication_factor_default().to_string(),
        _ => key.text(value),
    };
    let configured = image.configured_settings().value(key);
    let kind = if key == ClusterKey::RetentionCheckMs { LONG } else { kind(key.kind()) };
    let mut entry = setting(key.name(), kind, text(configured), configured == key.default_value());
    entry.read_only = !image.is_changeable(key);
    if let Some(changed) = image.changed_settings().get(key) {
        (entry.value, entry.source) = (text(changed), config_source::BROKER_DEFAULT);
        entry.synonyms.insert(0, (entry.name, entry.value.clone(), entry.source));
    }
    entry
}

/// Marks the values that hide this node's configuration. They come from the cluster, and the node's value follows.
fn with_differences(mut entries: Vec<ConfigEntry>, image: &MetadataImage) -> Vec<ConfigEntry> {
    let mut warnings = Vec::new();
    for differing in image.differing_settings() {
        let key = differing.key;
        let entry = entries.iter_mut().find(|entry| entry.name == key).expect("every cluster setting has an entry");
        entry.source = config_source::BROKER_DEFAULT;
        entry.synonyms.retain(|(.., source)| *source == config_source::DEFAULT);
        let values = [(entry.value.clone(), entry.source), (differing.of_node.clone(), config_source::STATIC_BROKER)];
        entry.synonyms.splice(..0, values.map(|(value, source)| (key, value, source)));
        warnings.push(ConfigWarning { key, message: differing.to_string() });
    }
    with_warnings(entries, warnings)
}

/// Returns a setting of this node that cannot be changed while it runs.
fn fixed(
    name: &'static str,
    kind: i8,
    value: impl ToString,
    is_default: bool,
    about: impl Into<Cow<'static, str>>,
) -> ConfigEntry {
    let value = value.to_string();
    let source = if is_default { config_source::DEFAULT } else { config_source::STATIC_BROKER };
    let synonyms = vec![(name, value.clone(), source)];
    ConfigEntry { name, value, read_only: true, source, kind, about: about.into(), synonyms }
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
        fixed("delete.topic.enable", BOOLEAN, true, true, "Whether topics can be deleted."),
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
    let traits = state.topics.image().traits(state.node);
    let throttles = [
        (
            "leader.replication.throttled.rate",
            traits.sending_rate,
            "Throttle for reassignment traffic from this node, in bytes/s.",
        ),
        (
            "follower.replication.throttled.rate",
            traits.receiving_rate,
            "Throttle for reassignment traffic to this node, in bytes/s.",
        ),
    ];
    entries.extend(throttles.into_iter().filter_map(|(name, rate, about)| Some(throttle(name, rate?, about))));
    entries.extend(with_differences(cluster_entries(state), &state.topics.image()));
    entries.sort_by_key(|entry| entry.name);
    entries
}

/// Returns a limit that somebody has set for this broker.
fn throttle(name: &'static str, rate: u64, about: &'static str) -> ConfigEntry {
    let source = config_source::BROKER;
    let synonyms = vec![(name, rate.to_string(), source)];
    ConfigEntry { read_only: false, source, synonyms, ..fixed(name, LONG, rate, false, about) }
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
    match state.security.config.concessions.of_listener(&listener.endpoint.listener).without_tls {
        WithoutTls::Refused if state.security.keys().is_some() => "SASL_SSL",
        WithoutTls::Sasl(_) => "SASL_PLAINTEXT",
        WithoutTls::Refused | WithoutTls::Anonymous => PLAINTEXT,
    }
}

/// Lists the Kafka listeners as `NAME://HOST:PORT`.
fn listeners(state: &ShardState, address: impl Fn(&BoundListener) -> String) -> String {
    let all = kafka_listeners(state).map(|(name, listener)| format!("{name}://{}", address(listener)));
    all.collect::<Vec<_>>().join(",")
}

//! Handles AlterConfigs, which replaces all overrides of a topic, a group or the cluster, and IncrementalAlterConfigs,
//! which changes individual settings.
//!
//! The change to each resource is atomic, and all resources of a request are proposed together. Settings that a broker
//! only reads at startup cannot be changed this way.

use std::collections::BTreeSet;

use ouzel_broker_core::limits::CONFIG_ENTRY_COUNT_MAX;
use ouzel_broker_core::{ClusterSettings, Command, ConfigKind, GroupSetting, TopicConfig, TopicSetting};
use ouzel_protocol::access::Operation;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::kafka::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResponse, AlteredResource, Array,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig, KafkaError, config_operation,
    resource_type,
};

use super::refusal::{
    ApiError, change_all, check_count, error_code, error_message, known_topic, repeated, repeated_paced,
};
use super::{config_resources, metadata};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::shard::metadata_changes::refresh;
use crate::shard::state::ShardState;

/// The key that changes the replication factor of a topic, as in Redpanda. It must be the only one.
const FACTOR: &str = "replication.factor";
/// The throttles of moves, which belong to one broker.
const SENDING_RATE: &str = "leader.replication.throttled.rate";
const RECEIVING_RATE: &str = "follower.replication.throttled.rate";

/// Keys with their new values. `None` returns a key to its default.
type Changes = Vec<(String, Option<String>)>;

/// A resource by kind and name.
type Resource<'a> = (i8, &'a str);

type AlterResult<'a> = (Resource<'a>, Result<(), ApiError>);

pub(super) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: AlterConfigsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let repeated =
        repeated_paced(body.resources.iter().map(|resource| (resource.resource_type, resource.resource_name))).await;
    let commands = body.resources.iter().map(|resource| {
        let named = (resource.resource_type, resource.resource_name);
        to_alter(connection, named, &repeated, |subject| whole(subject, &resource)).map(|command| ((), command))
    });
    let outcomes = change_all(state, request.requester(connection), commands, body.validate_only).await;
    let named = body.resources.iter().map(|resource| (resource.resource_type, resource.resource_name));
    let outcomes: Vec<_> = named.zip(outcomes).collect();
    permit
        .respond_paced(connection, responses(&outcomes), |responses| AlterConfigsResponse {
            responses,
            ..Default::default()
        })
        .await
}

pub(super) async fn incremental(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: IncrementalAlterConfigsRequest<'_> = request.message_paced().await?;
    let state = &connection.state;
    refresh(state).await;
    let repeated =
        repeated_paced(body.resources.iter().map(|resource| (resource.resource_type, resource.resource_name))).await;
    let commands = body.resources.iter().map(|resource| {
        let named = (resource.resource_type, resource.resource_name);
        to_alter(connection, named, &repeated, |subject| one_by_one(subject, &resource.configs))
            .map(|command| ((), command))
    });
    let outcomes = change_all(state, request.requester(connection), commands, body.validate_only).await;
    let named = body.resources.iter().map(|resource| (resource.resource_type, resource.resource_name));
    let outcomes: Vec<_> = named.zip(outcomes).collect();
    permit
        .respond_paced(connection, responses(&outcomes), |responses| IncrementalAlterConfigsResponse {
            responses,
            ..Default::default()
        })
        .await
}

fn responses<'a>(outcomes: &'a [AlterResult<'a>]) -> impl ExactSizeIterator<Item = AlteredResource<'a>> {
    outcomes.iter().map(|((resource_type, resource_name), outcome)| AlteredResource {
        error_code: error_code(outcome),
        error_message: error_message(outcome),
        resource_type: *resource_type,
        resource_name,
    })
}

/// The settings that a request changes: those of a topic, a group or one broker, or the cluster-wide defaults.
struct Subject {
    config: TopicConfig,
    /// Finds a topic setting by its name for this kind of resource. No other setting is a list.
    find: fn(&str) -> Option<&'static TopicSetting>,
    /// The settings that the resource can override.
    names: Vec<&'static str>,
}

impl Subject {
    fn of_groups() -> Self {
        let names = GroupSetting::ALL.iter().map(|setting| setting.name).collect();
        Self { config: TopicConfig::default(), find: |_| None, names }
    }

    fn of_brokers(state: &ShardState, names: Vec<&'static str>) -> Self {
        let config = TopicConfig::clone(state.topics.image().topic_defaults());
        Self { config, find: TopicConfig::setting_of_broker, names }
    }
}

fn to_alter(
    connection: &KafkaConnection,
    (kind, name): Resource<'_>,
    repeated: &BTreeSet<Resource<'_>>,
    changes: impl FnOnce(&Subject) -> Result<Changes, ApiError>,
) -> Result<Command, ApiError> {
    let invalid = |message: String| Err(ApiError::new(KafkaError::INVALID_REQUEST, message));
    if repeated.contains(&(kind, name)) {
        return invalid("Each resource must appear at most once.".to_owned());
    }
    config_resources::authorize(connection, Operation::AlterConfigs, kind, name)?;
    let state = &connection.state;
    match kind {
        resource_type::TOPIC => {
            let config = known_topic(state, name)?.config.clone();
            let names = TopicConfig::settings().iter().map(|setting| setting.name).collect();
            let configs = changes(&Subject { config, find: TopicConfig::setting, names })?;
            match &configs[..] {
                [(key, Some(text))] if key == FACTOR => {
                    Ok(Command::SetFactor { name: name.to_owned(), factor: positive(key, text)? })
                }
                _ => Ok(Command::AlterTopic { name: name.to_owned(), partitions: None, configs }),
            }
        }
        resource_type::GROUP => {
            let changes = changes(&Subject::of_groups())?;
            connection.gate.authorizer().check_group_settings(&changes)?;
            Ok(Command::AlterGroupSettings { group: name.to_owned(), changes, holder: Holder::UNKNOWN })
        }
        resource_type::BROKER if name.is_empty() => {
            let names = ClusterSettings::defaults().map(|(name, _)| name).collect();
            Ok(Command::AlterCluster { configs: changes(&Subject::of_brokers(state, names))? })
        }
        resource_type::BROKER if name.parse() == Ok(metadata::node(state.node)) => {
            of_this_broker(state, changes(&Subject::of_brokers(state, vec![SENDING_RATE, RECEIVING_RATE]))?)
        }
        resource_type::BROKER => {
            let this_node = metadata::node(state.node);
            invalid(format!("Unexpected broker id, expected {this_node} or empty string, but received {name}"))
        }
        resource_type::BROKER_LOGGER => invalid("This broker's log levels can only be set at startup.".to_owned()),
        other => invalid(format!("Unsupported resource type: {other}")),
    }
}

/// Returns the command for changes that name this broker. Only the throttles are set per broker. Any other value is
/// applied to the whole cluster, unless that could lose data (`docs/design/kafka-compatibility.md`).
fn of_this_broker(state: &ShardState, changes: Changes) -> Result<Command, ApiError> {
    let image = state.topics.image();
    let before = image.traits(state.node);
    let (mut sending, mut receiving) = (before.sending_rate, before.receiving_rate);
    let defaults = image.changed_settings().entries();
    let mut configs = Changes::new();
    for (key, text) in changes {
        let rate = || text.as_deref().map(|text| positive(&key, text)).transpose();
        match (key.as_str(), text.as_deref()) {
            (SENDING_RATE, _) => sending = rate()?,
            (RECEIVING_RATE, _) => receiving = rate()?,
            (_, None) if defaults.contains_key(key.as_str()) => {
                let message = format!(
                    "All brokers share {key}. Remove it for the cluster: with --entity-default, or with `ouzel cluster \
                     config {key}=`."
                );
                return Err(ApiError::new(KafkaError::INVALID_CONFIG, message));
            }
            // A node has one data directory, and no other override to remove.
            ("replica.alter.log.dirs.io.max.bytes.per.second", _) | (_, None) => {}
            (_, Some(value)) if image.shortens_retention(&key, value) => {
                let message = format!(
                    "All brokers share {key}, and this value could delete data on all of them. Set it for the cluster: \
                     with --entity-default, or with `ouzel cluster config`."
                );
                return Err(ApiError::new(KafkaError::INVALID_CONFIG, message));
            }
            _ => configs.push((key, text)),
        }
    }

    // A single node moves nothing.
    if (sending, receiving) == (before.sending_rate, before.receiving_rate) || image.members().is_empty() {
        return Ok(Command::AlterCluster { configs });
    }
    if !configs.is_empty() {
        let message = "A request that sets or removes a broker throttle cannot change other settings.";
        return Err(ApiError::new(KafkaError::INVALID_CONFIG, message));
    }
    Ok(Command::SetThrottle { node: state.node, sending, receiving })
}

fn positive<T: TryFrom<u64>>(key: &str, text: &str) -> Result<T, ApiError> {
    let number = text.trim().parse().ok().filter(|number| *number > 0).and_then(|number: u64| number.try_into().ok());
    number.ok_or_else(|| {
        ApiError::new(KafkaError::INVALID_CONFIG, format!("{key} must be a positive number, not {text:?}."))
    })
}

/// Returns the changes of AlterConfigs: it removes every override that the request does not contain.
fn whole(subject: &Subject, resource: &AlterConfigsResource<'_>) -> Result<Changes, ApiError> {
    check_distinct(resource.configs.iter().map(|config| config.name))?;
    let mut changes: Changes = subject.names.iter().map(|name| ((*name).to_owned(), None)).collect();
    for config in &resource.configs {
        let Some(value) = config.value else { return Err(null_value(config.name)) };
        changes.push((config.name.to_owned(), Some(value.to_owned())));
    }
    Ok(changes)
}

fn check_distinct<'a>(keys: impl ExactSizeIterator<Item = &'a str>) -> Result<(), ApiError> {
    check_count("settings", keys.len(), CONFIG_ENTRY_COUNT_MAX, KafkaError::POLICY_VIOLATION)?;
    if !repeated(keys).is_empty() {
        return Err(ApiError::new(KafkaError::INVALID_REQUEST, "Error due to duplicate config keys"));
    }
    Ok(())
}

fn null_value(key: &str) -> ApiError {
    ApiError::new(KafkaError::INVALID_REQUEST, format!("Null value not supported for : {key}"))
}

/// Returns the changes of IncrementalAlterConfigs.
fn one_by_one(subject: &Subject, requested: &Array<'_, IncrementalConfig<'_>>) -> Result<Changes, ApiError> {
    check_distinct(requested.iter().map(|config| config.name))?;
    requested.iter().map(|config| Ok((config.name.to_owned(), operation(subject, &config)?))).collect()
}

/// Returns the new value of one setting.
fn operation(subject: &Subject, config: &IncrementalConfig<'_>) -> Result<Option<String>, ApiError> {
    let value = match config.config_operation {
        config_operation::DELETE => return Ok(None),
        config_operation::SET | config_operation::APPEND | config_operation::SUBTRACT => {
            config.value.ok_or_else(|| null_value(config.name))?
        }
        other => {
            return Err(ApiError::new(KafkaError::INVALID_REQUEST, format!("Unsupported operation type: {other}")));
        }
    };
    if config.config_operation == config_operation::SET {
        return Ok(Some(value.to_owned()));
    }
    let appends = config.config_operation == config_operation::APPEND;
    if !subject.names.contains(&config.name) && (subject.find)(config.name).is_none() {
        // The metadata refuses the unknown key and lists the valid ones.
        return Ok(Some(value.to_owned()));
    }
    let Some(setting) = (subject.find)(config.name).filter(|setting| setting.kind() == ConfigKind::List) else {
        let operation = if appends { "APPEND" } else { "SUBTRACT" };
        let message = format!("Can't {operation} to key {} because its type is not LIST.", config.name);
        return Err(ApiError::new(KafkaError::INVALID_CONFIG, message));
    };
    let current = subject.config.describe().into_iter().find(|entry| entry.key == setting.name);
    let current = current.map(|entry| entry.value).unwrap_or_default();
    Ok(Some(changed_list(&current, value, appends)))
}

/// Returns a list to which missing elements were added, or from which elements were removed.
fn changed_list(list: &str, elements: &str, appends: bool) -> String {
    let (added, removed) = if appends { (elements, "") } else { ("", elements) };
    let mut left_out: BTreeSet<&str> = split(removed).collect();
    split(list).chain(split(added)).filter(|element| left_out.insert(element)).collect::<Vec<_>>().join(",")
}

fn split(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|element| !element.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_adds_missing_elements_and_subtract_removes_elements() {
        for (list, elements, appends, expected) in [
            ("delete", "compact", true, "delete,compact"),
            ("delete", "delete", true, "delete"),
            ("", "a,b", true, "a,b"),
            ("a,b,c", "c, a", false, "b"),
            ("a", "a", false, ""),
            ("a", "b", false, "a"),
        ] {
            assert_eq!(changed_list(list, elements, appends), expected, "{list} {elements} {appends}");
        }
    }
}

//! Handles AlterConfigs, which replaces all overrides of a topic, a group, a broker or the cluster, and
//! IncrementalAlterConfigs, which changes individual settings.
//!
//! The change to each resource is atomic, and all resources of a request are proposed together. Settings that a broker
//! only reads at startup cannot be changed this way.

use std::collections::BTreeSet;

use ouzel_broker_core::limits::CONFIG_ENTRY_COUNT_MAX;
use ouzel_broker_core::{
    ClusterSettings, Command, ConfigKind, ConfigOrigin, GroupSetting, GroupSettings, KafkaKey, Topic, TopicConfig,
};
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
use super::{broker_loggers, config_resources};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::requests::paced::Paced;
use crate::shard::metadata_changes::refresh;

/// The key that changes the replication factor of a topic, as in Redpanda. It must be the only one.
const FACTOR: &str = "replication.factor";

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
    // Log levels are not in the metadata.
    let in_metadata = body.resources.iter().filter(|resource| resource.resource_type != resource_type::BROKER_LOGGER);
    let commands = in_metadata.map(|resource| {
        let named = (resource.resource_type, resource.resource_name);
        to_alter(connection, named, &repeated, |subject| one_by_one(subject, &resource.configs))
            .map(|command| ((), command))
    });
    let mut proposed = change_all(state, request.requester(connection), commands, body.validate_only).await.into_iter();
    let outcomes = body.resources.iter().map(|resource| {
        let named = (resource.resource_type, resource.resource_name);
        if resource.resource_type != resource_type::BROKER_LOGGER {
            return (named, proposed.next().expect("each command has an outcome"));
        }
        let outcome = check_resource(connection, named, &repeated)
            .and_then(|()| check_distinct(resource.configs.iter().map(|config| config.name)))
            .and_then(|()| broker_loggers::alter(connection, request, &resource, body.validate_only));
        (named, outcome)
    });
    let outcomes: Vec<_> = outcomes.collect_paced().await;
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

/// The settings that a request changes, as they are before the change.
enum Subject<'a> {
    Topic(&'a Topic),
    Group(&'a GroupSettings),
    /// The values of one broker or the cluster-wide ones, followed by the topic defaults that are in force.
    Broker(&'a ClusterSettings, &'a TopicConfig),
}

impl Subject<'_> {
    /// Returns the keys that AlterConfigs has to reset.
    fn names(&self) -> Vec<String> {
        match self {
            // A tool that only sets a throttle does not mean to stop the compaction of an internal topic.
            Self::Topic(topic) => {
                let names = TopicConfig::settings().iter().map(|setting| setting.name);
                names.filter(|name| !topic.is_set_by_broker(name)).map(str::to_owned).collect()
            }
            Self::Group(settings) => {
                let honoured = GroupSetting::ALL.iter().map(|setting| setting.name);
                let names: BTreeSet<_> = honoured.chain(settings.values().map(|(name, _)| name)).collect();
                names.into_iter().map(str::to_owned).collect()
            }
            // There are too many broker keys to reset them all.
            Self::Broker(settings, _) => settings.declared().into_keys().collect(),
        }
    }

    /// Returns the current value of a key, or `None` if it is not a list.
    fn list(&self, name: &str) -> Option<String> {
        let of_topics =
            |config: &TopicConfig, setting| Some(config.values(setting, ConfigOrigin::Topic).next()?.0.to_owned());
        let (kind, current) = match self {
            Self::Topic(topic) => {
                let setting = TopicConfig::setting(name)?;
                (setting.kind(), of_topics(&topic.config, setting))
            }
            Self::Group(settings) => (KafkaKey::group(name)?.kind(), settings.get(name).map(str::to_owned)),
            Self::Broker(settings, defaults) => {
                let inherited = || of_topics(defaults, TopicConfig::setting_of_broker(name)?);
                (KafkaKey::broker(name)?.kind(), settings.declared().remove(name).or_else(inherited))
            }
        };
        (kind == ConfigKind::List).then(|| current.unwrap_or_default())
    }
}

fn check_resource(
    connection: &KafkaConnection,
    (kind, name): Resource<'_>,
    repeated: &BTreeSet<Resource<'_>>,
) -> Result<(), ApiError> {
    if repeated.contains(&(kind, name)) {
        return Err(ApiError::new(KafkaError::INVALID_REQUEST, "Each resource must appear at most once."));
    }
    Ok(config_resources::authorize(connection, Operation::AlterConfigs, kind, name)?)
}

fn to_alter(
    connection: &KafkaConnection,
    (kind, name): Resource<'_>,
    repeated: &BTreeSet<Resource<'_>>,
    changes: impl FnOnce(&Subject<'_>) -> Result<Changes, ApiError>,
) -> Result<Command, ApiError> {
    let invalid = |message: String| Err(ApiError::new(KafkaError::INVALID_REQUEST, message));
    check_resource(connection, (kind, name), repeated)?;
    let state = &connection.state;
    let image = state.topics.image();
    match kind {
        resource_type::TOPIC => {
            let topic = known_topic(state, name)?;
            let configs = changes(&Subject::Topic(&topic))?;
            match &configs[..] {
                [(key, Some(text))] if key == FACTOR => {
                    Ok(Command::SetFactor { name: name.to_owned(), factor: positive(key, text)? })
                }
                _ => Ok(Command::AlterTopic { name: name.to_owned(), partitions: None, configs }),
            }
        }
        resource_type::GROUP => {
            let changes = changes(&Subject::Group(image.group_settings(name)))?;
            connection.gate.authorizer().check_group_settings(&changes)?;
            Ok(Command::AlterGroupSettings { group: name.to_owned(), changes, holder: Holder::UNKNOWN })
        }
        resource_type::BROKER if name.is_empty() => {
            let configs = changes(&Subject::Broker(image.changed_settings(), image.topic_defaults()))?;
            Ok(Command::AlterCluster { configs })
        }
        resource_type::BROKER => {
            config_resources::check_this_node(state, name)?;
            let own = image.node_overrides(state.node).cloned().unwrap_or_default();
            let configs = changes(&Subject::Broker(&own, image.topic_defaults()))?;
            Ok(Command::AlterNode { node: state.node, configs })
        }
        resource_type::BROKER_LOGGER => invalid("Use IncrementalAlterConfigs to change log levels.".to_owned()),
        other => invalid(format!("Unsupported resource type: {other}")),
    }
}

fn positive<T: TryFrom<u64>>(key: &str, text: &str) -> Result<T, ApiError> {
    let number = text.trim().parse().ok().filter(|number| *number > 0).and_then(|number: u64| number.try_into().ok());
    number.ok_or_else(|| {
        ApiError::new(KafkaError::INVALID_CONFIG, format!("{key} must be a positive number, not {text:?}."))
    })
}

/// Returns the changes of AlterConfigs: it removes every override that the request does not contain.
fn whole(subject: &Subject<'_>, resource: &AlterConfigsResource<'_>) -> Result<Changes, ApiError> {
    check_distinct(resource.configs.iter().map(|config| config.name))?;
    let mut changes: Changes = subject.names().into_iter().map(|name| (name, None)).collect();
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
fn one_by_one(subject: &Subject<'_>, requested: &Array<'_, IncrementalConfig<'_>>) -> Result<Changes, ApiError> {
    check_distinct(requested.iter().map(|config| config.name))?;
    requested.iter().map(|config| Ok((config.name.to_owned(), operation(subject, &config)?))).collect()
}

/// Returns the new value of one setting.
fn operation(subject: &Subject<'_>, config: &IncrementalConfig<'_>) -> Result<Option<String>, ApiError> {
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
    let Some(current) = subject.list(config.name) else {
        let operation = if appends { "APPEND" } else { "SUBTRACT" };
        let message = format!("Can't {operation} to key {} because its type is not LIST.", config.name);
        return Err(ApiError::new(KafkaError::INVALID_CONFIG, message));
    };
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

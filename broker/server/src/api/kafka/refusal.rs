//! The error code and message with which one part of an administrative request fails, and helpers for handlers that
//! propose many changes together and report each outcome separately. The codes themselves come from `error_map`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ouzel_broker_core::limits::PARTITION_COUNT_MAX;
use ouzel_broker_core::{Command, MetadataError, StateKind, Topic};
use ouzel_protocol::kafka::KafkaError;
use ouzel_protocol::{ErrorCode, check_topic_name};
use ouzel_runtime::pace;

use crate::api::kafka::names;
use crate::limits::INLINE_PLACEMENT_COUNT_MAX;
use crate::requests::change_log::Requester;
use crate::requests::error_map;
use crate::requests::paced::{Paced, offload_if};
use crate::security::authorizer::Denial;
use crate::services::tiers::switch_off;
use crate::shard::metadata_changes;
use crate::shard::state::ShardState;

/// Longest message, in bytes. A message repeats text from the request, which may be long.
const MESSAGE_BYTES_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ApiError {
    pub(super) error: KafkaError,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn new(error: KafkaError, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        message.shrink_to_fit();
        Self { error, message }
    }

    pub(super) fn of_metadata(error: &MetadataError) -> Self {
        Self::new(error_map::kafka(error_map::of_metadata(error)), error.to_string())
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self::new(error_map::kafka(code), code.message())
    }
}

impl From<Denial> for ApiError {
    fn from(Denial { code, message }: Denial) -> Self {
        Self::new(error_map::kafka(code), message)
    }
}

/// Returns the topic with this name. The refusal says whether the name is illegal or unknown.
pub(super) fn known_topic(state: &ShardState, name: &str) -> Result<Arc<Topic>, ApiError> {
    if let Some(topic) = names::topic(state, name) {
        return Ok(topic);
    }
    Err(match check_topic_name(name) {
        Err(error) => {
            ApiError::new(KafkaError::INVALID_TOPIC_EXCEPTION, format!("The topic name {name:?} is illegal: {error}"))
        }
        Ok(_) => ApiError::new(KafkaError::UNKNOWN_TOPIC_OR_PARTITION, format!("The topic '{name}' does not exist.")),
    })
}

pub(super) fn error_code<T>(outcome: &Result<T, ApiError>) -> KafkaError {
    outcome.as_ref().err().map_or(KafkaError::NONE, |refusal| refusal.error)
}

pub(super) fn error_message<T>(outcome: &Result<T, ApiError>) -> Option<&str> {
    outcome.as_ref().err().map(|refusal| refusal.message.as_str())
}

/// Makes all changes of one request together. With `validate_only`, only checks whether each change is possible. A
/// change is already refused, or has a command and a value. The value is returned if the change succeeds. Returns after
/// every shard has applied the changes (rule Q1: metadata between shards). If a change is committed but could not be
/// carried out in full, the failure was logged where it happened.
pub(super) async fn change_all<T>(
    state: &ShardState,
    requester: Requester,
    changes: impl IntoIterator<Item = Result<(T, Command), ApiError>>,
    validate_only: bool,
) -> Vec<Result<T, ApiError>> {
    let changes = changes.into_iter();
    let mut commands = Vec::with_capacity(changes.size_hint().0);
    let mut values = Vec::with_capacity(changes.size_hint().0);
    let mut partition_count = 0;
    let deadline = state.shard.now() + switch_off::WAIT_MAX;
    for mut change in changes {
        if let Ok((_, command)) = &change
            && !validate_only
            && let Err((code, message)) = Box::pin(switch_off::check(state, command, deadline)).await
        {
            change = Err(ApiError::new(error_map::kafka(code), message));
        }
        values.push(change.and_then(|(value, command)| {
            partition_count += command.partition_count(&state.topics.image());
            if partition_count > PARTITION_COUNT_MAX {
                let message = format!("A request can create at most {PARTITION_COUNT_MAX} partitions in total.");
                return Err(ApiError::new(KafkaError::POLICY_VIOLATION, message));
            }
            commands.push(command);
            Ok(value)
        }));
        pace().await;
    }

    let made: Vec<Result<(), ApiError>> = if validate_only {
        let image = state.topics.image();
        let bytes_max = state.memory.node_state.usage(StateKind::Topics).bytes_max;
        let down = state.topics.nodes_down();
        let holder = requester.holder.clone();
        let check_all = async move {
            let mut outcomes = Vec::with_capacity(commands.len());
            for command in commands {
                let record = image.propose_without(command.charged_to(&holder), &down);
                let checked = record.and_then(|record| image.check_memory(&record, bytes_max));
                outcomes.push(checked.map_err(|error| ApiError::of_metadata(&error)));
                pace().await;
            }
            outcomes
        };
        offload_if(partition_count > INLINE_PLACEMENT_COUNT_MAX, &state.shard, check_all).await
    } else {
        let refusal = |(code, message)| ApiError::new(error_map::kafka(code), message);
        let outcomes = metadata_changes::change_all(state, &requester, commands).await;
        outcomes.into_iter().map(|made| made.map(drop).map_err(refusal)).collect_paced().await
    };
    let mut made = made.into_iter();
    let outcome = |value: Result<T, ApiError>| {
        let value = value?;
        made.next().expect("each command has an outcome")?;
        Ok(value)
    };
    values.into_iter().map(outcome).collect_paced().await
}

/// Checks the length of a list within one row of a request. Such a row is handled in one turn.
pub(super) fn check_count(what: &str, count: usize, max: usize, error: KafkaError) -> Result<(), ApiError> {
    if count > max {
        Err(ApiError::new(error, format!("Too many {what}: {count} (the limit is {max}).")))
    } else {
        Ok(())
    }
}

/// Returns the same as [`repeated`], for a list of any length.
pub(super) async fn repeated_paced<T: Ord + Copy>(named: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    let mut repeated = BTreeSet::new();
    named.for_each_paced(|name| repeated.extend((!seen.insert(name)).then_some(name))).await;
    repeated
}

/// Returns the items that a request names more than once. A client could not tell their results in the response apart.
pub(super) fn repeated<T: Ord + Copy>(named: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    named.filter(|name| !seen.insert(*name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_is_cut_between_characters() {
        let refusal = ApiError::new(KafkaError::INVALID_REQUEST, "ä".repeat(MESSAGE_BYTES_MAX));
        assert_eq!(refusal.message, "ä".repeat(MESSAGE_BYTES_MAX / 2));
        let refusal = ApiError::new(KafkaError::INVALID_REQUEST, format!("a{}", "ä".repeat(MESSAGE_BYTES_MAX)));
        assert_eq!(refusal.message.len(), MESSAGE_BYTES_MAX - 1);
    }

    #[test]
    fn items_that_are_named_more_than_once_are_repeated() {
        assert_eq!(repeated(["a", "b", "a", "c", "a", "c"].into_iter()), BTreeSet::from(["a", "c"]));
        assert!(repeated([1, 2, 3].into_iter()).is_empty());
    }
}

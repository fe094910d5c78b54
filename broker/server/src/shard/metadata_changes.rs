//! The functions that code on any shard calls to change the metadata, for example to create a topic. They send commands
//! to the controller on shard 0, wait until every shard has applied them, and turn failures into error codes. There are
//! also helpers that wait for the newest metadata, for callers that must not answer from a stale image.

use std::sync::Arc;

use ouzel_broker_core::limits::TIER_CHANGE_COUNT_MAX;
use ouzel_broker_core::metadata::internal::TRANSACTIONS_TOPIC;
use ouzel_broker_core::metadata::internal::is_internal;
use ouzel_broker_core::{Command, TierChange, Topic};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, MetadataVersion, TopicId};
use ouzel_protocol::{PartitionId, ProducerId};

use crate::requests::change_log::{self, Requester};
use crate::requests::error_map;
use crate::requests::paced::Paced;
use crate::shard::controller_messages::{AppliedChange, ControllerMessage, ProposalSize, ProposeError};
use crate::shard::forming;
use crate::shard::state::ShardState;

/// The change, or the reason why it was not made, as a code and as a message.
pub(crate) type Outcome = Result<AppliedChange, (ErrorCode, String)>;

/// Proposes a command. `Ok` holds a message about steps that failed although the change is committed. It is usually
/// empty.
pub(crate) async fn propose(state: &ShardState, command: Command) -> Result<String, (ErrorCode, String)> {
    let outcome = propose_all(state, vec![command]).await.pop().expect("each command has an outcome");
    outcome.map(|changed| changed.shortfall)
}

/// Proposes changes of tiers in their order. Only the image tells which of them had an effect.
pub(crate) async fn change_tiers(state: &ShardState, changes: &[TierChange]) -> Result<(), (ErrorCode, String)> {
    for some in changes.chunks(TIER_CHANGE_COUNT_MAX) {
        propose(state, Command::ChangeTiers { changes: some.to_vec() }).await?;
    }
    Ok(())
}

/// Proposes a command of a client, as [`propose`] does, and logs the change.
pub(crate) async fn change(
    state: &ShardState,
    requester: &Requester,
    command: Command,
) -> Result<String, (ErrorCode, String)> {
    let outcome = change_all(state, requester, vec![command]).await.pop().expect("each command has an outcome");
    outcome.map(|changed| changed.shortfall)
}

/// Proposes commands of a client, as [`propose_all`] does, and logs the changes.
pub(crate) async fn change_all(state: &ShardState, requester: &Requester, commands: Vec<Command>) -> Vec<Outcome> {
    let changes: Vec<_> =
        commands.iter().map(|command| change_log::in_words(command, &state.topics.image())).collect_paced().await;
    let commands = commands.into_iter().map(|command| command.charged_to(&requester.holder)).collect_paced().await;
    let outcomes = propose_all(state, commands).await;
    let errors = outcomes.iter().map(|outcome| outcome.as_ref().err().map(|(code, _)| *code));
    changes.into_iter().zip(errors).for_each_paced(|(change, error)| requester.log_outcome(change, error)).await;
    outcomes
}

/// Proposes commands that do not depend on each other. Returns the outcomes in the same order. Up to
/// `limits::CHANGE_COUNT_MAX` commands share one commit and one publication.
async fn propose_all(state: &ShardState, commands: Vec<Command>) -> Vec<Outcome> {
    let checks: Vec<_> = commands.iter().map(|command| check(state, command)).collect_paced().await;
    let mut passed = Vec::with_capacity(commands.len());
    let checked = commands.into_iter().zip(&checks);
    checked.for_each_paced(|(command, check)| passed.extend(check.is_ok().then_some(command))).await;

    let mut outcomes = send_to_controller(state, passed).await.into_iter();
    let mut next_outcome = || outcomes.next().expect("each command has an outcome");
    checks.into_iter().map(|check| check.and_then(|()| next_outcome())).collect_paced().await
}

/// Checks a command before it leaves this node.
fn check(state: &ShardState, command: &Command) -> Result<(), (ErrorCode, String)> {
    // During a rolling upgrade, the leader may not be able to decode a command of a higher level. It also does not know
    // whether this node's configuration forbids deleting topics.
    state.topics.image().check_enabled(command).map_err(|error| code_and_message(&ProposeError::Refused(error)))?;
    forming::check(state, command)
}

async fn send_to_controller(state: &ShardState, commands: Vec<Command>) -> Vec<Outcome> {
    let refused = |code: ErrorCode| Err((code, code.to_string()));
    let mut outcomes = Vec::with_capacity(commands.len());
    let mut commands = commands.into_iter().peekable();
    while commands.peek().is_some() {
        let mut some = Vec::new();
        let mut size = ProposalSize::default();
        while let Some(command) = commands.next_if(|_| !size.is_full()) {
            size.add(&command, &state.topics.image());
            some.push(command);
        }

        let count = some.len();
        if state.stopping.is_set() {
            outcomes.extend((0..count).map(|_| refused(ErrorCode::ShuttingDown)));
            continue;
        }
        match state
            .metadata_link()
            .ask_controller(|response| ControllerMessage::Propose { commands: some, response })
            .await
        {
            Ok(made) => {
                outcomes.extend(made.into_iter().map(|outcome| outcome.map_err(|error| code_and_message(&error))))
            }
            Err(_) => outcomes.extend((0..count).map(|_| refused(ErrorCode::ShardUnavailable))),
        }
    }
    outcomes
}

fn code_and_message(refusal: &ProposeError) -> (ErrorCode, String) {
    let code = match refusal {
        ProposeError::Refused(error) => error_map::of_metadata(error),
        ProposeError::Log(error) => error_map::of_metadata_log(error),
        ProposeError::Cluster(code, _) => *code,
    };
    (code, refusal.to_string())
}

/// Creates a topic with the defaults, or as it is declared. If the topic exists already, returns it. The broker's own
/// topics have no `requester`.
pub(crate) async fn create_with_defaults(
    state: &ShardState,
    name: &str,
    requester: Option<&Requester>,
) -> Result<Arc<Topic>, ErrorCode> {
    let topic_id = TopicId(state.shard.random().max(1));
    let command = if is_internal(name) {
        Command::create_internal_topic(name, topic_id)
    } else if let Some(declared) = state.declared_topics.find(name) {
        declared.command(topic_id)
    } else {
        Command::CreateTopic {
            name: name.to_owned(),
            topic_id,
            partitions: 0,
            replication_factor: 0,
            configs: Vec::new(),
            holder: Holder::UNKNOWN,
        }
    };
    let outcome = match requester {
        Some(requester) => change(state, requester, command).await,
        None => propose(state, command).await,
    };
    match outcome {
        Ok(_) | Err((ErrorCode::TopicAlreadyExists, _)) => {}
        // Clients do not expect these codes where they have not asked for a topic.
        Err((ErrorCode::NotController | ErrorCode::RequestTimedOut, _)) => return Err(ErrorCode::LeaderNotAvailable),
        Err((error, _)) => return Err(error),
    }
    refresh(state).await;
    state.topics.image().topic_named(name).cloned().ok_or(ErrorCode::LeaderNotAvailable)
}

/// Waits until this shard has applied the newest committed version.
pub(crate) async fn refresh(state: &ShardState) {
    let newest: Result<MetadataVersion, _> =
        state.metadata_link().ask_controller(|response| ControllerMessage::Newest { response }).await;
    if let Ok(version) = newest {
        state.topics.reached(version).await;
    }
}

/// Waits until this node has every change that the cluster had committed before the call. Returns false if the metadata
/// leader does not confirm that.
pub(crate) async fn catch_up(state: &ShardState) -> bool {
    // A command without an effect writes nothing, but its response waits for the leader's version.
    propose(state, Command::AlterCluster { configs: Vec::new() }).await.is_ok()
}

/// Does the same as [`catch_up`], but shares the work with the other callers on this shard.
pub(crate) async fn confirm(state: &ShardState) -> bool {
    state.topics.confirmations.share(catch_up(state)).await
}

/// Returns the partition of `__transaction_state` whose leader coordinates a producer's transactions.
pub(crate) async fn transaction_coordinator(
    state: &ShardState,
    producer: ProducerId,
) -> Result<PartitionId, ErrorCode> {
    let index = producer.coordinator().ok_or(ErrorCode::InvalidProducerIdMapping)?;
    let find = || Some(state.topics.image().topic_named(TRANSACTIONS_TOPIC)?.partition(index)?.partition_id);
    // Only up-to-date metadata can say that there is no such coordinator (rule G13).
    if find().is_none() && !catch_up(state).await {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    find().ok_or(ErrorCode::InvalidProducerIdMapping)
}

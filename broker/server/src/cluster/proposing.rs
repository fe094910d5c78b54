//! Changes the metadata of a cluster. Any node accepts commands and forwards them to the metadata leader, which
//! validates and commits them. Runs on shard 0.
//!
//! A request is a list of commands. The response starts with the resulting metadata version (`u64`). For each command
//! it then has an error code, a length (`u32`), and either the record or an error message.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{Command, Decommission, MetadataError, encode_entry};
use ouzel_protocol::native::{Field, Reader};
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{ErrorCode, FeatureLevel, MetadataVersion, SetId};
use ouzel_runtime::{Inbox, timeout_at};

use super::member::ShardPeers;
use super::plain_links;
use crate::limits::CHANGE_COUNT_MAX;
use crate::peers::call::{CallError, CallResult, PeerCall, Raw, RpcError};
use crate::peers::calls::ProposeCommands;
use crate::requests::error_map;
use crate::shard::controller::PendingChanges;
use crate::shard::controller_messages::{AppliedChange, ControllerMessage, ProposeError};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::rpc::Target;

/// Longest wait for a leader.
const LEADER_WAIT: Duration = Duration::from_secs(3);
/// Longest wait until other nodes have a change too, and until new replica sets have leaders.
const SPREAD_WAIT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(20);

type Outcomes = Vec<Result<AppliedChange, ProposeError>>;

/// Handles the messages of this node's shards.
pub(super) async fn serve(member: Rc<ShardPeers>, mut inbox: Inbox<ControllerMessage>) {
    while let Some(message) = inbox.recv().await {
        match message {
            // A response to a change waits for every node that can be reached, so the leader need not be asked.
            ControllerMessage::Newest { response } => drop(response.send(member.state.topics.version())),
            ControllerMessage::Propose { commands, response } => {
                let member = Rc::clone(&member);
                // The caller may have stopped waiting.
                member.state.shard.clone().spawn(async move { drop(response.send(propose(&member, commands).await)) });
            }
        }
    }
}

async fn propose(member: &Rc<ShardPeers>, commands: Vec<Command>) -> Outcomes {
    let shard = &member.state.shard;
    let count = commands.len();
    let outcomes = timeout_at(shard, shard.now() + ProposeCommands::TIME_LIMIT, forward(member, commands)).await;
    outcomes
        .unwrap_or_else(|_| Err(unknown()))
        .unwrap_or_else(|error| vec![Err(ProposeError::Cluster(error.code, error.message)); count])
}

fn unknown() -> CallError {
    CallError::new(
        ErrorCode::RequestTimedOut,
        "the change was not confirmed by a majority of the nodes; it may still take effect",
    )
}

/// Returns the error that says that nothing was proposed.
fn leaderless() -> CallError {
    ErrorCode::NotController.into()
}

async fn forward(member: &Rc<ShardPeers>, commands: Vec<Command>) -> CallResult<Outcomes> {
    if !commands.iter().all(Command::is_encodable) {
        return Err(CallError::new(ErrorCode::InvalidRequest, "a name or a list of settings is too long"));
    }
    let state = &member.state;
    let deadline = member.state.shard.now() + LEADER_WAIT;
    let response = loop {
        let call = ProposeCommands { commands: commands.clone() };
        let error = match state.rpc().call(Target::MetadataLeader, call).await {
            Ok(Raw(response)) => break response,
            Err(RpcError::NoMetadataLeader) => leaderless(),
            Err(RpcError::TimedOut) => unknown(),
            Err(error) => error.into(),
        };
        if error.code != ErrorCode::NotController || state.shard.now() >= deadline {
            return Err(error);
        }
        state.shard.sleep(RETRY).await;
    };
    let (version, outcomes) = read_outcomes(&response, commands.len())
        .inspect_err(|error| tracing::error!(%error, "cannot decode the metadata leader's response"))
        .map_err(|_| unknown())?;
    state.topics.until(|| state.topics.published.get() >= version).await;
    if commands.iter().any(Command::adds_partitions) {
        let has_leaders =
            || state.topics.image().sets().all(|(id, _)| state.topics.leaders().statuses.contains_key(&id));
        // Clients retry if the first elections take longer.
        let _ = timeout_at(&state.shard, state.shard.now() + SPREAD_WAIT, state.topics.until(has_leaders)).await;
    }
    Ok(outcomes)
}

fn read_outcomes(response: &[u8], count: usize) -> Result<(MetadataVersion, Outcomes), MetadataError> {
    let mut reader = Reader::new("outcomes of commands", response);
    let version = reader.read("version")?;
    let mut outcomes = Vec::with_capacity(count);
    for _ in 0..count {
        let (code, length) = reader.read("outcome")?;
        outcomes.push(match (code, reader.take("outcome", length)?) {
            (ErrorCode::None, _) => Ok(AppliedChange { shortfall: String::new() }),
            (code, text) => Err(ProposeError::Cluster(code, String::from_utf8_lossy(text).into_owned())),
        });
    }
    Ok((version, outcomes))
}

/// Handles a proposal of any node, including this one.
pub(super) async fn decide_commands(member: Rc<ShardPeers>, call: ProposeCommands, caller: Caller) -> CallResult<Raw> {
    let state = &member.state;
    if call.commands.len() > CHANGE_COUNT_MAX {
        let message = format!("a proposal can have at most {CHANGE_COUNT_MAX} commands");
        return Err(CallError::new(ErrorCode::InvalidRequest, message));
    }
    if caller.is_plain {
        call.commands.iter().try_for_each(|command| plain_links::check_command(state, command))?;
    }

    decide(&member, call.commands).await
}

/// Decides commands as the leader, and commits their records as one entry. Cancel-safe.
async fn decide(member: &ShardPeers, commands: Vec<Command>) -> CallResult<Raw> {
    let state = &member.state;
    let replica = state.replica(SetId::METADATA).ok_or_else(leaderless)?;
    let leader_wait = LeaderWait::begin(state);
    let turn = timeout_at(&state.shard, state.shard.now() + LEADER_WAIT, member.deciding.acquire(1))
        .await
        .map_err(|_| leaderless())?;
    // The entry of a cancelled call may still be on its way.
    let ((), earlier) = replica.propose(0, |_| Ok(())).map_err(|_| leaderless())?;
    if earlier.committed().await.is_err() || !leader_wait.is_confirmed(&replica).await {
        return Err(leaderless());
    }
    let checks: Vec<_> = commands.iter().map(|command| check(member, command)).collect();
    let commands = commands.into_iter().zip(&checks).filter_map(|(command, check)| check.is_ok().then_some(command));
    let base = state.topics.version();
    let mut draft = PendingChanges::of(&state.topics.image());
    let term_max = state.topics.leaders().term_max();
    let term = replica.state().term();
    let mut decided = draft.decide_all(state, commands.collect(), term_max).await.into_iter();
    // Another leader may have changed the metadata meanwhile (rule Q3).
    if (replica.state().term(), state.topics.version()) != (term, base) {
        return Err(leaderless());
    }

    let version = draft.image.version();
    if !draft.records.is_empty() {
        let write = |body: &mut Vec<u8>| {
            base.write(body);
            body.extend(encode_entry(&draft.records));
            Ok(())
        };
        replica.propose(0, write).map_err(|_| leaderless())?.1.committed().await.map_err(|_| unknown())?;
    }
    drop(turn);
    spread(member, version).await;
    let mut response = Vec::new();
    version.write(&mut response);
    for check in checks {
        let refused = |error| (error_map::of_metadata(&error), error.to_string());
        let outcome = check.and_then(|()| decided.next().expect("each command has an outcome").map_err(refused));
        let (code, bytes) =
            outcome.map_or_else(|(code, text)| (code, text.into_bytes()), |record| (ErrorCode::None, record.encode()));
        (code, bytes.len()).write(&mut response);
        response.extend(bytes);
    }
    Ok(Raw(response.into()))
}

/// Refuses a command that contradicts the facts which no log has.
fn check(member: &ShardPeers, command: &Command) -> Result<(), (ErrorCode, String)> {
    match command {
        Command::RaiseLevel { level } => check_level(member, *level),
        Command::UncleanElection { from, .. } if member.state.topics.leaders().has_leader(*from) => {
            Err((ErrorCode::PolicyViolation, "some partitions have a leader again: review the new plan".to_owned()))
        }
        _ => Ok(()),
    }
}

/// Refuses to raise the feature level unless every other node has a link, and has named that level in its hello. A dead
/// node that is being removed does not count.
fn check_level(member: &ShardPeers, level: FeatureLevel) -> Result<(), (ErrorCode, String)> {
    let state = &member.state;
    let image = state.topics.image();
    let leaders = state.topics.leaders();
    for node in image.members().keys().filter(|node| **node != state.node && level > image.level()) {
        let reason = match member.levels.borrow().get(node).filter(|_| leaders.linked.contains(node)) {
            None if leaders.relayed.contains(node) => format!(
                "node {node} is running, but node {} cannot connect to it to check its version: fix the network",
                state.node
            ),
            None if image.traits(*node).departure == Some(Decommission::Removal) => continue,
            None => format!("node {node} is down, so its version is unknown: start it, or remove it"),
            Some(theirs) if *theirs < level => {
                format!("node {node} supports only level {theirs}: upgrade its binary")
            }
            Some(_) => continue,
        };
        return Err((ErrorCode::PolicyViolation, reason));
    }
    Ok(())
}

/// Waits a while until every node that can be reached has a version, because the client may ask any of them next.
async fn spread(member: &ShardPeers, version: MetadataVersion) {
    let state = &member.state;
    let deadline = member.state.shard.now() + SPREAD_WAIT;
    let lags = || state.topics.leaders().reached().any(|node| member.versions.borrow().get(node) < Some(&version));
    while lags() && timeout_at(&state.shard, deadline, member.version_heard.notified()).await.is_ok() {}
}

//! Handles the requests of `ouzel backup restore --topic NAME`: BeginRestore, Import, RestoreGroup and FinishRestore.

use std::rc::Rc;
use std::time::Duration;

use ouzel_broker_core::{Command, RestoreStart};
use ouzel_protocol::holders::Holder;
use ouzel_protocol::native::{
    Api, BeginRestoreRequest, BeginRestoreResponse, Field, FinishRestoreRequest, ImportRequest, RestoreGroupRequest,
    RestoreGroupResponse, response_frame,
};
use ouzel_protocol::{ErrorCode, TopicId};
use ouzel_runtime::timeout_at;

use crate::api::native::connection::NativeConnection;
use crate::connection::request::Request;
use crate::net::connection_error::ConnectionError;
use crate::partitions::import::import;
use crate::peers::call::{CallError, CallResult};
use crate::requests::change_log::Requester;
use crate::shard::metadata_changes::{change, refresh};

/// The largest request without records. It has room for a share partition with the most unfinished records.
pub(super) const BODY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// How long a restore waits for leaders to report the final offsets of a topic that has only just been deleted.
const FINAL_OFFSET_WAIT: Duration = Duration::from_secs(3);

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    let body = request.body.clone();
    match request.header.api {
        Api::BeginRestore | Api::RestoreGroup | Api::FinishRestore if body.len() > BODY_BYTES_MAX => {
            let message = format!("the request is larger than {BODY_BYTES_MAX} bytes");
            connection.refuse(&request.header, ErrorCode::MessageTooLarge, &message, request.resources);
        }
        Api::BeginRestore => respond(connection, request, begin(connection, BeginRestoreRequest::decode(&body)?).await),
        Api::Import => respond(connection, request, import(&connection.state, ImportRequest::decode(&body)?).await),
        Api::RestoreGroup => respond(connection, request, group(connection, RestoreGroupRequest::decode(&body)?).await),
        Api::FinishRestore => {
            respond(connection, request, finish(connection, FinishRestoreRequest::decode(&body)?).await);
        }
        other => unreachable!("{other:?} is not part of a restore"),
    }
    Ok(())
}

async fn begin(connection: &NativeConnection, request: BeginRestoreRequest) -> CallResult<BeginRestoreResponse> {
    let state = &connection.state;
    let BeginRestoreRequest { name, partitions, replication_factor, configs, plan, original_id } = request;
    refresh(state).await;

    // Keys must go to the same partitions as before, including those that were added after the backup.
    let original_count = original_id.and_then(|topic_id| state.topics.image().last_partition_count(topic_id));
    let partitions = partitions.max(original_count.unwrap_or(0));

    let new_id = || TopicId(state.shard.random().max(1));
    let command = Command::BeginRestore {
        name: name.clone(),
        topic_id: new_id(),
        partitions,
        replication_factor,
        configs,
        holder: Holder::UNKNOWN,
        start: RestoreStart { plan, kept_id: new_id() },
    };
    propose(connection, command).await?;

    refresh(state).await;
    let Some(topic) = state.topics.image().topic_named(&name).filter(|topic| topic.is_restoring()).cloned() else {
        return Err(CallError::new(
            ErrorCode::PolicyViolation,
            "the restore was cancelled or finished by someone else",
        ));
    };

    let deleted_ends = || state.topics.image().deleted_ends(&topic, original_id);
    let reported = state.topics.until(|| deleted_ends().iter().all(Option::is_some));
    // A leader that was down during the deletion never reports.
    let _ = timeout_at(&state.shard, state.shard.now() + FINAL_OFFSET_WAIT, reported).await;
    Ok(BeginRestoreResponse { topic_id: topic.topic_id, deleted_ends: deleted_ends() })
}

async fn group(connection: &NativeConnection, mut request: RestoreGroupRequest) -> CallResult<RestoreGroupResponse> {
    let requester = requester(connection);
    let is_change = !request.offsets.is_empty() || !request.shares.is_empty();
    let change = format!("restore the positions of group {} in topic {}", request.group, request.topic_id);

    if request.holder == Holder::UNKNOWN {
        request.holder = requester.holder.clone();
    }
    let outcome = connection.services.groups.restore(request).await;
    if is_change {
        requester.log_outcome(change, outcome.as_ref().err().map(|error| error.code));
    }
    Ok(RestoreGroupResponse { has_old_assignment: outcome? })
}

async fn finish(connection: &NativeConnection, request: FinishRestoreRequest) -> CallResult<()> {
    propose(connection, Command::FinishRestore { topic_id: request.topic_id, gaps: request.gaps }).await
}

async fn propose(connection: &NativeConnection, command: Command) -> CallResult<()> {
    if !command.is_encodable() {
        return Err(CallError::new(ErrorCode::InvalidRequest, "the request has too many settings or gaps"));
    }
    let outcome = change(&connection.state, &requester(connection), command).await;
    outcome.map(drop).map_err(|(code, message)| CallError::new(code, message))
}

pub(super) fn requester(connection: &NativeConnection) -> Requester {
    let authorizer = connection.gate.authorizer();
    Requester::new(connection.peer, connection.protocol.into(), &authorizer.client_id).authorized_by(&authorizer)
}

pub(super) fn respond(connection: &NativeConnection, request: Request, outcome: CallResult<impl Field>) {
    let Request { header, resources, .. } = request;
    match outcome {
        Ok(response) => {
            connection.respond(response_frame(header.api, header.correlation, |out| response.write(out)), resources);
        }
        Err(error) => connection.refuse(&header, error.code, &error.message, resources),
    }
}

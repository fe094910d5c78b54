//! Handles the requests of `ouzel mirror`: DescribeMirrors, AlterMirrors, MirrorGroup and ImportMany.

use std::rc::Rc;

use futures_util::future::join_all;
use ouzel_broker_core::{Command, MetadataError};
use ouzel_protocol::native::{
    AlterMirrorsRequest, Api, DescribeMirrorsResponse, ImportManyRequest, ImportManyResponse, ImportResult,
    MIRROR_TOPIC_COUNT_MAX, MirrorChange, MirrorDescription, MirrorGroupRequest, MirrorGroupResponse, Reader,
};
use ouzel_protocol::{ErrorCode, FeatureLevel};
use ouzel_runtime::pace;

use super::restore::{BODY_BYTES_MAX, requester, respond};
use crate::api::native::connection::NativeConnection;
use crate::connection::request::Request;
use crate::limits::{TEXT_COPY_COUNT, UNPACED_BYTES_MAX};
use crate::net::connection_error::ConnectionError;
use crate::partitions::import::import;
use crate::peers::call::{CallError, CallResult};
use crate::requests::paced::offload_if;
use crate::shard::metadata_changes::{change, confirm, propose};
use crate::shard::state::ShardState;
use crate::shard::work_memory::{Growth, OverBudget, WorkGrant};

/// Work memory of a mirror or a problem in a response, without its texts.
const ROW_BYTES: usize = 256;

pub(crate) async fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<(), ConnectionError> {
    let state = &connection.state;
    let body = request.body.clone();
    let is_large = body.len() > UNPACED_BYTES_MAX;
    match request.header.api {
        Api::AlterMirrors | Api::MirrorGroup if body.len() > BODY_BYTES_MAX => {
            let message = format!("the request is larger than {BODY_BYTES_MAX} bytes");
            connection.refuse(&request.header, ErrorCode::MessageTooLarge, &message, request.resources);
        }
        Api::DescribeMirrors => {
            Reader::new("describe mirrors request", &body).finish()?;
            describe(connection, request).await;
        }
        Api::AlterMirrors => {
            let body = offload_if(is_large, &state.shard, async move { AlterMirrorsRequest::decode(&body) }).await?;
            respond(connection, request, alter(connection, body.change).await);
        }
        Api::MirrorGroup => {
            let body = offload_if(is_large, &state.shard, async move { MirrorGroupRequest::decode(&body) }).await?;
            respond(connection, request, group(connection, body).await);
        }
        Api::ImportMany => {
            respond(connection, request, Ok(import_many(state, ImportManyRequest::decode(&body)?).await));
        }
        other => unreachable!("{other:?} is not a request about mirrors"),
    }
    Ok(())
}

async fn describe(connection: &NativeConnection, mut request: Request) {
    // A copier that saw an old state could take a promoted topic for a mirror.
    if !confirm(&connection.state).await {
        let code = ErrorCode::NotController;
        return connection.refuse(&request.header, code, code.message(), request.resources);
    }
    // Every command begins with this request, so it fails before it has started any work.
    if let Err(error) = check_level(&connection.state) {
        return connection.refuse(&request.header, error.code, &error.message, request.resources);
    }

    match visible_mirrors(connection, &mut request.resources.work).await {
        Ok(mirrors) => respond(connection, request, Ok(DescribeMirrorsResponse { mirrors })),
        Err(error) => connection.refuse_over_budget(&request.header, error, request.resources),
    }
}

async fn visible_mirrors(
    connection: &NativeConnection,
    grant: &mut WorkGrant,
) -> Result<Vec<MirrorDescription>, OverBudget> {
    let work = &connection.state.memory.work;
    *grant = work.grant(ROW_BYTES, Growth::Growing).await?;

    let image = connection.state.topics.image();
    let mut mirrors = Vec::new();
    for mirror in image.mirrors() {
        let visible = connection.gate.authorizer().view_of_mirror(mirror);
        if let Some(mirror) = visible {
            work.claim(grant, work_bytes(&mirror)).await?;
            mirrors.push(mirror);
        }
        pace().await;
    }
    Ok(mirrors)
}

fn work_bytes(mirror: &MirrorDescription) -> usize {
    let problems = &mirror.report.problems;
    let problem_bytes: usize = problems.iter().map(|problem| problem.text.len()).sum();
    let text_bytes = mirror.name.len() + mirror.state.source.cluster_id.len() + problem_bytes;
    (1 + problems.len()) * ROW_BYTES + text_bytes * TEXT_COPY_COUNT
}

async fn alter(connection: &NativeConnection, mirror_change: MirrorChange) -> CallResult<()> {
    let state = &connection.state;
    check_topic_count(mirror_change.topic_count())?;

    let command = Command::alter_mirrors(mirror_change, state.shard.random(), state.shard.wall_ms());
    // Reports arrive every few seconds, and would drown the other changes in the audit log.
    let outcome = if command.is_mirror_report() {
        propose(state, command).await
    } else {
        change(state, &requester(connection), command).await
    };
    outcome.map(drop).map_err(|(code, message)| CallError::new(code, message))
}

async fn group(connection: &NativeConnection, request: MirrorGroupRequest) -> CallResult<MirrorGroupResponse> {
    check_topic_count(request.topics.len())?;
    // The coordinator may be on a node that doesn't know this call yet.
    check_level(&connection.state)?;

    let holder = requester(connection).holder;
    Ok(MirrorGroupResponse { outcome: connection.services.groups.mirror(request, holder).await? })
}

/// Runs the imports concurrently, so that they share commits.
async fn import_many(state: &ShardState, request: ImportManyRequest) -> ImportManyResponse {
    let outcomes = join_all(request.imports.into_iter().map(|one| import(state, one))).await;
    let results = outcomes.into_iter().map(|outcome| match outcome {
        Ok(response) => ImportResult { error: ErrorCode::None, message: String::new(), response: Some(response) },
        Err(error) => ImportResult { error: error.code, message: error.message, response: None },
    });
    ImportManyResponse { results: results.collect() }
}

fn check_level(state: &ShardState) -> CallResult<()> {
    let level = state.topics.image().level();
    if level < FeatureLevel::V0_2 {
        let refusal = MetadataError::LevelTooLow { needed: FeatureLevel::V0_2, level };
        return Err(CallError::new(ErrorCode::PolicyViolation, refusal));
    }
    Ok(())
}

fn check_topic_count(count: usize) -> CallResult<()> {
    if count <= MIRROR_TOPIC_COUNT_MAX {
        return Ok(());
    }
    let message = format!("a request can name at most {MIRROR_TOPIC_COUNT_MAX} mirrors, got {count}");
    Err(CallError::new(ErrorCode::InvalidRequest, message))
}

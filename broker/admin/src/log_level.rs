//! Changes this node's log level at runtime, until the process exits.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use ouzel_admin_api as api;
use ouzel_broker::{LogLevel, log_level};

use super::Admin;
use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody};

pub(super) async fn describe(State(admin): State<Arc<Admin>>) -> HandlerResult<api::NodeLevel> {
    let log = offered()?;
    Ok(Json(api::NodeLevel { node: admin.node.0, level: log.current(), initial_level: log.initial() }))
}

pub(super) async fn change(
    admin: State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::LevelChange>,
) -> HandlerResult<api::NodeLevel> {
    let api::LevelChange { level } = body.parse("change the log level")?;
    let log = offered()?;
    let level = level.unwrap_or_else(|| log.initial());
    log.update(&|_| level.clone())
        .map_err(|why| HttpError::of(StatusCode::BAD_REQUEST, "the log level was not changed", why))?;
    client.requester().log(format_args!("set the log level to {level}"));
    describe(admin).await
}

fn offered() -> Result<&'static dyn LogLevel, HttpError> {
    log_level().map_err(|why| HttpError::not_found("this node's log level is not available", why))
}

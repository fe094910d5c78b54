//! Changes this node's log level at runtime, until the process exits. The binary sets up logging, and gives this module
//! a handle to the level.

use std::sync::{Arc, OnceLock};

use axum::extract::State;
use axum::http::StatusCode;
use ouzel_admin_api as api;

use super::Admin;
use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody};

/// A process has one log, however many brokers it runs.
static LEVEL: OnceLock<Box<dyn LogLevel>> = OnceLock::new();

/// The level of the log of this process, like `info,ouzel_storage=debug`.
pub trait LogLevel: Send + Sync {
    /// Returns the level in force.
    fn current(&self) -> String;

    /// Returns the level with which the process has started.
    fn initial(&self) -> String;

    /// Changes the level.
    ///
    /// # Errors
    /// The reason for people, if the text is no level.
    fn set(&self, level: &str) -> Result<(), String>;
}

/// Lets the admin servers of this process show and change the level. Only the first call counts.
pub fn offer_log_level(level: impl LogLevel + 'static) {
    LEVEL.get_or_init(|| Box::new(level));
}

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
    log.set(&level).map_err(|why| HttpError::of(StatusCode::BAD_REQUEST, "the log level was not changed", why))?;
    client.requester().log(format_args!("set the log level to {level}"));
    describe(admin).await
}

fn offered() -> Result<&'static dyn LogLevel, HttpError> {
    let why = "the broker is embedded in another program, which controls logging";
    LEVEL.get().map(Box::as_ref).ok_or_else(|| HttpError::not_found("this node's log level is not available", why))
}

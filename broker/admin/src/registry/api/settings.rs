//! Handles `/config` and `/mode`, for the whole registry or for one subject.

use std::sync::Arc;

use axum::extract::State;
use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::Operation;
use ouzel_schemas::api::{ConfigRequest, ConfigResponse, ModeBody, is_blank};
use ouzel_schemas::registry::{RegistryError, Settings};
use ouzel_schemas::{Compatibility, Mode};
use serde::Deserialize;

use super::{ApiError, ApiResult, Json, Params, Query, authorize};
use crate::Admin;
use crate::gate::HttpClient;

/// The subject in the path. Without one, the request is about the whole registry.
#[derive(Deserialize)]
pub(super) struct Scope {
    subject: Option<String>,
}

pub(super) async fn config(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(scope): Params<Scope>,
    query: Query,
) -> ApiResult<ConfigResponse> {
    let settings = scope.read(&admin, &client, &query).await?;
    match scope.subject.filter(|_| !query.default_to_global) {
        None => Ok(Json(with_default(settings))),
        Some(subject) => own_config(settings, subject),
    }
}

pub(super) async fn set_config(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(scope): Params<Scope>,
    Json(request): Json<ConfigRequest>,
) -> ApiResult<ConfigRequest> {
    if let Some((name, _)) = request.others.iter().find(|(_, value)| !is_blank(value)) {
        let name: String = name.chars().take(64).collect();
        let why = format!("This registry has no setting '{name}'; it only has 'compatibility' and 'normalize'");
        return Err(ApiError::new(422, why));
    }
    let level = request.compatibility.map(|text| text.parse::<Compatibility>());
    let level = level.transpose().map_err(|_| RegistryError::InvalidCompatibility)?;
    let normalize = request.normalize;
    if level.is_none() && normalize.is_none() {
        return Err(RegistryError::InvalidCompatibility.into());
    }

    let response =
        ConfigRequest { compatibility: level.map(|level| level.to_string()), normalize, ..Default::default() };
    let what = format!("set {}", serde_json::to_string(&response).expect("all keys are strings"));
    let edit = |settings: &mut Settings| {
        settings.compatibility = level.or(settings.compatibility);
        settings.normalize = normalize.or(settings.normalize);
    };
    scope.change(&admin, &client, &what, false, edit).await?;
    Ok(Json(response))
}

pub(super) async fn reset_config(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(scope): Params<Scope>,
) -> ApiResult<ConfigResponse> {
    let edit = |settings: &mut Settings| *settings = Settings { mode: settings.mode, ..Settings::default() };
    let before = scope.change(&admin, &client, "reset the compatibility level", false, edit).await?;
    match scope.subject {
        None => Ok(Json(with_default(before))),
        Some(subject) => own_config(before, subject),
    }
}

pub(super) async fn mode(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(scope): Params<Scope>,
    query: Query,
) -> ApiResult<ModeBody> {
    let settings = scope.read(&admin, &client, &query).await?;
    mode_response(settings.mode, scope.subject.filter(|_| !query.default_to_global))
}

pub(super) async fn set_mode(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(scope): Params<Scope>,
    query: Query,
    Json(request): Json<ModeBody>,
) -> ApiResult<ModeBody> {
    let mode: Mode = request.mode.parse().map_err(|_| RegistryError::InvalidMode)?;
    if mode == Mode::Import {
        client.authorizer.check(Operation::Alter, Resource::CLUSTER)?;
    }
    let what = format!("set the mode to {mode}");
    scope.change(&admin, &client, &what, query.force, |settings| settings.mode = Some(mode)).await?;
    mode_response(Some(mode), None)
}

pub(super) async fn reset_mode(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    Params(scope): Params<Scope>,
) -> ApiResult<ModeBody> {
    let before = scope.change(&admin, &client, "reset the mode", false, |settings| settings.mode = None).await?;
    mode_response(before.mode, scope.subject)
}

impl Scope {
    /// Returns the settings. Every user may read the global ones, because they apply to every subject.
    async fn read(&self, admin: &Admin, client: &HttpClient, query: &Query) -> Result<Settings, ApiError> {
        let subject = self.subject.as_deref();
        subject.map(|subject| authorize(client, Operation::Describe, subject)).transpose()?;
        admin.registry.log.catch_up().await?;
        Ok(admin.registry.log.read(|state| match query.default_to_global {
            true => state.inherited_settings(subject),
            false => state.own_settings(subject),
        }))
    }

    /// Changes the settings, and returns those from before.
    async fn change(
        &self,
        admin: &Admin,
        client: &HttpClient,
        what: &str,
        force: bool,
        edit: impl Fn(&mut Settings),
    ) -> Result<Settings, ApiError> {
        let subject = self.subject.as_deref();
        let action = match subject {
            Some(subject) => {
                authorize(client, Operation::AlterConfigs, subject)?;
                format!("{what} for subject {subject}")
            }
            None => {
                client.authorizer.check(Operation::Alter, Resource::CLUSTER)?;
                format!("{what} for the schema registry")
            }
        };
        admin.registry.change(client, &action, |state, writer| state.configure(writer, subject, force, &edit)).await
    }
}

fn with_default(settings: Settings) -> ConfigResponse {
    ConfigResponse {
        compatibility_level: Some(settings.compatibility.unwrap_or_default()),
        normalize: settings.normalize,
    }
}

fn own_config(Settings { compatibility, normalize, .. }: Settings, subject: String) -> ApiResult<ConfigResponse> {
    if compatibility.is_none() && normalize.is_none() {
        return Err(RegistryError::NoSubjectConfig(subject).into());
    }
    Ok(Json(ConfigResponse { compatibility_level: compatibility, normalize }))
}

/// Returns a mode. If it has to be the `subject`'s own, it has no default.
fn mode_response(mode: Option<Mode>, subject: Option<String>) -> ApiResult<ModeBody> {
    match (mode, subject) {
        (None, Some(subject)) => Err(RegistryError::NoSubjectMode(subject).into()),
        (mode, _) => Ok(Json(ModeBody { mode: mode.unwrap_or_default().to_string() })),
    }
}

//! Mirrors as JSON, in the format of `ouzel mirror status --json`.

use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;

use super::Admin;
use super::gate::HttpClient;
use super::responses::{HandlerResult, Json};

pub(super) async fn list(State(admin): State<Arc<Admin>>, client: HttpClient) -> HandlerResult<api::Mirrors> {
    let image = admin.calls().view().await?.image;
    let visible = image.mirrors().filter_map(|mirror| client.authorizer.view_of_mirror(mirror));
    let mut mirrors = Vec::from_iter(visible.map(api::Mirror::from));
    mirrors.sort_by(|one, other| one.topic.cmp(&other.topic));
    Ok(Json(api::Mirrors { mirrors }))
}

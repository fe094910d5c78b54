//! The settings of one group as JSON, and their changes. The group need not exist.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker_core::access::Resource;
use ouzel_broker_core::{Command, GroupSetting, MetadataImage};
use ouzel_protocol::access::Operation;
use ouzel_protocol::holders::Holder;

use super::Admin;
use super::changes::propose_about;
use super::gate::HttpClient;
use super::responses::{HandlerResult, Json, JsonBody, PathParams};

pub(super) async fn list(
    State(admin): State<Arc<Admin>>,
    PathParams(group): PathParams<String>,
) -> HandlerResult<api::GroupSettings> {
    let image = admin.calls().view().await?.image;
    let own = image.group_settings(&group);
    let mut warnings = warnings(&image, &group);

    let rows = GroupSetting::ALL.iter().map(|setting| {
        let default =
            setting.cluster_key.map_or_else(|| setting.default.to_owned(), |key| key.text(image.setting(key)));
        let (value, source) = match own.get(setting.name) {
            Some(value) => (value.to_owned(), "group"),
            None if default == setting.default => (default.clone(), "default"),
            None => (default.clone(), "cluster"),
        };
        api::ResourceSetting {
            key: setting.name,
            value,
            source,
            default,
            explain: setting.about,
            range: setting.expected(),
            warning: warnings.remove(setting.name),
            is_ignored: false,
        }
    });
    Ok(Json(api::GroupSettings { settings: rows.collect(), group }))
}

pub(super) async fn change(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    PathParams(group): PathParams<String>,
    body: JsonBody<api::GroupChange>,
) -> HandlerResult<api::GroupChanged> {
    let changes = Vec::from_iter(body.parse("change a group")?.configs);
    client.authorizer.check_group_settings(&changes)?;
    let command = Command::AlterGroupSettings { group: group.clone(), changes, holder: Holder::UNKNOWN };
    let partial_failure = propose_about(&admin, &client, command, &format!("group {group}"), "changed").await?;

    let sees_settings = client.authorizer.allows(Operation::DescribeConfigs, Resource::group(&group));
    let view = admin.calls().view().await.ok().filter(|_| sees_settings);
    let warnings = view.map(|view| warnings(&view.image, &group));
    Ok(Json(api::GroupChanged { group, changed: true, partial_failure, warnings }))
}

fn warnings(image: &MetadataImage, group: &str) -> BTreeMap<String, String> {
    image.group_warnings(group).into_iter().map(|warning| (warning.key.to_owned(), warning.message)).collect()
}

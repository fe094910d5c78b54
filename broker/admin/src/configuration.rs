//! Lists the broker's settings as JSON, and changes the cluster-wide ones. A setting shows its value at startup unless
//! a cluster-wide value overrides it.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::ShownSetting;
use ouzel_broker_core::{ClusterKey, ClusterSettings, Command, MetadataImage};

use super::Admin;
use super::changes::propose_about;
use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody};

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<api::Configuration> {
    let mut settings = admin.settings.clone();
    let mut changeable = Vec::new();
    let mut changed = Vec::new();

    // Before the broker serves, there is no image, and the response has the settings of the start.
    if let Some(image) = admin.calls().view().await.ok().map(|view| view.image) {
        show_cluster(&mut settings, &image);
        let names = ClusterSettings::defaults().map(|(name, _)| name);
        changeable.extend(names.filter(|name| ClusterKey::named(name).is_none_or(|key| image.is_changeable(key))));
        changed.extend(image.changes_in_force().entries().into_keys());
    }
    Json(api::Configuration { settings: settings.into_iter().map(row).collect(), changeable, changed })
}

pub(super) async fn change(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::ConfigurationChange>,
) -> HandlerResult<api::ConfigurationChanged> {
    let api::ConfigurationChange { configs, accept_loss } = body.parse("change settings")?;
    let image = admin.calls().view().await?.image;
    let losses = losses(&image, &configs);
    if !losses.is_empty() && !accept_loss {
        return Err(HttpError::conflict("this change requires accept_loss", losses));
    }

    let command = Command::AlterCluster { configs: configs.into_iter().collect() };
    let shortfall = propose_about(&admin, &client, command, "the configuration", "changed").await?;
    Ok(Json(api::ConfigurationChanged { changed: true, shortfall }))
}

/// Returns a sentence for each change that shortens a retention. A removal counts with the value that it uncovers.
fn losses(image: &MetadataImage, configs: &BTreeMap<String, Option<String>>) -> Vec<String> {
    let configured = image.configured_settings().entries();
    let losses = ClusterSettings::defaults().filter_map(|(key, default)| {
        let value = configs.get(key)?.as_ref().or(configured.get(key)).unwrap_or(&default);
        image.shortens_retention(key, value).then(|| format!("with {key}={value}, the cluster will delete data sooner"))
    });
    losses.collect()
}

/// Replaces the values that the cluster hides.
fn show_cluster(settings: &mut [ShownSetting], image: &MetadataImage) {
    let changed = image.changes_in_force().entries();
    let differences = image.differing_settings();
    let warnings = image.topic_defaults().warnings_as_defaults();
    for setting in settings {
        let differing = differences.iter().find(|differing| differing.key == setting.key);
        let Some(value) = changed.get(&*setting.key).or(differing.map(|differing| &differing.of_cluster)) else {
            continue;
        };
        (setting.value, setting.effective, setting.source) = (value.clone(), value.clone(), "cluster".to_owned());
        let warning = warnings.iter().find(|warning| warning.key == setting.key);
        setting.warning = warning.map(|warning| warning.message.clone()).or_else(|| differing.map(ToString::to_string));
    }
}

fn row(setting: ShownSetting) -> api::Setting {
    let ShownSetting { key, value, effective, source, default, range, explain, why, warning } = setting;
    api::Setting { key, value, effective, source, default, range, explain, why, warning }
}

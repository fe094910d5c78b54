//! Lists the broker's settings as JSON, and changes the cluster-wide ones. A setting shows its value at startup unless
//! a cluster-wide value overrides it.

use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::ShownSetting;
use ouzel_broker_core::{ClusterKey, ClusterSettings, Command, MetadataImage};

use super::Admin;
use super::changes::{propose_about, refuse_losses};
use super::gate::HttpClient;
use super::responses::{HandlerResult, Json, JsonBody};
use super::retention_check::Scope;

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
    let configs = Vec::from_iter(configs);
    if !accept_loss {
        refuse_losses(&admin, &client, Scope::Cluster, &configs).await?;
    }

    let command = Command::AlterCluster { configs };
    let partial_failure = propose_about(&admin, &client, command, "the configuration", "changed").await?;
    Ok(Json(api::ConfigurationChanged { changed: true, partial_failure }))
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

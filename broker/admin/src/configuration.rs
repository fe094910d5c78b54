//! The settings of the broker as JSON: their values at its start, or those of the cluster that hide them.

use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker::ShownSetting;
use ouzel_broker_core::MetadataImage;

use super::Admin;
use super::responses::Json;

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Json<api::Configuration> {
    // Before the broker serves, there is no image, and the response has the settings of the start.
    let mut settings = admin.settings.clone();
    if let Some(image) = admin.calls().view().await.ok().map(|view| view.image) {
        show_cluster(&mut settings, &image);
    }
    Json(api::Configuration { settings: settings.into_iter().map(row).collect() })
}

/// Replaces the values that the cluster hides.
fn show_cluster(settings: &mut [ShownSetting], image: &MetadataImage) {
    let changed = image.changed_settings().entries();
    let differences = image.differing_settings();
    let warnings = image.topic_defaults().warnings_as_defaults();
    for setting in settings {
        let differing = differences.iter().find(|differing| differing.key == setting.key);
        let Some(value) = differing.map(|differing| &differing.of_cluster).or(changed.get(&*setting.key)) else {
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

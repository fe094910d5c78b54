//! The settings of the broker as JSON: their values at its start, and the cluster-wide defaults of topics that were
//! changed since.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use ouzel_broker_core::{ConfigOrigin, MetadataImage, TopicConfig};
use serde_json::json;

use super::Admin;
use super::responses::json_of;

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> Response {
    // Before the broker serves, there is no image, and the response has the settings of the start.
    let image = admin.calls().view().await.ok().map(|view| view.image);
    let warnings = image.as_ref().map(|image| image.topic_defaults().warnings_as_defaults()).unwrap_or_default();
    let mut settings = admin.settings.clone();
    for setting in &mut settings {
        if let Some(changed) = image.as_ref().and_then(|image| changed_value(image, &setting.key)) {
            (setting.value, setting.effective, setting.source) = (changed.clone(), changed, "cluster".to_owned());
            let warning = warnings.iter().find(|warning| warning.key == setting.key);
            setting.warning = warning.map(|warning| warning.message.clone());
        }
    }
    json_of(&json!({ "settings": settings }))
}

/// Returns the value that was set for the whole cluster while it ran.
fn changed_value(image: &MetadataImage, key: &str) -> Option<String> {
    if key == "num.partitions" {
        return image.partition_count_default().map(|count| count.to_string());
    }
    let setting = TopicConfig::setting_of_broker(key)?;
    let (value, origin) = image.topic_defaults().values(setting, ConfigOrigin::Cluster).next()?;
    (origin == ConfigOrigin::Cluster).then(|| value.to_owned())
}

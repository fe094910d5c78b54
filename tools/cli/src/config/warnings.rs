//! Warnings about settings and variables that are legal, but are not obeyed as written. Pure.

use std::ffi::OsString;

use ouzel_broker::BrokerConfig;

use super::setting::{ENVIRONMENT_PREFIX, variable};
use super::{ENVIRONMENT_OTHERS, SETTINGS, nearest};

/// Returns the warning for a setting of a broker; `None` if the broker obeys its value.
pub(super) fn of_setting(key: &str, config: &BrokerConfig) -> Option<String> {
    if key == "rack" && config.cluster.rack.is_some() && config.cluster.peer.is_none() {
        return Some("rack has no effect: without `peer` or `join`, this node is in no cluster".to_owned());
    }
    let of_topics = config.topic_config.warnings_as_defaults();
    of_topics.into_iter().find(|warning| warning.key == key).map(|warning| warning.message)
}

/// Returns a warning for each `OUZEL_*` variable that no command reads.
pub(crate) fn unknown_variables(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Vec<String> {
    let names = environment.into_iter().map(|(name, _)| name.to_string_lossy().into_owned());
    let unknown = |name: String| {
        let others = ENVIRONMENT_OTHERS.iter().map(|other| (*other).to_owned());
        let known: Vec<String> = SETTINGS.iter().map(variable).chain(others).collect();
        let near = nearest::suggestion(&name, known.iter().map(String::as_str));
        (!known.contains(&name)).then(|| format!("environment variable {name} has no effect{near}"))
    };
    names.filter(|name| name.starts_with(ENVIRONMENT_PREFIX)).filter_map(unknown).collect()
}

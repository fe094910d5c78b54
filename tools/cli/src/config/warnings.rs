//! Warnings about settings and variables that are legal, but are not obeyed as written.

use std::ffi::OsString;

use ouzel_broker::{BrokerConfig, HostSize, SETTINGS, Setting};

use super::setting::{ENVIRONMENT_OTHERS, ENVIRONMENT_PREFIX, is_of_a_service, variable};
use super::{host, nearest};
use crate::units::human_bytes;

/// Returns the warning for a setting of a broker; `None` if the broker obeys its value.
pub(super) fn of_setting(key: &str, config: &BrokerConfig) -> Option<String> {
    if key == "rack" && config.cluster.rack.is_some() && config.cluster.peer.is_none() {
        return Some("rack has no effect: without `peer` or `join`, this node is not part of a cluster".to_owned());
    }
    if key == "memory.bytes.max" {
        return of_memory(config, host::measure_memory());
    }
    let of_topics = config.cluster_settings.for_node(config.remote.url.is_some()).topics().warnings_as_defaults();
    of_topics.into_iter().find(|warning| warning.key == key).map(|warning| warning.message)
}

/// Returns a warning for a setting of the bucket on a broker that has none.
pub(super) fn of_missing_bucket(setting: &Setting, text: &str, config: &BrokerConfig) -> Option<String> {
    let is_ignored = setting.is_of_bucket() && text != setting.default && config.remote.url.is_none();
    is_ignored.then(|| format!("{} has no effect: without remote.storage.url, this node has no bucket", setting.key))
}

/// Returns a warning if the host cannot spare the memory that the broker may take.
fn of_memory(config: &BrokerConfig, host: HostSize) -> Option<String> {
    let usable_bytes = host.memory_bytes_usable();
    if config.memory_bytes_max <= usable_bytes {
        return None;
    }
    let shards = host.shards_auto(config.shards, Some(usable_bytes));
    let fewer_shards = if shards < config.shards { format!(" and shards to {shards}") } else { String::new() };
    Some(format!(
        "memory.bytes.max is {}, but the host or its cgroup has only {}, so the kernel may kill the broker; provide \
         more memory, or lower memory.bytes.max to {}MiB{fewer_shards}",
        human_bytes(config.memory_bytes_max),
        human_bytes(host.memory_bytes),
        usable_bytes >> 20,
    ))
}

/// Returns a warning for each `OUZEL_*` variable that no command reads.
pub(crate) fn unknown_variables(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Vec<String> {
    let own = environment
        .into_iter()
        .filter(|(name, text)| !is_of_a_service(&name.to_string_lossy(), &text.to_string_lossy()));
    let names = own.map(|(name, _)| name.to_string_lossy().into_owned());
    let unknown = |name: String| {
        let others = ENVIRONMENT_OTHERS.iter().map(|other| (*other).to_owned());
        let known: Vec<String> = SETTINGS.iter().map(variable).chain(others).collect();
        let near = nearest::suggestion(&name, known.iter().map(String::as_str));
        (!known.contains(&name)).then(|| format!("environment variable {name} has no effect{near}"))
    };
    names.filter(|name| name.starts_with(ENVIRONMENT_PREFIX)).filter_map(unknown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_that_need_more_memory_than_the_host_has_get_a_warning() {
        let host = HostSize { memory_bytes: 512 << 20, ..HostSize::UNLIMITED };
        let warning = |shards| {
            let memory_bytes_max = host.memory_bytes_auto(shards);
            of_memory(&BrokerConfig { shards, memory_bytes_max, ..BrokerConfig::new("d") }, host)
        };
        assert_eq!(warning(24), None);
        assert!(warning(64).is_some_and(|text| text.ends_with("to 384MiB and shards to 24")));
    }
}

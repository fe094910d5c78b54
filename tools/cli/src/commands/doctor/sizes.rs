//! Checks whether memory and journal are large enough for the largest requests and batches, and whether the host has
//! that memory. Pure.

use ouzel_broker::BrokerConfig;

use super::finding::Finding;

pub(super) fn look(config: &BrokerConfig) -> Finding {
    let check = "request size";
    let limits = config.size_limits();
    match limits.remedy() {
        Some(remedy) => Finding::warning(check, format!("{limits}; larger ones get MESSAGE_TOO_LARGE"), remedy),
        None => Finding::good(check, limits.to_string()),
    }
}

/// Returns a finding if the host cannot spare the memory of the broker.
pub(super) fn look_at_memory(config: &BrokerConfig) -> Option<Finding> {
    let warning = config.settings.iter().find(|shown| shown.key == "memory.bytes.max")?.warning.as_ref()?;
    let (seen, remedy) = warning.split_once("; ")?;
    Some(Finding::warning("memory", seen, remedy))
}

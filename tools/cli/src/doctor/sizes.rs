//! Checks whether memory and journal are large enough for the largest requests and batches. Pure.

use ouzel_broker::BrokerConfig;

use super::finding::Finding;

pub(super) fn look(config: &BrokerConfig) -> Finding {
    let check = "request size";
    let limits = config.size_limits();
    match limits.remedy() {
        Some(remedy) => Finding::wanting(check, format!("{limits}; larger ones get MESSAGE_TOO_LARGE"), remedy),
        None => Finding::good(check, limits.to_string()),
    }
}

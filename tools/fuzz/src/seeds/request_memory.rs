//! Seeds of the target that floods a broker: requests that once took hundreds of megabytes.

use ouzel_protocol::kafka::ApiKey;

use crate::targets::request_memory::{Names, Plan};

pub(super) fn of(target: &str) -> Option<Vec<Vec<u8>>> {
    let plans = [
        Plan::new(ApiKey::OffsetFetch, 8, [1000, 0, 0], Names::Known),
        Plan::new(ApiKey::DescribeGroups, 4, [1000, 0, 0], Names::Known),
        Plan::new(ApiKey::Produce, 9, [3, 1000, 0], Names::Distinct),
    ];
    (target == "request-memory").then(|| plans.iter().map(Plan::to_bytes).collect())
}

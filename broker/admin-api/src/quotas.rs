//! Quotas of users and client ids.

use std::collections::BTreeMap;

use ouzel_protocol::access::{QuotaEntity, QuotaKey, QuotaName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The quotas of the cluster.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Quotas {
    pub quotas: Vec<ListedQuota>,
    pub left_out: usize,
}

/// A quota in a response.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedQuota {
    /// A description of the clients that the quota applies to.
    pub entity: String,
    #[serde(flatten)]
    pub quota: Quota,
}

/// A quota: the clients it applies to, and their limits in bytes per second per node. A null rate means unlimited.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Quota {
    pub user: Option<String>,
    pub each_user: bool,
    pub client_id: Option<String>,
    pub each_client_id: bool,
    pub producer_byte_rate: Option<u64>,
    pub consumer_byte_rate: Option<u64>,
}

impl From<(&QuotaEntity, &BTreeMap<QuotaKey, u64>)> for ListedQuota {
    fn from((entity, rates): (&QuotaEntity, &BTreeMap<QuotaKey, u64>)) -> Self {
        let quota = Quota {
            user: entity.user.as_ref().and_then(QuotaName::as_option).map(str::to_owned),
            each_user: entity.user == Some(QuotaName::Default),
            client_id: entity.client_id.as_ref().and_then(QuotaName::as_option).map(str::to_owned),
            each_client_id: entity.client_id == Some(QuotaName::Default),
            producer_byte_rate: rates.get(&QuotaKey::ProducerByteRate).copied(),
            consumer_byte_rate: rates.get(&QuotaKey::ConsumerByteRate).copied(),
        };
        Self { entity: entity.to_string(), quota }
    }
}

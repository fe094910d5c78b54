//! Quotas as JSON, in the format of `ouzel quota list --json`.

use std::sync::Arc;

use axum::extract::State;
use ouzel_admin_api as api;
use ouzel_broker_core::access::AccessChange;
use ouzel_protocol::access::{QuotaEntity, QuotaKey, QuotaName};

use super::Admin;
use super::access::{invalid, propose};
use super::gate::HttpClient;
use super::responses::{HandlerResult, HttpError, Json, JsonBody, first_rows};

pub(super) async fn list(State(admin): State<Arc<Admin>>) -> HandlerResult<api::Quotas> {
    let image = admin.calls().view().await?.image;
    let enforced = || image.access().quotas().filter(|(_, rates)| !rates.is_empty());
    let quotas = first_rows(enforced().map(api::ListedQuota::from));
    let left_out = enforced().count() - quotas.len();
    Ok(Json(api::Quotas { quotas, left_out }))
}

/// Replaces both limits of some clients.
pub(super) async fn set(
    State(admin): State<Arc<Admin>>,
    client: HttpClient,
    body: JsonBody<api::Quota>,
) -> HandlerResult<api::ListedQuota> {
    let quota = body.parse("set a quota")?;
    let entity = QuotaEntity {
        user: part("user", quota.user.as_deref(), quota.each_user)?,
        client_id: part("client_id", quota.client_id.as_deref(), quota.each_client_id)?,
        ip: None,
    };
    let rates = vec![
        (QuotaKey::ProducerByteRate, quota.producer_byte_rate),
        (QuotaKey::ConsumerByteRate, quota.consumer_byte_rate),
    ];
    if rates.iter().any(|(_, rate)| *rate > Some(i64::MAX as u64)) {
        return Err(invalid("a quota must be below 2^63"));
    }

    let listed = api::ListedQuota { entity: entity.to_string(), quota };
    let change = AccessChange::SetQuotas { entity, rates, stored: Vec::new() };
    propose(&admin, &client, vec![change], "the quota", "changed").await?;
    Ok(Json(listed))
}

fn part(field: &str, name: Option<&str>, is_each: bool) -> Result<Option<QuotaName>, HttpError> {
    match (name, is_each) {
        (Some(_), true) => Err(invalid(format!("send either {field} or each_{field}"))),
        (None, false) => Ok(None),
        _ => Ok(Some(name.into())),
    }
}

//! Handles DescribeClientQuotas and AlterClientQuotas. `handlers.rs` has already checked the client's permission on the
//! cluster.

use ouzel_broker_core::KafkaKey;
use ouzel_broker_core::access::AccessChange;
use ouzel_protocol::access::{QuotaEntity, QuotaKey, QuotaName};
use ouzel_protocol::kafka::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlteredQuotas, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribedQuotas, EntityPart, Float64, KafkaError, QuotaAlteration, QuotaChange,
    QuotaComponent, QuotaValue, quota_match,
};

use super::acls::command;
use super::refusal::{ApiError, change_all, error_code, error_message, repeated};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::limits::TEXT_COPY_COUNT;
use crate::requests::paced::Paced;
use crate::shard::metadata_changes::refresh;

/// Work memory of the quotas of one entity without its names, in bytes.
const ENTITY_BYTES: usize = 640;

pub(super) async fn describe(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeClientQuotasRequest<'_> = request.message_paced().await?;
    if let Err(ApiError { error: error_code, message }) = check_filter(&body) {
        let response = DescribeClientQuotasResponse {
            throttle_time_ms: 0,
            error_code,
            error_message: Some(&message),
            entries: None,
        };
        return permit.respond(connection, &response);
    }
    refresh(&connection.state).await;
    let image = connection.state.topics.image();
    let matching: Vec<_> = image.access().quotas().filter_paced(|(entity, _)| matches(&body, entity)).await;
    let name_bytes =
        |entity: &QuotaEntity| entity.parts().filter_map(|(_, name)| name.as_option()).map(str::len).sum::<usize>();
    let bytes = matching.iter().map(|(entity, _)| ENTITY_BYTES + TEXT_COPY_COUNT * name_bytes(entity)).sum();
    if let Err(error) = permit.claim(connection, bytes).await {
        return refuse(connection, request, permit, error).await;
    }
    let entries = matching.iter().map(|(entity, rates)| DescribedQuotas {
        entity: entity.parts().map(|(kind, name)| EntityPart::from((kind, name))).collect(),
        values: rates
            .iter()
            .map(|(key, rate)| (<&str>::from(key), *rate as f64))
            .chain(image.access().stored_quotas(entity).filter_map(|(key, text)| Some((key, text.parse().ok()?))))
            .map(|(key, value)| QuotaValue { key, value: Float64(value) })
            .collect(),
    });
    let response = DescribeClientQuotasResponse {
        error_message: None,
        entries: Some(entries.collect_paced().await.into()),
        ..Default::default()
    };
    permit.respond(connection, &response)
}

/// Refuses a mistaken filter, whose empty result would look as if there were no quotas.
fn check_filter(filter: &DescribeClientQuotasRequest<'_>) -> Result<(), ApiError> {
    let mut kinds = Vec::new();
    for component in &filter.components {
        let kind = component.entity_type;
        if kind.is_empty() || kinds.contains(&kind) {
            return Err(invalid("An entity type must appear at most once in a filter."));
        }
        if !["user", "client-id", "ip"].contains(&kind) {
            return Err(ApiError::new(KafkaError::UNSUPPORTED_VERSION, "The entity types are user, client-id and ip."));
        }
        match (component.match_type, component.name) {
            (quota_match::EXACT, Some(_)) | (quota_match::DEFAULT | quota_match::ANY, None) => kinds.push(kind),
            _ => return Err(invalid("A filter needs a known match type, and a name only for an exact match.")),
        }
    }
    if kinds.len() > 1 && kinds.contains(&"ip") {
        return Err(invalid("An ip filter cannot be combined with a user or client-id filter."));
    }
    Ok(())
}

fn matches(filter: &DescribeClientQuotasRequest<'_>, entity: &QuotaEntity) -> bool {
    let has_part = |component: QuotaComponent<'_>| {
        let part = entity.parts().find(|(kind, _)| *kind == component.entity_type);
        part.is_some_and(|(_, name)| match component.match_type {
            quota_match::EXACT => name.as_option() == component.name,
            quota_match::DEFAULT => *name == QuotaName::Default,
            _ => true,
        })
    };
    filter.components.iter().all(has_part) && (!filter.strict || entity.parts().count() == filter.components.len())
}

pub(super) async fn alter(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: AlterClientQuotasRequest<'_> = request.message_paced().await?;
    let changes = body.entries.iter().map(|entry| command(change_of(&entry)?));
    let outcomes = change_all(&connection.state, request.requester(connection), changes, body.validate_only).await;
    let entries = body.entries.iter().zip(&outcomes).map(|(entry, outcome)| AlteredQuotas {
        error_code: error_code(outcome),
        error_message: error_message(outcome),
        entity: entry.entity,
    });
    permit
        .respond_paced(connection, entries, |entries| AlterClientQuotasResponse { entries, ..Default::default() })
        .await
}

fn change_of(entry: &QuotaAlteration<'_>) -> Result<AccessChange, ApiError> {
    let entity = QuotaEntity::from_parts(entry.entity.iter().map(|part| (part.entity_type, part.entity_name)));
    let entity = entity.ok_or_else(|| invalid("Quotas are for a user, a client-id, both of them, or an ip."))?;
    if !repeated(entry.ops.iter().map(|change| change.key)).is_empty() {
        return Err(invalid("A quota must appear at most once."));
    }

    let mut rates = Vec::new();
    let mut stored = Vec::new();
    for QuotaChange { key, value: Float64(value), remove } in &entry.ops {
        let value = (!remove).then_some(value);
        match (KafkaKey::quota(&entity, key), key.parse::<QuotaKey>()) {
            // As in Kafka, removing a quota that cannot exist succeeds.
            (None, _) if remove => {}
            (None, _) => return Err(invalid(&format!("{key} is not a quota for this kind of entity."))),
            (Some(_), Ok(key)) => rates.push((key, value.map(byte_rate).transpose()?)),
            (Some(_), Err(_)) => stored.push((key.to_owned(), value.map(as_text))),
        }
    }
    Ok(AccessChange::SetQuotas { entity, rates, stored })
}

fn byte_rate(value: f64) -> Result<u64, ApiError> {
    if (1.0..=i64::MAX as f64).contains(&value) && value.fract() == 0.0 {
        return Ok(value as u64);
    }
    Err(invalid("A byte rate must be a whole number from 1 to 2^63."))
}

/// Formats a number so that it parses back exactly. Whole numbers have no fraction, and extreme ones have an exponent.
fn as_text(value: f64) -> String {
    format!("{value:?}").trim_end_matches(".0").to_owned()
}

fn invalid(message: &str) -> ApiError {
    ApiError::new(KafkaError::INVALID_REQUEST, message)
}

//! DescribeClientQuotas (48) and AlterClientQuotas (49): quotas of users and client ids (KIP-546). Owns their layouts.
//! Any core.
//!
//! Changes by version: 1 flexible.

use super::array::Array;
use super::error::KafkaError;
use super::field::Float64;
use super::table::structures;
use crate::access::QuotaName;

/// The ways in which a component of a filter selects names.
pub mod quota_match {
    /// The name in the component.
    pub const EXACT: i8 = 0;
    /// The default.
    pub const DEFAULT: i8 = 1;
    /// Every name, and the default.
    pub const ANY: i8 = 2;
}

structures! {
    /// A filter for the quotas to list.
    DescribeClientQuotasRequest<'a> {
        components: Array<'a, QuotaComponent<'a>> => 0..;
        /// Set to leave out entities with parts that no component names.
        strict: bool => 0..;
    }

    /// A condition for one part of an entity.
    QuotaComponent<'a> {
        entity_type: &'a str => 0..;
        /// See [`quota_match`].
        match_type: i8 => 0..;
        name: Option<&'a str> => 0.., default Some("");
    }

    /// The quotas that match.
    DescribeClientQuotasResponse<'a> {
        throttle_time_ms: i32 => 0..;
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        entries: Option<Array<'a, DescribedQuotas<'a>>> => 0.., default Some(Array::EMPTY);
    }

    /// The quotas of one entity.
    DescribedQuotas<'a> {
        entity: Array<'a, EntityPart<'a>> => 0..;
        values: Array<'a, QuotaValue<'a>> => 0..;
    }

    /// One part of an entity.
    EntityPart<'a> {
        entity_type: &'a str => 0..;
        /// Null for the default.
        entity_name: Option<&'a str> => 0.., default Some("");
    }

    /// One quota.
    QuotaValue<'a> {
        key: &'a str => 0..;
        value: Float64 => 0..;
    }
}

structures! {
    /// Quotas to set or remove.
    AlterClientQuotasRequest<'a> {
        entries: Array<'a, QuotaAlteration<'a>> => 0..;
        validate_only: bool => 0..;
    }

    /// The changes for one entity.
    QuotaAlteration<'a> {
        entity: Array<'a, EntityPart<'a>> => 0..;
        ops: Array<'a, QuotaChange<'a>> => 0..;
    }

    /// The change of one quota.
    QuotaChange<'a> {
        key: &'a str => 0..;
        value: Float64 => 0..;
        remove: bool => 0..;
    }

    /// The result for each entity.
    AlterClientQuotasResponse<'a> {
        throttle_time_ms: i32 => 0..;
        entries: Array<'a, AlteredQuotas<'a>> => 0..;
    }

    /// The result for one entity.
    AlteredQuotas<'a> {
        error_code: KafkaError => 0..;
        error_message: Option<&'a str> => 0.., default Some("");
        entity: Array<'a, EntityPart<'a>> => 0..;
    }
}

impl<'a> From<(&'a str, &'a QuotaName)> for EntityPart<'a> {
    fn from((entity_type, name): (&'a str, &'a QuotaName)) -> Self {
        Self { entity_type, entity_name: name.as_option() }
    }
}

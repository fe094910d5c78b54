//! CreateDelegationToken (38), RenewDelegationToken (39), ExpireDelegationToken (40) and DescribeDelegationToken (41).
//! ouzel issues no tokens, and responds like a Kafka broker that has them turned off. Any core.
//!
//! Changes by version: 2 flexible; 3 a token can be created for another user.

use super::array::Array;
use super::error::KafkaError;
use super::table::structures;

structures! {
    /// A request for a new token.
    CreateDelegationTokenRequest<'a> {
        owner_principal_type: Option<&'a str> => 3.., default Some("");
        owner_principal_name: Option<&'a str> => 3.., default Some("");
        renewers: Array<'a, TokenPrincipal<'a>> => 0..;
        max_lifetime_ms: i64 => 0..;
    }

    /// The owner or a renewer of a token.
    TokenPrincipal<'a> {
        principal_type: &'a str => 0..;
        principal_name: &'a str => 0..;
    }

    /// The new token.
    CreateDelegationTokenResponse<'a> {
        error_code: KafkaError => 0..;
        principal_type: &'a str => 0..;
        principal_name: &'a str => 0..;
        token_requester_principal_type: &'a str => 3..;
        token_requester_principal_name: &'a str => 3..;
        issue_timestamp_ms: i64 => 0..;
        expiry_timestamp_ms: i64 => 0..;
        max_timestamp_ms: i64 => 0..;
        token_id: &'a str => 0..;
        hmac: &'a [u8] => 0..;
        throttle_time_ms: i32 => 0..;
    }

    /// A request to extend the life of a token.
    RenewDelegationTokenRequest<'a> {
        hmac: &'a [u8] => 0..;
        renew_period_ms: i64 => 0..;
    }

    /// The token's new expiry time.
    RenewDelegationTokenResponse {
        error_code: KafkaError => 0..;
        expiry_timestamp_ms: i64 => 0..;
        throttle_time_ms: i32 => 0..;
    }

    /// A request to shorten the life of a token.
    ExpireDelegationTokenRequest<'a> {
        hmac: &'a [u8] => 0..;
        expiry_time_period_ms: i64 => 0..;
    }

    /// The token's new expiry time.
    ExpireDelegationTokenResponse {
        error_code: KafkaError => 0..;
        expiry_timestamp_ms: i64 => 0..;
        throttle_time_ms: i32 => 0..;
    }

    /// The owners whose tokens should be listed.
    DescribeDelegationTokenRequest<'a> {
        /// Null for all owners.
        owners: Option<Array<'a, TokenPrincipal<'a>>> => 0.., default Some(Array::EMPTY);
    }

    /// The tokens of those owners.
    DescribeDelegationTokenResponse<'a> {
        error_code: KafkaError => 0..;
        tokens: Array<'a, DescribedDelegationToken<'a>> => 0..;
        throttle_time_ms: i32 => 0..;
    }

    /// One token.
    DescribedDelegationToken<'a> {
        principal_type: &'a str => 0..;
        principal_name: &'a str => 0..;
        token_requester_principal_type: &'a str => 3..;
        token_requester_principal_name: &'a str => 3..;
        issue_timestamp: i64 => 0..;
        expiry_timestamp: i64 => 0..;
        max_timestamp: i64 => 0..;
        token_id: &'a str => 0..;
        hmac: &'a [u8] => 0..;
        renewers: Array<'a, TokenPrincipal<'a>> => 0..;
    }
}

//! Handles DescribeUserScramCredentials and AlterUserScramCredentials. `handlers.rs` has already checked the client's
//! permission on the cluster. Responses never contain salts or keys.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_broker_core::access::AccessChange;
use ouzel_protocol::access::{ScramCredential, ScramMechanism};
use ouzel_protocol::kafka::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, AlteredUser, CredentialInfo,
    CredentialUpsertion, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, DescribedUser,
    KafkaError,
};
use ouzel_security::scram::SaltedPassword;

use super::acls::command;
use super::refusal::{ApiError, change_all, error_code, error_message, repeated, repeated_paced};
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::api::kafka::row_response::RowResponse;
use crate::requests::paced::Paced;
use crate::shard::metadata_changes::refresh;

pub(super) async fn describe(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeUserScramCredentialsRequest<'_> = request.message_paced().await?;
    refresh(&connection.state).await;
    let image = connection.state.topics.image();
    let named = || body.users.iter().flatten().map(|user| user.name);
    let repeated = repeated_paced(named()).await;
    let mut users = BTreeSet::new();
    named().for_each_paced(|user| _ = users.insert(user)).await;
    if users.is_empty() {
        users.extend(image.access().users().map(|(user, _)| user));
    }
    let head = |results| DescribeUserScramCredentialsResponse { error_message: None, results, ..Default::default() };
    let mut response = RowResponse::begin(connection, request, permit, users.len(), head)?;
    for user in users {
        let (error_code, credentials) = match image.access().credentials(user) {
            _ if repeated.contains(user) => (KafkaError::DUPLICATE_RESOURCE, &[][..]),
            [] => (KafkaError::RESOURCE_NOT_FOUND, &[][..]),
            credentials => (KafkaError::NONE, credentials),
        };
        let info = |one: &ScramCredential| CredentialInfo {
            mechanism: one.mechanism as i8,
            iterations: one.iterations.cast_signed(),
        };
        let error_message = (!error_code.is_none()).then(|| error_code.message());
        if !response
            .push(DescribedUser {
                user,
                error_code,
                error_message,
                credential_infos: credentials.iter().map(info).collect(),
            })
            .await?
        {
            break;
        }
    }
    response.send().await
}

/// The rows of a request that name one user: the mechanisms to delete, and the credentials to set.
type UserRows<'a> = (Vec<i8>, Vec<CredentialUpsertion<'a>>);

pub(super) async fn alter(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: AlterUserScramCredentialsRequest<'_> = request.message_paced().await?;
    let mut users: BTreeMap<&str, UserRows<'_>> = BTreeMap::new();
    body.deletions.iter().for_each_paced(|row| users.entry(row.name).or_default().0.push(row.mechanism)).await;
    body.upsertions.iter().for_each_paced(|row| users.entry(row.name).or_default().1.push(row)).await;
    let changes = users.iter().map(|(user, rows)| command(change_of(user, rows)?));
    let outcomes = change_all(&connection.state, request.requester(connection), changes, false).await;
    let results = users.into_keys().zip(&outcomes).map(|(user, outcome)| AlteredUser {
        user,
        error_code: error_code(outcome),
        error_message: error_message(outcome),
    });
    permit
        .respond_paced(connection, results, |results| AlterUserScramCredentialsResponse {
            results,
            ..Default::default()
        })
        .await
}

fn change_of(user: &str, (deleted, set): &UserRows<'_>) -> Result<AccessChange, ApiError> {
    let numbers = deleted.iter().copied().chain(set.iter().map(|row| row.mechanism));
    if !repeated(numbers).is_empty() || !(deleted.is_empty() || set.is_empty()) {
        let message = "A request cannot alter a credential twice, or both set and delete credentials of one user.";
        return Err(ApiError::new(KafkaError::DUPLICATE_RESOURCE, message));
    }
    let user = user.to_owned();
    if set.is_empty() {
        let mechanisms = deleted.iter().copied().map(mechanism).collect::<Result<_, _>>()?;
        return Ok(AccessChange::DeleteCredentials { user, mechanisms });
    }
    Ok(AccessChange::SetCredentials { user, credentials: set.iter().map(credential).collect::<Result<_, _>>()? })
}

fn credential(row: &CredentialUpsertion<'_>) -> Result<ScramCredential, ApiError> {
    let mechanism = mechanism(row.mechanism)?;
    if row.salted_password.len() != mechanism.key_bytes() {
        return Err(ApiError::new(KafkaError::UNACCEPTABLE_CREDENTIAL, "The salted password has the wrong length."));
    }
    let iterations = row.iterations.cast_unsigned();
    Ok(SaltedPassword { mechanism, iterations, salt: row.salt.to_vec(), hash: row.salted_password.to_vec() }
        .credential())
}

fn mechanism(number: i8) -> Result<ScramMechanism, ApiError> {
    ScramMechanism::from_repr(number)
        .ok_or_else(|| ApiError::new(KafkaError::UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism."))
}

//! Requests to read and change users, ACLs and quotas. They need permissions on the cluster. A broker without a token
//! has only quotas. It finds no users, and refuses the other requests with [`ErrorCode::SecurityDisabled`].

use std::collections::BTreeMap;

use ouzel_protocol::ErrorCode;
use ouzel_protocol::access::{AclBinding, AclBindingFilter, QuotaEntity, QuotaKey, ScramMechanism};
use ouzel_protocol::kafka::{
    AclCreation, AclFilter, AlterClientQuotasRequest, AlterClientQuotasResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, CreateAclsRequest, CreateAclsResponse, CredentialDeletion, CredentialInfo,
    DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    EntityPart, Float64, QuotaAlteration, QuotaChange, UserName,
};
#[cfg(feature = "tls")]
use ouzel_protocol::security::Secret;

use crate::admin::Admin;
use crate::control::{ControlResponse, version};
use crate::error::ClientError;

/// A user who has a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserDescription {
    /// The user's name, without the `User:` prefix.
    pub name: String,
    /// The SCRAM mechanisms that the user has a password for, each with its iteration count.
    pub mechanisms: Vec<(ScramMechanism, u32)>,
}

impl Admin {
    /// Returns the users who have a stored password, sorted by name. The list is empty if security is disabled.
    ///
    /// # Errors
    /// Fails if you are not authorized, or no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn users(&self) -> Result<Vec<UserDescription>, ClientError> {
        self.cluster().retried(|| self.ask_for_users(None)).await
    }

    /// Creates a user or changes their password, for both SCRAM mechanisms. Only salted hashes are sent to the broker,
    /// which closes any connection that authenticated with the old password.
    ///
    /// # Errors
    /// Fails if security is disabled, you are not authorized, the name is invalid, or the retries exceed the operation
    /// timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the password may or may not change. It is safe to call this again.
    #[cfg(feature = "tls")]
    pub async fn set_password(&self, user: &str, password: &Secret) -> Result<(), ClientError> {
        use ouzel_protocol::kafka::CredentialUpsertion;
        use ouzel_protocol::security::scram::SaltedPassword;

        let salted = [ScramMechanism::Sha256, ScramMechanism::Sha512].map(|one| SaltedPassword::new(one, password));
        let alter = || async {
            let upsertions = salted.iter().map(|salted| CredentialUpsertion {
                name: user,
                mechanism: salted.mechanism as i8,
                iterations: salted.iterations.cast_signed(),
                salt: &salted.salt,
                salted_password: &salted.hash,
            });
            let request = AlterUserScramCredentialsRequest { upsertions: upsertions.collect(), ..Default::default() };
            self.alter_user(&request).await
        };
        self.cluster().retried(alter).await
    }

    /// Deletes a user's passwords and closes their connections. The user's ACLs and quotas remain.
    ///
    /// # Errors
    /// Fails with [`ErrorCode::ResourceNotFound`] if there is no such user. Also fails if you are not authorized, or
    /// the retries exceed the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the user may or may not be deleted.
    pub async fn delete_user(&self, user: &str) -> Result<(), ClientError> {
        let found = self.cluster().retried(|| self.ask_for_users(Some(user))).await?;
        let alter = || async {
            let mechanisms = found.iter().flat_map(|found| &found.mechanisms);
            let deletions = mechanisms.map(|(one, _)| CredentialDeletion { name: user, mechanism: *one as i8 });
            let request = AlterUserScramCredentialsRequest { deletions: deletions.collect(), ..Default::default() };
            self.alter_user(&request).await
        };
        match self.cluster().retried(alter).await {
            // An attempt whose response was lost has deleted the user.
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(()),
            other => other,
        }
    }

    /// Returns the ACLs that match a filter, sorted. The default filter matches all of them.
    ///
    /// # Errors
    /// Fails if security is disabled, you are not authorized, or no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn acls(&self, filter: &AclBindingFilter) -> Result<Vec<AclBinding>, ClientError> {
        let describe = || async {
            let request = DescribeAclsRequest::from(AclFilter::from(filter));
            let response = self.cluster().ask(version::ACLS, &request).await?;
            let described = response.decode::<DescribeAclsResponse<'_>>()?;
            response.check(described.error_code, described.error_message)?;
            let mut acls = Vec::new();
            for resource in &described.resources {
                for acl in &resource.acls {
                    let row = AclCreation {
                        resource_type: resource.resource_type,
                        resource_name: resource.resource_name,
                        resource_pattern_type: resource.pattern_type,
                        principal: acl.principal,
                        host: acl.host,
                        operation: acl.operation,
                        permission_type: acl.permission_type,
                    };
                    acls.push(parse_acl(&response, &row)?);
                }
            }
            acls.sort();
            Ok(acls)
        };
        self.cluster().retried(describe).await
    }

    /// Adds ACLs, ignoring any that already exist.
    ///
    /// # Errors
    /// Fails if security is disabled, you are not authorized, an ACL is invalid, or the retries exceed the operation
    /// timeout. When the broker rejects one ACL, it may still have added the others.
    ///
    /// # Cancel safety
    /// If you drop the future, the ACLs may or may not be added. It is safe to call this again.
    pub async fn create_acls(&self, acls: &[AclBinding]) -> Result<(), ClientError> {
        let create = || async {
            let request = CreateAclsRequest { creations: acls.iter().map(AclCreation::from).collect() };
            let response = self.cluster().ask(version::ACLS, &request).await?;
            let results = response.decode::<CreateAclsResponse<'_>>()?.results;
            results.iter().try_for_each(|result| response.check(result.error_code, result.error_message))
        };
        self.cluster().retried(create).await
    }

    /// Deletes the ACLs that match any of the filters, and returns them sorted. If the request had to be retried, the
    /// result leaves out those that an earlier attempt deleted.
    ///
    /// # Errors
    /// Fails if security is disabled, you are not authorized, or the retries exceed the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the ACLs may or may not be deleted. It is safe to call this again.
    pub async fn delete_acls(&self, filters: &[AclBindingFilter]) -> Result<Vec<AclBinding>, ClientError> {
        let delete = || async {
            let request = DeleteAclsRequest { filters: filters.iter().map(AclFilter::from).collect() };
            let response = self.cluster().ask(version::ACLS, &request).await?;
            let mut acls = Vec::new();
            for result in &response.decode::<DeleteAclsResponse<'_>>()?.filter_results {
                response.check(result.error_code, result.error_message)?;
                for acl in &result.matching_acls {
                    response.check(acl.error_code, acl.error_message)?;
                    let row = AclCreation {
                        resource_type: acl.resource_type,
                        resource_name: acl.resource_name,
                        resource_pattern_type: acl.pattern_type,
                        principal: acl.principal,
                        host: acl.host,
                        operation: acl.operation,
                        permission_type: acl.permission_type,
                    };
                    acls.push(parse_acl(&response, &row)?);
                }
            }
            acls.sort();
            acls.dedup();
            Ok(acls)
        };
        self.cluster().retried(delete).await
    }

    /// Returns all quotas, sorted by entity. Rates are in bytes per second, and apply to each node separately.
    ///
    /// # Errors
    /// Fails if you are not authorized, or no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn quotas(&self) -> Result<Vec<(QuotaEntity, BTreeMap<QuotaKey, u64>)>, ClientError> {
        let describe = || async {
            let response = self.cluster().ask(version::CLIENT_QUOTAS, &DescribeClientQuotasRequest::default()).await?;
            let described = response.decode::<DescribeClientQuotasResponse<'_>>()?;
            response.check(described.error_code, described.error_message)?;
            // Leaves out the kinds of clients and quotas that only a later version knows.
            let known = described.entries.iter().flatten().filter_map(|entry| {
                let parts = entry.entity.iter().map(|part| (part.entity_type, part.entity_name));
                let rates = entry.values.iter().filter_map(|rate| Some((rate.key.parse().ok()?, rate.value.0 as u64)));
                Some((QuotaEntity::from_parts(parts)?, rates.collect()))
            });
            let mut quotas: Vec<_> = known.collect();
            quotas.retain(|(_, rates): &(_, BTreeMap<_, _>)| !rates.is_empty());
            quotas.sort();
            Ok(quotas)
        };
        self.cluster().retried(describe).await
    }

    /// Sets a quota, or removes it if `rate` is `None`. The rate is in bytes per second, and applies to each node
    /// separately.
    ///
    /// # Errors
    /// Fails if you are not authorized, the quota is invalid, or the retries exceed the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the quota may or may not change. It is safe to call this again.
    pub async fn set_quota(&self, entity: &QuotaEntity, key: QuotaKey, rate: Option<u64>) -> Result<(), ClientError> {
        let alter = || async {
            let value = Float64(rate.unwrap_or(0) as f64);
            let ops = [QuotaChange { key: key.into(), value, remove: rate.is_none() }].into();
            let entries = [QuotaAlteration {
                entity: entity.parts().map(|(kind, name)| EntityPart::from((kind, name))).collect(),
                ops,
            }]
            .into();
            let request = AlterClientQuotasRequest { entries, validate_only: false };
            let response = self.cluster().ask(version::CLIENT_QUOTAS, &request).await?;
            let result = response.only(&response.decode::<AlterClientQuotasResponse<'_>>()?.entries)?;
            response.check(result.error_code, result.error_message)
        };
        self.cluster().retried(alter).await
    }

    /// Describes the user with this name, or all users.
    async fn ask_for_users(&self, name: Option<&str>) -> Result<Vec<UserDescription>, ClientError> {
        let request = DescribeUserScramCredentialsRequest { users: name.map(|name| [UserName { name }].into()) };
        let response = self.cluster().ask(version::USER_SCRAM_CREDENTIALS, &request).await?;
        let described = response.decode::<DescribeUserScramCredentialsResponse<'_>>()?;
        response.check(described.error_code, described.error_message)?;
        let known =
            |info: CredentialInfo| Some((ScramMechanism::from_repr(info.mechanism)?, info.iterations.cast_unsigned()));
        let users = described.results.iter().map(|user| {
            // The client's own sentence for an unknown user is more exact than Kafka's.
            response.check(user.error_code, None)?;
            let mechanisms = user.credential_infos.iter().filter_map(known).collect();
            Ok(UserDescription { name: user.user.to_owned(), mechanisms })
        });
        users.collect()
    }

    async fn alter_user(&self, request: &AlterUserScramCredentialsRequest<'_>) -> Result<(), ClientError> {
        let response = self.cluster().ask(version::USER_SCRAM_CREDENTIALS, request).await?;
        let result = response.only(&response.decode::<AlterUserScramCredentialsResponse<'_>>()?.results)?;
        response.check(result.error_code, result.error_message)
    }
}

fn parse_acl(response: &ControlResponse, row: &AclCreation<'_>) -> Result<AclBinding, ClientError> {
    row.parse().ok_or_else(|| response.bad(format!("an ACL contains an unknown code: {row:?}")))
}

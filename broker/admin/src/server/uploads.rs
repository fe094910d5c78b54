//! Checks the ACLs before memory is reserved for a large body. Handlers only run once the whole body has arrived, so a
//! user without any rights could otherwise use up the budget by announcing bodies. The handlers still make their own
//! checks, because a permission can be revoked during an upload.

use axum::http::StatusCode;
use axum::http::request::Parts;
use ouzel_broker::admin::Authorizer;
use ouzel_broker_core::access::Resource;
use ouzel_protocol::access::Operation;
use ouzel_schemas::api::ADMIN_PREFIX;
use ouzel_security::server::login::Identity;
use percent_encoding::percent_decode_str;

use crate::limits::HTTP_UNCOUNTED_BYTES_MAX;
use crate::logins::{Origin, Port, user_agent};
use crate::registry::api::topic_of;
use crate::responses::HttpError;
use crate::{Admin, gate};

/// Checks that a client may make the call for which it is sending a large body.
pub(super) async fn check(
    admin: &Admin,
    head: &Parts,
    origin: Origin,
    identity: Option<&Identity>,
) -> Result<(), HttpError> {
    if !admin.logins.is_enforcing() {
        return Ok(());
    }
    let Some((operation, topic)) = permission_for(head.uri.path()) else {
        let why = format!("only records and schemas can exceed {HTTP_UNCOUNTED_BYTES_MAX} bytes; check the path");
        return Err(HttpError::of(StatusCode::PAYLOAD_TOO_LARGE, "the request body was rejected", why));
    };

    let security = admin.broker.security();
    let access = security.access().unwrap_or_default();
    let client_id = user_agent(&head.headers).to_owned();
    let authorizer = Authorizer::new(security, access, origin.address, identity.cloned(), client_id);
    if authorizer.allows(operation, Resource::topic(&topic)) {
        return Ok(());
    }

    // The ACL may just have been added through another node. On either port this request has no turn yet, so it has to
    // share the call in the same way as those of the `http` listener.
    gate::catch_up(admin, Port::Http).await?;
    Ok(authorizer.renewed().check(operation, Resource::topic(&topic))?)
}

/// Returns the operation and the topic that the handler of a path checks, if its body can be large.
fn permission_for(path: &str) -> Option<(Operation, String)> {
    let path = path.strip_prefix(ADMIN_PREFIX).unwrap_or(path);
    let decoded = |name: &str| percent_decode_str(name).decode_utf8_lossy().into_owned();
    let topic_of_subject = |subject: &str| topic_of(&decoded(subject)).to_owned();
    match Vec::from_iter(path.trim_matches('/').splitn(4, '/'))[..] {
        ["topics", topic, ..] => Some((Operation::Write, decoded(topic))),
        ["subjects", subject, "versions"] => Some((Operation::Write, topic_of_subject(subject))),
        ["subjects", subject] | ["compatibility", "subjects", subject, _] => {
            Some((Operation::Describe, topic_of_subject(subject)))
        }
        _ => None,
    }
}

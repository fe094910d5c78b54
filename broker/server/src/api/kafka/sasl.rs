//! Handles SaslHandshake and SaslAuthenticate for clients of both protocols, including re-authentication (KIP-368). If
//! authentication fails, the client gets the same message whatever the cause, and the connection is closed.

use std::fmt::Display;
use std::time::Duration;

use ouzel_protocol::kafka::{
    FRAME_LENGTH_BYTES, KafkaError, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
    SaslHandshakeResponse,
};
use ouzel_runtime::timeout_at;
use ouzel_security::sasl::Mechanism;
use ouzel_security::server::login::{AuthenticationError, Exchange, Identity, Progress};

use crate::api::kafka::authentication_state::AuthenticationStage;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit};
use crate::connection::Connection;
use crate::connection::frame_reader::FrameReader;
use crate::connection::read_body;
use crate::connection::request::RequestResources;
use crate::limits::{FAILED_LOGIN_LINGER, FAILED_LOGIN_PAUSE, LOGIN_FRAME_BYTES_MAX};
use crate::net::connection_error::ConnectionError;
use crate::security::concessions::{ListenerRules, WithoutTls};
use crate::security::logins::{AuthenticationOrigin, TOO_MANY_FAILURES};

/// Longest session that a client is told, in milliseconds. A token may name any expiry.
const LIFETIME_MS_MAX: u64 = 365 * 24 * 3600 * 1000;

pub(super) fn handshake(connection: &KafkaConnection, request: &KafkaRequest, permit: ResponsePermit) -> HandlerResult {
    let body: SaslHandshakeRequest<'_> = request.message()?;
    let login = &connection.login;
    let offered = offered_mechanisms(connection);
    let chosen = offered.iter().copied().find(|mechanism| mechanism.name() == body.mechanism);
    let is_renewal_with_another = login.mechanism.get().is_some_and(|first| chosen != Some(first));
    let (error_code, stage) = match (chosen, login.stage.take()) {
        // As in Kafka, a listener without authentication goes on.
        _ if offered.is_empty() => (KafkaError::ILLEGAL_SASL_STATE, AuthenticationStage::Idle),
        (None, _) => {
            record_failure(connection, "unknown", None, &"the client requested an unsupported SASL mechanism");
            (KafkaError::UNSUPPORTED_SASL_MECHANISM, AuthenticationStage::Failed)
        }
        (Some(mechanism), AuthenticationStage::Idle) if !is_renewal_with_another => (
            KafkaError::NONE,
            AuthenticationStage::Running {
                exchange: Box::new(Exchange::new(mechanism)),
                is_bare: request.version == 0,
            },
        ),
        _ => (KafkaError::ILLEGAL_SASL_STATE, AuthenticationStage::Failed),
    };
    login.stage.replace(stage);
    let mechanisms = offered.iter().map(|mechanism| mechanism.name()).collect();
    permit.respond(connection, &SaslHandshakeResponse { error_code, mechanisms })
}

pub(super) async fn authenticate(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
) -> HandlerResult {
    let body: SaslAuthenticateRequest<'_> = request.message()?;
    let outcome = step(connection, body.auth_bytes).await?;
    let response = match &outcome {
        Ok((message, lifetime_ms)) => SaslAuthenticateResponse {
            error_code: KafkaError::NONE,
            error_message: None,
            auth_bytes: message,
            session_lifetime_ms: lifetime_ms.cast_signed(),
        },
        Err(error_code) => {
            let text = "Authentication failed: wrong user, password or token. The broker's log has the reason.";
            let message = if *error_code == KafkaError::ILLEGAL_SASL_STATE { error_code.message() } else { text };
            SaslAuthenticateResponse { error_code: *error_code, error_message: Some(message), ..Default::default() }
        }
    };
    permit.respond(connection, &response)
}

/// Exchanges the messages that follow version 0 of the handshake. They have only a length, and a failure has none.
pub(super) async fn exchange_bare(connection: &KafkaConnection, frames: &mut FrameReader) -> HandlerResult {
    let state = &connection.state;
    while connection.login.is_bare() {
        let resources = RequestResources::new(connection.acquire_slot().await?, state, state.shard.now());
        let bytes = frames.kafka_frame(&state.shard, connection.watch()).await?.ok_or(ConnectionError::Closed)?;
        if bytes > LOGIN_FRAME_BYTES_MAX {
            return Err(ConnectionError::TooLarge { got: bytes, max: LOGIN_FRAME_BYTES_MAX });
        }
        let (message, _permits) = read_body(connection, frames, bytes).await?;
        let (message, _) = step(connection, &message).await?.map_err(|_| ConnectionError::Closed)?;
        let length: [u8; FRAME_LENGTH_BYTES] = (message.len() as u32).to_be_bytes();
        connection.respond([&length[..], &message].concat(), resources);
    }
    Ok(())
}

/// Lets a client whose authentication has failed close the connection first. kafka-python drops a response that arrives
/// together with the end, and its user would not learn the cause.
pub(super) async fn linger(connection: &KafkaConnection, frames: &mut FrameReader) {
    let shard = &connection.state.shard;
    let _ = timeout_at(shard, shard.now() + FAILED_LOGIN_LINGER, frames.begins()).await;
}

/// Takes the client's next message. Returns the broker's, with the lifetime of the session if the authentication is
/// complete.
async fn step(
    connection: &KafkaConnection,
    message: &[u8],
) -> Result<Result<(Vec<u8>, u64), KafkaError>, ConnectionError> {
    let Connection { state, gate, peer, .. } = &**connection;
    let login = &connection.login;
    if state.security.keys().is_none() {
        return Ok(Err(KafkaError::ILLEGAL_SASL_STATE));
    }
    let AuthenticationStage::Running { exchange, is_bare } = login.stage.replace(AuthenticationStage::Failed) else {
        return Ok(Err(KafkaError::ILLEGAL_SASL_STATE));
    };
    let was_refused = exchange.refusal().is_some();
    let stepped = connection.unless_closed(state.security.step(peer.ip(), *exchange, message)).await?;
    let (exchange, progress) = stepped.ok_or(ConnectionError::Slow("too many clients are waiting to authenticate"))?;
    let is_barred = |identity: &Identity| rules_of(connection).barred_users.contains(&identity.user);
    let progress = match progress {
        Ok(Progress::Success(identity, _)) if is_barred(&identity) => Err(AuthenticationError::UnknownUser),
        progress => progress,
    };
    let fail =
        |reason: &dyn Display| record_failure(connection, exchange.mechanism.name(), exchange.user.as_deref(), reason);
    let is_renewal_as_another =
        |identity: &Identity| login.mechanism.get().is_some() && gate.authorizer().user() != identity.user;
    let Some(pause) = verdict_pause(connection, &exchange, &progress) else {
        fail(&TOO_MANY_FAILURES);
        // Clients connect again after the end of a connection. Many give up after a refusal.
        return Err(ConnectionError::Closed);
    };
    match progress {
        Ok(Progress::Challenge(challenge)) => {
            // The client may give up at this challenge.
            exchange.refusal().into_iter().for_each(|error| fail(error));
            login.stage.replace(AuthenticationStage::Running { exchange: Box::new(exchange), is_bare });
            return Ok(Ok((challenge, 0)));
        }
        Ok(Progress::Success(identity, _)) if is_renewal_as_another(&identity) => {
            fail(&"the client tried to re-authenticate as another user")
        }
        Ok(Progress::Success(identity, last)) => {
            record_success(connection, exchange.mechanism, &identity);
            if !pause.is_zero() {
                connection.unless_closed(state.shard.sleep(pause)).await?;
            }
            let lifetime_ms = lifetime_ms(connection, &identity);
            gate.log_in(identity, lifetime_ms.map(Duration::from_millis));
            login.mechanism.set(Some(exchange.mechanism));
            login.stage.replace(AuthenticationStage::Idle);
            return Ok(Ok((last, lifetime_ms.unwrap_or(0))));
        }
        Err(_) if was_refused => {}
        Err(error) => fail(&error),
    }
    connection.unless_closed(state.shard.sleep(pause.max(FAILED_LOGIN_PAUSE))).await?;
    Ok(Err(KafkaError::SASL_AUTHENTICATION_FAILED))
}

fn offered_mechanisms(connection: &Connection) -> Vec<Mechanism> {
    let ListenerRules { without_tls, mechanisms, .. } = rules_of(connection);
    let has_tls = connection.gate.has_tls;
    if *without_tls == WithoutTls::Anonymous && !has_tls {
        return Vec::new();
    }
    let usable = connection.state.security.mechanisms(has_tls || *without_tls == WithoutTls::Sasl);
    usable.filter(|mechanism| mechanisms.as_ref().is_none_or(|enabled| enabled.contains(mechanism))).collect()
}

fn rules_of(connection: &Connection) -> &ListenerRules {
    connection.state.security.config.concessions.of_listener(&connection.listener().endpoint.listener)
}

/// Returns the pause before the client may learn the result of a step; `None` if it must not learn it.
fn verdict_pause(
    connection: &Connection,
    exchange: &Exchange,
    progress: &Result<Progress, AuthenticationError>,
) -> Option<Duration> {
    let is_right = match progress {
        Ok(Progress::Success(Identity { credential: Some(_), .. }, _)) => true,
        Err(AuthenticationError::WrongPassword | AuthenticationError::UnknownUser) => false,
        _ => return Some(Duration::ZERO),
    };
    let user = exchange.user.as_deref().unwrap_or_default();
    // A client that renews its session has proved this user's password before.
    if connection.gate.authorizer().identity().is_some_and(|old| old.user == user && old.credential.is_some()) {
        return Some(Duration::ZERO);
    }
    connection.state.security.verdict_pause(connection.peer.ip(), user, is_right)
}

/// Returns the time until the client must authenticate again; `None` for never.
fn lifetime_ms(connection: &Connection, identity: &Identity) -> Option<u64> {
    let now_ms = connection.state.shard.wall_ms().cast_unsigned();
    let of_token = identity.expiry.map(|expiry| expiry.saturating_mul(1000).saturating_sub(now_ms).max(1));
    let of_node = Some(connection.state.security.config.reauth_ms_max).filter(|ms| *ms > 0);
    of_token.into_iter().chain(of_node).min().map(|ms| ms.min(LIFETIME_MS_MAX))
}

fn record_success(connection: &Connection, mechanism: Mechanism, identity: &Identity) {
    let authorizer = connection.gate.authorizer();
    let origin = AuthenticationOrigin {
        address: connection.peer,
        client_id: &authorizer.client_id,
        mechanism: mechanism.name(),
        port: connection.protocol.into(),
    };
    connection.state.security.logged_in(origin, identity);
}

fn record_failure(connection: &Connection, mechanism: &str, user: Option<&str>, reason: &dyn Display) {
    connection.state.security.login_failed(
        connection.peer,
        &connection.gate.authorizer().client_id,
        mechanism,
        user,
        reason,
    );
}

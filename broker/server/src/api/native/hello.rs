//! Handles Hello, the first request on a native connection, in which the client introduces itself and both sides agree
//! on a protocol version.

use std::rc::Rc;

use ouzel_protocol::ErrorCode;
use ouzel_protocol::native::{
    Api, FEATURE_FOLLOWER_READS, FEATURE_LOGIN_REQUIRED, FEATURE_MIRRORS, FEATURE_TIERS, FEATURE_TRANSACTIONS,
    HelloRequest, HelloResponse, PROTOCOL_VERSION, response_frame,
};

use crate::api::native::connection::NativeConnection;
use crate::connection::request::Request;
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::security::produce_quota::split_proof;
use crate::shard::client_rack::ClientRack;

/// Handles a Hello. Returns `false` without a common version, or without the TLS that the node demands. The connection
/// ends after the response then.
pub(crate) fn handle(connection: &Rc<NativeConnection>, request: Request) -> Result<bool, ConnectionError> {
    let hello = HelloRequest::decode(&request.body)?;
    let state = &connection.state;
    if !(hello.version_min..=hello.version_max).contains(&PROTOCOL_VERSION) {
        let message = format!(
            "this broker supports protocol version {PROTOCOL_VERSION}, but the client supports {} to {}",
            hello.version_min, hello.version_max
        );
        connection.refuse(&request.header, ErrorCode::UnsupportedVersion, &message, request.resources);
        return Ok(false);
    }
    let (name, proof) = split_proof(&hello.client[..hello.client.floor_char_boundary(limits::CLIENT_NAME_BYTES_MAX)]);
    tracing::debug!(shard = state.index.0, peer = %connection.peer, client = %name.escape_debug(), "hello");
    let _ = connection.client.set(name.to_owned());
    connection.gate.producer_proof.set(proof);
    connection.gate.set_client_id(name);
    if connection.gate.lacks_tls() {
        state.security.login_failed(connection.peer, name, "none", None, &ConnectionError::NoTls);
        let message =
            "this broker requires TLS and authentication; `ouzel profile export` on its host prints the settings";
        connection.refuse(&request.header, ErrorCode::TlsRequired, message, request.resources);
        return Ok(false);
    }
    let features = hello.features & (FEATURE_FOLLOWER_READS | FEATURE_TIERS) | FEATURE_TRANSACTIONS | FEATURE_MIRRORS;
    connection.knows_tiers.set(features & FEATURE_TIERS != 0);
    if features & FEATURE_FOLLOWER_READS != 0 {
        connection.rack.set(ClientRack::own(state));
    }
    let response = HelloResponse {
        version: PROTOCOL_VERSION,
        features: if connection.gate.awaits_authentication() { features | FEATURE_LOGIN_REQUIRED } else { features },
        node: state.node,
        shard: state.index,
        shards: u16::try_from(state.links.len()).unwrap_or(u16::MAX),
        frame_bytes_max: u32::try_from(state.memory.budget.frame_bytes_max).unwrap_or(u32::MAX),
        broker: concat!("ouzel ", env!("CARGO_PKG_VERSION")).to_owned(),
    };
    let frame = response_frame(Api::Hello, request.header.correlation, |out| response.encode(out));
    connection.respond(frame, request.resources);
    Ok(true)
}

//! Tests of TLS and logins against a scripted peer. The tests of the broker cover the logins that succeed.

use std::time::Duration;

use ouzel_protocol::kafka::{KafkaError, SaslAuthenticateResponse, SaslHandshakeResponse};
use ouzel_protocol::native::error_frame;
use ouzel_protocol::security::tls::client_config;

use super::*;
use crate::client::Client;
use crate::security::{ClientSecurity, Login, Tls};
use crate::testing::{Peer, PeerStream, config, control_frame, hello_response, listen};

fn config_with(tls: Option<Tls>, login: Option<Login>) -> ClientConfig {
    ClientConfig { security: ClientSecurity { tls, login }, ..config() }
}

async fn accept_mechanism(stream: &mut PeerStream) {
    let (header, _) = stream.request().await.unwrap();
    stream.send(control_frame(&header, version::SASL_HANDSHAKE, &SaslHandshakeResponse::default())).await;
}

#[tokio::test]
async fn a_broker_that_requires_a_login_is_not_hidden_by_one_that_is_down() {
    let peer = Peer::start_raw(|mut stream| async move {
        stream.hello(&HelloResponse { features: FEATURE_LOGIN_REQUIRED, ..hello_response(1) }).await;
        stream.until_closed().await;
    });
    let error = Client::connect(format!("{},127.0.0.1:1", peer.address().await), config()).await.unwrap_err();
    assert!(matches!(error, ClientError::Login { .. }) && !error.is_retriable(), "{error}");
}

#[tokio::test]
async fn a_broker_that_requires_tls_says_so() {
    let peer = Peer::start_raw(|mut stream| async move {
        let (header, _) = stream.request().await.unwrap();
        stream.send(error_frame(header.api, header.correlation, ErrorCode::TlsRequired, "use TLS")).await;
    });
    let error = OpenStream::connect(&peer.address().await, &config()).await.unwrap_err();
    assert!(error.is_denied() && error.to_string().ends_with("use TLS"), "{error}");
}

#[tokio::test]
async fn a_peer_without_tls_is_denied_but_a_closed_socket_is_retriable() {
    for (response, is_denied) in [("HTTP/1.1 400 Bad Request\r\n\r\n", true), ("", false)] {
        let (listener, address) = listen();
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.read_u8().await.unwrap();
            socket.write_all(response.as_bytes()).await.unwrap();
            socket.shutdown().await.unwrap();
            let _ = socket.read_to_end(&mut Vec::new()).await;
        });
        let config = config_with(Some(Tls::new(client_config(Vec::new(), None))), None);
        let error = OpenStream::connect(&address, &config).await.unwrap_err();
        assert_eq!((error.is_denied(), error.is_retriable()), (is_denied, !is_denied), "{error}");
    }
}

#[tokio::test]
async fn each_password_is_tried_on_a_new_connection() {
    let (listener, address) = listen();
    let peer = async {
        for _ in 0..2 {
            let mut stream = PeerStream::new(listener.accept().await.unwrap().0);
            stream.hello(&hello_response(1)).await;
            accept_mechanism(&mut stream).await;
            let (header, _) = stream.request().await.unwrap();
            let error_code = KafkaError::SASL_AUTHENTICATION_FAILED;
            let refusal = SaslAuthenticateResponse { error_code, ..Default::default() };
            stream.send(control_frame(&header, version::SASL_AUTHENTICATE, &refusal)).await;
        }
    };
    let config = config_with(None, Some(Login::password("alice", "old".into()).or_password("new".into())));
    let both = async { tokio::join!(OpenStream::connect(&address, &config), peer).0 };
    let error = timeout(Duration::from_secs(30), both).await.unwrap().unwrap_err();
    assert!(error.is_denied() && error.to_string().contains("user alice"), "{error}");
}

#[tokio::test]
async fn a_connection_is_replaced_before_its_session_ends() {
    for (session_lifetime_ms, seconds) in [(0, None), (1_000_000, Some(850))] {
        let peer = Peer::start_raw(move |mut stream| async move {
            accept_mechanism(&mut stream).await;
            let (header, _) = stream.request().await.unwrap();
            let success = SaslAuthenticateResponse { session_lifetime_ms, ..Default::default() };
            stream.send(control_frame(&header, version::SASL_AUTHENTICATE, &success)).await;
        });
        let (address, config) = (&peer.address().await, &config());
        let stream = connect(address, config).await.unwrap();
        let mut opening = Opening::new(address, config, stream);
        let started = Instant::now();
        let replace_at = super::login::Channel::Opening(&mut opening)
            .log_in(&Login::bearer(|| Ok("jwt".into())), &"jwt".into())
            .await
            .unwrap();
        assert_eq!(replace_at.map(|at| (at - started).as_secs() / 50 * 50), seconds);
    }
}

//! A minimal Kafka client that connects over TLS, for the tests of secured nodes.

use std::io::{Read, Write};
use std::net::TcpStream;

use ouzel_broker::RunningBroker;
use ouzel_protocol::kafka::{
    ApiKey, Message, SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, append_request,
};
use ouzel_security::rustls::{ClientConnection, StreamOwned};
use ouzel_security::sasl::{ClientExchange, Mechanism};
use ouzel_security::server::ca::token_client_config;
use ouzel_security::{Keyring, Secret};

use super::kafka::{RawResponse, address};
use super::raw;

pub struct TlsClient(pub StreamOwned<ClientConnection, TcpStream>);

impl TlsClient {
    pub fn connect(broker: &RunningBroker, keyring: &Keyring) -> Self {
        let name = "localhost".try_into().expect("a name");
        let session = ClientConnection::new(token_client_config(keyring), name).expect("valid settings");
        Self(StreamOwned::new(session, raw(address(broker))))
    }

    pub fn send<'a>(&mut self, version: i16, request: &impl Message<'a>) {
        let mut frame = Vec::new();
        append_request(&mut frame, version, 1, Some("test"), request).expect("the version carries it");
        self.0.write_all(&frame).expect("the broker reads");
    }

    /// Returns `None` if the broker has closed the connection.
    pub fn receive(&mut self, api: ApiKey, version: i16) -> Option<RawResponse> {
        let mut length = [0; 4];
        let read = self.0.read_exact(&mut length);
        read.inspect_err(|error| assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "no response")).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut frame).expect("a whole frame");
        Some(RawResponse { api, version, frame })
    }

    pub fn ask<'a, M: Message<'a>>(&mut self, version: i16, request: &M) -> RawResponse {
        self.send(version, request);
        self.receive(M::API, version).expect("a response")
    }

    pub fn logged_in(mut self, user: &str, password: &Secret) -> Self {
        self.ask(1, &SaslHandshakeRequest { mechanism: Mechanism::default().name() });
        let (mut exchange, first) = ClientExchange::begin(Mechanism::default(), user, password);
        let mut next = Some(first);
        while let Some(message) = next {
            let response = self.ask(2, &SaslAuthenticateRequest { auth_bytes: &message });
            next = exchange
                .step(response.decode::<SaslAuthenticateResponse<'_>>().auth_bytes)
                .expect("the login succeeds");
        }
        self
    }
}

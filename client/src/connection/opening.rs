//! The beginning of a connection: TLS, the Hello or Kafka's ApiVersions, and the login. One request is in flight at
//! a time.

#[cfg(feature = "tls")]
mod login;

use std::io;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use ouzel_protocol::kafka::{ApiKey, ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FRAME_LENGTH_BYTES, Message};
use ouzel_protocol::native::{
    Api, FEATURE_FOLLOWER_READS, FEATURE_LOGIN_REQUIRED, FEATURE_TIERS, HelloRequest, HelloResponse, PROTOCOL_VERSION,
    decode_control_response, encode_control, request_frame,
};
use ouzel_protocol::{CorrelationId, ErrorCode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::{lost, refusal};
use crate::address::Address;
use crate::config::{ClientConfig, invalid};
use crate::control::version;
use crate::error::{Cause, ClientError};
use crate::inbound::next_frame;
#[cfg(feature = "tls")]
use crate::security::explained;
use crate::stream::Stream;

/// Largest response to ApiVersions or to a step of a login. A TLS alert, read as a length, is larger.
const KAFKA_RESPONSE_BYTES_MAX: usize = 1024 * 1024;

/// A stream after the Hello and the login. This type is for tools that write their own frames.
#[derive(Debug)]
pub struct OpenStream {
    /// The stream.
    pub stream: Stream,
    /// The broker's response to the Hello.
    pub hello: HelloResponse,
    /// The time at which a new connection should take over, because the broker will soon end the session of this one.
    pub replace_at: Option<Instant>,
    /// Bytes that were read after the last response.
    pub unread: BytesMut,
}

impl OpenStream {
    /// Connects, sends the Hello and authenticates.
    ///
    /// # Errors
    /// Same as [`Connection::connect`](crate::wire::Connection::connect).
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future closes the socket.
    pub async fn connect(address: &Address, config: &ClientConfig) -> Result<OpenStream, ClientError> {
        Self::connect_boxed(address, config).await
    }

    /// Does the work of [`Self::connect`] in a boxed future, so that it is compiled once for all callers.
    fn connect_boxed<'a>(
        address: &'a Address,
        config: &'a ClientConfig,
    ) -> BoxFuture<'a, Result<OpenStream, ClientError>> {
        Box::pin(async move {
            let greet = || async move {
                let mut opening = Opening::new(address, config, connect(address, config).await?);
                Ok((opening.hello().await?, opening))
            };
            #[cfg(feature = "tls")]
            if let Some((hello, opening, replace_at)) = login::logged_in(address, config, greet).await? {
                return Ok(OpenStream { stream: opening.stream, hello, replace_at, unread: opening.unread });
            }
            let (hello, opening) = in_time(address, config, greet()).await?;
            if hello.features & FEATURE_LOGIN_REQUIRED != 0 {
                let reason = "the broker requires authentication, and this client has no credentials".to_owned();
                return Err(ClientError::Login { address: address.clone(), reason });
            }
            Ok(OpenStream { stream: opening.stream, hello, replace_at: None, unread: opening.unread })
        })
    }
}

/// A Kafka protocol stream that has completed ApiVersions and authentication, for tools that write their own frames. It
/// works with any Kafka-compatible broker.
#[derive(Debug)]
pub struct OpenKafkaStream {
    /// The stream.
    pub stream: Stream,
    /// The APIs and versions that the broker offers.
    pub versions: Vec<ApiVersion>,
}

impl OpenKafkaStream {
    /// Connects, sends ApiVersions and authenticates.
    ///
    /// # Errors
    /// Same as [`Connection::connect`](crate::wire::Connection::connect). Kafka's protocol does not announce that a
    /// login is required: without one, the broker closes the connection at the next request.
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future closes the socket.
    pub async fn connect(address: &Address, config: &ClientConfig) -> Result<OpenKafkaStream, ClientError> {
        Self::connect_boxed(address, config).await
    }

    /// Does the work of [`Self::connect`] in a boxed future, so that it is compiled once for all callers.
    fn connect_boxed<'a>(
        address: &'a Address,
        config: &'a ClientConfig,
    ) -> BoxFuture<'a, Result<OpenKafkaStream, ClientError>> {
        Box::pin(async move {
            let greet = || async move {
                let mut opening = Opening::new(address, config, connect(address, config).await?);
                Ok((opening.api_versions().await?, opening))
            };
            #[cfg(feature = "tls")]
            if let Some((versions, opening, _)) = login::logged_in(address, config, greet).await? {
                return Ok(OpenKafkaStream { stream: opening.stream, versions });
            }
            let (versions, opening) = in_time(address, config, greet()).await?;
            Ok(OpenKafkaStream { stream: opening.stream, versions })
        })
    }
}

/// Runs one attempt to open a connection, within the time limit.
async fn in_time<T>(
    address: &Address,
    config: &ClientConfig,
    attempt: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let after = config.connect_timeout;
    let late = |_| ClientError::Timeout { what: "connection setup", address: address.clone(), after };
    // Boxed, so that the futures of requests do not carry the state of TLS.
    timeout(after, Box::pin(attempt)).await.map_err(late)?
}

#[cfg_attr(not(feature = "tls"), expect(unused_variables, reason = "only TLS has settings"))]
async fn connect(address: &Address, config: &ClientConfig) -> Result<Stream, ClientError> {
    let failed = |error: io::Error| ClientError::Connect { address: address.clone(), reason: error.to_string() };
    let socket = TcpStream::connect((&*address.host, address.port)).await.map_err(failed)?;
    socket.set_nodelay(true).map_err(failed)?;
    #[cfg(feature = "tls")]
    if let Some(tls) = &config.security.tls {
        let stream = tls.connect(&address.host, socket).await.map_err(|error| tls_or_lost(address, &error))?;
        return Ok(Stream::Tls(Box::new(stream)));
    }
    Ok(Stream::Plain(socket))
}

#[cfg(feature = "tls")]
fn tls_or_lost(address: &Address, error: &io::Error) -> ClientError {
    match error.kind() {
        io::ErrorKind::InvalidData => ClientError::Tls { address: address.clone(), reason: error.to_string() },
        _ => lost(address, error),
    }
}

struct Opening<'a> {
    address: &'a Address,
    config: &'a ClientConfig,
    stream: Stream,
    unread: BytesMut,
    framing: Framing,
}

/// The frames in which the requests of a login travel.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Framing {
    Native,
    /// Kafka's frames, with the newest version of SaslAuthenticate that both sides have.
    Kafka {
        authenticate_version: i16,
    },
}

impl<'a> Opening<'a> {
    fn new(address: &'a Address, config: &'a ClientConfig, stream: Stream) -> Self {
        Opening { address, config, stream, unread: BytesMut::new(), framing: Framing::Native }
    }

    /// Switches to Kafka's frames, and returns the versions that the broker offers.
    async fn api_versions(&mut self) -> Result<Vec<ApiVersion>, ClientError> {
        self.framing = Framing::Kafka { authenticate_version: 0 };
        // Every broker has version 0.
        let body = self.control(0, &ApiVersionsRequest::default()).await?;
        let response: ApiVersionsResponse<'_> = decoded(self.address, &body, 0)?;
        if !response.error_code.is_none() {
            return Err(self.bad(format!("the ApiVersions request failed: {}", response.error_code)));
        }
        let authenticate = response.api_keys.iter().find(|api| api.api_key == ApiKey::SaslAuthenticate.to_wire());
        let authenticate_version = authenticate.map_or(0, |api| api.max_version.clamp(0, version::SASL_AUTHENTICATE));
        self.framing = Framing::Kafka { authenticate_version };
        Ok(response.api_keys.iter().collect())
    }

    async fn hello(&mut self) -> Result<HelloResponse, ClientError> {
        let request = HelloRequest {
            version_min: PROTOCOL_VERSION,
            version_max: PROTOCOL_VERSION,
            features: FEATURE_TIERS | if self.config.rack.is_some() { FEATURE_FOLLOWER_READS } else { 0 },
            client: self.config.name.clone(),
        };
        let body = match self.call(Api::Hello, "hello", |out| request.encode(out)).await {
            Err(ClientError::Refused { code: ErrorCode::TlsRequired, address, message, .. }) => {
                return Err(ClientError::Login { address, reason: message });
            }
            other => other?,
        };
        let decoded = HelloResponse::decode(&body);
        let response = decoded
            .map_err(|source| ClientError::Decode { address: self.address.clone(), source: Cause::new(source) })?;
        if response.version != PROTOCOL_VERSION {
            return Err(self.bad(format!("expected protocol version {PROTOCOL_VERSION}, got {}", response.version)));
        }
        Ok(response)
    }

    async fn control<'m>(&mut self, version: i16, request: &impl Message<'m>) -> Result<Bytes, ClientError> {
        let body = encoded(self.config, version, request)?;
        match self.framing {
            Framing::Native => self.call(Api::Control, "login", |out| out.extend(body)).await,
            Framing::Kafka { .. } => self.call_kafka(&body).await,
        }
    }

    /// Sends a request in a frame of Kafka's protocol. Returns the response without its length.
    async fn call_kafka(&mut self, request: &[u8]) -> Result<Bytes, ClientError> {
        let length = i32::try_from(request.len()).map_err(|_| invalid("login", "the secret is too long"))?;
        self.send(&[&length.to_be_bytes(), request].concat()).await;
        loop {
            if let Some(length) = self.unread.first_chunk() {
                let bytes = u32::from_be_bytes(*length) as usize;
                if bytes > KAFKA_RESPONSE_BYTES_MAX {
                    return Err(self.bad("not a Kafka response; check the port and whether it requires TLS".into()));
                }
                if self.unread.len() >= FRAME_LENGTH_BYTES + bytes {
                    return Ok(self.unread.split_to(FRAME_LENGTH_BYTES + bytes).split_off(FRAME_LENGTH_BYTES).freeze());
                }
            }
            if !self.receive().await? {
                return Err(lost(self.address, "closed immediately; this is not a Kafka port, or it requires TLS"));
            }
        }
    }

    async fn call(
        &mut self,
        api: Api,
        what: &'static str,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Bytes, ClientError> {
        let address = self.address;
        self.send(&request_frame(api, CorrelationId(0), encode)).await;
        let (header, body) = loop {
            let cut = next_frame(&mut self.unread);
            if let Some(frame) =
                cut.map_err(|source| ClientError::Frame { address: address.clone(), source: Cause::new(source) })?
            {
                break frame;
            }
            if !self.receive().await? {
                let reason = format!(
                    "closed during the {what} request; the broker is shutting down, has too many connections, or is \
                     not ouzel"
                );
                return Err(lost(address, reason));
            }
        };
        if !header.is_response() || header.api != api {
            return Err(self.bad(format!("{what} request got a {:?} response", header.api)));
        }
        if header.error.is_none() { Ok(body) } else { Err(refusal(what, address, &header, &body)) }
    }

    async fn send(&mut self, frame: &[u8]) {
        // With TLS 1.3, a broker refuses a client's certificate after the handshake. The write may fail then, but only
        // the read returns the reason. The read also fails after any other failure of the write.
        if self.stream.write_all(frame).await.is_ok() {
            let _ = self.stream.flush().await;
        }
    }

    /// Reads more bytes. Returns `false` if the broker has closed the connection.
    async fn receive(&mut self) -> Result<bool, ClientError> {
        let read = self.stream.read_buf(&mut self.unread).await;
        read.map(|bytes| bytes > 0).map_err(|error| match error.kind() {
            #[cfg(feature = "tls")]
            io::ErrorKind::InvalidData => tls_or_lost(self.address, &explained(error)),
            _ => lost(self.address, error),
        })
    }

    fn bad(&self, problem: String) -> ClientError {
        ClientError::Protocol { address: self.address.clone(), problem }
    }
}

fn encoded<'m>(config: &ClientConfig, version: i16, request: &impl Message<'m>) -> Result<Vec<u8>, ClientError> {
    let mut body = Vec::new();
    encode_control(&mut body, version, &config.name, request).map_err(|error| invalid("login", error.to_string()))?;
    Ok(body)
}

fn decoded<'m, M: Message<'m>>(address: &Address, body: &'m Bytes, version: i16) -> Result<M, ClientError> {
    decode_control_response(body, version)
        .map_err(|error| ClientError::Protocol { address: address.clone(), problem: error.to_string() })
}

#[cfg(all(test, feature = "tls"))]
mod tests;

//! The client for a broker's admin port, on tokio. It keeps one connection open, and limits how long a response may
//! take and how large it may be.
//!
//! If it has several addresses, it uses one until that fails. It then retries a read at the next address, but not a
//! change, which may already have been applied, unless the caller says that it is idempotent.

use std::net::SocketAddr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, body::Incoming};
use hyper_util::rt::TokioIo;
use ouzel_client::wire::Stream;
use ouzel_client::{ClientSecurity, Login, Secret};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::cluster::{ClusterStatus, NodeStatus};
use crate::error::ErrorBody;

/// The timeout for a read, in milliseconds. The broker gives up after ten seconds, but users won't wait that long.
const RESPONSE_MS_MAX: u64 = 5_000;
/// The timeout for a change, in milliseconds. It is longer than the broker's own, so that we learn the outcome.
const CHANGE_RESPONSE_MS_MAX: u64 = 11_000;
/// How long to wait for a probe before also probing the next address.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(500);
/// The maximum size of a response, in bytes. This is several times what the admin server will send.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// An error from a request to the admin port at `address`.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// Nothing is listening at the address, or the host name does not resolve.
    #[error("cannot reach the admin port at {address}")]
    Connect { address: String, source: std::io::Error },
    /// The server did not respond in time.
    #[error("{address} did not respond within {seconds} s")]
    Timeout { address: String, seconds: u64 },
    /// The connection was closed, or the response was not HTTP.
    #[error("{address} closed the connection ({source}); check that it is the admin port")]
    Broken { address: String, source: Box<dyn std::error::Error + Send + Sync> },
    /// The TLS handshake failed.
    #[error("TLS with {address} failed: {reason}")]
    Tls { address: String, reason: String },
    /// The broker requires TLS or a login, the login failed, or the user is missing a permission.
    #[error("{address} denied access: {reason}")]
    Denied { address: String, status: StatusCode, reason: String },
    /// The broker rejected the request, or the server is not a broker. `reason` comes from the response.
    #[error("{} (response from {address})", .reason.trim_end_matches('.'))]
    Refused { address: String, status: StatusCode, reason: String },
    /// The schema registry rejected the request. `code` is the `error_code` of Confluent's API.
    #[error("{message}")]
    Registry { status: StatusCode, code: u32, message: String },
    /// The node does not match [`Http::for_cluster`] or [`Http::for_node`], and has ignored the request.
    #[error("the admin port at {address} belongs to a different {}", if *.is_for_node { "node" } else { "cluster" })]
    Misdirected { address: String, is_for_node: bool },
    /// None of the addresses responded.
    #[error("none of the cluster's admin ports is reachable: {}", .reasons.join("; "))]
    AllUnreachable { reasons: Vec<String> },
    /// A change was sent but got no response, so it may or may not have been applied.
    #[error("{source}; the change may have been made, so check that before you repeat it")]
    Unconfirmed { source: Box<HttpError> },
}

impl HttpError {
    /// Returns whether the request failed to reach a node of the intended cluster.
    fn is_unreachable(&self) -> bool {
        matches!(self, Self::Connect { .. } | Self::Timeout { .. } | Self::Broken { .. } | Self::Misdirected { .. })
    }

    /// Returns whether the node may be down, starting or stopping.
    fn is_outage(&self) -> bool {
        match self {
            Self::Refused { status, .. } | Self::Registry { status, .. } => *status == StatusCode::SERVICE_UNAVAILABLE,
            Self::Tls { .. } => true,
            _ => self.is_unreachable(),
        }
    }
}

/// The path that returns the cluster's status.
pub const CLUSTER_PATH: &str = "/api/v1/cluster";
/// The path that describes the current user and names the cluster.
pub const SESSION_PATH: &str = "/api/v1/session";
/// The request header with the id of the intended cluster. Nodes of any other cluster respond with 421.
pub const CLUSTER_HEADER: &str = "x-ouzel-cluster";
/// The request header with the id of the intended node. Any other node responds with 421.
pub const NODE_HEADER: &str = "x-ouzel-node";

/// An admin API client, which talks to one node at a time.
#[derive(Debug)]
pub struct Http {
    /// The address in use.
    address: String,
    /// The addresses to fail over to.
    spares: Vec<String>,
    security: ClientSecurity,
    /// The headers that name the intended cluster and node.
    recipient: HeaderMap,
    connection: Option<Connection>,
}

#[derive(Debug)]
struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The `Host` header. It contains the IP address instead of the host name, because the admin server rejects names
    /// that it does not know.
    host: HeaderValue,
}

/// The body of an error from the schema registry, which has Confluent's format instead of an [`ErrorBody`].
#[derive(Deserialize)]
struct RegistryErrorBody {
    error_code: u32,
    message: String,
}

impl Http {
    /// Creates a client for a comma-separated list of addresses. It does not connect until the first request.
    pub fn new(addresses: &str) -> Http {
        let mut addresses = addresses.split(',').map(str::to_owned);
        let address = addresses.next().unwrap_or_default();
        Http {
            address,
            spares: addresses.collect(),
            security: ClientSecurity::default(),
            recipient: HeaderMap::new(),
            connection: None,
        }
    }

    /// Returns the address that the last request was sent to.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sets the TLS settings and credentials. Credentials are only sent over TLS, because plain HTTP would reveal them.
    #[must_use]
    pub fn with_security(self, security: &ClientSecurity) -> Http {
        Http { security: security.clone(), connection: None, ..self }
    }

    /// Restricts all requests to one cluster, and skips the addresses that lead to another one.
    #[must_use]
    pub fn for_cluster(mut self, cluster_id: &str) -> Http {
        // An id that cannot be sent must not match any cluster.
        let cluster_id = HeaderValue::from_str(cluster_id).unwrap_or(HeaderValue::from_static("invalid"));
        self.recipient.insert(CLUSTER_HEADER, cluster_id);
        self
    }

    /// Restricts all requests to one node, and skips the addresses that lead to another one.
    #[must_use]
    pub fn for_node(mut self, node: u32) -> Http {
        self.recipient.insert(NODE_HEADER, node.into());
        self
    }

    /// Returns a client for another address, with the same restrictions, TLS settings and credentials.
    #[must_use]
    pub fn at(&self, address: &str) -> Http {
        Http { recipient: self.recipient.clone(), ..Http::new(address).with_security(&self.security) }
    }

    /// Returns the response body for `path`. After an error, the next call opens a new connection.
    pub async fn get(&mut self, path: &str) -> Result<Bytes, HttpError> {
        self.send_idempotent(Method::GET, path, Bytes::new()).await
    }

    /// Sends a request that does no harm if it arrives twice, so it can reuse the connection and fail over.
    pub async fn send_idempotent(&mut self, method: Method, path: &str, json: Bytes) -> Result<Bytes, HttpError> {
        if self.connection.is_none() {
            self.choose_address().await?;
        }

        let mut outcome = self.send(method.clone(), path, json.clone()).await;
        for _ in 0..self.spares.len() {
            if !outcome.as_ref().is_err_and(HttpError::is_outage) || !self.choose_address().await? {
                break;
            }
            outcome = self.send(method.clone(), path, json.clone()).await;
        }
        outcome
    }

    /// Posts JSON to `path` at one address, and returns the response body.
    pub async fn post(&mut self, path: &str, request: &impl Serialize) -> Result<Bytes, HttpError> {
        let json = serde_json::to_vec(request).expect("all keys are strings");
        self.send_change(Method::POST, path, json.into()).await
    }

    /// Sends a request at most once, and returns the response body.
    pub async fn send_change(&mut self, method: Method, path: &str, json: Bytes) -> Result<Bytes, HttpError> {
        // A request that fails on a reused connection is resent, which is not safe for a change.
        self.connection = None;
        self.choose_address().await?;

        self.send(method, path, json).await.map_err(|error| match error {
            HttpError::Timeout { .. } | HttpError::Broken { .. } => HttpError::Unconfirmed { source: Box::new(error) },
            other => other,
        })
    }

    /// Switches to the best address, and returns whether the address changed.
    async fn choose_address(&mut self) -> Result<bool, HttpError> {
        if self.spares.is_empty() {
            return Ok(false);
        }

        let best = self.best_address().await?;
        let Some(spare) = self.spares.iter_mut().find(|spare| **spare == best) else { return Ok(false) };
        std::mem::swap(spare, &mut self.address);
        self.connection = None;
        Ok(true)
    }

    /// Returns the first address whose node is ready, or else the first that responds. Does not wait for a frozen node.
    async fn best_address(&self) -> Result<String, HttpError> {
        let without_login = self.security.clone().login(None);
        let mut untried = std::iter::once(&self.address).chain(&self.spares);
        let mut probes = JoinSet::new();
        let mut unready = None;
        let mut reasons = Vec::new();
        loop {
            if let Some(address) = untried.next() {
                let mut port = self.at(address).with_security(&without_login);
                probes.spawn(async move { (port.send(Method::GET, "/ready", Bytes::new()).await, port.address) });
            }

            let Ok(ended) = tokio::time::timeout(NEXT_ADDRESS_AFTER, probes.join_next()).await else { continue };
            match ended.map(|probe| probe.expect("a probe does not panic")) {
                Some((Ok(_), address)) => return Ok(address),
                Some((Err(error), _)) if error.is_unreachable() => reasons.push(error.to_string()),
                Some((Err(_), address)) => unready = unready.or(Some(address)),
                None => return unready.ok_or(HttpError::AllUnreachable { reasons }),
            }
        }
    }

    /// Sends a request, trying each of the login's secrets until the broker accepts one.
    async fn send(&mut self, method: Method, path: &str, json: Bytes) -> Result<Bytes, HttpError> {
        let mut request = Request::new(Full::new(json));
        *request.method_mut() = method;
        if !request.method().is_safe() {
            request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
            request.headers_mut().insert("x-ouzel-console", HeaderValue::from_static("1"));
        }
        request.headers_mut().extend(self.recipient.clone());
        *request.uri_mut() = path.parse().expect("our own paths are paths");
        let Some(login) = self.login().cloned() else { return self.send_once(&request).await };
        let mut refused = None;
        for secret in login.secrets().map_err(|reason| self.denied(StatusCode::UNAUTHORIZED, reason))? {
            let value =
                authorization(&login, &secret).map_err(|reason| self.denied(StatusCode::UNAUTHORIZED, reason))?;
            request.headers_mut().insert(header::AUTHORIZATION, value);
            match self.send_once(&request).await {
                Err(error @ HttpError::Denied { status: StatusCode::UNAUTHORIZED, .. }) => refused = Some(error),
                other => return other.inspect(|_| login.prefer(&secret)),
            }
        }
        Err(refused.expect("a login has at least one secret"))
    }

    /// Returns the login, if TLS protects it.
    fn login(&self) -> Option<&Login> {
        self.security.tls.as_ref().and(self.security.login.as_ref())
    }

    async fn send_once(&mut self, request: &Request<Full<Bytes>>) -> Result<Bytes, HttpError> {
        // After a timeout, the late response may still arrive and would be taken for the next one. So a connection is
        // kept only if its request succeeds.
        let mut kept = self.connection.take();
        let is_change = !request.method().is_safe();
        let within = Duration::from_millis(if is_change { CHANGE_RESPONSE_MS_MAX } else { RESPONSE_MS_MAX });
        let response = tokio::time::timeout(within, self.respond(&mut kept, request)).await;
        let (status, body) =
            response.map_err(|_| HttpError::Timeout { address: self.address.clone(), seconds: within.as_secs() })??;
        self.connection = kept;
        if status == StatusCode::OK { Ok(body) } else { Err(self.refusal(status, &body)) }
    }

    /// Fetches the status of the node that this client is talking to.
    pub async fn node(&mut self) -> Result<NodeStatus, HttpError> {
        let body = self.get(CLUSTER_PATH).await?;
        let status = serde_json::from_slice::<ClusterStatus>(&body);
        let broken = |source| HttpError::Broken { address: self.address.clone(), source };
        let nodes = status.map_err(|error| broken(error.into()))?.nodes;
        nodes.into_iter().next().and_then(|node| node.status).ok_or_else(|| broken("the response lists no node".into()))
    }

    async fn respond(
        &self,
        kept: &mut Option<Connection>,
        request: &Request<Full<Bytes>>,
    ) -> Result<(StatusCode, Bytes), HttpError> {
        // The server closes a connection that is idle for some seconds. That is not an error, so we resend the
        // request on a new one.
        if let Some(connection) = kept
            && let Ok(response) = connection.ask(request).await
        {
            return self.read(response).await;
        }
        let connection = kept.insert(self.connect().await?);
        let response = connection.ask(request).await.map_err(|source| self.broken(source))?;
        self.read(response).await
    }

    async fn connect(&self) -> Result<Connection, HttpError> {
        let failed = |source| HttpError::Connect { address: self.address.clone(), source };
        let socket = TcpStream::connect(&self.address).await.map_err(failed)?;
        let peer = socket.peer_addr().map_err(failed)?;
        // The zone of an IPv6 address is left out, because it has a meaning only on this host.
        let host = SocketAddr::new(peer.ip(), peer.port()).to_string();
        let host = HeaderValue::from_str(&host).expect("an address is a header");
        let stream = self.start_tls(socket).await?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(|source| self.broken(source))?;
        // The task ends when the sender is dropped, and any error is also reported through the sender.
        tokio::spawn(connection);
        Ok(Connection { sender, host })
    }

    async fn start_tls(&self, socket: TcpStream) -> Result<Stream, HttpError> {
        let Some(tls) = &self.security.tls else { return Ok(Stream::Plain(socket)) };
        let host = self.address.rsplit_once(':').map_or(&*self.address, |(host, _)| host);
        let stream = tls.connect(host, socket).await.map_err(|error| HttpError::Tls {
            address: self.address.clone(),
            reason: format!("{error} (check --token-file, or --ca-file and --user)"),
        })?;
        Ok(Stream::Tls(Box::new(stream)))
    }

    async fn read(&self, response: Response<Incoming>) -> Result<(StatusCode, Bytes), HttpError> {
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|source| HttpError::Broken { address: self.address.clone(), source })?;
        Ok((status, body.to_bytes()))
    }

    fn broken(&self, source: hyper::Error) -> HttpError {
        HttpError::Broken { address: self.address.clone(), source: Box::new(source) }
    }

    fn refusal(&self, status: StatusCode, body: &[u8]) -> HttpError {
        // A registry responds with the plain code 404 to a path that it does not have, so this is the wrong port.
        if status != StatusCode::UNAUTHORIZED
            && let Ok(RegistryErrorBody { error_code, message }) = serde_json::from_slice(body)
            && error_code != 404
        {
            return HttpError::Registry { status, code: error_code, message };
        }

        let message = serde_json::from_slice(body)
            .map(|ErrorBody { what, why, .. }| if why.contains(&what) { why } else { format!("{what}: {why}") });
        let reason = match (status, self.login(), message) {
            (StatusCode::MISDIRECTED_REQUEST, _, _) => {
                return HttpError::Misdirected {
                    address: self.address.clone(),
                    is_for_node: self.recipient.contains_key(NODE_HEADER),
                };
            }
            (StatusCode::UNAUTHORIZED, Some(_), _) => {
                "authentication failed; check --token-file, or --user and its password".to_owned()
            }
            (StatusCode::UNAUTHORIZED | StatusCode::UPGRADE_REQUIRED, _, _) => {
                "it requires TLS and authentication; pass --token-file, or --user and --ca-file".to_owned()
            }
            (StatusCode::FORBIDDEN, _, Ok(message)) if message.contains("--token-file") => message,
            (StatusCode::FORBIDDEN, _, Ok(message)) => {
                format!("{}; pass --token-file, or a --user that has the permission", message.trim_end_matches('.'))
            }
            (_, _, message) => {
                let reason =
                    message.unwrap_or_else(|_| "the address is not an admin port of this version of ouzel".to_string());
                return HttpError::Refused { address: self.address.clone(), status, reason };
            }
        };
        self.denied(status, reason)
    }

    fn denied(&self, status: StatusCode, reason: String) -> HttpError {
        HttpError::Denied { address: self.address.clone(), status, reason }
    }
}

impl Connection {
    async fn ask(&mut self, request: &Request<Full<Bytes>>) -> Result<Response<Incoming>, hyper::Error> {
        self.sender.ready().await?;
        let mut request = request.clone();
        request.headers_mut().insert(header::HOST, self.host.clone());
        self.sender.send_request(request).await
    }
}

/// Returns the `Authorization` header for one secret of a login.
fn authorization(login: &Login, secret: &Secret) -> Result<HeaderValue, String> {
    let text = match login.passwords() {
        Some((user, _)) => format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{}", secret.expose()))),
        None => format!("Bearer {}", secret.expose()),
    };
    let mut value = HeaderValue::from_str(&text).map_err(|_| "the bearer token has control characters")?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Starts a server that sends `response` to one request on each connection, and then closes the connection.
    async fn server(response: &'static str) -> String {
        server_with(response, response).await
    }

    /// Starts a server like [`server`], but with a different response to the readiness probe.
    async fn server_with(to_probe: &'static str, response: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = [0; 1024];
                if stream.read(&mut request).await.is_ok() {
                    let response = if request.starts_with(b"GET /ready") { to_probe } else { response };
                    // The client may have given up.
                    let _ = stream.write_all(response.as_bytes()).await;
                }
            }
        });
        address
    }

    const HI: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi";

    #[tokio::test]
    async fn requests_pass_over_nodes_that_are_dead_or_frozen_or_not_ready() {
        let frozen = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let starting = server("HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n").await;
        let ready = server(HI).await;
        let all = format!("127.0.0.1:1,{},{starting},{ready}", frozen.local_addr().expect("an address"));
        assert_eq!(Http::new(&all).get("/metrics").await.expect("a response"), "hi");
        assert_eq!(Http::new(&all).post("/change", &1).await.expect("a response"), "hi");

        let refusal = Http::new(&format!("127.0.0.1:1,{starting}")).get("/metrics").await;
        assert!(matches!(refusal, Err(HttpError::Refused { .. })), "{refusal:?}");
        let error = Http::new("127.0.0.1:1,127.0.0.1:2").get("/metrics").await.expect_err("nobody").to_string();
        assert!(error.contains("127.0.0.1:1") && error.contains("127.0.0.1:2"), "{error}");
    }

    #[tokio::test]
    async fn a_change_without_a_response_is_not_sent_to_the_next_node() {
        let mut http = Http::new(&format!("{},{}", server_with(HI, "").await, server(HI).await));
        let outcome = http.post("/change", &1).await;
        assert!(matches!(outcome, Err(HttpError::Unconfirmed { .. })), "{outcome:?}");
    }

    #[tokio::test]
    async fn an_error_of_the_schema_registry_keeps_its_code_and_message() {
        let response = "HTTP/1.1 404 No\r\nContent-Length: 35\r\n\r\n{\"error_code\":40401,\"message\":\"no\"}";
        let mut http = Http::new(&server(response).await);
        let error = http.send_change(Method::DELETE, "/subjects/s", Bytes::new()).await.expect_err("rejected");
        assert!(matches!(&error, HttpError::Registry { code: 40401, message, .. } if message == "no"), "{error}");
    }

    #[tokio::test]
    async fn a_connection_that_the_server_closed_is_opened_again() {
        let address = server("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi").await;
        let mut http = Http::new(&address);
        for _ in 0..3 {
            assert_eq!(http.get("/metrics").await.expect("a response"), "hi");
        }
    }

    #[tokio::test]
    async fn a_plain_request_has_the_address_as_its_host_and_no_password() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let security = ClientSecurity::default().tls(None).login(Some(Login::password("alice", "secret".into())));
        let mut http = Http::new(&format!("localhost:{}", address.port())).with_security(&security);
        let server = async {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            let mut request = vec![0; 1024];
            let bytes = stream.read(&mut request).await.expect("a request");
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.expect("it reads");
            String::from_utf8_lossy(&request[..bytes]).into_owned()
        };
        let (response, request) = tokio::join!(http.get("/metrics"), server);
        response.expect("a response");
        assert!(request.lines().any(|line| line.to_ascii_lowercase() == format!("host: {address}")), "{request}");
        assert!(!request.to_ascii_lowercase().contains("authorization"), "{request}");
    }

    #[tokio::test]
    async fn a_response_that_is_too_large_or_invalid_or_a_refusal_is_an_error_with_the_address() {
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\nContent-Length: 9999999999\r\n\r\nhi", "closed the connection"),
            ("SSH-2.0-OpenSSH_9.2\r\n", "closed the connection"),
            ("HTTP/1.1 503 No\r\nContent-Length: 31\r\n\r\n{\"what\":\"no\",\"why\":\"it starts\"}", "no: it starts"),
            ("HTTP/1.1 401 No\r\nContent-Length: 2\r\n\r\nhi", "pass --token-file, or --user"),
            ("HTTP/1.1 426 No\r\nContent-Length: 2\r\n\r\nhi", "pass --token-file, or --user"),
            (
                "HTTP/1.1 403 No\r\nContent-Length: 28\r\n\r\n{\"what\":\"no\",\"why\":\"no ACL\"}",
                "no ACL; pass --token-file",
            ),
            ("HTTP/1.1 404 No\r\nContent-Length: 2\r\n\r\nhi", "not an admin port"),
        ] {
            let address = server(response).await;
            let error = Http::new(&address).get("/metrics").await.expect_err(response).to_string();
            assert!(error.contains(expected) && error.contains(&address), "{error}");
        }
        let error = Http::new("127.0.0.1:1").get("/metrics").await.expect_err("nobody").to_string();
        assert!(error.contains("127.0.0.1:1"), "{error}");
    }
}

//! The HTTP server behind the admin port and the `http` listener. It limits the number and age of connections, the size
//! of headers and bodies, and the time that each step may take.
//!
//! The admin port also limits the number of concurrent requests. A request only queues for its turn after its password
//! has been checked and its body read, so that neither can delay other requests. The turn ends once the response has
//! been written (`server/delivery.rs`).
//!
//! The `http` listener has no turns, because a request that waits for a leader must not hold up lookups. It limits the
//! memory of large bodies and responses instead (`budget.rs`).

mod delivery;
mod opening;
mod request_body;
mod turns;
mod uploads;

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::DefaultBodyLimit;
use axum::http::request::Parts as Head;
use axum::http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use ouzel_broker::admin::SecurityMode;
use ouzel_broker::{ADMIN_CONNECTION_COUNT_MIN, LogLimit};
use ouzel_protocol::holders::Holder;
use ouzel_security::server::login::Identity;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::applications::{Api, ResponseCounts};
use super::budget::{Budget, Reservation};
use super::logins::{HttpConnection, Logins, Origin, Port};
use super::open_connections::{ActiveRequests, OpenConnections};
use super::responses::HttpError;
use super::{Admin, applications, guard, routes};
use crate::limits;
use delivery::{Parts, ResponseGuards, Socket};
use request_body::RequestBody;
pub(crate) use turns::{Turn, Turns};

/// Concurrent requests of supervisors, apart from other requests. A client that does not read its response must not
/// make the broker look dead.
const PROBE_COUNT_MAX: usize = 4;

// On the admin port, a connection whose request has its turn is never closed to make room. There are fewer turns than
// connections, so another one can be closed.
const _: () = assert!(limits::ADMIN_REQUEST_COUNT_MAX + PROBE_COUNT_MAX < ADMIN_CONNECTION_COUNT_MIN);
// A request has one question at a time at a shard, and perhaps a survey. The rest of the queue is for questions that
// were given up.
const _: () = assert!(3 * limits::ADMIN_REQUEST_COUNT_MAX + 2 * PROBE_COUNT_MAX <= limits::ADMIN_QUEUE_COUNT_MAX);

/// Hands listening sockets over to a runtime.
pub(super) fn adopt(sockets: Vec<std::net::TcpListener>, runtime: &Handle) -> io::Result<Vec<TcpListener>> {
    let _within = runtime.enter();
    sockets
        .into_iter()
        .map(|socket| socket.set_nonblocking(true).and_then(|()| TcpListener::from_std(socket)))
        .collect()
}

/// Serves the admin port until its runtime is dropped.
pub(super) async fn serve_admin(listeners: Vec<TcpListener>, admin: Arc<Admin>, budget: Arc<Budget>) {
    if admin.broker.security().mode() == SecurityMode::Open {
        listeners.iter().flat_map(TcpListener::local_addr).for_each(guard::warn_of_others);
    }
    let open = OpenConnections::new(admin.broker.admin_connections_max(), false);
    let server = Server::new(Port::Admin, Arc::clone(&admin.logins), routes::router(Arc::clone(&admin)), budget);
    accept(listeners, open, Arc::new(Server { admin: Some(admin), ..server })).await;
}

/// Serves the `http` listener until its runtime is dropped.
pub(super) async fn serve_http(listeners: Vec<TcpListener>, admin: Arc<Admin>, budget: Arc<Budget>) {
    let open = OpenConnections::new(admin.broker.http_connections_max(), true);
    let host_names = guard::names_for_applications(&admin);
    let response_counts = Arc::clone(&admin.http_responses);
    let server = Server::new(Port::Http, Arc::clone(&admin.logins), applications::router(Arc::clone(&admin)), budget);
    accept(listeners, open, Arc::new(Server { admin: Some(admin), host_names, response_counts, ..server })).await;
}

async fn accept(listeners: Vec<TcpListener>, mut open: OpenConnections, server: Arc<Server>) {
    // The sockets take turns, so a flood at one address cannot keep a health check on loopback waiting.
    let mut incoming = stream::SelectAll::new();
    for listener in listeners {
        incoming.push(stream::poll_fn(move |cx| listener.poll_accept(cx).map(Some)));
    }

    let started = Instant::now();
    let not_accepted = LogLimit::default();
    while let Some(accepted) = incoming.next().await {
        match accepted {
            Ok((stream, address)) => open.admit(address.ip().to_canonical(), |active_requests| {
                let until = Instant::now() + Duration::from_millis(limits::ADMIN_CONNECTION_MS_MAX);
                Arc::clone(&server).connection(stream, active_requests, until)
            }),
            Err(error) => {
                let now = u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
                if not_accepted.admits(ouzel_runtime::Instant::from_nanos(now)) {
                    tracing::warn!(%error, "cannot accept a connection on the {} port", server.port.name());
                }
                tokio::time::sleep(Duration::from_millis(limits::ACCEPT_RETRY_MS)).await;
            }
        }
        // A connection that was replaced frees its descriptor only when its task runs.
        tokio::task::yield_now().await;
    }
}

/// What all connections of one port share.
struct Server {
    port: Port,
    /// The node whose ACLs apply to uploads. Only tests have none.
    admin: Option<Arc<Admin>>,
    logins: Arc<Logins>,
    router: Router,
    budget: Arc<Budget>,
    /// Concurrent requests on the admin port. Each keeps its turn until its response is written.
    turns: Arc<Turns>,
    probe_turns: Arc<Turns>,
    /// The configured names that the `http` listener accepts in `Host`.
    host_names: Vec<String>,
    response_counts: Arc<ResponseCounts>,
    /// The time limit for one part of a response.
    part: Duration,
}

/// A request that is ready for the router.
struct ReceivedRequest {
    request: Request<Body>,
    holder: Holder,
    /// Set if the client would have had to log in, so it only gets a refusal or a file of the console.
    is_stranger: bool,
    /// The memory of a large body.
    reservation: Option<Reservation>,
}

impl Server {
    fn new(port: Port, logins: Arc<Logins>, router: Router, budget: Arc<Budget>) -> Self {
        let shared_count = limits::ADMIN_SHARED_REQUEST_COUNT;
        Self {
            port,
            admin: None,
            logins,
            router,
            budget,
            turns: Turns::new(shared_count, limits::ADMIN_REQUEST_COUNT_MAX - shared_count),
            probe_turns: Turns::new(PROBE_COUNT_MAX, 0),
            host_names: Vec::new(),
            response_counts: Arc::default(),
            part: Duration::from_millis(delivery::PART_MS_MAX),
        }
    }

    /// Handles the requests of one connection. After `until`, the next response closes it. Closing it while it is idle
    /// would fail a request that is already on its way.
    async fn connection(self: Arc<Self>, stream: TcpStream, active_requests: ActiveRequests, until: Instant) {
        let port = self.port;
        let idle_max = Duration::from_millis(match port {
            Port::Admin => limits::ADMIN_HEADER_MS_MAX,
            Port::Http => limits::HTTP_IDLE_MS_MAX,
        });
        let Some((stream, connection)) = opening::open(stream, port, &self.logins, idle_max).await else { return };
        let connection = Arc::new(connection);
        let (socket, handing) = Socket::new(stream, self.part);
        let service = service_fn(move |request: Request<Incoming>| {
            let server = Arc::clone(&self);
            let connection = Arc::clone(&connection);
            let active_requests = active_requests.clone();
            let handing = handing.clone();
            async move {
                let api = Api::of_path(request.uri().path());
                let (mut response, guards) = server.respond(request, &connection, &active_requests).await;
                if port == Port::Http {
                    response = applications::finish(api, response);
                    server.response_counts.add(api, response.status());
                }
                if Instant::now() >= until || connection.has_expired_certificate() {
                    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
                }
                Ok::<_, Infallible>(response.map(|whole| Parts::of(whole, guards, handing)))
            }
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(idle_max).max_buf_size(limits::ADMIN_HEADER_BYTES_MAX);
        if let Err(error) = http.serve_connection(TokioIo::new(socket), service).await {
            // A client that does not speak HTTP, does not read or disconnects is no error of the broker.
            tracing::debug!(%error, "an {} connection closed", port.name());
        }
    }

    /// Returns the response, and the guards to keep until it is written.
    async fn respond(
        &self,
        request: Request<Incoming>,
        connection: &HttpConnection,
        active_requests: &ActiveRequests,
    ) -> (Response, ResponseGuards) {
        let (head, body) = request.into_parts();
        let mut body = RequestBody::new(body, &head.headers);
        let uri = head.uri.clone();
        let is_change = !head.method.is_safe();
        let ms_max = match self.port {
            Port::Admin => limits::ADMIN_REQUEST_MS_MAX,
            Port::Http => limits::HTTP_REQUEST_MS_MAX,
        };
        let handled = timeout(Duration::from_millis(ms_max), async {
            match self.port {
                Port::Admin => self.handle_admin(head, &mut body, connection, active_requests).await,
                Port::Http => self.handle_http(head, &mut body, connection, active_requests).await,
            }
        })
        .await;
        let Ok(handled) = handled else {
            let caveat = if is_change { ", but the request may have taken effect" } else { "" };
            let why = format!("there was no response within {ms_max} ms{caveat}");
            return (HttpError::unavailable(format!("{} timed out", uri.path()), why).into_response(), None);
        };

        body.discard().await;
        handled.unwrap_or_else(|refusal| (refusal, None))
    }

    /// Handles a request on the admin port. The connection is busy once its request has its turn. Clients that send
    /// half a request or wait for their turn are idle, so they cannot keep a supervisor out.
    async fn handle_admin(
        &self,
        head: Head,
        body: &mut RequestBody,
        connection: &HttpConnection,
        active_requests: &ActiveRequests,
    ) -> Result<(Response, ResponseGuards), Response> {
        let is_probe = routes::PROBES.contains(&head.uri.path());
        let budget = routes::is_of_registry(head.uri.path()).then_some(&self.budget);
        let identity = if is_probe { None } else { self.log_in(connection, &head.headers).await? };
        let received = self.receive(head, body, connection.origin, identity, budget).await?;

        // A stranger must not hold a turn by not reading its response.
        let turns = if is_probe { Some(&self.probe_turns) } else { (!received.is_stranger).then_some(&self.turns) };
        let guards: ResponseGuards = match turns {
            Some(turns) => Some(Box::new((turns.acquire(received.holder).await, active_requests.begin()))),
            None => None,
        };
        let response = self.route(received.request, received.reservation).await;
        Ok((response, guards.filter(|_| !is_probe)))
    }

    /// Handles a request on the `http` listener, and charges a large response to the budget.
    async fn handle_http(
        &self,
        head: Head,
        body: &mut RequestBody,
        connection: &HttpConnection,
        active_requests: &ActiveRequests,
    ) -> Result<(Response, ResponseGuards), Response> {
        let origin = connection.origin;
        let is_change = !head.method.is_safe();
        guard::check_application(&head.headers, origin.has_tls, &self.host_names)
            .map_err(IntoResponse::into_response)?;
        let busy = active_requests.begin();
        let identity = self.log_in(connection, &head.headers).await?;
        let received = self.receive(head, body, origin, identity, Some(&self.budget)).await?;
        let mut response = self.route(received.request, received.reservation).await;

        let handlers_reservation = response.extensions_mut().remove::<Arc<Reservation>>();
        let bytes = usize::try_from(response.body().size_hint().lower()).unwrap_or(usize::MAX);
        if bytes <= limits::HTTP_UNCOUNTED_BYTES_MAX {
            return Ok((response, None));
        }
        let reservation = match handlers_reservation {
            Some(reservation) => reservation,
            // Status 429 would tell the client that its change was not made.
            None if is_change && bytes <= limits::HTTP_CHANGE_RESPONSE_BYTES_MAX => {
                Arc::new(self.budget.overdraw(&received.holder, bytes))
            }
            None => Arc::new(self.budget.reserve(&received.holder, bytes).map_err(IntoResponse::into_response)?),
        };
        let guards: ResponseGuards = Some(Box::new((reservation, busy)));
        Ok((response, guards))
    }

    async fn log_in(&self, connection: &HttpConnection, headers: &HeaderMap) -> Result<Option<Identity>, Response> {
        if !connection.origin.has_tls && self.logins.is_enforcing() {
            return Err(tls_required().into_response());
        }
        self.logins.identify(connection, headers).await
    }

    /// Reads the body, which may only be large if there is a budget for it, and adds the client to the request. No
    /// handler needs the body of a stranger, so that one is left unread.
    async fn receive(
        &self,
        mut head: Head,
        body: &mut RequestBody,
        origin: Origin,
        identity: Option<Identity>,
        budget: Option<&Arc<Budget>>,
    ) -> Result<ReceivedRequest, Response> {
        let is_stranger = identity.is_none() && self.logins.is_enforcing();
        let user = identity.as_ref().map(|identity| Holder::user(&identity.user));
        let holder = user.unwrap_or_else(|| Holder::address(origin.address.ip()));
        let (bytes, reservation) = if is_stranger {
            (Bytes::new(), None)
        } else {
            let permission = async {
                let Some(admin) = &self.admin else { return Ok(()) };
                Box::pin(uploads::check(admin, &head, origin, identity.as_ref())).await
            };
            body.read(budget, &holder, permission).await.map_err(IntoResponse::into_response)?
        };

        head.extensions.insert(origin);
        if let Some(identity) = identity {
            head.extensions.insert(identity);
        }
        let mut request = Request::from_parts(head, Body::from(bytes));
        if reservation.is_some() {
            // Otherwise axum's extractors would stop at 2 MiB.
            DefaultBodyLimit::disable().apply(&mut request);
        }
        Ok(ReceivedRequest { request, holder, is_stranger, reservation })
    }

    /// Runs the handler, and keeps the memory of the body reserved until it returns.
    async fn route(&self, request: Request<Body>, _reservation: Option<Reservation>) -> Response {
        let Ok(response) = TowerToHyperService::new(self.router.clone()).call(request).await;
        response
    }
}

fn tls_required() -> HttpError {
    let why = "use https:// on the same port, and trust the CA that `ouzel token ca FILE` prints";
    HttpError::of(StatusCode::UPGRADE_REQUIRED, "this broker requires TLS and authentication", why)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use axum::routing::{get, post};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::JoinHandle;

    use super::*;

    /// More bytes than all buffers between two sockets of one machine can hold.
    const LARGE_BYTES: usize = 64 << 20;
    const PATIENCE: Duration = Duration::from_secs(60);

    async fn connected(
        server: &Arc<Server>,
        active_requests: ActiveRequests,
        age_max: Duration,
    ) -> (TcpStream, JoinHandle<()>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("it is bound")).await.expect("it listens");
        let (stream, _) = listener.accept().await.expect("a connection");
        (client, tokio::spawn(Arc::clone(server).connection(stream, active_requests, Instant::now() + age_max)))
    }

    fn without_token(port: Port, router: Router) -> Server {
        Server::new(port, Arc::new(Logins::new(Arc::default())), router, Budget::new(0))
    }

    fn large() -> Server {
        without_token(Port::Admin, Router::new().route("/", get(async || vec![b'x'; LARGE_BYTES])))
    }

    const QUESTION: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";

    /// Sends a request and reads the head of the response.
    async fn ask(client: &mut TcpStream) {
        client.write_all(QUESTION).await.expect("it reads");
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(client.read_u8().await.expect("a response has begun"));
        }
    }

    #[tokio::test]
    async fn a_request_keeps_its_turn_and_its_connection_busy_until_its_response_is_written() {
        let server = Arc::new(large());
        let active_requests = ActiveRequests::default();
        let (mut client, _connection) = connected(&server, active_requests.clone(), PATIENCE).await;
        for _ in 0..2 {
            ask(&mut client).await;
            assert_eq!(server.turns.shared.available_permits(), limits::ADMIN_SHARED_REQUEST_COUNT - 1);
            assert!(active_requests.is_busy());
            client.read_exact(&mut vec![0; LARGE_BYTES]).await.expect("it goes on");
            let all = u32::try_from(limits::ADMIN_SHARED_REQUEST_COUNT).expect("a small number");
            let all = timeout(PATIENCE, server.turns.shared.acquire_many(all)).await;
            drop(all.expect("the turn ends with the response").expect("it is open"));
            assert!(!active_requests.is_busy());
        }
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_is_disconnected() {
        let server = Arc::new(Server { part: Duration::from_millis(1), ..large() });
        let (mut client, connection) = connected(&server, ActiveRequests::default(), PATIENCE).await;
        ask(&mut client).await;
        timeout(PATIENCE, connection).await.expect("it ends").expect("no panic");
        assert_eq!(server.turns.shared.available_permits(), limits::ADMIN_SHARED_REQUEST_COUNT);
    }

    /// Sends a request on a connection that is already too old, and returns all that arrives until it is closed.
    async fn exchange(server: &Arc<Server>, request: &[u8]) -> String {
        let (mut client, connection) = connected(server, ActiveRequests::default(), Duration::ZERO).await;
        client.write_all(request).await.expect("it reads");
        let mut response = String::new();
        timeout(PATIENCE, client.read_to_string(&mut response)).await.expect("it ends").expect("a response");
        timeout(PATIENCE, connection).await.expect("it ends").expect("no panic");
        response
    }

    #[tokio::test]
    async fn an_old_connection_finishes_its_request_before_it_closes() {
        let server = Arc::new(without_token(Port::Admin, Router::new().route("/", get(async || "all of it"))));
        let response = exchange(&server, QUESTION).await;
        assert!(response.ends_with("\r\n\r\nall of it") && response.contains("connection: close"), "{response}");
    }

    #[tokio::test]
    async fn large_bodies_and_responses_of_applications_need_room_in_the_budget() {
        let router = Router::new()
            .route("/", get(async || vec![b'x'; 1 << 20]))
            .route("/length", post(async |body: Bytes| body.len().to_string()));
        let server = Arc::new(without_token(Port::Http, router));
        let with_body = |bytes: usize| {
            format!("POST /length HTTP/1.1\r\nHost: a\r\nContent-Length: {bytes}\r\n\r\n{}", "x".repeat(bytes))
                .into_bytes()
        };
        let largest = limits::HTTP_BODY_BYTES_MAX;
        assert!(exchange(&server, &with_body(largest)).await.ends_with(&largest.to_string()));
        assert!(exchange(&server, &with_body(largest + 1)).await.contains(r#"{"error_code":413,"#));
        assert!(exchange(&server, QUESTION).await.starts_with("HTTP/1.1 200"));

        let holder = Holder::address(Ipv4Addr::LOCALHOST.into());
        let _all = server.budget.reserve(&holder, limits::HTTP_BUDGET_BYTES_MIN as usize).expect("all was returned");
        assert!(exchange(&server, &with_body(limits::HTTP_UNCOUNTED_BYTES_MAX)).await.starts_with("HTTP/1.1 200"));
        for request in [with_body(largest), QUESTION.to_vec()] {
            let response = exchange(&server, &request).await;
            assert!(response.contains("retry-after: 1") && response.contains(r#"{"error_code":429,"#), "{response}");
        }
    }
}

//! The HTTP server on the admin port. It limits the number and age of connections, the number of concurrent requests,
//! the size of headers and bodies, and the time that each step may take.
//!
//! A request only queues for its turn after its body has been read and its password checked, so that neither can delay
//! other requests. The turn ends once the response has been written (`server/delivery.rs`).

mod delivery;
mod opening;
mod turns;

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use ouzel_broker::admin::SecurityMode;
use ouzel_broker::{ADMIN_CONNECTION_COUNT_MIN, LogLimit};
use ouzel_protocol::holders::Holder;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::logins::{Logins, Origin};
use super::open_connections::{ActiveRequests, OpenConnections};
use super::responses::HttpError;
use super::{Admin, guard, routes};
use crate::limits;
use delivery::{Parts, ResponseGuards, Socket};
use turns::Turns;

/// Concurrent requests of supervisors, apart from other requests. A client that does not read its response must not
/// make the broker look dead.
const PROBE_COUNT_MAX: usize = 4;

// A connection whose request has its turn is never closed to make room. There are fewer turns than connections, so
// another one can be closed.
const _: () = assert!(limits::ADMIN_REQUEST_COUNT_MAX + PROBE_COUNT_MAX < ADMIN_CONNECTION_COUNT_MIN);
// A request has one question at a time at a shard, and perhaps a survey. The rest of the queue is for questions that
// were given up.
const _: () = assert!(3 * limits::ADMIN_REQUEST_COUNT_MAX + 2 * PROBE_COUNT_MAX <= limits::ADMIN_QUEUE_COUNT_MAX);

/// Handles requests until `ended` gets a message or its sender is dropped.
pub(super) async fn serve(listeners: Vec<TcpListener>, admin: Arc<Admin>, mut ended: oneshot::Receiver<()>) {
    if admin.broker.security().mode() == SecurityMode::Open {
        listeners.iter().flat_map(TcpListener::local_addr).for_each(guard::warn_of_others);
    }
    // The sockets take turns, so a flood at one address cannot keep a health check on loopback waiting.
    let incoming = listeners.into_iter().map(|listener| stream::poll_fn(move |cx| listener.poll_accept(cx).map(Some)));
    let mut incoming = stream::select_all(incoming);

    let mut open = OpenConnections::new(admin.broker.admin_connections_max());
    let server = Server::new(Arc::clone(&admin.logins), routes::router(admin));
    let started = std::time::Instant::now();
    let not_accepted = LogLimit::default();
    loop {
        // A connection that was replaced frees its descriptor only when its task runs.
        tokio::task::yield_now().await;
        let accepted = tokio::select! {
            _ = &mut ended => return,
            Some(accepted) = incoming.next() => accepted,
        };
        match accepted {
            Ok((stream, address)) => open.admit(address.ip().to_canonical(), |active_requests| {
                let age = Duration::from_millis(limits::ADMIN_CONNECTION_MS_MAX);
                server.clone().connection(stream, active_requests, sleep(age))
            }),
            Err(error) => {
                let now = u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
                if not_accepted.admits(ouzel_runtime::Instant::from_nanos(now)) {
                    tracing::warn!(%error, "cannot accept a connection on the admin port");
                }
                tokio::time::sleep(Duration::from_millis(limits::ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

#[derive(Clone)]
struct Server {
    logins: Arc<Logins>,
    router: Router,
    /// Concurrent requests. Each keeps its turn until its response is written.
    turns: Arc<Turns>,
    probe_turns: Arc<Turns>,
    /// The time limit for one part of a response.
    part: Duration,
}

impl Server {
    fn new(logins: Arc<Logins>, router: Router) -> Self {
        let shared_count = limits::ADMIN_SHARED_REQUEST_COUNT;
        Self {
            logins,
            router,
            turns: Turns::new(shared_count, limits::ADMIN_REQUEST_COUNT_MAX - shared_count),
            probe_turns: Turns::new(PROBE_COUNT_MAX, 0),
            part: Duration::from_millis(delivery::PART_MS_MAX),
        }
    }

    /// Handles the requests of one connection. Once `aged` completes, accepts no new request and ends after the current
    /// one.
    async fn connection(self, stream: TcpStream, active_requests: ActiveRequests, aged: impl Future<Output = ()>) {
        let Ok(address) = stream.peer_addr().map(ouzel_broker::unmapped) else { return };
        let Some((stream, has_tls)) = opening::open(stream, address, &self.logins.security).await else { return };
        let origin = Origin { address, has_tls };
        let (socket, handing) = Socket::new(stream, self.part);
        let service = service_fn(move |request: Request<Incoming>| {
            let server = self.clone();
            let active_requests = active_requests.clone();
            let handing = handing.clone();
            async move {
                let (response, guards) = server.respond(request, origin, &active_requests).await;
                Ok::<_, Infallible>(response.map(|whole| Parts::of(whole, guards, handing)))
            }
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(Duration::from_millis(limits::ADMIN_HEADER_MS_MAX))
            .max_buf_size(limits::ADMIN_HEADER_BYTES_MAX);
        let mut connection = pin!(http.serve_connection(TokioIo::new(socket), service));
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = aged => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            // A client that does not speak HTTP, does not read or disconnects is no error of the broker.
            tracing::debug!(%error, "an admin connection closed");
        }
    }

    /// Returns the response, and the guards to keep until it is written. The connection is busy once its request has
    /// its turn. Clients that send half a request or wait for their turn are idle, so they cannot keep a supervisor
    /// out.
    async fn respond(
        self,
        request: Request<Incoming>,
        origin: Origin,
        active_requests: &ActiveRequests,
    ) -> (Response, ResponseGuards) {
        let path = request.uri().path().to_owned();
        let is_probe = routes::PROBES.contains(&path.as_str());
        let responded = timeout(Duration::from_millis(limits::ADMIN_REQUEST_MS_MAX), async {
            let (mut head, body) = request.into_parts();
            let body = taken(body).await.map_err(IntoResponse::into_response)?;
            if !is_probe && !origin.has_tls && self.logins.is_enforcing() {
                return Err(tls_required().into_response());
            }
            let identity = if is_probe { None } else { self.logins.identify(origin, &head.headers).await? };
            // A stranger gets only a refusal or a file of the console, and must not hold a turn by not reading it.
            let is_stranger = identity.is_none() && self.logins.is_enforcing();
            let turns = if is_probe { Some(self.probe_turns) } else { (!is_stranger).then_some(self.turns) };
            let user = identity.as_ref().map(|identity| Holder::user(&identity.user));
            let holder = user.unwrap_or_else(|| Holder::address(origin.address.ip()));
            let guards = match turns {
                Some(turns) => Some((turns.acquire(holder).await, active_requests.begin())),
                None => None,
            };
            head.extensions.insert(origin);
            if let Some(identity) = identity {
                head.extensions.insert(identity);
            }
            let request = Request::from_parts(head, Body::from(body));
            let Ok(response) = TowerToHyperService::new(self.router).call(request).await;
            Ok((response, guards.filter(|_| !is_probe)))
        });
        match responded.await {
            Ok(responded) => responded.unwrap_or_else(|refusal| (refusal, None)),
            Err(_) => {
                let why = format!("there was no response within {} ms", limits::ADMIN_REQUEST_MS_MAX);
                (HttpError::unavailable(format!("{path} timed out"), why).into_response(), None)
            }
        }
    }
}

fn tls_required() -> HttpError {
    let why = "use https:// on the same port, and trust the CA that `ouzel token ca FILE` prints";
    HttpError::of(StatusCode::UPGRADE_REQUIRED, "this broker requires TLS and authentication", why)
}

/// Reads the whole body of a request, up to [`limits::ADMIN_BODY_BYTES_MAX`].
async fn taken(mut body: Incoming) -> Result<Bytes, HttpError> {
    let mut whole = BytesMut::new();
    while let Some(frame) = poll_fn(|ctx| Pin::new(&mut body).poll_frame(ctx)).await {
        let frame = frame.map_err(|error| {
            HttpError::of(StatusCode::BAD_REQUEST, "the request body is incomplete", error.to_string())
        })?;
        let part = frame.into_data().unwrap_or_default();
        if whole.len() + part.len() > limits::ADMIN_BODY_BYTES_MAX {
            let why = format!("a request body can be at most {} bytes", limits::ADMIN_BODY_BYTES_MAX);
            return Err(HttpError::of(StatusCode::PAYLOAD_TOO_LARGE, "the request body was rejected", why));
        }
        whole.extend_from_slice(&part);
    }
    Ok(whole.freeze())
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::net::Ipv4Addr;

    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::Notify;
    use tokio::task::JoinHandle;

    use super::*;

    /// More bytes than all buffers between two sockets of one machine can hold.
    const LARGE_BYTES: usize = 64 << 20;
    const PATIENCE: Duration = Duration::from_secs(60);

    async fn connected(
        server: &Server,
        active_requests: ActiveRequests,
        aged: impl Future<Output = ()> + Send + 'static,
    ) -> (TcpStream, JoinHandle<()>) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let client = TcpStream::connect(listener.local_addr().expect("it is bound")).await.expect("it listens");
        let (stream, _) = listener.accept().await.expect("a connection");
        (client, tokio::spawn(server.clone().connection(stream, active_requests, aged)))
    }

    fn open() -> Arc<Logins> {
        Arc::new(Logins::new(Arc::default()))
    }

    fn large() -> Server {
        Server::new(open(), Router::new().route("/", get(async || vec![b'x'; LARGE_BYTES])))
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
        let server = large();
        let active_requests = ActiveRequests::default();
        let (mut client, _connection) = connected(&server, active_requests.clone(), pending()).await;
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
        let server = Server { part: Duration::from_millis(1), ..large() };
        let (mut client, connection) = connected(&server, ActiveRequests::default(), pending()).await;
        ask(&mut client).await;
        timeout(PATIENCE, connection).await.expect("it ends").expect("no panic");
        assert_eq!(server.turns.shared.available_permits(), limits::ADMIN_SHARED_REQUEST_COUNT);
    }

    #[tokio::test]
    async fn an_old_connection_finishes_its_request_before_it_closes() {
        let received = Arc::new(Notify::new());
        let go_on = Arc::new(Notify::new());
        let is_received = Arc::clone(&received);
        let goes_on = Arc::clone(&go_on);
        let server = Server::new(
            open(),
            Router::new().route(
                "/",
                get(async move || {
                    is_received.notify_one();
                    goes_on.notified().await;
                    "all of it"
                }),
            ),
        );
        let (mut client, connection) = connected(&server, ActiveRequests::default(), async move {
            received.notified().await;
            go_on.notify_one();
        })
        .await;
        client.write_all(QUESTION).await.expect("it reads");
        let mut response = String::new();
        timeout(PATIENCE, client.read_to_string(&mut response)).await.expect("it ends").expect("a response");
        assert!(response.ends_with("\r\n\r\nall of it") && response.contains("connection: close"), "{response}");
        timeout(PATIENCE, connection).await.expect("it ends").expect("no panic");
    }
}

//! The copier's `/metrics` endpoint. It has no authentication, and shares the copier's thread, so every connection is
//! limited in time and memory.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// The number of open connections. One more closes the oldest, so that idle clients cannot keep Prometheus out.
const CONNECTION_COUNT_MAX: usize = 32;
/// The time that a client has to send its request and read the response.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);
const REQUEST_BYTES_MAX: usize = 16 * 1024;
/// The pause after `accept` has failed, which usually means that we are out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Responds to `GET /metrics` with the text from `render`. Never returns.
pub(crate) async fn serve(listener: TcpListener, render: impl Fn() -> String) {
    let mut connections = VecDeque::new();
    loop {
        let accepted = poll_fn(|context| {
            connections.retain_mut(|connection| Future::poll(Pin::new(connection), context).is_pending());
            listener.poll_accept(context)
        });
        let Ok((socket, _)) = accepted.await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };

        if connections.len() == CONNECTION_COUNT_MAX {
            connections.pop_front();
        }
        connections.push_back(Box::pin(serve_connection(socket, &render)));
    }
}

async fn serve_connection(socket: TcpStream, render: &impl Fn() -> String) {
    let service = service_fn(|request| ready(Ok::<_, Infallible>(respond(&request, render))));
    let mut http = http1::Builder::new();
    http.keep_alive(false).max_buf_size(REQUEST_BYTES_MAX);
    // A client that is slow, disconnects or does not speak HTTP is not worth a message.
    let _ = timeout(CONNECTION_TIME_MAX, http.serve_connection(TokioIo::new(socket), service)).await;
}

fn respond<B>(request: &Request<B>, render: &impl Fn() -> String) -> Response<Full<Bytes>> {
    let (status, text) = match (request.method(), request.uri().path()) {
        (&Method::GET | &Method::HEAD, "/metrics") => (StatusCode::OK, render()),
        _ => (StatusCode::NOT_FOUND, "only GET /metrics is served here\n".to_owned()),
    };

    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    response
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn idle_clients_do_not_keep_a_scrape_waiting() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("an address");
        let scrape = async {
            let mut idle = Vec::new();
            for _ in 0..2 * CONNECTION_COUNT_MAX {
                idle.push(TcpStream::connect(address).await.expect("a connection"));
            }
            let mut socket = TcpStream::connect(address).await.expect("a connection");
            socket.write_all(b"GET /metrics HTTP/1.1\r\nHost: copier\r\n\r\n").await.expect("the request is sent");
            let mut response = String::new();
            socket.read_to_string(&mut response).await.expect("a response");
            response
        };

        let response = tokio::select! {
            () = serve(listener, || "lag 7\n".to_owned()) => panic!("the server has stopped"),
            response = timeout(CONNECTION_TIME_MAX / 2, scrape) => response.expect("no idle client had to time out"),
        };
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("\r\n\r\nlag 7\n"), "{response}");
    }
}

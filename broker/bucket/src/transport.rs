//! The HTTP client under `object_store`: hyper, with the TLS of all other clients in this binary.

use std::time::Duration;

use async_trait::async_trait;
use http::header::{CONTENT_LENGTH, HeaderValue, RANGE, USER_AGENT};
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use ouzel_protocol::security::tls;
use ouzel_remote::REQUEST_COUNT_MAX;

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(3);
/// It is longer than the pause between two reads of the object `owner`, so an idle node keeps one connection.
const IDLE_MAX: Duration = Duration::from_secs(15);
const CONNECTION_BUFFER_BYTES_MAX: usize = 128 * 1024;
/// Largest listing or error. `object_store` reads those whole.
const DOCUMENT_BYTES_MAX: usize = 4 << 20;

/// The source of the clients for the store and for the providers of credentials.
#[derive(Debug)]
pub(crate) struct Connector;

#[derive(Debug)]
struct Transport(Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_WAIT_MAX));

        let mut connector = HttpsConnector::from((tcp, tls::client_config(tls::system_cas(), None)));
        if options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() != Some("true") {
            connector.enforce_https();
        }

        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(REQUEST_COUNT_MAX)
            .http1_max_buf_size(CONNECTION_BUFFER_BYTES_MAX)
            .build(connector);
        Ok(HttpClient::new(Transport(client)))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        request
            .headers_mut()
            .insert(USER_AGENT, HeaderValue::from_static(concat!("ouzel/", env!("CARGO_PKG_VERSION"))));
        // hyper leaves out the length of an empty body, and some servers refuse a copy without it.
        if request.method() != Method::GET {
            let bytes = request.body().content_length();
            request.headers_mut().insert(CONTENT_LENGTH, bytes.into());
        }

        let has_range = request.headers().contains_key(RANGE);
        // This kind of error lets `object_store` retry. Each request of a bucket may be repeated.
        let response = self.0.request(request).await.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;

        // The reader of a range has its own limit.
        let is_range = has_range && response.status() == StatusCode::PARTIAL_CONTENT;
        let bytes_max = if is_range { usize::MAX } else { DOCUMENT_BYTES_MAX };
        let interrupted = |error| HttpError::new_boxed(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(Limited::new(body, bytes_max).map_err(interrupted))))
    }
}

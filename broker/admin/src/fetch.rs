//! Reads a URL of another service, such as a schema registry or an identity provider. Follows no redirect.

use std::error::Error;
use std::io;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1::handshake;
use hyper::{Request, Uri, header};
use hyper_util::rt::TokioIo;
use ouzel_security::rustls::pki_types::ServerName;
use ouzel_security::{rustls, tls};
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const TIME_MAX: Duration = Duration::from_secs(5);
const BYTES_MAX: usize = 1024 * 1024;

type FetchResult = Result<Bytes, Box<dyn Error + Send + Sync>>;

/// Returns the body at an `http` or `https` URL, up to 1 MiB. Trusts the CAs of this host. Blocks for up to
/// five seconds, so call it outside of tokio.
///
/// # Errors
/// The reason for people.
pub fn fetch_url(url: &str) -> Result<Vec<u8>, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|why| why.to_string())?;
    let fetched = runtime.block_on(async { tokio::time::timeout(TIME_MAX, body(url, BYTES_MAX)).await });
    // A lookup of the name may still run.
    runtime.shutdown_background();
    let fetched = fetched.map_err(|_| format!("the server did not respond within {} s", TIME_MAX.as_secs()))?;
    fetched.map(Vec::from).map_err(|why| why.to_string())
}

/// Returns the body at a URL. Sends its user and password, if it has any, with HTTP Basic. Cancel-safe.
pub(crate) async fn body(url: &str, bytes_max: usize) -> FetchResult {
    let uri: Uri = url.parse()?;
    let (authority, path) = uri.authority().zip(uri.path_and_query()).ok_or("the URL has no host")?;
    let has_tls = match uri.scheme_str() {
        Some("https") => true,
        Some("http") => false,
        _ => return Err("the URL must start with http:// or https://".into()),
    };
    let host = authority.host().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, authority.port_u16().unwrap_or(if has_tls { 443 } else { 80 }))).await?;
    let (login, address) = authority.as_str().rsplit_once('@').unwrap_or(("", authority.as_str()));
    let mut request = Request::get(path.as_str()).header(header::HOST, address);
    if !login.is_empty() {
        let encoded = BASE64_STANDARD.encode(Vec::from_iter(percent_decode_str(login)));
        request = request.header(header::AUTHORIZATION, format!("Basic {encoded}"));
    }
    let request = request.body(Empty::new())?;
    if !has_tls {
        return exchange(stream, request, bytes_max).await;
    }
    let connector = TlsConnector::from(tls::client_config(tls::system_cas(), None));
    let stream = connector.connect(ServerName::try_from(host.to_owned())?, stream).await.map_err(explained)?;
    exchange(stream, request, bytes_max).await
}

fn explained(error: io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
            "this host does not trust the server's CA; add it to the system trust store, or set SSL_CERT_FILE"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Empty<Bytes>>,
    bytes_max: usize,
) -> FetchResult {
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
    // The task ends with the sender, and the sender gets its error too.
    tokio::spawn(connection);
    let response = sender.send_request(request).await?;
    if !response.status().is_success() {
        return Err(response.status().to_string().into());
    }
    Ok(Limited::new(response.into_body(), bytes_max).collect().await?.to_bytes())
}

//! The URL to which `ouzel queue work --url URL` posts jobs. The server may be anyone's, so it never gets the cluster's
//! credentials, its redirects are not followed, and only the status of its responses is used.

use std::error::Error;
use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use ouzel_client::Job;
use ouzel_security::server::keystore::{self, StorePasswords};
use ouzel_security::tls;
use reqwest::header::HeaderMap;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, StatusCode, Url};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use super::args::QueueWorkArgs;
use super::request_headers::{headers_of_job, read_header_file};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(10);
/// A response's body is only read so that its connection can be reused, which is not worth more than this.
const BODY_BYTES_MAX: usize = 64 * 1024;
const BODY_TIME_MAX: Duration = Duration::from_secs(1);

/// An HTTP client for one URL.
pub(super) struct Endpoint {
    /// The scheme, host and port, for messages. The rest of a webhook's URL is often a secret.
    pub(super) name: String,
    url: Url,
    queue: String,
    extra_headers: HeaderMap,
    job_timeout: Duration,
    tls: Arc<ClientConfig>,
    client: Client,
}

/// The result of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Status(StatusCode),
    TimedOut,
    /// The connection ended before a valid response, so the server may or may not have seen the job.
    Disconnected,
    /// There was no connection, for this reason, so the server has not seen the job.
    Unreachable(String),
}

impl Endpoint {
    /// Checks the URL and reads the files, but does not connect yet.
    pub(super) fn new(url: &str, args: &QueueWorkArgs) -> Result<Endpoint> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.context("--url must look like http://localhost:3000/jobs or https://example.com/jobs")?;
        ensure!(
            url.username().is_empty() && url.password().is_none(),
            "--url must not have a user or password, because other users of this host can see it; put an \
             Authorization header in a file, and pass that with --header-file"
        );
        let is_https = url.scheme() == "https";
        ensure!(is_https || args.url_ca_file.is_none(), "--url-ca-file needs a URL that starts with https://");

        let mut authorities = if is_https { tls::system_cas() } else { Vec::new() };
        if let Some(path) = &args.url_ca_file {
            authorities.extend(keystore::read_trusted(path, &StorePasswords::default())?);
        }
        let tls = tls::client_config(authorities, None);
        let extra_headers = args.header_file.as_deref().map(read_header_file).transpose()?.unwrap_or_default();

        let job_timeout = args.job_timeout.map_or(Duration::MAX, Duration::from_millis);
        let client = Client::builder()
            .tls_backend_preconfigured(ClientConfig::clone(&tls))
            .redirect(Policy::none())
            .no_proxy()
            .user_agent(concat!("ouzel/", env!("CARGO_PKG_VERSION")))
            .http1_title_case_headers()
            // A host that has gone silent must not look like a slow job.
            .connect_timeout(CONNECT_TIME_MAX.min(job_timeout / 2))
            .build()?;
        let name = url.origin().ascii_serialization();
        Ok(Endpoint { name, url, queue: args.queue.clone(), extra_headers, job_timeout, tls, client })
    }

    /// Opens a connection and closes it without a request. Returns the reason if the server is unreachable, and fails
    /// if TLS is misconfigured.
    pub(super) async fn try_connect(&self) -> Result<Option<Reply>> {
        let host = self.url.host_str().expect("an HTTP URL has a host").trim_matches(['[', ']']);
        let port = self.url.port_or_known_default().expect("HTTP has a default port");
        let connect = async {
            let stream = TcpStream::connect((host, port)).await?;
            if self.url.scheme() == "https" {
                let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
                TlsConnector::from(Arc::clone(&self.tls)).connect(name, stream).await?;
            }
            std::io::Result::Ok(())
        };

        match timeout(CONNECT_TIME_MAX, connect).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(()) => Ok(None),
            Err(error) if error.kind() == ErrorKind::InvalidData => Err(anyhow!(
                "cannot use TLS with {}: {error}; check the URL, and if the server has a private CA, pass that with \
                 --url-ca-file, because the cluster's --ca-file does not apply to a URL",
                self.name
            )),
            Err(error) => Ok(Some(Reply::Unreachable(error.to_string()))),
        }
    }

    /// Sends a job once.
    pub(super) async fn post(&self, job: &Job) -> Reply {
        let value = job.value.clone().unwrap_or_default();
        let mut headers = headers_of_job(&self.queue, job);
        headers.extend(self.extra_headers.clone());
        let request = self.client.post(self.url.clone()).headers(headers).body(value);

        match timeout(self.job_timeout, request.send()).await {
            Ok(Ok(response)) => {
                let status = response.status();
                let _ = timeout(BODY_TIME_MAX, discard_body(response)).await;
                Reply::Status(status)
            }
            Ok(Err(error)) if error.is_connect() => Reply::Unreachable(root_cause(&error)),
            Ok(Err(_)) => Reply::Disconnected,
            Err(_) => Reply::TimedOut,
        }
    }
}

async fn discard_body(mut response: Response) {
    let mut bytes = 0;
    while bytes <= BODY_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        bytes += chunk.len();
    }
}

/// Returns the innermost cause, because the others only name the layers of the client, and the whole URL.
fn root_cause(mut error: &dyn Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

impl Reply {
    pub(super) fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Status(status) => Some(*status),
            Self::TimedOut | Self::Disconnected | Self::Unreachable(_) => None,
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "status {}", status.as_u16()),
            Self::TimedOut => f.write_str("no response within --job-timeout"),
            Self::Disconnected => f.write_str("the connection ended without a valid response"),
            Self::Unreachable(cause) => write!(f, "no connection: {cause}"),
        }
    }
}

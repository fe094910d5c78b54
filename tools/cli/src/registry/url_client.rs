//! Sends requests to a registry at a URL. The server may be anyone's, so it never gets the cluster's credentials, its
//! redirects are not followed, and its responses are limited in size and time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use ouzel_schemas::api::{CONTENT_TYPE, ErrorResponse};
use ouzel_security::server::keystore::{self, StorePasswords};
use ouzel_security::tls;
use reqwest::redirect::Policy;
use reqwest::{Client, Method, StatusCode, Url, header};

use super::rejection::Rejection;
use crate::environment::variable;

const USER_VARIABLE: &str = "OUZEL_REGISTRY_USER";
const PASSWORD_VARIABLE: &str = "OUZEL_REGISTRY_PASSWORD";
const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// An HTTP client for one registry.
pub(crate) struct UrlClient {
    /// The URL without its user and password, for messages.
    pub(crate) name: String,
    /// Whether its password comes from the environment.
    pub(crate) uses_password_variable: bool,
    /// The URL with its user and password, which reqwest moves into a header.
    secret_url: String,
    client: Client,
}

impl UrlClient {
    /// Checks the URL and reads the CAs, but does not connect yet. No error repeats the URL, which may have a password.
    pub(super) fn new(url: &str, ca_file: Option<&Path>) -> Result<UrlClient> {
        ensure!(!url.contains(",http"), "expected one URL instead of a list; pass any one of them");
        let mut url = Url::parse(url).ok().filter(is_plain).with_context(|| {
            format!(
                "expected one URL like http://HOST:8081; if it has a password with special characters, percent-encode \
                 them or set {PASSWORD_VARIABLE}"
            )
        })?;
        let name = format!("{}{}", url.origin().ascii_serialization(), url.path().trim_end_matches('/'));
        let uses_password_variable = add_login(&mut url)?;

        let mut authorities = if url.scheme() == "https" { tls::system_cas() } else { Vec::new() };
        if let Some(path) = ca_file {
            authorities.extend(keystore::read_trusted(path, &StorePasswords::default())?);
        }
        let client = Client::builder()
            .tls_backend_preconfigured(Arc::unwrap_or_clone(tls::client_config(authorities, None)))
            .redirect(Policy::none())
            .no_proxy()
            .timeout(REQUEST_TIME_MAX)
            .build()?;
        let secret_url = url.as_str().trim_end_matches('/').to_owned();
        Ok(UrlClient { name, uses_password_variable, secret_url, client })
    }

    /// Returns the body of a successful response.
    pub(super) async fn send(&self, method: Method, path: &str, json: Bytes) -> Result<Bytes> {
        let has_body = !json.is_empty();
        let mut request = self.client.request(method, format!("{}{path}", self.secret_url));
        if has_body {
            request = request.header(header::CONTENT_TYPE, CONTENT_TYPE).body(json);
        }
        let mut response = request.send().await.map_err(|error| self.failure(error))?;

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.failure(error))? {
            let mib = RESPONSE_BYTES_MAX >> 20;
            ensure!(body.len() + chunk.len() <= RESPONSE_BYTES_MAX, "{} sent a response of over {mib} MiB", self.name);
            body.extend_from_slice(&chunk);
        }
        if !response.status().is_success() {
            return Err(self.rejection(response.status(), &body).into());
        }
        Ok(body.into())
    }

    /// Returns an error with only the innermost cause, because the others just name the layers of the client.
    fn failure(&self, error: reqwest::Error) -> anyhow::Error {
        let cause = anyhow::Error::new(error.without_url()).root_cause().to_string();
        let remedy = if cause.contains("UnknownIssuer") || cause.contains("BadSignature") {
            "; pass its CA with --registry-ca-file, because the cluster's --ca-file does not apply to a URL"
        } else {
            ""
        };
        anyhow!("cannot reach the schema registry at {}: {cause}{remedy}", self.name)
    }

    fn rejection(&self, status: StatusCode, body: &[u8]) -> Rejection {
        let remedy = match serde_json::from_slice::<ErrorResponse>(body) {
            _ if status == StatusCode::UNAUTHORIZED => {
                format!(
                    "give it a valid user and password, in the URL or in {USER_VARIABLE} and {PASSWORD_VARIABLE}, \
                     because the cluster's login is never sent to a URL"
                )
            }
            _ if status == StatusCode::UPGRADE_REQUIRED => "use https".to_owned(),
            _ if status.is_redirection() => "redirects are not followed, so use the final URL".to_owned(),
            Ok(error) if error.error_code != 404 => {
                return Rejection::with_code(status, error.error_code, &error.message, Some(self.name.as_str()));
            }
            _ if status.is_server_error() => "check that the registry is running, and try again".to_owned(),
            _ => "check that this is the URL of a schema registry, including any path prefix".to_owned(),
        };
        let problem = match status {
            StatusCode::UNAUTHORIZED => "requires authentication",
            StatusCode::FORBIDDEN => "denied access",
            StatusCode::NOT_FOUND => "has no schema registry",
            StatusCode::UPGRADE_REQUIRED => "requires TLS",
            StatusCode::TOO_MANY_REQUESTS => "is limiting the rate of requests",
            _ if status.is_redirection() => "redirects to another URL",
            _ if status.is_server_error() => "is unavailable",
            _ => "rejected the request",
        };
        Rejection::without_code(status, format!("{} {problem}; {remedy}", self.name))
    }
}

/// Returns whether a URL can be the base of a registry. An unescaped `/`, `?` or `#` in a password would turn the rest
/// of the password into something that we print, or send to the wrong host.
fn is_plain(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https")
        && !url.path().contains(['@', ','])
        && url.query().is_none()
        && url.fragment().is_none()
}

/// Completes the login in a URL from the environment. Returns whether the password came from there.
fn add_login(url: &mut Url) -> Result<bool> {
    // The setters escape everything except the percent sign itself.
    let escaped = |name| variable(name).map(|text| text.replace('%', "%25"));
    if url.password().is_some() {
        return Ok(false);
    }
    if url.username().is_empty() {
        let Some(user) = escaped(USER_VARIABLE) else { return Ok(false) };
        url.set_username(&user).expect("an HTTP URL has a host");
    }

    let password = escaped(PASSWORD_VARIABLE);
    let password =
        password.with_context(|| format!("the registry's user needs a password; set {PASSWORD_VARIABLE}"))?;
    url.set_password(Some(&password)).expect("an HTTP URL has a host");
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_neither_in_the_name_of_a_registry_nor_in_an_error() {
        let client = UrlClient::new("http://me:hunter2@a.lan:8080/apis/ccompat/v7/", None).expect("a URL");
        assert_eq!(client.name, "http://a.lan:8080/apis/ccompat/v7");

        for url in ["me:hunter2@a.lan", "http://me:1/hunter2@a.lan", "http://me:1#hunter2@a", "http://me:hunter2/@a"] {
            let error = UrlClient::new(url, None).err().expect(url);
            assert!(!format!("{error:#}").contains("hunter2"), "{error:#}");
        }
    }
}

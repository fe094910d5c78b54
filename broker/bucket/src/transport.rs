//! A thin layer over `object_store`'s HTTP client. It bounds the responses that the library reads whole, removes the
//! keys that would make it fail a listing, and adds the checksums that it does not send itself.

use std::time::Duration;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{CONTENT_LENGTH, HeaderValue, RANGE};
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
    ReqwestConnector,
};
use ouzel_protocol::crc::{crc32c, crc32c_append};
use ouzel_protocol::security::tls;
use ouzel_remote::REQUEST_COUNT_MAX;

use crate::config::{Provider, is_plain_path};

const CONNECT_WAIT_MAX: Duration = Duration::from_secs(3);
/// This is longer than the pause between two reads of the `owner` object, so an idle node keeps one connection.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// The largest listing or error message. A page from Azure has 5,000 entries.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;
/// The services that give a host or a container its credentials. A proxy cannot reach them.
const METADATA_HOSTS: &str = "169.254.0.0/16,metadata.google.internal";

/// The source of the clients for the store and for the providers of credentials.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) provider: Provider,
    pub(crate) proxy: Option<String>,
}

#[derive(Debug)]
struct Transport {
    client: HttpClient,
    provider: Provider,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let mut options = options
            .clone()
            .with_user_agent(HeaderValue::from_static(concat!("ouzel/", env!("CARGO_PKG_VERSION"))))
            .with_connect_timeout(CONNECT_WAIT_MAX)
            // Our own time limit grows with the size of the request.
            .with_timeout_disabled()
            .with_pool_idle_timeout(IDLE_MAX)
            .with_pool_max_idle_per_host(REQUEST_COUNT_MAX)
            // The client would refuse to start on a host without CAs, even for a store without TLS.
            .with_no_system_certificates(tls::system_cas().is_empty());
        if let Some(proxy) = &self.proxy {
            options = options.with_proxy_url(proxy).with_proxy_excludes(METADATA_HOSTS);
        }

        let client = ReqwestConnector::default().connect(&options)?;
        Ok(HttpClient::new(Transport { client, provider: self.provider }))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == Method::PUT {
            // Some servers reject a copy without a length, which the client leaves out for an empty body.
            let bytes = request.body().content_length();
            request.headers_mut().insert(CONTENT_LENGTH, bytes.into());
            if self.provider == Provider::Google && bytes > 0 {
                let checksum = google_checksum(&request).await?;
                request.headers_mut().insert("x-goog-hash", checksum);
            }
        }

        let has_range = request.headers().contains_key(RANGE);
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|pair| matches!(pair, "list-type=2" | "comp=list"));
        let response = self.client.execute(request).await?;

        // The reader of a range has its own limit.
        if has_range && response.status() == StatusCode::PARTIAL_CONTENT {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let interrupted = |error| HttpError::new_boxed(HttpErrorKind::Interrupted, error);
        let mut body = HttpResponseBody::new(Limited::new(body, DOCUMENT_BYTES_MAX).map_err(interrupted));
        if is_listing && head.status == StatusCode::OK {
            body = without_foreign_keys(&String::from_utf8_lossy(&body.bytes().await?), self.provider).into();
        }
        Ok(HttpResponse::from_parts(head, body))
    }
}

async fn google_checksum(request: &HttpRequest) -> Result<HeaderValue, HttpError> {
    let mut body = request.body().clone();
    let mut checksum = crc32c(&[]);
    while let Some(frame) = body.frame().await {
        if let Some(bytes) = frame?.data_ref() {
            checksum = crc32c_append(checksum, bytes);
        }
    }
    let value = format!("crc32c={}", BASE64_STANDARD.encode(checksum.to_be_bytes()));
    Ok(value.try_into().expect("base64 is legal in a header"))
}

/// Removes the entries whose keys cannot be ours from a listing. `object_store` fails the whole page if one key has an
/// empty segment or a control character, and any other program that shares the bucket can write such a key.
fn without_foreign_keys(listing: &str, provider: Provider) -> String {
    let (open, close, key_tag) = match provider {
        Provider::S3 | Provider::Google => ("<Contents>", "</Contents>", "<Key>"),
        Provider::Azure => ("<Blob>", "</Blob>", "<Name>"),
    };

    let mut kept = String::with_capacity(listing.len());
    let mut rest = listing;
    while let Some((before, from_entry)) = rest.split_once(open)
        && let Some((entry, after)) = from_entry.split_once(close)
    {
        kept.push_str(before);
        let key = entry.split_once(key_tag).and_then(|(_, text)| text.split_once('<'));
        if key.is_some_and(|(key, _)| is_plain_path(key)) {
            kept.extend([open, entry, close]);
        }
        rest = after;
    }
    kept + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_keeps_only_the_keys_that_may_be_ours() {
        let entry = |key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>");
        let listing = |keys: &[&'static str]| {
            format!("<R>{}<Next>a//b</Next></R>", String::from_iter(keys.iter().copied().map(entry)))
        };

        let mixed = listing(&["p//x", "p/a-b_c/owner", "p/../x", "p/&#x1;", "p/", "p/z"]);
        assert_eq!(without_foreign_keys(&mixed, Provider::S3), listing(&["p/a-b_c/owner", "p/z"]));
    }
}

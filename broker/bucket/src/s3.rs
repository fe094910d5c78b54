//! A bucket in a store with the API of S3. `object_store` signs, retries, and finds the credentials of a role.

use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, RetryConfig, RetryError};
use ouzel_remote::{BucketFault, Folder, ObjectName, PAGE_OBJECT_COUNT_MAX, Page};

use crate::config::{BucketConfig, OpenError, is_endpoint};
use crate::credentials::CredentialsFile;
use crate::store::{Failure, IfTaken, Store};
use crate::transport::Connector;

/// The retries bridge a lost connection or a short throttle. The callers outlast an outage.
const RETRY_COUNT_MAX: usize = 3;
const RETRY_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct S3 {
    client: AmazonS3,
    prefix: String,
}

impl S3 {
    pub(crate) fn open(config: &BucketConfig, bucket: &str, prefix: String) -> Result<Self, OpenError> {
        let mut builder = from_environment().with_bucket_name(bucket).with_http_connector(Connector);
        // Not every store has the request for several objects.
        builder = builder.with_disable_bulk_delete(true);
        if let Some(endpoint) = &config.endpoint {
            builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
        }
        if let Some(region) = &config.region {
            builder = builder.with_region(region);
        }
        if let Some(path) = &config.credentials_file {
            builder = builder.with_credentials(Arc::new(CredentialsFile(path.clone())));
        }

        let keys = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
        let endpoint = keys.iter().find_map(|key| builder.get_config_value(key));
        if !endpoint.as_deref().is_none_or(is_endpoint) {
            return Err(OpenError::Endpoint);
        }
        let has_tls = endpoint.is_none_or(|endpoint| endpoint.starts_with("https://"));
        let retry = RetryConfig { max_retries: RETRY_COUNT_MAX, retry_timeout: RETRY_WAIT_MAX, ..Default::default() };
        // TLS protects the content, so its hash would only take time.
        let client = builder.with_allow_http(!has_tls).with_unsigned_payload(has_tls).with_retry(retry).build()?;
        Ok(Self { client, prefix })
    }

    fn path(&self, key: impl std::fmt::Display) -> object_store::Result<Path> {
        Ok(Path::parse(format!("{}{key}", self.prefix))?)
    }
}

/// Applies the `AWS_*` variables. An empty one counts as not set, because Compose passes an unset one in that way.
fn from_environment() -> AmazonS3Builder {
    let settings = std::env::vars_os().filter_map(|(name, value)| {
        let key = name.to_str().filter(|name| name.starts_with("AWS_"))?.to_ascii_lowercase().parse().ok()?;
        Some((key, value.into_string().ok().filter(|value| !value.is_empty())?))
    });
    settings.fold(AmazonS3Builder::new(), |builder, (key, value)| builder.with_config(key, value))
}

#[async_trait]
impl Store for S3 {
    async fn put(&self, name: ObjectName, parts: Vec<Bytes>, if_taken: IfTaken) -> Result<bool, Failure> {
        let mode = if if_taken == IfTaken::Keep { PutMode::Create } else { PutMode::Overwrite };
        match self.client.put_opts(&self.path(name)?, parts.into_iter().collect(), mode.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) if if_taken == IfTaken::Keep => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn get(&self, name: ObjectName, range: Range<u64>) -> Result<Bytes, Failure> {
        let options = GetOptions { range: Some(range.clone().into()), ..GetOptions::default() };
        let response = self.client.get_opts(&self.path(name)?, options).await?;
        Failure::unless_within(&range, response.meta.size)?;

        let expected = (range.end - range.start) as usize;
        let wrong_length =
            || Failure::new(BucketFault::Unavailable, "the response length does not match the requested range");
        let mut bytes = Vec::with_capacity(expected);
        let mut parts = response.into_stream();
        while let Some(part) = parts.try_next().await? {
            if part.len() > expected - bytes.len() {
                return Err(wrong_length());
            }
            bytes.extend_from_slice(&part);
        }
        if bytes.len() == expected { Ok(bytes.into()) } else { Err(wrong_length()) }
    }

    async fn copy(&self, from: ObjectName, to: ObjectName) -> Result<(), Failure> {
        let Err(error) = self.client.copy(&self.path(from)?, &self.path(to)?).await else { return Ok(()) };
        // SeaweedFS calls a missing source an invalid argument.
        let missing = self.get(from, 0..1).await.err().filter(|failure| failure.fault == BucketFault::Missing);
        Err(missing.unwrap_or_else(|| error.into()))
    }

    async fn list(&self, folder: Folder, after: Option<String>) -> Result<Page, Failure> {
        let folder = self.path(folder)?;
        let objects = match after {
            Some(after) => self.client.list_with_offset(Some(&folder), &self.path(after)?),
            None => self.client.list(Some(&folder)),
        };
        let objects: Vec<ObjectMeta> = objects.take(PAGE_OBJECT_COUNT_MAX).try_collect().await?;
        Ok(Page::of(objects.iter().map(|object| {
            // The marker of the prefix's own folder has no key below the prefix.
            let key = object.location.as_ref().strip_prefix(&self.prefix).unwrap_or_default();
            (key.to_owned(), object.size, object.last_modified.timestamp_millis())
        })))
    }

    async fn delete(&self, name: ObjectName) -> Result<(), Failure> {
        Ok(self.client.delete(&self.path(name)?).await?)
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let causes = || std::iter::successors(Some(&error as &(dyn Error + 'static)), |&error| error.source());
        let request = causes().find_map(|cause| cause.downcast_ref::<RetryError>());
        if let Some((request, status)) = request.and_then(|request| Some((request, request.status()?))) {
            return of_response(status.as_u16(), request.body().unwrap_or_default());
        }

        let cause = causes().last().expect("the error itself");
        match error {
            object_store::Error::Unauthenticated { .. } => Self::new(BucketFault::Denied, cause),
            // The role of the host is the last source of credentials. This is the path of its first request.
            _ if request.is_some_and(|request| request.to_string().contains("/latest/api/token")) => Self::new(
                BucketFault::Denied,
                format!(
                    "no credentials are configured, and the instance metadata service did not provide any: {cause}"
                ),
            ),
            _ => Self::new(BucketFault::Unavailable, cause),
        }
    }
}

/// Sorts the refusal of a store. Only its code and its message are kept, because the rest may repeat the credentials.
fn of_response(status: u16, body: &str) -> Failure {
    let element = |tag: &str| Some(body.split_once(tag)?.1.split_once('<')?.0);
    let code = element("<Code>");
    let fault = match (status, code) {
        // Any other 404 is about the bucket, or comes from a proxy.
        (404, Some("NoSuchKey")) => return Failure::new(BucketFault::Missing, ""),
        (416, _) => BucketFault::Short,
        (401 | 403, _) | (_, Some("ExpiredToken" | "InvalidToken")) => BucketFault::Denied,
        (429, _) | (_, Some("SlowDown")) => BucketFault::Throttled,
        _ => BucketFault::Unavailable,
    };
    let words = [code, element("<Message>")].into_iter().flatten();
    Failure::new(fault, words.fold(format!("HTTP {status}"), |text, word| text + ": " + word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_word_of_the_store_makes_an_object_missing() {
        for (status, body, fault, detail) in [
            (404, "<Code>NoSuchKey</Code>", BucketFault::Missing, ""),
            (404, "<Code>NoSuchBucket</Code>", BucketFault::Unavailable, "HTTP 404: NoSuchBucket"),
            (404, "<h1>Not Found</h1>", BucketFault::Unavailable, "HTTP 404"),
            (503, "<Code>SlowDown</Code>", BucketFault::Throttled, "HTTP 503: SlowDown"),
            (403, "<Code>A</Code><Message>b</Message><Token-0>secret</Token-0>", BucketFault::Denied, "HTTP 403: A: b"),
        ] {
            let failure = of_response(status, body);
            assert_eq!((failure.fault, &*failure.detail), (fault, detail));
        }
    }
}

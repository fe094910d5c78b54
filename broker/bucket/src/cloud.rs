//! A bucket in S3, Google Cloud Storage or Azure. `object_store` signs the requests, retries them briefly, and finds
//! the credentials of a role.

use std::error::Error;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, RetryError};
use ouzel_remote::{BucketFault, Folder, ObjectName, PAGE_OBJECT_COUNT_MAX, Page};

use crate::store::{Failure, IfTaken, Store};

pub(crate) struct Cloud {
    pub(crate) client: Box<dyn ObjectStore>,
    pub(crate) prefix: String,
}

impl Cloud {
    fn path(&self, key: impl std::fmt::Display) -> object_store::Result<Path> {
        Ok(Path::parse(format!("{}{key}", self.prefix))?)
    }
}

#[async_trait]
impl Store for Cloud {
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
        let after = after.map(|after| self.path(after)).transpose()?;
        let objects = match &after {
            Some(after) => self.client.list_with_offset(Some(&folder), after),
            None => self.client.list(Some(&folder)),
        };
        // Some stores ignore the offset, and others include it.
        let is_new = |object: &ObjectMeta| after.as_ref().is_none_or(|after| object.location.as_ref() > after.as_ref());
        let objects = objects.try_filter(|object| std::future::ready(is_new(object)));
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
            // Azure deletes in batches, whose parts have statuses of their own.
            object_store::Error::NotFound { .. } => Self::new(BucketFault::Missing, ""),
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
        (404, Some("NoSuchKey" | "BlobNotFound")) => return Failure::new(BucketFault::Missing, ""),
        (_, Some("InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated")) => BucketFault::Unreadable,
        (416, _) => BucketFault::Short,
        (401 | 403, _) | (_, Some("ExpiredToken" | "InvalidToken")) => BucketFault::Denied,
        (429, _) | (_, Some("SlowDown" | "ServerBusy")) => BucketFault::Throttled,
        _ => BucketFault::Unavailable,
    };
    let words = [code, element("<Message>")].into_iter().flatten();
    let detail = words.fold(format!("HTTP {status}"), |text, word| text + ": " + word);
    Failure { is_server_error: status >= 500 || status == 429, ..Failure::new(fault, detail) }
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
            (404, "<Code>BlobNotFound</Code>", BucketFault::Missing, ""),
            (403, "<Code>InvalidObjectState</Code>", BucketFault::Unreadable, "HTTP 403: InvalidObjectState"),
            (503, "<Code>SlowDown</Code>", BucketFault::Throttled, "HTTP 503: SlowDown"),
            (403, "<Code>A</Code><Message>b</Message><Token-0>secret</Token-0>", BucketFault::Denied, "HTTP 403: A: b"),
        ] {
            let failure = of_response(status, body);
            assert_eq!((failure.fault, &*failure.detail), (fault, detail));
        }
    }
}

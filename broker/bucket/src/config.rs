//! The settings that name a bucket. Pure.

use std::io;
use std::path::PathBuf;

use http::Uri;

/// The way to a bucket. The `AWS_*` variables of the environment supply the values that are not set.
#[derive(Clone, Debug)]
pub struct BucketConfig {
    /// `s3://BUCKET/PREFIX` or `file:///PATH`.
    pub url: String,
    /// The server of a store other than Amazon's.
    pub endpoint: Option<String>,
    /// The region of the bucket.
    pub region: Option<String>,
    /// A file with the access key.
    pub credentials_file: Option<PathBuf>,
}

/// The parts of a bucket's URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// An absolute path.
    Directory(PathBuf),
    /// A place in a store with the API of S3.
    S3 {
        /// The name of the bucket.
        bucket: String,
        /// The start of all keys. It is empty, or ends with a slash.
        prefix: String,
    },
}

/// The reason why a bucket cannot be opened. No message repeats a URL, which may have a password.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum OpenError {
    #[error("expected a URL like file:///ABSOLUTE/PATH, or s3://BUCKET/PREFIX with letters, digits and any of ._-=")]
    Url,
    #[error("expected an endpoint like https://HOST:PORT or http://HOST:PORT, without a password")]
    Endpoint,
    #[error("expected a region like eu-west-1")]
    Region,
    #[error("the AWS_* environment variables are invalid")]
    Environment(#[from] object_store::Error),
    #[error("cannot start the object storage thread")]
    Thread(#[from] io::Error),
}

impl BucketConfig {
    /// Returns the settings with only a URL.
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), endpoint: None, region: None, credentials_file: None }
    }

    /// Checks the settings, and returns the parts of the URL.
    pub fn location(&self) -> Result<Location, OpenError> {
        if !self.endpoint.as_deref().is_none_or(is_endpoint) {
            return Err(OpenError::Endpoint);
        }
        if !self.region.as_deref().is_none_or(is_word) {
            return Err(OpenError::Region);
        }

        match self.url.trim_end_matches('/').split_once("://") {
            Some(("file", path)) if path.starts_with('/') => Ok(Location::Directory(path.into())),
            Some(("s3", path)) if path.split('/').all(is_word) => Ok(match path.split_once('/') {
                Some((bucket, prefix)) => Location::S3 { bucket: bucket.to_owned(), prefix: format!("{prefix}/") },
                None => Location::S3 { bucket: path.to_owned(), prefix: String::new() },
            }),
            _ => Err(OpenError::Url),
        }
    }
}

pub(crate) fn is_endpoint(text: &str) -> bool {
    let has_scheme = text.starts_with("https://") || text.starts_with("http://");
    has_scheme && !text.contains(['@', '?', '#']) && text.parse::<Uri>().is_ok()
}

fn is_word(text: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-=".contains(&byte);
    !["", ".", ".."].contains(&text) && text.bytes().all(is_legal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_directory_or_a_prefix_in_a_bucket() {
        let s3 = |prefix: &str| Some(Location::S3 { bucket: "b".to_owned(), prefix: prefix.to_owned() });
        for (url, expected) in [
            ("file:///a b/c/", Some(Location::Directory("/a b/c".into()))),
            ("s3://b", s3("")),
            ("s3://b/", s3("")),
            ("s3://b/env=prod/ouzel", s3("env=prod/ouzel/")),
            ("file://relative", None),
            ("file:///", None),
            ("/path", None),
            ("gs://b", None),
            ("s3://key:secret@b", None),
            ("s3://b//c", None),
            ("s3://b/../c", None),
        ] {
            assert_eq!(BucketConfig::new(url).location().ok(), expected, "{url}");
        }
    }
}

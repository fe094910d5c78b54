//! The settings that name a bucket. Pure.

use std::io;
use std::path::PathBuf;

use http::Uri;

/// The settings of a bucket. The cloud's usual environment variables supply the values that are not set.
#[derive(Clone, Debug, Default)]
pub struct BucketConfig {
    /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///PATH`.
    pub url: String,
    /// The server, if it is not the cloud's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// A file with the credentials, in the cloud's usual format.
    pub credentials_file: Option<PathBuf>,
    /// The URL of an HTTP proxy.
    pub proxy: Option<String>,
    /// The KMS key with which S3 encrypts new objects.
    pub kms_key_id: Option<String>,
}

/// The parts of a bucket's URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// An absolute path.
    Directory(PathBuf),
    /// A place in an object store.
    Cloud {
        /// The API of the store.
        provider: Provider,
        /// The name of the bucket or container.
        bucket: String,
        /// The start of all keys. It is empty, or ends with a slash.
        prefix: String,
    },
}

/// The API of an object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Amazon S3, or a compatible store.
    S3,
    /// Google Cloud Storage.
    Google,
    /// Azure Blob Storage.
    Azure,
}

/// The reason why a bucket cannot be opened. No message repeats a URL, which may have a password.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum OpenError {
    #[error(
        "expected a URL like file:///ABSOLUTE/PATH, or s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or \
         az://CONTAINER/PREFIX with letters, digits and any of ._-="
    )]
    Url,
    #[error("expected an endpoint like https://HOST:PORT or http://HOST:PORT, without a password")]
    Endpoint,
    #[error("expected a region like eu-west-1")]
    Region,
    #[error("expected a proxy like http://HOST:PORT; if it needs a password, set HTTPS_PROXY instead")]
    Proxy,
    #[error("a KMS key only applies to S3; for other stores, set the default key of the bucket")]
    KmsKey,
    #[error("cannot read the credentials in {path}")]
    Credentials { path: PathBuf, source: io::Error },
    #[error("the credentials or the AWS_*, GOOGLE_* or AZURE_* environment variables are invalid")]
    Environment(#[from] object_store::Error),
    #[error("cannot start the object storage thread")]
    Thread(#[from] io::Error),
}

impl BucketConfig {
    /// Returns the settings with only a URL.
    pub fn new(url: impl Into<String>) -> Self {
        Self { url: url.into(), ..Self::default() }
    }

    /// Checks the settings, and returns the parts of the URL.
    pub fn location(&self) -> Result<Location, OpenError> {
        if !self.endpoint.as_deref().is_none_or(is_endpoint) {
            return Err(OpenError::Endpoint);
        }
        if !self.region.as_deref().is_none_or(is_word) {
            return Err(OpenError::Region);
        }
        if !self.proxy.as_deref().is_none_or(is_endpoint) {
            return Err(OpenError::Proxy);
        }

        let (scheme, path) = self.url.trim_end_matches('/').split_once("://").ok_or(OpenError::Url)?;
        if self.kms_key_id.is_some() && scheme != "s3" {
            return Err(OpenError::KmsKey);
        }
        let provider = match scheme {
            "file" if path.starts_with('/') => return Ok(Location::Directory(path.into())),
            _ if !is_plain_path(path) => return Err(OpenError::Url),
            "s3" => Provider::S3,
            "gs" => Provider::Google,
            "az" => Provider::Azure,
            _ => return Err(OpenError::Url),
        };
        let (bucket, prefix) = match path.split_once('/') {
            Some((bucket, prefix)) => (bucket, format!("{prefix}/")),
            None => (path, String::new()),
        };
        Ok(Location::Cloud { provider, bucket: bucket.to_owned(), prefix })
    }
}

/// Returns whether a path has only the characters and segments that our own keys can have.
pub(crate) fn is_plain_path(path: &str) -> bool {
    path.split('/').all(is_word)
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
        let cloud = |provider, prefix: &str| {
            Some(Location::Cloud { provider, bucket: "b".to_owned(), prefix: prefix.to_owned() })
        };
        let s3 = |prefix| cloud(Provider::S3, prefix);
        for (url, expected) in [
            ("file:///a b/c/", Some(Location::Directory("/a b/c".into()))),
            ("s3://b", s3("")),
            ("s3://b/", s3("")),
            ("s3://b/env=prod/ouzel", s3("env=prod/ouzel/")),
            ("file://relative", None),
            ("file:///", None),
            ("/path", None),
            ("gs://b", cloud(Provider::Google, "")),
            ("az://b/c", cloud(Provider::Azure, "c/")),
            ("ftp://b", None),
            ("s3://key:secret@b", None),
            ("s3://b//c", None),
            ("s3://b/../c", None),
        ] {
            assert_eq!(BucketConfig::new(url).location().ok(), expected, "{url}");
        }
    }
}

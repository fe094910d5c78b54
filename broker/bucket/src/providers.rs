//! Builds `object_store`'s client for each cloud, from our settings and the cloud's usual environment variables.

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};

use crate::aws_profile::{AwsProfile, DEFAULT_PROFILE, read_small};
use crate::config::{BucketConfig, OpenError, Provider, is_endpoint};
use crate::transport::Connector;

/// These retries only bridge a lost connection or a short throttle. The callers outlast an outage.
const RETRY_COUNT_MAX: usize = 3;
const RETRY_WAIT_MAX: Duration = Duration::from_secs(5);

/// Returns the client of a bucket. Sends no request.
pub(crate) fn open(config: &BucketConfig, provider: Provider, bucket: &str) -> Result<Box<dyn ObjectStore>, OpenError> {
    let connector = Connector { provider, proxy: config.proxy.clone() };
    let retry = RetryConfig { max_retries: RETRY_COUNT_MAX, retry_timeout: RETRY_WAIT_MAX, ..Default::default() };
    Ok(match provider {
        Provider::S3 => {
            Box::new(s3(config)?.with_bucket_name(bucket).with_http_connector(connector).with_retry(retry).build()?)
        }
        Provider::Google => {
            Box::new(google(config).with_bucket_name(bucket).with_http_connector(connector).with_retry(retry).build()?)
        }
        Provider::Azure => Box::new(
            azure(config)?.with_container_name(bucket).with_http_connector(connector).with_retry(retry).build()?,
        ),
    })
}

fn s3(config: &BucketConfig) -> Result<AmazonS3Builder, OpenError> {
    // Buckets with Object Lock reject uploads without a checksum. Not every store can delete several objects at once.
    let mut builder = AmazonS3Builder::new().with_checksum_algorithm(Checksum::SHA256).with_disable_bulk_delete(true);
    if let Some(region) = aws_profile("AWS_CONFIG_FILE", "config").and_then(|profile| profile.value("region"))
        && variable("AWS_DEFAULT_REGION").is_none()
    {
        builder = builder.with_region(region);
    }
    for (key, value) in variables("AWS_") {
        builder = builder.with_config(key, value);
    }

    if let Some(endpoint) = &config.endpoint {
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
    }
    if let Some(region) = &config.region {
        builder = builder.with_region(region);
    }
    if let Some(key) = &config.kms_key_id {
        // Without a bucket key, every request would also be a request to KMS.
        builder = builder.with_sse_kms_encryption(key).with_bucket_key(true);
    }
    if let Some(profile) = aws_credentials(config) {
        builder = builder.with_credentials(Arc::new(profile));
    }

    let keys = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
    let endpoint = keys.iter().find_map(|key| builder.get_config_value(key));
    if !endpoint.as_deref().is_none_or(is_endpoint) {
        return Err(OpenError::Endpoint);
    }
    Ok(builder.with_allow_http(endpoint.as_deref().is_some_and(is_plaintext)))
}

/// Returns the profile with the access key, unless the key should come from the environment or from a role.
fn aws_credentials(config: &BucketConfig) -> Option<AwsProfile> {
    if let Some(path) = &config.credentials_file {
        return Some(AwsProfile { path: path.clone(), name: DEFAULT_PROFILE.to_owned() });
    }
    if variable("AWS_ACCESS_KEY_ID").is_some() || variable("AWS_WEB_IDENTITY_TOKEN_FILE").is_some() {
        return None;
    }

    // If the operator has named a profile, its missing key is an error, and no reason to use the host's role.
    let profile = aws_profile("AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
    (variable("AWS_PROFILE").is_some() || profile.value("aws_access_key_id").is_some()).then_some(profile)
}

/// Returns the selected profile in the file that a variable names, or else in a file of `~/.aws`.
fn aws_profile(path_variable: &str, file_name: &str) -> Option<AwsProfile> {
    let path = match variable(path_variable) {
        Some(path) => PathBuf::from(path),
        None => PathBuf::from(variable("HOME")?).join(".aws").join(file_name),
    };
    Some(AwsProfile { path, name: variable("AWS_PROFILE").unwrap_or_else(|| DEFAULT_PROFILE.to_owned()) })
}

fn google(config: &BucketConfig) -> GoogleCloudStorageBuilder {
    let mut builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
    for (key, value) in variables("GOOGLE_") {
        builder = builder.with_config(key, value);
    }

    if let Some(endpoint) = &config.endpoint {
        let allow_http = GoogleConfigKey::Client(ClientConfigKey::AllowHttp);
        builder = builder.with_base_url(endpoint.trim_end_matches('/'));
        builder = builder.with_config(allow_http, is_plaintext(endpoint).to_string());
    }
    if let Some(path) = &config.credentials_file {
        builder = builder.with_service_account_path(path.to_string_lossy());
    }
    builder
}

fn azure(config: &BucketConfig) -> Result<MicrosoftAzureBuilder, OpenError> {
    let mut builder = MicrosoftAzureBuilder::new();
    for (key, value) in variables("AZURE_") {
        builder = builder.with_config(key, value);
    }
    if let Some(endpoint) = variable("IDENTITY_ENDPOINT") {
        builder = builder.with_msi_endpoint(endpoint);
    }

    if let Some(path) = &config.credentials_file {
        let text = read_small(path).map_err(|source| OpenError::Credentials { path: path.clone(), source })?;
        for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
            if let Ok(key) = AzureConfigKey::from_str(&name.trim().to_ascii_lowercase()) {
                builder = builder.with_config(key, value.trim().trim_matches('"'));
            }
        }
    }
    if let Some(endpoint) = &config.endpoint {
        builder = builder.with_endpoint(endpoint.clone()).with_allow_http(is_plaintext(endpoint));
    }
    Ok(builder)
}

fn is_plaintext(endpoint: &str) -> bool {
    endpoint.starts_with("http://")
}

/// Returns the variables with a prefix that are settings of a client.
fn variables<Key: FromStr>(prefix: &str) -> impl Iterator<Item = (Key, String)> {
    std::env::vars_os().filter_map(move |(name, _)| {
        let name = name.to_str().filter(|name| name.starts_with(prefix))?;
        Some((name.to_ascii_lowercase().parse().ok()?, variable(name)?))
    })
}

/// Returns a variable. An empty one counts as not set, because that is how Compose passes an unset one.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

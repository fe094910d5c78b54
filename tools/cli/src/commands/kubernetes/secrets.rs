//! Reads and writes Secrets through the Kubernetes API, as the pod's service account. The chart creates the Secrets
//! empty, so that its Role can be limited to their names.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Certificate, Client, RequestBuilder, StatusCode};
use serde_json::{Value, json};

use crate::environment::variable;
use crate::target::with_port;

/// The directory in which the kubelet mounts the credentials of the service account.
const ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The content of a Secret, by its keys.
pub(super) type SecretData = BTreeMap<&'static str, String>;

/// The Secrets in the pod's namespace.
pub(super) struct Secrets {
    client: Client,
    url: String,
}

impl Secrets {
    pub(super) fn of_pod() -> Result<Self> {
        let host = variable("KUBERNETES_SERVICE_HOST").context("this command only works in a Kubernetes pod")?;
        let port = variable("KUBERNETES_SERVICE_PORT").and_then(|port| port.parse().ok()).unwrap_or(443);
        let namespace = account_file("namespace")?;
        let authorities = Certificate::from_pem_bundle(account_file("ca.crt")?.as_bytes())?;
        let client = Client::builder().tls_certs_only(authorities).no_proxy().timeout(REQUEST_TIMEOUT).build()?;
        Ok(Self { client, url: format!("https://{}/api/v1/namespaces/{namespace}/secrets", with_port(&host, port)) })
    }

    /// Returns the value of one key, or `None` if the Secret doesn't have it.
    pub(super) async fn read(&self, name: &str, key: &str) -> Result<Option<Vec<u8>>> {
        let secret = send(self.client.get(format!("{}/{name}", self.url))).await;
        let secret = secret.with_context(|| format!("cannot read the Secret {name}"))?;
        Ok(secret["data"][key].as_str().map(|encoded| BASE64_STANDARD.decode(encoded)).transpose()?)
    }

    /// Replaces the whole content of a Secret.
    pub(super) async fn write(&self, name: &str, data: &SecretData) -> Result<()> {
        let encoded = BTreeMap::from_iter(data.iter().map(|(key, value)| (key, BASE64_STANDARD.encode(value))));
        let patch = json!([{ "op": "add", "path": "/data", "value": encoded }]);
        let request = self.client.patch(format!("{}/{name}", self.url));
        let request = request.header(CONTENT_TYPE, "application/json-patch+json").body(patch.to_string());
        send(request).await.with_context(|| format!("cannot write the Secret {name}"))?;
        Ok(())
    }
}

/// Sends a request. The error is a [`reqwest::Error`] if a retry may succeed.
async fn send(request: RequestBuilder) -> Result<Value> {
    // The kubelet renews the token, so it is read again each time.
    let mut response = request.bearer_auth(account_file("token")?).send().await?;
    let status = response.status();
    if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
        response = response.error_for_status()?;
    }

    let body: Value = serde_json::from_slice(&response.bytes().await?)?;
    if !status.is_success() {
        bail!("{} ({status})", body["message"].as_str().unwrap_or("Kubernetes rejected the request"));
    }
    Ok(body)
}

fn account_file(name: &str) -> Result<String> {
    let path = Path::new(ACCOUNT_DIR).join(name);
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text.trim().to_owned())
}

//! The requests of Confluent's API, sent to the cluster's admin port or to a URL.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use ouzel_admin_api::client::{Http, HttpError};
use ouzel_schemas::api::{
    ADMIN_PREFIX, CheckResponse, ConfigRequest, ConfigResponse, ModeBody, RegisterResponse, SchemaRequest,
    SchemaResponse, is_blank, path_segment,
};
use ouzel_schemas::lookup::Fetch;
use ouzel_schemas::{Compatibility, Mode, Reason, SchemaId, Version};
use reqwest::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::Mutex;

use super::rejection::{Rejection, optional, status_of};
use super::url_client::UrlClient;
use crate::connect::{BrokerArgs, connect_admin};
use crate::target::{SelectedCluster, Target};

/// The remedy for `produce` and `consume` if they cannot use the admin port.
pub(crate) const ADMIN_PORT_REMEDY: &str = "to use a registry at a URL, pass --schema-registry";

/// The pauses before the retries of a request, while the registry is loading or limits our rate.
const RETRY_PAUSES_MS: [u64; 6] = [250, 500, 1000, 2000, 4000, 8000];
const SUBJECTS_PER_PAGE: usize = 1000;
/// The memory for a list of subjects, which a hostile registry could make endless.
const SUBJECTS_BYTES_MAX: usize = 128 << 20;
/// The longest subject that we put into a path. Most registries allow much less.
const SUBJECT_BYTES_MAX: usize = 1024;
/// The settings of other registries that add rules or metadata to schemas, or that depend on them.
const RULE_SETTINGS: [&str; 5] =
    ["defaultRuleSet", "overrideRuleSet", "defaultMetadata", "overrideMetadata", "compatibilityGroup"];

/// A schema registry. Where a method takes an optional subject, `None` means the whole registry.
pub(crate) struct Registry(Transport);

enum Transport {
    AdminPort(Box<Mutex<Http>>),
    Url(UrlClient),
}

/// A version as the user names it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum VersionChoice {
    #[default]
    Latest,
    Number(Version),
}

/// The state of a version that has not been deleted permanently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionState {
    Live,
    Deleted,
}

/// The settings that a subject or a registry has of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Settings {
    pub(crate) compatibility: Option<Compatibility>,
    pub(crate) normalize: Option<bool>,
}

impl Registry {
    pub(crate) fn at_admin_port(http: Http) -> Registry {
        Registry(Transport::AdminPort(Box::new(Mutex::new(http))))
    }

    /// Returns the registry at the URL that the user has passed with `flag`.
    pub(crate) fn at_url(flag: &str, url: &str, ca_file: Option<&Path>) -> Result<Registry> {
        Ok(Registry(Transport::Url(UrlClient::new(url, ca_file).with_context(|| format!("cannot use {flag}"))?)))
    }

    /// Returns the registry at a URL, or else that of the cluster whose records a command reads or writes.
    pub(crate) async fn for_records(url: Option<&str>, ca_file: Option<&Path>, broker: &BrokerArgs) -> Result<Self> {
        if let Some(url) = url {
            return Registry::at_url("--schema-registry", url, ca_file);
        }
        // Even the default brokers are asked for their admin port, because another cluster's ids would be wrong.
        let Target { address, admin, source, login } = broker.target()?;
        let cluster = SelectedCluster { bootstrap: Some(address), admin, source, login };
        Ok(Registry::at_admin_port(connect_admin(&cluster).await?))
    }

    /// Returns `None` for the cluster's own registry.
    pub(crate) fn url(&self) -> Option<&UrlClient> {
        match &self.0 {
            Transport::AdminPort(_) => None,
            Transport::Url(client) => Some(client),
        }
    }

    /// Returns the URL without its login, or else "the cluster".
    pub(crate) fn name(&self) -> &str {
        self.url().map_or("the cluster", |url| url.name.as_str())
    }

    /// Returns whether the registry is known to belong to a cluster with this topic.
    pub(super) async fn has_topic(&self, name: &str) -> bool {
        let (Transport::AdminPort(http), Ok(name)) = (&self.0, segment(name)) else { return false };
        http.lock().await.get(&format!("/api/v1/topics/{name}")).await.is_ok()
    }

    /// Lists all subjects. Some registries cut long lists short and others ignore the offset, so this asks for pages
    /// until one has nothing new.
    pub(crate) async fn subjects(&self, deleted: bool) -> Result<BTreeSet<String>> {
        let mut subjects = BTreeSet::new();
        let mut offset = 0;
        let mut bytes = 0;
        loop {
            let path = format!("/subjects?deleted={deleted}&offset={offset}&limit={SUBJECTS_PER_PAGE}");
            let page: Vec<String> = self.get(&path).await?;
            offset += page.len();
            bytes += page.iter().map(|subject| size_of::<String>() + subject.len()).sum::<usize>();
            ensure!(bytes <= SUBJECTS_BYTES_MAX, "the list of subjects exceeds {} MiB", SUBJECTS_BYTES_MAX >> 20);

            let count_before = subjects.len();
            subjects.extend(page);
            if subjects.len() == count_before {
                return Ok(subjects);
            }
        }
    }

    /// Returns the subjects that have an id, even as a soft-deleted version. Returns none if the user may not see it.
    pub(crate) async fn subjects_of(&self, id: SchemaId) -> Result<Vec<String>> {
        match self.get(&format!("/schemas/ids/{id}/subjects?deleted=true")).await {
            Err(error) if status_of(&error) == Some(StatusCode::FORBIDDEN) => Ok(Vec::new()),
            result => Ok(optional(result)?.unwrap_or_default()),
        }
    }

    /// Returns all versions of a subject, which are none if it does not exist.
    pub(crate) async fn history(&self, subject: &str) -> Result<BTreeMap<Version, VersionState>> {
        let path = format!("/subjects/{}/versions", segment(subject)?);
        // The full list comes first, or a version that is registered in between would appear to be deleted.
        let all: Option<Vec<Version>> = optional(self.get(&format!("{path}?deleted=true")).await)?;
        let live: Option<Vec<Version>> = optional(self.get(&path).await)?;

        let mut history = BTreeMap::new();
        history.extend(all.into_iter().flatten().map(|version| (version, VersionState::Deleted)));
        history.extend(live.into_iter().flatten().map(|version| (version, VersionState::Live)));
        Ok(history)
    }

    /// Returns a version of a subject. A number also finds a soft-deleted one.
    pub(crate) async fn version(&self, subject: &str, version: VersionChoice) -> Result<Option<SchemaResponse>> {
        let query = if matches!(version, VersionChoice::Latest) { "" } else { "?deleted=true" };
        optional(self.get(&format!("/subjects/{}/versions/{version}{query}", segment(subject)?)).await)
    }

    pub(crate) async fn schema(&self, id: SchemaId) -> Result<Option<SchemaResponse>> {
        optional(self.get(&format!("/schemas/ids/{id}")).await)
    }

    /// Returns the version of a subject that has this schema.
    pub(crate) async fn find(&self, subject: &str, schema: &SchemaRequest, normalize: bool) -> Result<SchemaResponse> {
        let path = format!("/subjects/{}{}", segment(subject)?, switch("normalize", normalize));
        self.parse(&self.write(Method::POST, &path, schema).await?)
    }

    pub(crate) async fn register(&self, subject: &str, schema: &SchemaRequest, normalize: bool) -> Result<SchemaId> {
        self.add_version(subject, schema, &switch("normalize", normalize)).await
    }

    /// Registers a schema that has its id, and maybe its version. `force` allows an id that a restore has skipped.
    pub(crate) async fn import(&self, subject: &str, schema: &SchemaRequest, force: bool) -> Result<SchemaId> {
        self.add_version(subject, schema, &switch("force", force)).await
    }

    /// Checks a schema against one version, or else in the same way as a registration would.
    pub(crate) async fn check(
        &self,
        subject: &str,
        version: Option<VersionChoice>,
        schema: &SchemaRequest,
    ) -> Result<CheckResponse> {
        let version = version.map(|version| format!("/{version}")).unwrap_or_default();
        let path = format!("/compatibility/subjects/{}/versions{version}?verbose=true", segment(subject)?);
        self.parse(&self.write(Method::POST, &path, schema).await?)
    }

    /// Deletes a version, or else the whole subject. It is not an error if that has happened already.
    pub(crate) async fn delete(&self, subject: &str, version: Option<Version>, permanent: bool) -> Result<()> {
        let version = version.map(|version| format!("/versions/{version}")).unwrap_or_default();
        let path = format!("/subjects/{}{version}{}", segment(subject)?, switch("permanent", permanent));
        optional(self.send(Method::DELETE, &path, Bytes::new()).await).map(drop)
    }

    pub(crate) async fn settings(&self, subject: Option<&str>) -> Result<Settings> {
        Ok(self.settings_and_rules(subject).await?.0)
    }

    /// Returns the settings, and whether there are others that concern rule sets or metadata.
    pub(super) async fn settings_and_rules(&self, subject: Option<&str>) -> Result<(Settings, bool)> {
        let Some(all) = self.get_own::<Value>("/config", subject).await? else {
            return Ok((Settings::default(), false));
        };
        let has_rules = RULE_SETTINGS.iter().any(|name| !is_blank(&all[*name]));
        let known: ConfigResponse = serde_json::from_value(all).context("cannot parse the registry's settings")?;
        Ok((Settings { compatibility: known.compatibility_level, normalize: known.normalize }, has_rules))
    }

    /// Changes the settings that are given, and leaves the others as they are.
    pub(crate) async fn set_settings(&self, subject: Option<&str>, settings: Settings) -> Result<()> {
        if settings == Settings::default() {
            return Ok(());
        }
        let compatibility = settings.compatibility.map(|level| level.to_string());
        let request = ConfigRequest { compatibility, normalize: settings.normalize, ..ConfigRequest::default() };
        self.write(Method::PUT, &scoped("/config", subject)?, &request).await.map(drop)
    }

    pub(crate) async fn reset_settings(&self, subject: Option<&str>) -> Result<()> {
        optional(self.send(Method::DELETE, &scoped("/config", subject)?, Bytes::new()).await).map(drop)
    }

    /// Returns `None` for a subject that has no mode of its own.
    pub(crate) async fn mode(&self, subject: Option<&str>) -> Result<Option<Mode>> {
        let Some(ModeBody { mode }) = self.get_own::<ModeBody>("/mode", subject).await? else { return Ok(None) };
        mode.parse::<Mode>().map(Some).map_err(|_| anyhow!("the registry is in the unknown mode {mode:.40}"))
    }

    /// Sets the mode. `force` allows IMPORT even if there are schemas already.
    pub(crate) async fn set_mode(&self, subject: Option<&str>, mode: Mode, force: bool) -> Result<()> {
        let path = scoped("/mode", subject)? + &switch("force", force);
        self.write(Method::PUT, &path, &ModeBody { mode: mode.to_string() }).await.map(drop)
    }

    pub(crate) async fn reset_mode(&self, subject: Option<&str>) -> Result<()> {
        optional(self.send(Method::DELETE, &scoped("/mode", subject)?, Bytes::new()).await).map(drop)
    }

    async fn add_version(&self, subject: &str, schema: &SchemaRequest, query: &str) -> Result<SchemaId> {
        let path = format!("/subjects/{}/versions{query}", segment(subject)?);
        let response: RegisterResponse = self.parse(&self.write(Method::POST, &path, schema).await?)?;
        Ok(response.id)
    }

    /// Reads a setting. Registries differ in their error codes for a subject that has none, so any 404 counts.
    async fn get_own<T: DeserializeOwned>(&self, path: &str, subject: Option<&str>) -> Result<Option<T>> {
        match self.get(&scoped(path, subject)?).await {
            Err(error) if subject.is_some() && status_of(&error) == Some(StatusCode::NOT_FOUND) => Ok(None),
            result => result.map(Some),
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.parse(&self.send(Method::GET, path, Bytes::new()).await?)
    }

    async fn write(&self, method: Method, path: &str, request: &impl Serialize) -> Result<Bytes> {
        self.send(method, path, serde_json::to_vec(request)?.into()).await
    }

    /// Sends a request, and repeats it for a while if the registry is busy.
    async fn send(&self, method: Method, path: &str, json: Bytes) -> Result<Bytes> {
        for pause_ms in RETRY_PAUSES_MS {
            let result = self.send_once(method.clone(), path, json.clone()).await;
            let status = result.as_ref().err().and_then(status_of);
            if !matches!(status, Some(StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE)) {
                return result;
            }
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        self.send_once(method, path, json).await
    }

    async fn send_once(&self, method: Method, path: &str, json: Bytes) -> Result<Bytes> {
        let mut http = match &self.0 {
            Transport::AdminPort(http) => http.lock().await,
            Transport::Url(client) => return client.send(method, path, json).await,
        };
        let path = format!("{ADMIN_PREFIX}{path}");
        let result = if method == Method::DELETE {
            http.send_change(method, &path, json).await
        } else {
            http.send_idempotent(method, &path, json).await
        };
        result.map_err(admin_port_error)
    }

    fn parse<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T> {
        let name = self.name();
        serde_json::from_slice(body).with_context(|| format!("the response from {name} is not a schema registry's"))
    }
}

impl Fetch for Registry {
    async fn fetch(&self, path: &str) -> Result<Vec<u8>, Reason> {
        match self.send(Method::GET, path, Bytes::new()).await {
            Ok(body) => Ok(body.into()),
            Err(error) => Err(format!("{error:#}").into()),
        }
    }
}

impl FromStr for VersionChoice {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse().map(Version) {
            Ok(version) if (Version(1)..=Version::MAX).contains(&version) => Ok(Self::Number(version)),
            _ if text == "latest" => Ok(Self::Latest),
            _ => Err("expected a version such as 1, or latest"),
        }
    }
}

impl fmt::Display for VersionChoice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Latest => formatter.write_str("latest"),
            Self::Number(version) => write!(formatter, "{version}"),
        }
    }
}

/// Escapes a subject for a path. Fails for the names that would turn it into another path, such as that of the global
/// mode.
pub(super) fn segment(subject: &str) -> Result<String> {
    ensure!(!matches!(subject, "" | "." | ".."), "a subject cannot be empty, `.` or `..`");
    ensure!(subject.len() <= SUBJECT_BYTES_MAX, "a subject cannot be longer than {SUBJECT_BYTES_MAX} bytes");
    Ok(path_segment(subject))
}

fn scoped(path: &str, subject: Option<&str>) -> Result<String> {
    match subject {
        Some(subject) => Ok(format!("{path}/{}", segment(subject)?)),
        None => Ok(path.to_owned()),
    }
}

/// Returns a query with one parameter, or nothing if that is off.
fn switch(name: &str, is_on: bool) -> String {
    if is_on { format!("?{name}=true") } else { String::new() }
}

fn admin_port_error(error: HttpError) -> anyhow::Error {
    match error {
        HttpError::Registry { status, code, message } => Rejection::with_code(status, code, &message, None).into(),
        HttpError::Refused { address, status: StatusCode::NOT_FOUND, .. } => {
            anyhow!(
                "the broker at {address} has no schema registry: install the new binary on all nodes, then run \
                 `ouzel cluster upgrade`"
            )
        }
        HttpError::Refused { status, .. } => Rejection::without_code(status, error.to_string()).into(),
        error => error.into(),
    }
}

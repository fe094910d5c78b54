//! Requests that the admin server sends to the cluster as an ordinary client, with a time limit. Each HTTP request gets
//! its own client, which connects on first use, so an idle admin server holds no connections. That client is a
//! superuser, so check the caller's permissions first. It runs inside the node, so it has the node's limits.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker::admin::Keys;
use ouzel_client::{Client, ClientConfig, ClientError, ClientSecurity, Login, Tls};
use ouzel_protocol::ErrorCode;
use ouzel_protocol::access::TOKEN_USER;
use ouzel_protocol::holders::ON_BEHALF_MARK;
use ouzel_security::server::ca::token_client_config;
use ouzel_security::{Keyring, tls};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use super::Admin;
use super::gate::HttpClient;
use super::responses::HttpError;
use crate::limits::ADMIN_BATCH_OPENED_BYTES_MAX;

/// The beginning of the client's name.
pub(super) const CLIENT_NAME: &str = "ouzel-console";
/// The time limit for the requests behind a description. Pages ask again after a failure.
pub(super) const LOOK_MS_MAX: u64 = 3_000;
/// Less than the admin server waits for a change, so that the reader gets the client's reason.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_secs(6);
/// Short, because a node may be unable to reach the address that it advertises. The client then uses the bound one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The client of one HTTP request.
pub(super) struct RemoteClient<'a> {
    admin: &'a Admin,
    name: String,
    client: OnceCell<Client>,
    ends: Instant,
}

/// The reason why a request failed.
#[derive(Debug)]
pub(super) struct Failure {
    /// The code of a refusal; `None` if the outcome is not known.
    pub(super) code: Option<ErrorCode>,
    /// The reason for people.
    pub(super) message: String,
}

impl<'a> RemoteClient<'a> {
    /// Starts the time limit for all requests of this client.
    pub(super) fn new(admin: &'a Admin, within_ms: u64) -> Self {
        let ends = Instant::now() + Duration::from_millis(within_ms);
        Self { admin, name: CLIENT_NAME.to_owned(), client: OnceCell::new(), ends }
    }

    /// Adds the address of the HTTP client to the name of this client, so that the log of changes has it. Adds its
    /// holder too, to which coordinators then charge a group.
    pub(super) fn on_behalf_of(mut self, client: &HttpClient) -> Self {
        self.name = format!("{CLIENT_NAME} for {}{ON_BEHALF_MARK}{}", client.address, client.authorizer.holder());
        self
    }

    /// Returns the settings for a new connection.
    pub(super) fn config(&self) -> ClientConfig {
        client_config(&self.name, login_keys(self.admin).as_deref())
    }

    /// Sends a request. A failure becomes a refusal that says that `subject` cannot be shown.
    pub(super) async fn look<'r, T, E: Into<Failure>, F: Future<Output = Result<T, E>>>(
        &'r self,
        subject: &str,
        request: impl FnOnce(&'r Client) -> F,
    ) -> Result<T, HttpError> {
        self.ask(request).await.map_err(|Failure { code, message }| {
            HttpError::of_code(code.unwrap_or(ErrorCode::Unknown), format!("cannot show {subject}"), message)
        })
    }

    /// Sends a request.
    pub(super) async fn ask<'r, T, E: Into<Failure>, F: Future<Output = Result<T, E>>>(
        &'r self,
        request: impl FnOnce(&'r Client) -> F,
    ) -> Result<T, Failure> {
        let late = |_| Failure { code: None, message: "a leader or coordinator did not respond in time".to_owned() };
        let client = self.client.get_or_try_init(|| Client::connect(own_address(self.admin), self.config()));
        let client = timeout_at(self.ends, client).await.map_err(late)??;
        timeout_at(self.ends, request(client)).await.map_err(late)?.map_err(Into::into)
    }
}

/// Returns the address at which this node reaches its own native listener.
pub(super) fn own_address(admin: &Admin) -> String {
    let mut address = admin.broker.addresses().native;
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    address.to_string()
}

/// Returns the keys for a client's login, or `None` while other nodes may have no token. Long-lived clients must log in
/// before security is enforced, or the requests that they have in flight at that moment fail.
pub(super) fn login_keys(admin: &Admin) -> Option<Arc<Keys>> {
    let security = admin.broker.security();
    let all_have_token = security.access().is_some_and(|access| access.is_token_required());
    if all_have_token || admin.logins.is_enforcing() { security.keys() } else { None }
}

/// Returns the settings of a client inside the node.
pub(super) fn client_config(name: &str, keys: Option<&Keys>) -> ClientConfig {
    ClientConfig::default()
        .name(name)
        .connect_timeout(CONNECT_TIMEOUT)
        .request_timeout(CLIENT_TIMEOUT)
        .operation_timeout(CLIENT_TIMEOUT)
        .decoded_bytes_max(ADMIN_BATCH_OPENED_BYTES_MAX)
        .security(keys.map(|keys| token_security(&keys.keyring)).unwrap_or_default())
}

/// Returns the TLS and the authentication of a client that has the cluster token. They fit every node at any address,
/// also during a rotation.
#[must_use]
pub fn token_security(keyring: &Keyring) -> ClientSecurity {
    let mut login = Login::password(TOKEN_USER, keyring.oldest().node_password());
    if keyring.tokens().len() > 1 {
        login = login.or_password(keyring.newest().node_password());
    }
    let tls = Tls::new(token_client_config(keyring)).with_server_name(tls::NODE_NAME);
    ClientSecurity::default().tls(Some(tls)).login(Some(login))
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let is_invalid = matches!(error, ClientError::TopicName(_) | ClientError::InvalidConfig { .. });
        let code = error.code().or(is_invalid.then_some(ErrorCode::InvalidRequest));
        // The response names the group itself.
        let message = match error {
            ClientError::Group { code, message, .. } if message.is_empty() => code.to_string(),
            ClientError::Group { message, .. } => message,
            ClientError::Partition { topic, code: ErrorCode::InvalidTopic, .. } => {
                format!("topic {topic} is internal, and only the broker writes to it; choose another topic")
            }
            error => error.to_string(),
        };
        Self { code, message }
    }
}

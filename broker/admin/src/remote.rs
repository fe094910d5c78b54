//! The requests that the admin server sends as a client of the cluster. Owns their time limit. Each HTTP request has a
//! client of its own, which connects on first use, so an idle admin server has no connections.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ouzel_broker::cluster_client::{ClusterClient, Failure, Pending};
use ouzel_protocol::ErrorCode;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use super::Admin;
use super::responses::Refusal;

/// The time limit for the requests behind a description. Pages ask again after a failure.
pub(super) const LOOK_MS_MAX: u64 = 3_000;

/// The client of one HTTP request.
pub(super) struct Remote<'a> {
    admin: &'a Admin,
    client: OnceCell<Box<dyn ClusterClient>>,
    ends: Instant,
}

impl<'a> Remote<'a> {
    /// Starts the time limit for all requests of this client.
    pub(super) fn new(admin: &'a Admin, within_ms: u64) -> Self {
        Self { admin, client: OnceCell::new(), ends: Instant::now() + Duration::from_millis(within_ms) }
    }

    /// Sends a request. A failure becomes a refusal that says that `subject` cannot be shown.
    pub(super) async fn look<'r, T>(
        &'r self,
        subject: &str,
        request: impl FnOnce(&'r dyn ClusterClient) -> Pending<'r, T>,
    ) -> Result<T, Refusal> {
        self.ask(request).await.map_err(|Failure { code, message }| {
            Refusal::of_code(code.unwrap_or(ErrorCode::Unknown), format!("{subject} cannot be shown"), message)
        })
    }

    /// Sends a request.
    pub(super) async fn ask<'r, T>(
        &'r self,
        request: impl FnOnce(&'r dyn ClusterClient) -> Pending<'r, T>,
    ) -> Result<T, Failure> {
        let failure = |message: &str| Failure { code: None, message: message.to_owned() };
        let connect = self.admin.connect.ok_or_else(|| failure("this broker was started without a client"))?;
        let mut address = self.admin.broker.addresses().native;
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        let late = |_| failure("a leader or coordinator did not respond in time");
        let client = timeout_at(self.ends, self.client.get_or_try_init(|| connect(address))).await.map_err(late)??;
        timeout_at(self.ends, request(&**client)).await.map_err(late)?
    }
}

//! Applies a user's produce quota to records that arrive over HTTP.
//!
//! The node that gets the request charges it, to the same account as the user's other connections to that node. So a
//! request that has to wait too long can be rejected before any of its records is stored. The node's shared producer
//! then carries the records of all users, and is exempt from quotas itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ouzel_protocol::access::{QuotaKey, TOKEN_USER};
use ouzel_runtime::Instant;
use ouzel_runtime::remote_oneshot::Receiver;

use crate::security::authorizer::Authorizer;
use crate::security::bucket::{BucketUser, TURN_KEPT};
use crate::security::node_security::Security;

/// The client id of a node's shared producer.
pub const HTTP_PRODUCER_NAME: &str = "ouzel-http";
/// The client id under which the quota of an HTTP request is looked up.
const HTTP_CLIENT_ID: &str = "http";

/// One request's place in the queue of a quota. Dropping it leaves the queue.
pub struct ProduceQuota {
    security: Arc<Security>,
    sharer: BucketUser,
}

/// The time until a request should try to pay again.
#[derive(Debug)]
pub struct QuotaWait {
    /// The longest time to wait.
    pub pause: Duration,
    /// A channel that closes if the request's turn may have come earlier.
    pub woken: Receiver<()>,
}

impl ProduceQuota {
    /// Returns the quota of an HTTP client, or `None` if it has none.
    pub fn of(security: &Arc<Security>, client: &Authorizer) -> Option<Self> {
        let key = QuotaKey::ProducerByteRate;
        let quota = client.access.quota(client.user(), HTTP_CLIENT_ID, key)?;
        let bucket = security.buckets.of(key, quota, client.holder(), Instant::monotonic());
        Some(Self { security: Arc::clone(security), sharer: BucketUser::new(bucket) })
    }

    /// Charges bytes to the quota.
    ///
    /// # Errors
    /// The quota is used up, or an earlier request is waiting for it. This request has then joined the queue.
    pub fn try_pay(&self, bytes: usize) -> Result<(), QuotaWait> {
        let now = Instant::monotonic();
        if self.sharer.try_pay(bytes, now) {
            return Ok(());
        }

        let (due, woken) = self.sharer.join(bytes, now);
        // The request ahead may leave its turn unused, in which case nothing wakes this one.
        let pause = due.map_or(TURN_KEPT / 2, |due| due.saturating_duration_since(now));
        Err(QuotaWait { pause, woken })
    }

    /// Leaves the queue, and adds the time spent in it to the metric. Returns how long the quota stays used up.
    pub fn finish(self, waited: Duration) -> Duration {
        self.security.throttled_ms.fetch_add(waited.as_millis() as u64, Ordering::Relaxed);
        self.sharer.leave();
        self.sharer.bucket.debt(Instant::monotonic())
    }
}

impl std::fmt::Debug for ProduceQuota {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ProduceQuota").finish_non_exhaustive()
    }
}

/// Returns whether a connection belongs to a node's shared producer. Until security is enforced, that producer doesn't
/// log in, so any anonymous client could take its name. Such a client could also delete its own quota.
pub(crate) fn is_http_producer(client: &Authorizer) -> bool {
    client.client_id == HTTP_PRODUCER_NAME && client.identity().is_none_or(|identity| identity.user == TOKEN_USER)
}

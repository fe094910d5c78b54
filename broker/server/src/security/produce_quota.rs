//! Applies a user's produce quota to records that arrive over HTTP.
//!
//! The node that gets the request charges it, to the same account as the user's other connections to that node. So a
//! request that has to wait too long can be rejected before any of its records is stored. The node's shared producer
//! then carries the records of all users, and is exempt from quotas itself.
//!
//! That producer cannot log in unless all nodes have a token, and any client can take its name. So it appends a proof
//! to the name: a part of its node's directory id, which is random, and which all nodes know but no client does.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ouzel_broker_core::{Member, MetadataImage};
use ouzel_protocol::NodeId;
use ouzel_protocol::access::{QuotaKey, TOKEN_USER};
use ouzel_runtime::Instant;
use ouzel_runtime::remote_oneshot::Receiver;
use ouzel_security::random_bytes;

use crate::security::authorizer::Authorizer;
use crate::security::bucket::{BucketUser, TURN_KEPT};
use crate::security::node_security::Security;

/// The client id of a node's shared producer.
pub const HTTP_PRODUCER_NAME: &str = "ouzel-http";
/// The client id under which the quota of an HTTP request is looked up.
const HTTP_CLIENT_ID: &str = "http";

/// The proof on a node without peers, whose directory id is not in the metadata.
static STANDALONE_PROOF: LazyLock<u64> = LazyLock::new(|| u64::from_le_bytes(random_bytes()));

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

/// Returns the name with which a node's shared producer introduces itself, including its proof.
#[must_use]
pub fn http_producer_name(image: &MetadataImage, node: NodeId) -> String {
    format!("{HTTP_PRODUCER_NAME} {:x}", image.members().get(&node).map_or(*STANDALONE_PROOF, proof_of))
}

/// Takes the proof off the name in a Hello, so that no log or list of connections shows it.
pub(crate) fn split_proof(name: &str) -> (&str, Option<u64>) {
    match name.split_once(' ') {
        Some((HTTP_PRODUCER_NAME, proof)) => (HTTP_PRODUCER_NAME, u64::from_str_radix(proof, 16).ok()),
        _ => (name, None),
    }
}

/// Returns whether a connection belongs to a node's shared producer.
pub(crate) fn is_http_producer(client: &Authorizer, proof: Option<u64>, image: &MetadataImage) -> bool {
    let Some(proof) = proof else { return false };
    match client.identity() {
        Some(identity) => identity.user == TOKEN_USER,
        None => proof == *STANDALONE_PROOF || image.members().values().any(|member| proof_of(member) == proof),
    }
}

fn proof_of(member: &Member) -> u64 {
    member.registration.directory_id.0 as u64
}

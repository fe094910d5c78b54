//! What a node knows about the health of its bucket: request counts, the current outage if there is one, and whether it
//! may write. This module does no I/O.

use ouzel_remote::{BucketError, BucketFault, BucketRequest};

const KIND_COUNT: usize = BucketRequest::ALL.len();
/// Time after which the success of another kind of request ends an outage. Some kinds are used only once an hour.
const OUTAGE_MEMORY_MS: i64 = 60_000;

/// The state of the bucket, as all shards of a node have seen it.
#[derive(Clone, Debug)]
pub struct BucketStatus {
    /// The value of `remote.storage.url`.
    pub url: String,
    /// The permission to write.
    pub access: WriteAccess,
    /// The requests since the start, by kind.
    pub requests: [RequestCounts; KIND_COUNT],
    /// The ongoing outage with the most recent failure, if any. A missing or truncated object does not count as an
    /// outage.
    pub fault: Option<Outage>,
}

/// The requests of one kind that have ended. The retries within a request do not count.
#[derive(Clone, Copy, Debug)]
pub struct RequestCounts {
    /// The kind.
    pub request: BucketRequest,
    /// All requests.
    pub count: u64,
    /// The requests that the bucket has not served.
    pub failures: u64,
    /// The bytes that were written or read.
    pub bytes: u64,
}

/// A series of failed requests of one kind.
#[derive(Clone, Debug)]
pub struct Outage {
    /// The last failure.
    pub error: BucketError,
    /// The time of the first failure.
    pub since_ms: i64,
    /// The time of the last failure.
    pub last_ms: i64,
}

/// The permission of a node to change the bucket, or the reason why it has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteAccess {
    /// The node has not compared the object `owner` with its metadata yet.
    #[default]
    Unknown,
    /// The node may write.
    Granted,
    /// The node has `remote.storage.read.only`.
    ReadOnly,
    /// The cluster has used a bucket before, but its `owner` object is missing from this one.
    OwnerMissing,
    /// The object `owner` is damaged.
    OwnerDamaged,
    /// The object `owner` names another copy of the cluster.
    OtherOwner,
}

/// The source of a [`BucketStatus`].
#[derive(Debug)]
pub(crate) struct BucketLedger {
    pub(super) access: WriteAccess,
    requests: [RequestCounts; KIND_COUNT],
    outages: [Option<Outage>; KIND_COUNT],
}

impl WriteAccess {
    /// Returns the reason why the node does not write, and the remedy.
    pub fn problem(self) -> Option<(String, String)> {
        let (reason, remedy) = match self {
            Self::Unknown | Self::Granted => return None,
            Self::ReadOnly => (
                "remote.storage.read.only is set, which also suspends retention",
                "unless this is a drill, start the node without that setting",
            ),
            Self::OwnerMissing => (
                "the `owner` object is missing, so this is not the bucket that the cluster was using",
                "fix remote.storage.url, or start one node once with --moved to use this bucket anyway",
            ),
            Self::OwnerDamaged => ("the `owner` object is damaged", "start one node once with --moved"),
            Self::OtherOwner => (
                "the `owner` object says that the bucket belongs to another copy of this cluster",
                "if that copy will never run again, start one node once with --moved",
            ),
        };
        Some((reason.to_owned(), remedy.to_owned()))
    }
}

impl Default for BucketLedger {
    fn default() -> Self {
        let requests = BucketRequest::ALL.map(|request| RequestCounts { request, count: 0, failures: 0, bytes: 0 });
        Self { access: WriteAccess::Unknown, requests, outages: Default::default() }
    }
}

impl BucketLedger {
    /// Counts a request that the bucket has served. Returns whether that ends the last outage.
    pub(super) fn served(&mut self, request: BucketRequest, bytes: u64, now_ms: i64) -> bool {
        let counts = &mut self.requests[request as usize];
        counts.count += 1;
        counts.bytes += bytes;
        if self.outage().is_none() {
            return false;
        }

        // If even reads have failed, the whole bucket was down.
        let is_back = self.outages[request as usize].take().is_some() && request == BucketRequest::Get;
        let is_stale = |old: &Outage| old.error.fault != BucketFault::Denied && now_ms - old.last_ms > OUTAGE_MEMORY_MS;
        for outage in &mut self.outages {
            outage.take_if(|outage| is_back || is_stale(outage));
        }
        self.outage().is_none()
    }

    /// Counts a request that the bucket has not served. Returns whether that begins the first outage.
    pub(super) fn failed(&mut self, error: BucketError, now_ms: i64) -> bool {
        let counts = &mut self.requests[error.request as usize];
        counts.count += 1;
        counts.failures += 1;

        let is_first = self.outage().is_none();
        let outage = &mut self.outages[error.request as usize];
        let since_ms = outage.as_ref().map_or(now_ms, |outage| outage.since_ms);
        *outage = Some(Outage { error, since_ms, last_ms: now_ms });
        is_first
    }

    pub(super) fn status(&self, url: String) -> BucketStatus {
        BucketStatus { url, access: self.access, requests: self.requests, fault: self.outage().cloned() }
    }

    fn outage(&self) -> Option<&Outage> {
        self.outages.iter().flatten().max_by_key(|outage| outage.last_ms)
    }
}

#[cfg(test)]
mod tests {
    use ouzel_remote::BucketFault::{Denied, TimedOut};
    use ouzel_remote::BucketRequest::{Delete, Get, Put};

    use super::*;

    #[test]
    fn reads_that_work_do_not_hide_the_outage_of_other_requests() {
        let late_ms = OUTAGE_MEMORY_MS + 1;
        for (failures, (served, now_ms), is_over) in [
            (&[(Put, TimedOut)][..], (Put, 1), true),
            (&[(Put, TimedOut)], (Get, 1), false),
            (&[(Delete, TimedOut)], (Get, late_ms), true),
            (&[(Delete, Denied)], (Get, late_ms), false),
            (&[(Delete, Denied), (Get, Denied)], (Get, 1), true),
        ] {
            let mut ledger = BucketLedger::default();
            for (index, (request, fault)) in failures.iter().enumerate() {
                assert_eq!(ledger.failed(BucketError::new(*request, "key", *fault), 0), index == 0);
            }
            assert_eq!(ledger.served(served, 0, now_ms), is_over, "{failures:?}, then {served:?} at {now_ms}");
            assert_eq!(ledger.status(String::new()).fault.is_none(), is_over);
        }
    }
}

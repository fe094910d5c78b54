//! The accounts of quotas. All connections of a node that share a quota share one number: the time until which their
//! bytes are paid. So a client with one connection gets the whole quota, on any number of shards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ouzel_broker_core::access::Quota;
use ouzel_broker_core::tables::{Table, TableUsage};
use ouzel_protocol::access::{QuotaEntity, QuotaKey};
use ouzel_runtime::Instant;
use parking_lot::Mutex;

/// Time for which a client may save up its quota.
const BURST: Duration = Duration::from_secs(1);
/// Accounts of a node. Clients choose their ids, so further ones share an account.
const BUCKET_COUNT_MAX: usize = 10_000;

/// The account of one quota.
#[derive(Debug)]
pub(crate) struct Bucket {
    pub(crate) bytes_per_second: u64,
    paid_until_ns: AtomicU64,
}

impl Bucket {
    /// Adds bytes to the account.
    pub(crate) fn charge(&self, bytes: usize, now: Instant) {
        let cost_ns =
            u64::try_from(bytes as u128 * 1_000_000_000 / u128::from(self.bytes_per_second)).unwrap_or(u64::MAX);
        let floor_ns = now.as_nanos().saturating_sub(BURST.as_nanos() as u64);
        let add = |paid_ns: u64| Some(paid_ns.max(floor_ns).saturating_add(cost_ns));
        let _ = self.paid_until_ns.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }

    /// Returns the time until all bytes are paid.
    pub(crate) fn debt(&self, now: Instant) -> Duration {
        Duration::from_nanos(self.paid_until_ns.load(Ordering::Relaxed).saturating_sub(now.as_nanos()))
    }
}

/// The accounts of a node. A changed quota has a new account, without the debt of the old one.
#[derive(Debug, Default)]
pub(crate) struct Buckets {
    accounts: Mutex<BTreeMap<(QuotaKey, u64, QuotaEntity), Arc<Bucket>>>,
    /// The times that a client got the shared account instead of its own.
    refusals: AtomicU64,
}

impl Buckets {
    pub(crate) fn of(&self, key: QuotaKey, Quota { bytes_per_second, sharers }: Quota, now: Instant) -> Arc<Bucket> {
        let mut buckets = self.accounts.lock();
        let mut name = (key, bytes_per_second, sharers);
        if buckets.len() >= BUCKET_COUNT_MAX && !buckets.contains_key(&name) {
            buckets.retain(|_, bucket| is_live(bucket, now));
            if buckets.len() >= BUCKET_COUNT_MAX {
                self.refusals.fetch_add(1, Ordering::Relaxed);
                name.2 = QuotaEntity::default();
            }
        }
        let new = || Arc::new(Bucket { bytes_per_second, paid_until_ns: AtomicU64::new(0) });
        Arc::clone(buckets.entry(name).or_insert_with(new))
    }

    pub(crate) fn usage(&self, now: Instant) -> TableUsage {
        TableUsage {
            table: Table::QuotaAccounts,
            used: self.accounts.lock().values().filter(|bucket| is_live(bucket, now)).count() as u64,
            limit: BUCKET_COUNT_MAX as u64,
            refusals: Some(self.refusals.load(Ordering::Relaxed)),
        }
    }
}

/// Returns whether an account has a connection or a debt.
fn is_live(bucket: &Arc<Bucket>, now: Instant) -> bool {
    Arc::strong_count(bucket) > 1 || !bucket.debt(now).is_zero()
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::access::QuotaName;

    use super::*;

    #[test]
    fn a_client_saves_up_one_second_and_new_ids_do_not_escape_a_debt() {
        let now = Instant::from_nanos(100_000_000_000);
        let buckets = Buckets::default();
        let of = |id: usize| {
            let sharers = QuotaEntity { user: None, client_id: Some(QuotaName::Named(id.to_string())) };
            buckets.of(QuotaKey::ProducerByteRate, Quota { bytes_per_second: 1_000, sharers }, now)
        };
        (0..=BUCKET_COUNT_MAX).for_each(|id| of(id).charge(3_000, now));
        assert_eq!(of(0).debt(now), Duration::from_secs(2));
        assert_eq!(of(0).debt(now + Duration::from_secs(2)), Duration::ZERO);
        assert_eq!(of(usize::MAX).debt(now), Duration::from_secs(2));
        assert_eq!(buckets.accounts.lock().len(), BUCKET_COUNT_MAX + 1);
        assert_eq!((buckets.usage(now).used, buckets.usage(now).refusals), (BUCKET_COUNT_MAX as u64 + 1, Some(2)));
        assert_eq!(buckets.usage(now + Duration::from_secs(2)).used, 0, "dead accounts do not count");
    }
}

//! The table of a node's quota accounts. Clients choose their own ids, so the table has to be bounded, and each account
//! is charged to the holder that opened it. Client ids that do not get an account of their own share one per holder.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker_core::access::Quota;
use ouzel_broker_core::tables::{Table, TableUsage};
use ouzel_protocol::access::{QuotaEntity, QuotaKey, QuotaName};
use ouzel_protocol::holders::{Capacity, Holder, Holdings};
use ouzel_runtime::Instant;
use parking_lot::Mutex;

use crate::security::bucket::Bucket;

/// Accounts of a node that any holder may open.
const BUCKET_COUNT_MAX: u64 = 10_000;
const CAPACITY: Capacity = Capacity { limit: BUCKET_COUNT_MAX, reserve: BUCKET_COUNT_MAX / 4 };
/// Shortest time between two searches of a full table for dead accounts.
const SWEEP_PAUSE: Duration = Duration::from_secs(1);

/// The accounts of a node. A changed quota has a new account, without the debt of the old one.
#[derive(Debug, Default)]
pub(crate) struct Buckets(Mutex<Accounts>);

/// The key and the rate of a quota, and the clients that share it.
type AccountName = (QuotaKey, u64, QuotaEntity);

#[derive(Debug, Default)]
struct Accounts {
    by_name: BTreeMap<AccountName, (Arc<Bucket>, Holder)>,
    holdings: Holdings,
    swept: Option<Instant>,
    /// The times that a client id got its holder's account instead of its own.
    refusals: u64,
}

impl Buckets {
    /// Returns the account of a quota. That of a whole user is never refused.
    pub(crate) fn of(&self, key: QuotaKey, quota: Quota, holder: &Holder, now: Instant) -> Arc<Bucket> {
        let accounts = &mut *self.0.lock();
        let mut name = (key, quota.bytes_per_second, quota.sharers);
        if accounts.holdings.total() >= BUCKET_COUNT_MAX && !accounts.by_name.contains_key(&name) {
            if accounts.swept.is_none_or(|swept| now >= swept + SWEEP_PAUSE) {
                accounts.sweep(now);
            }
            if name.2.client_id.is_some() && !accounts.holdings.admits(holder, 1, CAPACITY) {
                accounts.refusals += 1;
                // The name of no other account has a default in it.
                let user = Some(QuotaName::Named(holder.to_string()));
                name.2 = QuotaEntity { user, client_id: Some(QuotaName::Default), ip: None };
            }
        }

        let (bucket, _) = accounts.by_name.entry(name).or_insert_with(|| {
            accounts.holdings.add(holder, 1);
            (Arc::new(Bucket::new(quota.bytes_per_second)), holder.clone())
        });
        Arc::clone(bucket)
    }

    pub(crate) fn usage(&self, now: Instant) -> TableUsage {
        let mut accounts = self.0.lock();
        accounts.sweep(now);
        TableUsage {
            table: Table::QuotaAccounts,
            used: accounts.holdings.total(),
            limit: BUCKET_COUNT_MAX,
            refusals: Some(accounts.refusals),
            holders: accounts.holdings.shown(),
        }
    }
}

impl Accounts {
    /// Removes the accounts that have no connection, and do not differ from new ones.
    fn sweep(&mut self, now: Instant) {
        self.swept = Some(now);
        self.by_name.retain(|_, (bucket, holder)| {
            let is_live = Arc::strong_count(bucket) > 1 || !bucket.is_rested(now);
            if !is_live {
                self.holdings.remove(holder, 1);
            }
            is_live
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::bucket::BucketUser;

    #[test]
    fn only_the_ids_of_the_user_that_has_filled_the_table_share_an_account() {
        let now = Instant::from_nanos(100_000_000_000);
        let buckets = Buckets::default();
        let pay = |user: &str, id: u64| {
            let sharers =
                QuotaEntity { user: None, client_id: Some(QuotaName::Named(format!("{user}-{id}"))), ip: None };
            let quota = Quota { bytes_per_second: 1_000, sharers };
            BucketUser::new(buckets.of(QuotaKey::ProducerByteRate, quota, &Holder::user(user), now)).try_pay(3_000, now)
        };
        assert!((0..=BUCKET_COUNT_MAX).all(|id| pay("greedy", id)));
        assert!(!pay("greedy", 0) && !pay("greedy", u64::MAX), "neither an old id nor a new one escapes the debt");
        assert!((0..100).all(|id| pay("other", id)));

        let usage = buckets.usage(now);
        assert_eq!(usage.holders, [(Holder::user("greedy"), BUCKET_COUNT_MAX + 1), (Holder::user("other"), 100)]);
        assert_eq!(usage.refusals, Some(2));
        assert_eq!(buckets.usage(now + Duration::from_secs(3)).used, 0, "dead accounts do not count");
    }
}

//! The promises about queues. The ledger has every delivery and every acknowledgement that a worker has seen, and
//! panics at a contradiction. A message begins with the name of the broken promise.
//!
//! A response may be late. So a delivery counts as later than an event only if its request was sent after that event.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ouzel_protocol::share::AcknowledgeType::{self, Accept, Reject, Release};
use ouzel_runtime::sim::World;

use crate::cluster::events;
use crate::cluster::ledger::Kind;
use crate::cluster::transactions::history::{History, Value};

pub(super) const LOCK_MS: u64 = 1_000;
/// The longest back-off is the first one, doubled this often.
const DOUBLINGS_MAX: i16 = 2;
/// A due time passes through two clocks that count whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(3);
/// The age of an event that has not happened.
const NEVER: Duration = Duration::MAX;

/// The settings of the group that differ between seeds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Settings {
    pub(crate) is_ordered_by_key: bool,
    pub(crate) reads_uncommitted: bool,
    /// Set if jobs use up their attempts. They may then finish without an acknowledgement.
    pub(crate) has_few_attempts: bool,
    pub(crate) backoff_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Job {
    pub(super) place: usize,
    pub(super) offset: u64,
    pub(super) key: u32,
    pub(super) value: Value,
}

/// One delivery of a job. Its times are ages of the world.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delivery {
    count: i16,
    requested: Duration,
    received: Duration,
    /// Set if a deposed leader may have had its lease (rule G22), or a restore may have taken the delivery back.
    is_doubtful: bool,
    /// Set if the worker has closed its session without an acknowledgement, which need not count as a failure (rule S14).
    pub(super) is_returned: bool,
    /// The acknowledgement; `None` if the worker has sent none, or had lost its lock.
    pub(super) verdict: Option<AcknowledgeType>,
    pub(super) sent: Duration,
    pub(super) confirmed: Duration,
}

#[derive(Clone)]
pub(super) struct Ledger {
    pub(super) settings: Settings,
    /// The kind of each place.
    kinds: Vec<Kind>,
    deliveries: BTreeMap<Job, Vec<Delivery>>,
}

impl Settings {
    /// Returns the names and the values.
    pub(super) fn values(self) -> Vec<(&'static str, String)> {
        let mut values = vec![
            ("share.auto.offset.reset", "earliest".to_owned()),
            ("share.record.lock.duration.ms", LOCK_MS.to_string()),
            ("share.partition.max.record.locks", "100".to_owned()),
            ("share.delivery.count.limit", if self.has_few_attempts { "3" } else { "100" }.to_owned()),
        ];
        values.extend((!self.reads_uncommitted).then(|| ("share.isolation.level", "read_committed".to_owned())));
        values.extend(self.is_ordered_by_key.then(|| ("ouzel.share.order", "key".to_owned())));
        if self.backoff_ms > 0 {
            values.push(("ouzel.share.retry.backoff.ms", self.backoff_ms.to_string()));
            values.push(("ouzel.share.retry.backoff.max.ms", (self.backoff_ms << DOUBLINGS_MAX).to_string()));
        }
        values
    }
}

impl Job {
    pub(super) fn new(history: &History, offset: u64, value: Value) -> Self {
        let write = history.write_of(value);
        Self { place: write.place, offset, key: write.key, value }
    }
}

impl Delivery {
    pub(super) fn new(count: i16, requested: Duration, received: Duration, is_doubtful: bool) -> Self {
        Self {
            count,
            requested,
            received,
            is_doubtful,
            is_returned: false,
            verdict: None,
            sent: NEVER,
            confirmed: NEVER,
        }
    }

    fn finishes(&self) -> bool {
        matches!(self.verdict, Some(Accept | Reject))
    }
}

impl Ledger {
    pub(super) fn new(settings: Settings, kinds: Vec<Kind>) -> Self {
        Self { settings, kinds, deliveries: BTreeMap::new() }
    }

    /// Returns the deliveries of a job.
    pub(super) fn of(&mut self, job: Job) -> &mut Vec<Delivery> {
        self.deliveries.entry(job).or_default()
    }

    /// Returns the ledger for a backup that has begun at this age. The backup may lack all later events.
    pub(super) fn rewound(&self, begun_at: Duration) -> Self {
        let mut ledger = self.clone();
        for delivery in ledger.deliveries.values_mut().flatten() {
            delivery.is_doubtful |= delivery.received >= begun_at;
            if delivery.confirmed >= begun_at {
                delivery.confirmed = NEVER;
            }
        }
        ledger
    }

    /// Checks an empty queue. `jobs` are still in the logs, and `dead` has the source of each dead letter.
    pub(super) fn check(&self, jobs: &BTreeSet<Job>, dead: &BTreeSet<(usize, u64)>) {
        for job in jobs {
            let deliveries = self.deliveries.get(job).map_or(&[][..], Vec::as_slice);
            let has = |verdict| deliveries.iter().any(|one| one.verdict == Some(verdict));
            if dead.contains(&(job.place, job.offset)) {
                assert!(has(Reject) || self.settings.has_few_attempts, "false dead letter: {job:?}, {deliveries:?}");
            } else {
                assert!(has(Accept), "lost job: {job:?} has no acceptance and no dead letter: {deliveries:?}");
            }
        }
        self.deliveries.iter().for_each(|(job, deliveries)| self.check_deliveries(*job, deliveries));
        if self.settings.is_ordered_by_key {
            self.check_order();
        }
        events::count("queues: jobs checked", jobs.len() as u64);
        events::count("queues: dead letters", dead.len() as u64);
    }

    /// Compares each confirmed acknowledgement of a job with the job's other deliveries.
    fn check_deliveries(&self, job: Job, deliveries: &[Delivery]) {
        for own in deliveries.iter().filter(|one| one.confirmed != NEVER) {
            // A confirmation proves that the lock has lasted, unless the job was below the start offset by then.
            let finished_count = deliveries.iter().filter(|one| one.finishes() && one.sent < own.confirmed).count();
            let was_locked = self.needs_acknowledgement(job) && finished_count == usize::from(own.finishes());
            let returned_count = deliveries.iter().filter(|one| one.is_returned && one.count < own.count).count();
            let doubling_count = (own.count - 1 - returned_count as i16).clamp(0, DOUBLINGS_MAX);
            let due = own.sent + Duration::from_millis(self.settings.backoff_ms << doubling_count);

            for other in deliveries.iter().filter(|one| !one.is_doubtful) {
                let is_later = other.requested >= own.confirmed;
                assert!(!(is_later && own.finishes()), "finished job: {job:?} has {other:?} after {own:?}");
                let is_early = is_later && own.verdict == Some(Release) && other.received + ROUNDING < due;
                assert!(!is_early, "early job: {job:?} has {other:?} after {own:?}");
                let is_within = own.received <= other.requested && other.received <= own.sent;
                assert!(!(is_within && was_locked), "two locks: {job:?} has {other:?} during {own:?}");
            }
        }
    }

    /// Compares each job with the one before of its key.
    fn check_order(&self) {
        let mut last = BTreeMap::new();
        for (job, deliveries) in &self.deliveries {
            let Some((before, earlier)) = last.insert((job.place, job.key), (*job, deliveries)) else { continue };
            let Some(first) = deliveries.iter().find(|one| !one.is_doubtful) else { continue };

            let returns = earlier.iter().any(|one| !one.is_doubtful && one.requested >= first.received);
            assert!(!returns, "key backwards: {before:?} has {earlier:?}, and {job:?} has {first:?}");
            let is_finished = earlier.iter().any(|one| one.finishes() && one.sent < first.received);
            assert!(
                is_finished || !self.needs_acknowledgement(before),
                "key overtaken: {before:?} has {earlier:?}, and {job:?} has {first:?}"
            );
        }
    }

    /// Returns whether only an acknowledgement can finish a job.
    fn needs_acknowledgement(&self, job: Job) -> bool {
        self.kinds[job.place] == Kind::Plain && !self.settings.has_few_attempts
    }
}

pub(super) fn age() -> Duration {
    World::last_turn().0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The offset of a job, the seconds of its delivery and of its acknowledgement, and the verdict.
    type Step = (u64, u64, u64, Option<AcknowledgeType>);

    /// Returns the promise that these steps break, with two jobs of one key and these dead letters.
    fn broken(steps: &[Step], dead: &[u64]) -> Option<String> {
        let settings = Settings { is_ordered_by_key: true, backoff_ms: 2_000, ..Settings::default() };
        let mut ledger = Ledger::new(settings, vec![Kind::Plain]);
        let job = |offset| Job { place: 0, offset, key: 0, value: offset as Value };
        for &(offset, requested, sent, verdict) in steps {
            let [requested, sent] = [requested, sent].map(Duration::from_secs);
            let confirmed = if verdict.is_some() && sent > requested { sent + ROUNDING } else { NEVER };
            let delivery = Delivery::new(1, requested, requested + ROUNDING, false);
            ledger.of(job(offset)).push(Delivery { verdict, sent, confirmed, ..delivery });
        }

        let dead = dead.iter().map(|offset| (0, *offset)).collect();
        let panic = std::panic::catch_unwind(|| ledger.check(&[0, 1].map(job).into(), &dead)).err()?;
        panic.downcast_ref::<String>()?.split(':').next().map(str::to_owned)
    }

    #[test]
    fn each_wrong_delivery_breaks_its_promise() {
        let [accept, release, reject] = [Accept, Release, Reject].map(Some);
        let second = (1, 10, 11, accept);
        let unconfirmed = (0, 1, 1, accept);
        let cases: [(&[Step], &[u64], Option<&str>); 9] = [
            (&[(0, 1, 2, release), (0, 4, 5, reject), second], &[0], None),
            (&[second], &[], Some("lost job")),
            (&[(0, 1, 2, reject), second], &[], Some("lost job")),
            (&[(0, 1, 2, accept), second], &[0], Some("false dead letter")),
            (&[(0, 1, 2, accept), (0, 3, 3, None), second], &[], Some("finished job")),
            (&[(0, 1, 2, release), (0, 3, 4, accept), second], &[], Some("early job")),
            (&[(0, 1, 3, accept), (0, 2, 2, None), second], &[], Some("two locks")),
            (&[unconfirmed, second, (0, 12, 13, accept)], &[], Some("key backwards")),
            (&[(0, 1, 12, accept), second], &[], Some("key overtaken")),
        ];
        for (steps, dead, promise) in cases {
            assert_eq!(broken(steps, dead).as_deref(), promise, "{steps:?}");
        }
    }
}

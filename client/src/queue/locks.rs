//! The jobs that one share session holds, and the acknowledgements that it has yet to send. The broker's lock limit
//! bounds both. Reads no clock, and sends no request.

use std::collections::{BTreeMap, HashMap};

use ouzel_protocol::share::AcknowledgeType;
use ouzel_protocol::{ErrorCode, Offset};
use tokio::sync::oneshot;

use super::routes::PartitionId;

/// The acknowledgements of one partition in a request.
pub(super) type Acknowledgements = BTreeMap<Offset, Acknowledgement>;

/// The name of one delivery.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockId {
    partition: PartitionId,
    offset: Offset,
    /// Distinguishes two deliveries of a record to the same worker.
    serial: u64,
}

/// The outcome of a job, or the renewal of its lock.
#[derive(Debug)]
pub(super) struct Acknowledgement {
    pub(super) kind: AcknowledgeType,
    /// Gets the broker's result.
    waiter: Option<oneshot::Sender<ErrorCode>>,
    /// Set after a refusal that another record may have caused.
    goes_alone: bool,
}

#[derive(Debug)]
struct Lock {
    serial: u64,
    /// Cleared when a renewal is refused. The outcome is still sent, because a group may forbid all renewals.
    is_renewed: bool,
}

/// The locks of one link.
#[derive(Debug, Default)]
pub(super) struct Locks {
    held: HashMap<(PartitionId, Offset), Lock>,
    unsent: BTreeMap<PartitionId, Acknowledgements>,
    serial: u64,
    /// Whether the next request has an outcome that is no acceptance, or that the program waits for.
    pub(super) is_urgent: bool,
}

impl Locks {
    /// Adds a delivery. An earlier delivery of that record no longer counts.
    pub(super) fn acquire(&mut self, partition: PartitionId, offset: Offset) -> LockId {
        self.serial += 1;
        self.held.insert((partition, offset), Lock { serial: self.serial, is_renewed: true });
        if let Some(unsent) = self.unsent.get_mut(&partition) {
            unsent.remove(&offset);
        }
        LockId { partition, offset, serial: self.serial }
    }

    /// Returns whether the lock of a delivery is still renewed.
    pub(super) fn is_renewed(&self, id: LockId) -> bool {
        self.lock(id).is_some_and(|lock| lock.is_renewed)
    }

    /// Returns whether the end of the session would release a running job, or lose an outcome.
    pub(super) fn is_busy(&self) -> bool {
        !self.unsent.is_empty() || self.held.values().any(|lock| lock.is_renewed)
    }

    /// Ends a delivery with an outcome. If the delivery has ended already, drops the waiter.
    pub(super) fn finish(&mut self, id: LockId, kind: AcknowledgeType, waiter: Option<oneshot::Sender<ErrorCode>>) {
        if self.lock(id).is_some() {
            self.held.remove(&(id.partition, id.offset));
            self.is_urgent |= kind != AcknowledgeType::Accept;
            let outcome = Acknowledgement { kind, waiter, goes_alone: false };
            self.unsent.entry(id.partition).or_default().insert(id.offset, outcome);
        }
    }

    /// Adds a renewal of each lock to the next request.
    pub(super) fn renew(&mut self) {
        for ((partition, offset), _) in self.held.iter().filter(|(_, lock)| lock.is_renewed) {
            let renewal = Acknowledgement { kind: AcknowledgeType::Renew, waiter: None, goes_alone: false };
            self.unsent.entry(*partition).or_default().entry(*offset).or_insert(renewal);
        }
    }

    /// Removes the acknowledgements of the next request, and returns them in the order of the partitions.
    pub(super) fn take_unsent(&mut self) -> Vec<(PartitionId, Acknowledgements)> {
        let mut request = Vec::new();
        self.unsent.retain(|partition, unsent| {
            let alone = unsent.iter().find(|(_, one)| one.goes_alone).map(|(offset, _)| *offset);
            let taken: Acknowledgements = match alone {
                Some(offset) => unsent.remove_entry(&offset).into_iter().collect(),
                None => std::mem::take(unsent),
            };
            request.extend((!taken.is_empty()).then_some((*partition, taken)));
            !unsent.is_empty()
        });
        self.is_urgent = !self.unsent.is_empty();
        request
    }

    /// Handles the broker's response to a partition's acknowledgements.
    pub(super) fn settle(&mut self, partition: PartitionId, sent: Acknowledgements, code: ErrorCode) {
        // One expired lock makes the broker refuse all of them. Single requests find that lock.
        if code == ErrorCode::InvalidRecordState && sent.len() > 1 {
            let unsent = self.unsent.entry(partition).or_default();
            for (offset, refused) in sent {
                unsent.entry(offset).or_insert(Acknowledgement { goes_alone: true, ..refused });
            }
            return;
        }

        let is_lost = code == ErrorCode::NotLeader || !(code.is_none() || code.is_retriable());
        for (offset, acknowledgement) in sent {
            if is_lost && let Some(lock) = self.held.get_mut(&(partition, offset)) {
                lock.is_renewed = false;
            }
            if let Some(waiter) = acknowledgement.waiter {
                let _ = waiter.send(code);
            }
        }
    }

    /// Ends all deliveries, because their session has ended.
    pub(super) fn clear(&mut self) {
        self.held.clear();
        self.unsent.clear();
    }

    fn lock(&self, id: LockId) -> Option<&Lock> {
        self.held.get(&(id.partition, id.offset)).filter(|lock| lock.serial == id.serial)
    }
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::share::AcknowledgeType::{Accept, Reject, Release, Renew};
    use ouzel_protocol::{PartitionIndex, TopicId};

    use super::*;

    fn acquire(locks: &mut Locks, offset: u64) -> LockId {
        locks.acquire((TopicId::default(), PartitionIndex(0)), Offset(offset))
    }

    /// Settles the next request with `code`, and returns its acknowledgements.
    fn exchange(locks: &mut Locks, code: ErrorCode) -> Vec<(u64, AcknowledgeType)> {
        let mut listed = Vec::new();
        for (partition, sent) in locks.take_unsent() {
            listed.extend(sent.iter().map(|(offset, one)| (offset.0, one.kind)));
            locks.settle(partition, sent, code);
        }
        listed
    }

    #[test]
    fn an_expired_lock_does_not_fail_the_acknowledgements_beside_it() {
        let mut locks = Locks::default();
        let ids = [0, 1, 2].map(|offset| acquire(&mut locks, offset));
        let (waiter, mut result) = oneshot::channel();
        locks.renew();
        locks.finish(ids[1], Accept, Some(waiter));

        assert_eq!(exchange(&mut locks, ErrorCode::InvalidRecordState), [(0, Renew), (1, Accept), (2, Renew)]);
        assert_eq!(exchange(&mut locks, ErrorCode::InvalidRecordState), [(0, Renew)]);
        assert_eq!(exchange(&mut locks, ErrorCode::None), [(1, Accept)]);
        assert_eq!(result.try_recv(), Ok(ErrorCode::None));
        assert_eq!(ids.map(|id| locks.is_renewed(id)), [false, false, true]);
    }

    #[test]
    fn a_job_whose_renewal_was_refused_can_still_be_accepted() {
        let mut locks = Locks::default();
        let id = acquire(&mut locks, 0);
        locks.renew();
        exchange(&mut locks, ErrorCode::InvalidRecordState);
        locks.renew();
        assert!(!locks.is_busy());

        locks.finish(id, Accept, None);
        assert_eq!(exchange(&mut locks, ErrorCode::None), [(0, Accept)]);
    }

    #[test]
    fn an_earlier_delivery_does_not_decide_about_a_later_one() {
        let mut locks = Locks::default();
        let of_last_session = acquire(&mut locks, 7);
        locks.clear();
        let released_late = acquire(&mut locks, 7);
        locks.finish(released_late, Release, None);
        let expired = acquire(&mut locks, 7);
        let present = acquire(&mut locks, 7);

        locks.finish(of_last_session, Reject, None);
        locks.finish(expired, Reject, None);
        assert_eq!(exchange(&mut locks, ErrorCode::None), []);
        assert!(locks.is_renewed(present));
    }
}

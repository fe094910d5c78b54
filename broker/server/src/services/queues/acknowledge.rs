//! Releases the locks on delivered records, because a worker has acknowledged them, its session has ended, or the
//! records were left out of a response. The connection's shard calls the owners of the partitions concurrently.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_groups::queue::{AcknowledgeError, Acknowledgements, AcquiredRange, Receipt, SessionEnd};
use ouzel_protocol::peer::Caller;
use ouzel_protocol::{ErrorCode, ShardIndex};
use ouzel_runtime::{Instant, pace, timeout_at};

use super::Queues;
use super::keeper::{ACKNOWLEDGEMENT_WAIT, Attachment};
use super::share_partitions::LedShare;
use super::worker::Worker;
use crate::partitions::owners::{by_shard, routes};
use crate::peers::call::{Queue, ShardCall};
use crate::requests::paced::Paced;
use crate::requests::partition_requests::PartitionRef;
use crate::services::coordinators::now;
use crate::shard::topic_table::Route;

/// How long a request waits for the coordinator. This outlasts an election, but ends before clients give up.
const STORE_WAIT_MAX: Duration = Duration::from_secs(10);

/// The reason why the acknowledgements for a partition are not confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unconfirmed {
    /// The acknowledgements had no effect.
    #[error(transparent)]
    Refused(#[from] AcknowledgeError),
    #[error("the request renews a lock, so it must set is_renew_ack")]
    UndeclaredRenewal,
    #[error("the group has no locks in this partition; unfinished records will be redelivered")]
    NoLocks,
    /// If the error is transient, the acknowledgements may still have been stored.
    #[error("{}", .0.message())]
    Failed(ErrorCode),
}

/// The outcome of the acknowledgements for one partition.
pub(crate) type Confirmation = Result<(), Unconfirmed>;

/// Asks an owner to apply acknowledgements, and to wait until the coordinator has stored them.
pub(super) struct Acknowledge {
    worker: Worker,
    requests: Vec<(PartitionRef, Acknowledgements)>,
}

impl ShardCall for Acknowledge {
    type Output = Vec<Confirmation>;
    const QUEUE: Queue = Queue::Parked;
}

/// Asks a shard for the partitions in which it is handing over the locks of a session (rule S16).
#[derive(Clone)]
pub(super) struct ListHandovers {
    worker: Worker,
}

impl ShardCall for ListHandovers {
    type Output = BTreeSet<PartitionRef>;
    const QUEUE: Queue = Queue::Requests;
}

/// Asks a shard to release all locks of a session. It may wait for the coordinator.
pub(super) struct ReleaseLocks {
    worker: Worker,
    end: SessionEnd,
}

impl ShardCall for ReleaseLocks {
    type Output = ();
    const QUEUE: Queue = Queue::Parked;
}

/// Asks an owner to take back records that the worker has acquired but will never receive.
pub(super) struct WithdrawRecords {
    worker: Worker,
    at: PartitionRef,
    ranges: Vec<AcquiredRange>,
}

impl ShardCall for WithdrawRecords {
    type Output = ();
    const QUEUE: Queue = Queue::Requests;
}

impl Queues {
    /// Applies acknowledgements and waits until they are stored (rule S4). Returns the outcomes in request order.
    pub(crate) async fn acknowledge(
        &self,
        worker: &Worker,
        mut requests: Vec<(PartitionRef, Acknowledgements)>,
    ) -> Vec<Confirmation> {
        let mut routes = routes(&self.state, requests.iter().map(|(at, _)| *at)).await;
        self.route_to_former_leaders(worker, &requests, &mut routes).await;
        let errors = routes.iter().map(|route| route.as_ref().err().copied().unwrap_or(ErrorCode::ShardUnavailable));
        let mut outcomes = errors.map(|error| Err(Unconfirmed::Failed(error))).collect_paced().await;

        let owners = by_shard(&routes);
        let calls = owners.iter().map(|(shard, indices)| {
            let own = indices.iter().map(|&index| (requests[index].0, std::mem::take(&mut requests[index].1)));
            self.call_owner(*shard, Acknowledge { worker: worker.clone(), requests: own.collect() })
        });
        for (response, (_, indices)) in join_all(calls).await.into_iter().zip(&owners) {
            for (outcome, index) in response.into_iter().flatten().zip(indices) {
                outcomes[*index] = outcome;
            }
        }
        outcomes
    }

    /// Routes acknowledgements to the shards that have just stopped leading their partitions, because those may still
    /// be waiting for them (rule S16).
    async fn route_to_former_leaders(
        &self,
        worker: &Worker,
        requests: &[(PartitionRef, Acknowledgements)],
        routes: &mut [Result<Route, ErrorCode>],
    ) {
        let image = self.state.topics.image();
        let is_ordered = image.group_rules(worker.group.as_str()).share.is_ordered_by_key;
        // A partition that has only moved to another shard of this node still has a valid route.
        if !is_ordered || (routes.iter().all(Result::is_ok) && !self.has_metadata_just_changed()) {
            return;
        }

        // After a move, the metadata no longer says which shard had the partition.
        let call = ListHandovers { worker: worker.clone() };
        let Ok(handovers) = self.state.rpc().call_all_shards(call).await else { return };
        let former = |at: PartitionRef| {
            let shard = handovers.iter().position(|partitions| partitions.contains(&at))?;
            Some(Route { shard: ShardIndex(shard as u16), topic: Arc::clone(image.topic(at.topic_id)?) })
        };
        let rerouted = routes.iter_mut().zip(requests).for_each_paced(|(route, (at, _))| {
            if let Some(former) = former(*at) {
                *route = Ok(former);
            }
        });
        rerouted.await;
    }

    /// Returns whether the metadata has changed so recently that a former leader may still accept acknowledgements.
    fn has_metadata_just_changed(&self) -> bool {
        let version = self.state.topics.version();
        let now = self.state.shard.now();
        if self.metadata_seen.get().0 != version {
            self.metadata_seen.set((version, now));
        }
        now < self.metadata_seen.get().1 + ACKNOWLEDGEMENT_WAIT
    }

    /// Releases the locks of a session on all shards. No request of the session may be in flight.
    pub(crate) async fn end_session(&self, worker: &Worker, end: SessionEnd) {
        let shards = (0..self.state.links.len() as u16).map(ShardIndex);
        // Errors are ignored, because a shard that has stopped holds no locks.
        join_all(shards.map(|shard| self.call_owner(shard, ReleaseLocks { worker: worker.clone(), end }))).await;
    }

    /// Takes back acquired records that the response leaves out.
    pub(crate) async fn withdraw(&self, worker: &Worker, at: PartitionRef, ranges: Vec<AcquiredRange>) {
        // Errors are ignored, because locks disappear when the leader changes or its shard stops.
        if let Ok(partition) = self.state.topics.route(at) {
            let _ = self.call_owner(partition.shard, WithdrawRecords { worker: worker.clone(), at, ranges }).await;
        }
    }

    /// Runs each step for all partitions before it starts the next step, so that their loads and stores overlap.
    pub(super) async fn acknowledge_here(self: Rc<Self>, call: Acknowledge, _: Caller) -> Vec<Confirmation> {
        let Acknowledge { worker, requests } = call;
        let deadline = self.state.shard.now() + STORE_WAIT_MAX;
        let attachments = requests.iter().map(|(at, _)| self.attach_to_locks(&worker, *at)).collect_paced().await;

        let mut applied = Vec::with_capacity(requests.len());
        for (attachment, (_, acknowledgements)) in attachments.into_iter().zip(requests) {
            pace().await;
            applied.push(match attachment {
                Ok(Some(attachment)) => self.apply(&worker, attachment, &acknowledgements, deadline).await,
                Ok(None) => Err(Unconfirmed::NoLocks),
                Err(error) => Err(Unconfirmed::Failed(error)),
            });
        }

        let mut outcomes = Vec::with_capacity(applied.len());
        for applied in applied {
            outcomes.push(match applied {
                Ok((share, receipt)) => self.until_stored(&share, receipt, deadline).await.map_err(Unconfirmed::Failed),
                Err(error) => Err(error),
            });
        }
        outcomes
    }

    pub(super) async fn list_handovers(self: Rc<Self>, call: ListHandovers, _: Caller) -> BTreeSet<PartitionRef> {
        let Worker { group, owner, .. } = call.worker;
        let has_locks = |share: &LedShare| share.view(|machine| machine.has_locks_of(owner)) == Some(true);
        self.shares
            .leaving()
            .iter()
            .filter(|share| share.group == group && has_locks(share))
            .map(|share| share.at)
            .collect()
    }

    pub(super) async fn release_here(self: Rc<Self>, call: ReleaseLocks, _: Caller) {
        let ReleaseLocks { worker, end } = call;
        let mut released = Vec::new();
        let mut shares = self.shares.in_group(worker.group.as_str());
        // A connection to a node that is stopping ends even though the worker is still running its jobs.
        if end == SessionEnd::Closed {
            shares.extend(self.shares.leaving().into_iter().filter(|share| share.group == worker.group));
        }
        for share in shares {
            pace().await;
            if !share.remove_session(worker.owner) {
                continue;
            }

            let receipt = share.update(|machine| machine.release_all(worker.owner, end, now(&self.state)));
            if let Some(receipt) = receipt
                && end == SessionEnd::Closed
            {
                released.push((share, receipt));
            }
        }

        let deadline = self.state.shard.now() + STORE_WAIT_MAX;
        for (share, receipt) in released {
            // If a release is not stored, only a delivery count is lost (rule S5).
            let _ = self.until_stored(&share, receipt, deadline).await;
        }
    }

    pub(super) async fn withdraw_here(self: Rc<Self>, call: WithdrawRecords, _: Caller) {
        let WithdrawRecords { worker, at, ranges } = call;
        let Some(share) = self.shares.find(worker.group.as_str(), at) else { return };

        let now = now(&self.state);
        share.update(|machine| ranges.into_iter().for_each(|range| machine.withdraw(worker.owner, range.offsets, now)));
    }

    /// Returns the share partition in which a session has its locks, even if that is being handed over.
    fn attach_to_locks(self: &Rc<Self>, worker: &Worker, at: PartitionRef) -> Result<Option<Attachment>, ErrorCode> {
        match self.shares.find_leaving(&worker.group, at) {
            Some(share) if share.view(|machine| machine.has_locks_of(worker.owner)) == Some(true) => {
                Ok(Some(Attachment { share, ticket_check: Receipt::default() }))
            }
            _ => self.attach(worker, at),
        }
    }

    /// Applies acknowledgements once the session's ticket check has passed. Returns the receipt of the store that will
    /// confirm them.
    async fn apply(
        &self,
        worker: &Worker,
        attachment: Attachment,
        acknowledgements: &Acknowledgements,
        deadline: Instant,
    ) -> Result<(Rc<LedShare>, Receipt), Unconfirmed> {
        let Attachment { share, ticket_check } = attachment;
        self.until_stored(&share, ticket_check, deadline).await.map_err(|_| Unconfirmed::NoLocks)?;

        let receipt = share.update(|machine| machine.acknowledge(worker.owner, acknowledgements, now(&self.state)));
        Ok((share, receipt.ok_or(Unconfirmed::NoLocks)??))
    }

    async fn until_stored(&self, share: &LedShare, receipt: Receipt, deadline: Instant) -> Result<(), ErrorCode> {
        match timeout_at(&self.state.shard, deadline, share.confirms(receipt)).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(ErrorCode::NotLeader),
            Err(_) => Err(ErrorCode::RequestTimedOut),
        }
    }
}

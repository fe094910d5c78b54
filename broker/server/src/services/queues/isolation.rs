//! Makes sure that an *isolated* record is the only job that its worker holds in the whole cluster. A record is
//! isolated for its last two deliveries if a worker has ever abandoned it (rule S15).
//!
//! A worker fetches from all nodes concurrently, and works through the responses one after another. If it then crashes
//! or hangs, no node can tell whether its own record was to blame, or whether it was still waiting behind another. So
//! before a node delivers a record that could die this way, it has every shard *hold back* new records from that worker,
//! and waits until none of them reports any locks.
//!
//! A hold that is not renewed ends once it has turned the worker away a few times, or after twice the lock duration. So
//! it outlasts a worker that is busy with a long job, but not a claimant that has lost interest or crashed. A session
//! with a long line of isolated records would renew its holds forever, so it releases them regularly to let the other
//! nodes deliver their jobs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::time::Duration;

use ouzel_groups::GroupId;
use ouzel_groups::queue::LockOwner;
use ouzel_protocol::peer::Caller;
use ouzel_runtime::{Instant, pace};

use super::Queues;
use super::worker::Worker;
use crate::peers::call::{CallResult, Queue, ShardCall};
use crate::peers::calls::{IsolateWorker, ReleaseWorker};

/// The number of times that a hold turns a worker away. A waiting fetch tries again every 100 ms.
const REFUSAL_COUNT_MAX: u8 = 8;
/// The most holds on one shard.
const HOLD_COUNT_MAX: usize = 1_024;
/// How long a session keeps delivering isolated records, and how long it then leaves the worker to the other nodes.
const TURN: Duration = Duration::from_secs(1);

/// The progress of a session that takes turns with the worker's sessions on other nodes.
#[derive(Clone, Copy, Default)]
pub(crate) enum IsolationTurn {
    #[default]
    NotStarted,
    Running {
        until: Instant,
    },
    Yielded {
        until: Instant,
    },
}

/// The workers from which a shard holds back records, by group and member.
#[derive(Default)]
pub(super) struct Holds(RefCell<BTreeMap<(GroupId, u32), Hold>>);

struct Hold {
    /// The session that wants the worker for itself.
    claimant: LockOwner,
    refusals_left: u8,
    expires_at: Instant,
}

/// Asks a shard for its part of [`IsolateWorker`].
#[derive(Clone)]
pub(super) struct HoldWorker {
    group: GroupId,
    claimant: LockOwner,
}

impl ShardCall for HoldWorker {
    type Output = bool;
    const QUEUE: Queue = Queue::Requests;
}

/// Asks a shard for its part of [`ReleaseWorker`].
#[derive(Clone)]
pub(super) struct EndHold {
    group: GroupId,
    claimant: LockOwner,
}

impl ShardCall for EndHold {
    type Output = ();
    const QUEUE: Queue = Queue::Requests;
}

impl Queues {
    /// Claims a worker for one of its sessions, or renews that claim. Returns whether the session may deliver an
    /// isolated record now, because it is its turn and the worker holds no other job. A node that does not respond counts
    /// as having none, because it must not stop the queue.
    pub(super) async fn isolate(&self, worker: &Worker, turn: &mut IsolationTurn) -> bool {
        let shard = &self.state.shard;
        if matches!(*turn, IsolationTurn::Yielded { until } if shard.now() < until) {
            return false;
        }

        let claimant = worker.owner.0;
        let claim = IsolateWorker { group: worker.group.as_str().into(), claimant };
        let responses = self.state.rpc().call_all_nodes(claim).await;
        let has_peers = responses.len() > 1;
        if !responses.into_values().all(|is_alone| is_alone.unwrap_or(true)) {
            return false;
        }

        let IsolationTurn::Running { until } = *turn else {
            *turn = IsolationTurn::Running { until: shard.now() + TURN };
            return true;
        };
        if shard.now() < until || !has_peers {
            return true;
        }

        // Releasing is safe here, because the worker has finished its last isolated job. A hold on a node that does not
        // respond ends by itself.
        self.state.rpc().call_all_nodes(ReleaseWorker { group: worker.group.as_str().into(), claimant }).await;
        *turn = IsolationTurn::Yielded { until: shard.now() + TURN };
        false
    }

    pub(super) async fn isolate_on_node(self: Rc<Self>, call: IsolateWorker, _: Caller) -> CallResult<bool> {
        let call = HoldWorker { group: call.group.as_str().into(), claimant: LockOwner(call.claimant) };
        Ok(self.state.rpc().call_all_shards(call).await?.into_iter().all(|is_alone| is_alone))
    }

    pub(super) async fn isolate_here(self: Rc<Self>, call: HoldWorker, _: Caller) -> bool {
        let HoldWorker { group, claimant } = call;
        let shares = self.shares.in_group(group.as_str());

        // The worker may need as long as its locks last before it fetches again.
        let lock_ms = self.state.topics.image().group_rules(group.as_str()).share.lock_duration_ms;
        let now = self.state.shard.now();
        if !self.holds.claim(group, claimant, now, now + 2 * Duration::from_millis(lock_ms.into())) {
            return false;
        }

        for share in shares {
            if share.view(|machine| machine.keeps_busy(claimant.member())) == Some(true) {
                return false;
            }
            pace().await;
        }
        true
    }

    pub(super) async fn release_on_node(self: Rc<Self>, call: ReleaseWorker, _: Caller) -> CallResult<()> {
        let call = EndHold { group: call.group.as_str().into(), claimant: LockOwner(call.claimant) };
        self.state.rpc().call_all_shards(call).await?;
        Ok(())
    }

    pub(super) async fn end_hold_here(self: Rc<Self>, call: EndHold, _: Caller) {
        self.holds.release(call.group, call.claimant);
    }
}

impl Holds {
    /// Returns the session that has claimed a worker, which may be its own.
    pub(super) fn claimant(&self, worker: &Worker) -> Option<LockOwner> {
        self.0.borrow().get(&(worker.group.clone(), worker.owner.member())).map(|hold| hold.claimant)
    }

    /// Returns whether a session has to wait because another one has claimed its worker, and counts that refusal.
    pub(super) fn refuse(&self, group: &GroupId, session: LockOwner, now: Instant) -> bool {
        let mut holds = self.0.borrow_mut();
        let key = (group.clone(), session.member());
        let Some(hold) = holds.get_mut(&key).filter(|hold| hold.claimant != session) else { return false };
        if hold.refusals_left == 0 || now >= hold.expires_at {
            holds.remove(&key);
            return false;
        }
        hold.refusals_left -= 1;
        true
    }

    /// Adds or renews a hold. If two sessions want the same worker, the lower one wins on every shard.
    fn claim(&self, group: GroupId, claimant: LockOwner, now: Instant, expires_at: Instant) -> bool {
        let key = (group, claimant.member());
        let has_rival = self.0.borrow().get(&key).is_some_and(|hold| hold.claimant < claimant);
        if has_rival && self.refuse(&key.0, claimant, now) {
            return false;
        }

        let mut holds = self.0.borrow_mut();
        holds.retain(|_, hold| now < hold.expires_at);
        if holds.len() >= HOLD_COUNT_MAX
            && let Some(oldest) = holds.iter().min_by_key(|(_, hold)| hold.expires_at).map(|(key, _)| key.clone())
        {
            holds.remove(&oldest);
        }
        holds.insert(key, Hold { claimant, refusals_left: REFUSAL_COUNT_MAX, expires_at });
        true
    }

    /// Ends a hold, unless another session has taken it over.
    fn release(&self, group: GroupId, claimant: LockOwner) {
        if let Entry::Occupied(hold) = self.0.borrow_mut().entry((group, claimant.member()))
            && hold.get().claimant == claimant
        {
            hold.remove();
        }
    }
}

//! The transaction service. Each partition of `__transaction_state` has a coordinator on the shard that leads it, which
//! runs the state machine of `ouzel_transactions` in the runtime of `services/coordinators`. The partitions that take
//! part in a transaction do their share in `partitions/participation.rs`.

mod coordinator_calls;
pub(crate) mod group_log;
mod machine;
mod markers;
mod participants;
mod producer_ids;

use std::rc::Rc;

use ouzel_broker_core::metadata::internal::TRANSACTIONS_TOPIC;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, ProducerId, ProducerIdentity};
use ouzel_runtime::Instant;
use ouzel_transactions::{Action, ConnectionTime, Request, Response, TransactionCoordinator};

use self::machine::SharedByTransactions;
use crate::config::setup::ShardSetup;
use crate::peers::calls::AbortTransaction;
use crate::services::coordinators::{CoordinatorRef, Coordinators, Mailboxes};
use crate::services::groups::Groups;
use crate::shard::leader_wait::LeaderWait;
use crate::shard::metadata_changes::{create_with_defaults, refresh, transaction_coordinator};
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;
use crate::shard::tasks::Tasks;

/// The transaction coordinators of one shard.
pub(crate) type Transactions = Coordinators<TransactionCoordinator>;

/// The transaction statistics of one shard: current sizes, and counters since the broker started.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionStats {
    /// Transactional ids of the shard's coordinators.
    pub id_count: u64,
    /// Transactions that are not decided yet.
    pub open_count: u64,
    /// Decided transactions whose markers are being written.
    pub ending_count: u64,
    /// Transactions that were committed.
    pub committed: u64,
    /// Transactions that were aborted, for any reason.
    pub aborted: u64,
    /// Transactions that were aborted because their timeout had passed.
    pub timed_out: u64,
    /// Ongoing transactions that the shard's partitions have aborted, because no transaction claimed them.
    pub orphans: u64,
}

/// The reason why a producer's request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionError {
    Refused(ErrorCode),
    /// The producer has moved on to a newer connection, so this one must be closed (rule X8).
    OldConnection,
}

impl Transactions {
    /// Starts the transaction coordinators of this shard, their handlers, and the watch over ongoing transactions.
    pub(crate) fn start(
        state: &Rc<ShardState>,
        setup: &ShardSetup,
        groups: &Rc<Groups>,
        mailboxes: Mailboxes<Self>,
        is_member: bool,
        tasks: &mut Tasks,
    ) -> Rc<Self> {
        let shared = SharedByTransactions::new(state, groups, setup.producer_epoch_max);
        let transactions = Self::spawn(state, setup, shared, act, mailboxes, is_member, tasks);

        state.routes.add(&transactions, Self::write_markers);
        state.routes.add(&transactions, Self::verify);
        state.routes.add(&transactions, Self::resolve);
        state.routes.add(&transactions, Self::transactional_id);
        state.routes.add(&transactions, Self::abort);
        state.routes.add(&transactions, Self::hold_commits);
        state.routes.add(&transactions, Self::release_commits);

        tasks.spawn_vital("watch of ongoing transactions", Rc::clone(&transactions).watch_ongoing());
        transactions
    }

    /// Returns an unused id for an idempotent producer.
    pub(crate) fn new_producer_id(&self) -> ProducerId {
        self.shared.producer_ids.take()
    }

    /// Passes a producer's request to its coordinator, and returns the id and epoch with which the producer continues.
    /// `opened` is the time at which the request's connection was opened.
    pub(crate) async fn request(
        self: &Rc<Self>,
        leader_wait: LeaderWait,
        id: &str,
        action: Action,
        opened: Instant,
        holder: Holder,
    ) -> Result<ProducerIdentity, TransactionError> {
        let owned_id = id.to_owned();
        let work = async move |coordinator| handle(&coordinator, leader_wait, &owned_id, action, opened, holder).await;
        match self.at_coordinator(leader_wait, id, work).await.map_err(ErrorCode::from).flatten() {
            Ok(Response::Done(producer)) => Ok(producer),
            Ok(Response::OldConnection) => Err(TransactionError::OldConnection),
            Ok(Response::Refused(error)) | Err(error) => Err(TransactionError::Refused(error)),
            Ok(other) => unreachable!("a producer got the response {other:?}"),
        }
    }

    pub(crate) fn stats(self: &Rc<Self>) -> TransactionStats {
        let mut sizes = [0; 3];
        for coordinator in self.existing() {
            let Ok(own) = coordinator.look(TransactionCoordinator::sizes) else { continue };
            sizes.iter_mut().zip(own).for_each(|(sum, size)| *sum += size as u64);
        }

        let [id_count, open_count, ending_count] = sizes;
        let counts = &self.shared.counts;
        TransactionStats {
            id_count,
            open_count,
            ending_count,
            committed: counts.committed.get(),
            aborted: counts.aborted.get(),
            timed_out: counts.timed_out.get(),
            orphans: self.state.partitions.participants.orphan_count.get(),
        }
    }
}

/// Does the work that a coordinator asks of its shard.
fn act(coordinator: &CoordinatorRef<TransactionCoordinator>, response: Response) {
    let state = coordinator.state();
    match response {
        Response::MarkersDue(id, ending) => _ = state.shard.spawn(markers::write(coordinator.clone(), id, ending)),
        Response::TimedOut(id, timeout_ms) if state.lines.timed_out.admits(state.shard.now()) => {
            tracing::warn!(transactional_id = %id.escape_debug(), timeout_ms, "aborted a transaction that timed out");
        }
        _ => {}
    }
}

async fn handle(
    coordinator: &CoordinatorRef<TransactionCoordinator>,
    leader_wait: LeaderWait,
    id: &str,
    action: Action,
    opened: Instant,
    holder: Holder,
) -> Result<Response, ErrorCode> {
    let state = coordinator.state();
    let connection = ConnectionTime(opened.saturating_duration_since(state.serving_since).as_micros() as u64);
    let mut request = Request { action, connection, fresh_id: None };
    loop {
        match coordinator.ask(|ids, now, waiter| ids.used_by(&holder).handle(now, waiter, id, request.clone())).await? {
            Response::NeedsProducerId => {
                let allocated = coordinator.host.new_producer_id();
                request.fresh_id = Some(ProducerId::transactional(allocated, coordinator.partition().partition));
            }
            // This error is fatal for the producer, so make sure that no newer coordinator exists (rule G22).
            Response::Refused(error) if !error.is_retriable() => {
                coordinator.confirm(leader_wait).await?;
                return Ok(Response::Refused(error));
            }
            response => return Ok(response),
        }
    }
}

/// Returns whether `__transaction_state` exists. Asks for the newest metadata if this shard does not know the topic.
pub(crate) async fn topic_exists(state: &ShardState) -> bool {
    let exists = || state.topics.image().topic_named(TRANSACTIONS_TOPIC).is_some();
    if !exists() {
        refresh(state).await;
    }
    exists()
}

/// Creates `__transaction_state` on first use, as Kafka does.
pub(crate) async fn ensure_topic(state: &ShardState) -> Result<(), ErrorCode> {
    if topic_exists(state).await {
        return Ok(());
    }
    create_with_defaults(state, TRANSACTIONS_TOPIC, None).await.map(drop)
}

/// Aborts the open transaction of a producer, on whichever node coordinates it.
pub(crate) async fn abort(state: &ShardState, producer: ProducerIdentity) -> Result<(), ErrorCode> {
    let coordinator = transaction_coordinator(state, producer.id).await?;
    Ok(state.rpc().call(Target::LeaderOf(coordinator), AbortTransaction { coordinator, producer }).await?)
}

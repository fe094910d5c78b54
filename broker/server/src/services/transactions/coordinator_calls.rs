//! The calls that a transaction coordinator handles for other shards and nodes. Partition leaders ask which transaction
//! a batch belongs to, operators abort transactions, and backups pause commits.

use std::rc::Rc;
use std::time::Duration;

use ouzel_protocol::peer::{Caller, CutId, TransactionVerification, Verified, VerifyRequest};
use ouzel_protocol::{ErrorCode, PartitionId};
use ouzel_transactions::{Response, TransactionCoordinator};

use super::Transactions;
use crate::peers::call::CallResult;
use crate::peers::calls::{
    AbortTransaction, GetTransactionalId, HoldCommits, ReleaseCommits, ResolveTransaction, VerifyTransaction,
};
use crate::services::coordinators::CoordinatorRef;
use crate::shard::leader_wait::LeaderWait;

/// How often a hold checks whether all markers have been written.
const HOLD_PAUSE: Duration = Duration::from_millis(1);

impl Transactions {
    pub(super) async fn verify(self: Rc<Self>, call: VerifyTransaction, _: Caller) -> CallResult<Verified> {
        let called = self.open_for_call(call.coordinator).await?;
        let verified = verify(&called.coordinator, call.request).await;
        called.confirm_rejection(verified).await
    }

    pub(super) async fn resolve(
        self: Rc<Self>,
        call: ResolveTransaction,
        _: Caller,
    ) -> CallResult<Option<TransactionVerification>> {
        let called = self.open_for_call(call.coordinator).await?;
        let verification = called.coordinator.submit(|ids, now| ids.resolve(now, call.request))?;
        let durable = called.coordinator.read(|_| ()).await.map_err(ErrorCode::from);
        called.confirm_rejection(durable).await?;

        // If there is no transaction, the caller aborts the batches, so this must not be stale.
        if verification.is_none() {
            called.confirm().await?;
        }
        Ok(verification)
    }

    pub(super) async fn transactional_id(self: Rc<Self>, call: GetTransactionalId, _: Caller) -> CallResult<String> {
        let called = self.open_for_call(call.coordinator).await?;
        let id = called.coordinator.look(|ids| ids.id_of(call.producer).as_ref().map(ToString::to_string))?;
        called.confirm_rejection(id.ok_or(ErrorCode::InvalidProducerIdMapping)).await
    }

    pub(super) async fn abort(self: Rc<Self>, call: AbortTransaction, _: Caller) -> CallResult<()> {
        let called = self.open_for_call(call.coordinator).await?;
        match called.coordinator.ask(|ids, now, waiter| ids.abort(now, waiter, call.producer)).await? {
            Response::Refused(error) => called.confirm_rejection(Err(error)).await,
            _ => Ok(()),
        }
    }

    pub(super) async fn hold_commits(self: Rc<Self>, call: HoldCommits, _: Caller) -> CallResult<()> {
        let called = self.open_for_call(call.coordinator).await?;
        let held = hold(&called.coordinator, call.cut).await;
        called.confirm_rejection(held).await
    }

    pub(super) async fn release_commits(self: Rc<Self>, call: ReleaseCommits, _: Caller) -> CallResult<()> {
        let called = self.open_for_call(call.coordinator).await?;
        let has_held = called.coordinator.direct(|ids, now| ids.release(now, call.cut))?;
        // A newer coordinator would not have known about the hold.
        called.coordinator.confirm(called.leader_wait).await?;
        if has_held { Ok(()) } else { Err(ErrorCode::RequestTimedOut.into()) }
    }

    /// Opens the coordinator of a partition of `__transaction_state`.
    async fn open_for_call(self: &Rc<Self>, partition: PartitionId) -> Result<CalledCoordinator, ErrorCode> {
        let leader_wait = LeaderWait::begin(&self.state);
        let (at, _) = self.state.topics.locate(partition)?;
        Ok(CalledCoordinator { coordinator: self.open(leader_wait, at).await?, leader_wait })
    }
}

/// A coordinator for the duration of one call.
struct CalledCoordinator {
    coordinator: CoordinatorRef<TransactionCoordinator>,
    leader_wait: LeaderWait,
}

impl CalledCoordinator {
    /// Passes a result on. An error that the caller will not retry ends a transaction, so it is confirmed beforehand.
    async fn confirm_rejection<T>(&self, result: Result<T, ErrorCode>) -> CallResult<T> {
        if result.as_ref().is_err_and(|error| !error.is_retriable()) {
            self.confirm().await?;
        }
        Ok(result?)
    }

    /// Makes sure that this coordinator's state is durable, and that no newer coordinator has taken over (rule G22).
    async fn confirm(&self) -> Result<(), ErrorCode> {
        self.coordinator.confirm(self.leader_wait).await?;
        Ok(self.coordinator.read(|_| ()).await?)
    }
}

async fn verify(
    coordinator: &CoordinatorRef<TransactionCoordinator>,
    request: VerifyRequest,
) -> Result<Verified, ErrorCode> {
    let verification = coordinator.submit(|ids, now| ids.verify(now, request))??;
    let waits = request.waits || request.is_stranger;
    if waits {
        coordinator.read(|_| ()).await?;
    }
    Ok(Verified { verification, is_durable: waits || coordinator.is_settled() })
}

/// Pauses commits, and waits until every committed transaction has its markers (rule K1).
async fn hold(coordinator: &CoordinatorRef<TransactionCoordinator>, cut: CutId) -> Result<(), ErrorCode> {
    let shard = &coordinator.state().shard;
    let hold_ms = coordinator.direct(|ids, now| ids.hold(now, cut))?;
    // Leave the other half of the time for the backup to cut the partitions.
    let deadline = shard.now() + Duration::from_millis(hold_ms.into()) / 2;
    while coordinator.look(TransactionCoordinator::is_committing)? {
        if shard.now() >= deadline {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        shard.sleep(HOLD_PAUSE).await;
    }
    Ok(())
}

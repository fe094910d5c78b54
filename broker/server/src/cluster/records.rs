//! Makes partitions the state machine of a replica set. It applies committed operations to them, and copies their
//! records to a replica that is too far behind to catch up from Raft entries.
//!
//! When a follower receives a snapshot, it asks the leader where the partitions end and copies the records that it is
//! missing, keeping its own log in the meantime. If the leader's window has moved past the snapshot by then, another
//! round follows. The leader makes sure that these rounds eventually end (rule G24).

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use ouzel_broker_core::{Cause, Phase};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{Caller, ListRequest, Manifest, Operation, SetStatus, Snapshot, operations};
use ouzel_protocol::{NodeId, PartitionId, SetId};
use ouzel_storage::BatchOrigin;

use crate::cluster::copy::changes::Changes;
use crate::cluster::copy::pull::{CopyOptions, Puller, raise_log_starts, unless_deleted};
use crate::cluster::copy::source::await_metadata;
use crate::cluster::member::ShardPeers;
use crate::peers::call::{CallResult, RpcError};
use crate::peers::calls::GetManifest;
use crate::replication::machine::{ApplyError, Machine};
use crate::shard::remains::is_late;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;

struct Records {
    state: Rc<ShardState>,
    set: SetId,
    changes: Rc<Changes>,
    puller: Rc<Puller>,
    /// The token of the last manifest, if the partitions have all of its records.
    copied: Cell<Option<u64>>,
    waits_for_store: Cell<bool>,
}

pub(super) fn machine(member: &ShardPeers, set: SetId, puller: &Rc<Puller>) -> Rc<dyn Machine> {
    let state = Rc::clone(&member.state);
    let changes = Rc::clone(&member.changes);
    let puller = Rc::clone(puller);
    Rc::new(Records { state, set, changes, puller, copied: Cell::new(None), waits_for_store: Cell::new(false) })
}

/// Handles a follower's request for the records that it must copy.
pub(super) async fn manifest(member: Rc<ShardPeers>, call: GetManifest, caller: Caller) -> CallResult<Manifest> {
    member.changes.manifest(&member.state, caller.node, call.request)
}

impl Machine for Records {
    fn apply<'a>(&'a self, index: u64, body: &'a Bytes) -> LocalBoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(async move {
            // An entry fails if its partition lacks earlier records. Only a whole manifest is sure to list that one.
            self.apply_entry(index, body).await.inspect_err(|_| self.copied.set(None))?;
            self.changes.note_applied(&self.state, self.set, body);
            Ok(())
        })
    }

    fn waits_for_store(&self) -> bool {
        self.waits_for_store.get()
    }

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore<'a>(
        &'a self,
        sources: &'a [NodeId],
        snapshot: &'a Snapshot,
    ) -> LocalBoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(async move {
            let Manifest { token, partitions, .. } = self.list(sources[0], snapshot.index).await?;
            let sources = Vec::from_iter(sources.iter().filter_map(|node| self.state.rpc().replica(self.set, *node)));
            let terms = CopyOptions { version: self.state.topics.image().set_changed(self.set), rate: &|| None };
            let pulled = self.puller.pull(&sources, &partitions, terms).await;
            self.changes.forget(self.set);
            pulled.inspect(|()| self.copied.set(Some(token)))
        })
    }

    fn announce(&self, status: SetStatus) {
        self.state.topics.hear_of([SetStatus { changed: self.state.topics.image().set_changed(self.set), ..status }]);
    }
}

impl Records {
    /// Asks the leader for a manifest with the entries up to `index`, and waits until this shard knows its partitions.
    async fn list(&self, leader: NodeId, index: u64) -> Result<Manifest, ApplyError> {
        let state = &self.state;
        let call = GetManifest { request: ListRequest { set: self.set, index, copied: self.copied.take() } };
        let leader = state.rpc().replica(self.set, leader).ok_or(RpcError::NotConnected(leader));
        let leader = leader.map_err(ApplyError::leader)?;
        let manifest = state.rpc().call(Target::Shard(leader), call).await.map_err(ApplyError::leader)?;
        await_metadata(state, manifest.version).await.map_err(ApplyError::leader)?;

        let image = state.topics.image();
        // A start may have lost a copy that had arrived. The metadata of that start lifts the freeze, or has the
        // switch.
        let is_unsure = !state.topics.leaders().is_started
            && image.begun_moves().any(|(_, moving)| moving.phase == Phase::Frozen && moving.set == Some(self.set));
        // An older list omits partitions (rule V4).
        if (manifest.version < image.set_changed(self.set) && !Mutation::OldManifest.is_active()) || is_unsure {
            return Err(ApplyError::Leader(
                "its partition list is out of date because partitions have moved".to_owned(),
            ));
        }
        Ok(manifest)
    }

    async fn apply_entry(&self, index: u64, body: &[u8]) -> Result<(), ApplyError> {
        let state = &self.state;
        let mut log_starts = Vec::new();
        for operation in operations(body) {
            let (id, operation) = operation?;
            // Only metadata that has seen a partition can say that it was deleted (rule G13).
            state
                .topics
                .until(|| {
                    id < state.topics.image().next_partition_id() || Mutation::DeletionByStaleMetadata.is_active()
                })
                .await;
            if operation.epoch().is_some() {
                state
                    .topics
                    .until(|| is_late(&state.topics.image(), id, &operation) || !self.awaits_shard_transfer(id))
                    .await;
                if is_late(&state.topics.image(), id, &operation) && !Mutation::LateRowsApplied.is_active() {
                    continue;
                }
            }
            match operation {
                Operation::Batch { mut header, bytes, position } => {
                    if Mutation::BatchAppliedTwice.is_active() {
                        header.base_offset = state.store.end_offset(id).unwrap_or(header.base_offset);
                    }
                    let origin = BatchOrigin { set: self.set, index, position, bytes: bytes.len() };
                    self.waits_for_store.set(true);
                    let applied = state.store.apply(id, &header, bytes, Some(origin)).await;
                    self.waits_for_store.set(false);
                    unless_deleted(applied)?;
                }
                Operation::Deletion(offset, _) | Operation::LogStart(offset) => log_starts.push((id, offset)),
                Operation::Barrier(_) if Mutation::FenceDoesNotWait.is_active() => {}
                // Every later leader has applied this, so it knows the freeze or the tier (rules V1 and B5).
                Operation::Barrier(version) => state.topics.reached(version).await,
            }
        }
        raise_log_starts(&state.store, log_starts).await
    }

    /// Returns whether a partition moves into this set, but another shard of this node still has it (rule V9).
    fn awaits_shard_transfer(&self, id: PartitionId) -> bool {
        let image = self.state.topics.image();
        image
            .begun_move(id)
            .is_some_and(|moving| moving.set == Some(self.set) && matches!(moving.cause, Cause::Cores { .. }))
            && image.locate(id).is_some_and(|(.., partition)| !self.state.topics.stores(partition))
            && !Mutation::AppliedBeforeHandover.is_active()
    }
}

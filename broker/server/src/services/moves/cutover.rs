//! Handles the two calls with which the driver finishes a move while its partitions are frozen.
//!
//! The driver first asks their leader for the final end offsets, and then waits until every target node has the records
//! up to those offsets on disk. Both calls arrive on shard 0, which passes them on to the shard that stores the
//! partitions. Both are safe to repeat.

use std::fmt::Display;
use std::rc::Rc;

use ouzel_broker_core::replica::FIRST_TERM;
use ouzel_broker_core::{Cause, MetadataImage, Partition};
use ouzel_protocol::mutation::Mutation;
use ouzel_protocol::peer::{ArriveRequest, Caller, Extent, FrozenEnd, MoveRequest, write_barrier};
use ouzel_protocol::{ErrorCode, LeaderEpoch, MetadataVersion, Offset, PartitionId, SetId, ShardIndex};
use ouzel_runtime::timeout_at;

use super::service::Moves;
use crate::cluster::copy::pull::raise_log_starts;
use crate::cluster::copy::source::await_metadata;
use crate::peers::call::{CallError, CallResult, Queue, ShardCall};
use crate::peers::calls::{AwaitRecords, FREEZE_TIME_MAX, GetFinalOffsets};
use crate::shard::remains::remove_group_snapshots;

/// A [`GetFinalOffsets`] call, passed on to the shard that stores the partitions.
pub(super) struct FencePartitions(MoveRequest);

impl ShardCall for FencePartitions {
    type Output = CallResult<Vec<FrozenEnd>>;
    const QUEUE: Queue = Queue::Requests;
}

/// An [`AwaitRecords`] call, passed on to the shard that stores the partitions.
pub(super) struct FinishArrival(ArriveRequest);

impl ShardCall for FinishArrival {
    type Output = CallResult<()>;
    const QUEUE: Queue = Queue::Requests;
}

impl Moves {
    pub(super) async fn get_final_offsets(
        self: Rc<Self>,
        call: GetFinalOffsets,
        _: Caller,
    ) -> CallResult<Vec<FrozenEnd>> {
        let request = call.request;
        await_metadata(&self.state, request.version).await?;

        let first = request.partitions.first().ok_or_else(not_frozen)?;
        let shard = self.holding_shard(*first)?;
        self.state.rpc().call_shard(shard, FencePartitions(request)).await?
    }

    pub(super) async fn await_records(self: Rc<Self>, call: AwaitRecords, _: Caller) -> CallResult<()> {
        let request = call.request;
        await_metadata(&self.state, request.freeze).await?;

        let first = request.partitions.first().ok_or_else(not_frozen)?;
        let shard = self.holding_shard(first.partition)?;
        self.state.rpc().call_shard(shard, FinishArrival(request)).await?
    }

    pub(super) async fn fence_partitions(
        self: Rc<Self>,
        call: FencePartitions,
        _: Caller,
    ) -> CallResult<Vec<FrozenEnd>> {
        let MoveRequest { version, partitions } = call.0;
        self.within_freeze_time(self.final_ends(version, &partitions)).await
    }

    pub(super) async fn finish_arrival(self: Rc<Self>, call: FinishArrival, _: Caller) -> CallResult<()> {
        let ArriveRequest { freeze, partitions } = call.0;
        self.within_freeze_time(self.arrive(freeze, &partitions)).await
    }

    fn holding_shard(&self, id: PartitionId) -> CallResult<ShardIndex> {
        let state = &self.state;
        let image = state.topics.image();
        let (.., partition) = image.locate(id).ok_or_else(not_frozen)?;
        image.holding_shard(partition, state.node, state.links.len() as u16).ok_or_else(not_frozen)
    }

    async fn within_freeze_time<T>(&self, work: impl Future<Output = CallResult<T>>) -> CallResult<T> {
        let shard = &self.state.shard;
        let outcome = timeout_at(shard, shard.now() + FREEZE_TIME_MAX, work).await;
        outcome.unwrap_or_else(|_| Err(CallError::new(ErrorCode::RequestTimedOut, "timed out waiting for the records")))
    }

    /// Makes sure that frozen partitions cannot grow any more, and returns where they end. They must all belong to one
    /// assignment, which this shard leads (rule V2).
    async fn final_ends(&self, freeze: MetadataVersion, ids: &[PartitionId]) -> CallResult<Vec<FrozenEnd>> {
        let state = &self.state;
        let first = self.frozen_partitions(freeze, ids)?[0];
        if ids.iter().any(|id| state.topics.short_logs.contains(*id)) {
            return Err(self.not_leader());
        }

        let term_count = if let Some(set) = first.set {
            self.commit_barrier(set, first.partition_id, freeze).await?
        } else if first.leader == Some(state.node) && state.topics.leaders().is_started {
            if !Mutation::DirectEndNotDurable.is_active() {
                state.store.flush().await.map_err(storage_error)?;
            }
            0
        } else {
            return Err(self.not_leader());
        };

        // The freeze may have been lifted during the wait.
        let mut ends = Vec::new();
        for partition in self.frozen_partitions(freeze, ids)? {
            if partition.set != first.set || partition.leader != first.leader {
                return Err(self.not_leader());
            }
            let extent = self.extent(partition.partition_id).ok_or_else(|| self.not_leader())?;
            let epoch = term_count.saturating_add(partition.leader_epoch.0.into());
            ends.push(FrozenEnd { extent, epoch: LeaderEpoch(epoch.try_into().unwrap_or(u32::MAX)) });
        }
        Ok(ends)
    }

    /// Commits a barrier in a replica set. Returns the number of terms that the set has had since its first one.
    async fn commit_barrier(&self, set: SetId, id: PartitionId, freeze: MetadataVersion) -> CallResult<u64> {
        let state = &self.state;
        let replica = state.replica(set).ok_or_else(|| self.not_leader())?;
        let term = replica.state().term();

        let proposal = replica.propose(0, |body: &mut Vec<u8>| {
            if !Mutation::NoFence.is_active() {
                write_barrier(id, freeze, body);
            }
            Ok(())
        });
        let ((), proposed) = proposal.map_err(|_| self.not_leader())?;
        proposed.committed().await.map_err(|_| self.not_leader())?;

        // Otherwise the followers that stay would only learn of the commit with the next heartbeat.
        replica.event(|replica| replica.ask_followers(state.shard.now().as_nanos() / 1_000_000));
        Ok(term.saturating_sub(FIRST_TERM))
    }

    /// Waits until this shard has every record of frozen partitions on its disk (rule V3).
    async fn arrive(&self, freeze: MetadataVersion, extents: &[Extent]) -> CallResult<()> {
        let store = &self.state.store;
        let ids: Vec<_> = extents.iter().map(|extent| extent.partition).collect();
        let partitions = self.frozen_partitions(freeze, &ids)?;

        for extent in extents.iter().filter(|extent| extent.end > Offset::ZERO) {
            store.wait_durable(extent.partition, Offset(extent.end.0 - 1)).await;
        }
        if !Mutation::LogStartStaysBehind.is_active() {
            let log_starts = extents.iter().map(|extent| (extent.partition, extent.from)).collect();
            raise_log_starts(store, log_starts).await.map_err(storage_error)?;
        }
        if !Mutation::ArrivalNotDurable.is_active() {
            store.flush().await.map_err(storage_error)?;
        }

        let image = self.state.topics.image();
        self.prepare_files(&image, &partitions).await?;

        // The freeze may have been lifted during the waits.
        self.frozen_partitions(freeze, &ids)?;
        self.check_intact(&image, extents)
    }

    /// Does the file operations that the new assignment needs. After the cutover, their failure would stop the node.
    async fn prepare_files(&self, image: &MetadataImage, partitions: &[Partition]) -> CallResult<()> {
        let state = &self.state;
        let mut arriving = Vec::new();
        let mut changing_shard = Vec::new();
        for partition in partitions {
            let id = partition.partition_id;
            if image.is_arriving(partition, state.node) && !Mutation::OldGroupSnapshot.is_active() {
                arriving.push(id);
            }
            if let Some(moving) = image.begun_move(id)
                && image.target_slot(partition, moving.cause) % state.links.len() as u16 != state.index.0
            {
                changing_shard.push(id);
            }
        }

        let fs = state.shard.fs();
        remove_group_snapshots(&fs, &state.store, image, arriving.into_iter()).await.map_err(storage_error)?;
        state.store.prepare_shard_transfer(&changing_shard).await.map_err(storage_error)
    }

    /// Checks that this shard's copies end exactly where they should, and are not damaged.
    fn check_intact(&self, image: &MetadataImage, extents: &[Extent]) -> CallResult<()> {
        let store = &self.state.store;
        let damaged = store.damaged_ranges();
        for extent in extents {
            let id = extent.partition;
            let is_complete = store.offsets(id).is_ok_and(|offsets| offsets.high_watermark == extent.end);
            let is_damaged = damaged.iter().any(|damage| damage.partition == id);
            // A move to another slot keeps all copies, so their damage does not matter.
            let keeps_replicas = image.begun_move(id).is_some_and(|moving| matches!(moving.cause, Cause::Cores { .. }));

            if !is_complete || (is_damaged && !keeps_replicas) {
                return Err(storage_error(format!("its replica of partition {id} is damaged or incomplete")));
            }
        }
        Ok(())
    }

    /// Looks up partitions, and fails unless all of them are still under this freeze.
    fn frozen_partitions(&self, freeze: MetadataVersion, ids: &[PartitionId]) -> CallResult<Vec<Partition>> {
        let image = self.state.topics.image();
        let mut partitions = Vec::new();
        for &id in ids {
            let (.., partition) = image.locate(id).ok_or_else(not_frozen)?;
            if image.freeze(id) != Some(freeze) {
                return Err(not_frozen());
            }
            partitions.push(*partition);
        }
        Ok(partitions)
    }

    fn not_leader(&self) -> CallError {
        CallError::new(ErrorCode::NotLeader, format!("node {} does not lead the partitions", self.state.node))
    }
}

fn not_frozen() -> CallError {
    CallError::new(ErrorCode::NotLeader, "the partitions are no longer paused for the cutover")
}

fn storage_error(error: impl Display) -> CallError {
    CallError::new(ErrorCode::StorageError, error)
}

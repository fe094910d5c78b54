//! Appends the records of a coordinator's events to its partition.

use std::collections::BTreeSet;
use std::rc::Rc;

use ouzel_broker_core::coordination::WallMs;
use ouzel_protocol::batch::check_batch;
use ouzel_protocol::holders::Holder;
use ouzel_protocol::{ErrorCode, LeaderEpoch};
use ouzel_runtime::pace;

use super::batches::{self, Framing};
use super::machine::StateMachine;
use crate::partitions::dispatched_batch::{DispatchedBatch, produced};
use crate::partitions::owner;
use crate::requests::partition_requests::{AppendRequest, PartitionRef};
use crate::shard::state::ShardState;

/// Appends the records of events in order, in the coordinator's leader epoch, and returns their size once they are
/// durable. Consecutive events with the same framing share a batch, and batches dispatched together share a commit.
pub(super) async fn append<M: StateMachine>(
    state: &Rc<ShardState>,
    at: PartitionRef,
    epoch: LeaderEpoch,
    events: &[(Framing, &[M::Record])],
    holder_of: impl Fn(&M::Record) -> Holder,
    batch_bytes_max: usize,
) -> Result<u64, ErrorCode> {
    let now = WallMs(state.shard.wall_ms());
    let mut dispatched = Vec::new();
    let mut bytes = 0;
    for run in events.chunk_by(|one, next| one.0 == next.0) {
        let (producer, marker) = match run[0].0 {
            Framing::Plain => (None, None),
            Framing::Transaction(producer) => (Some(producer), None),
            Framing::Marker(marker, coordinator_epoch) => (None, Some(marker.to_batch(coordinator_epoch, now.0).1)),
        };
        let records = without_replaced::<M>(run.iter().flat_map(|(_, records)| *records));
        let records = records.into_iter().map(|record| (record, holder_of(record)));
        for batch in batches::encode::<M>(records, now, producer, batch_bytes_max).chain(marker.map(Ok)) {
            let batch = batch.map_err(|_| ErrorCode::MessageTooLarge)?;
            bytes += batch.len() as u64;
            dispatched.push(dispatch(state, at, epoch, batch).await?);
            pace().await;
        }
    }
    produced(state, &mut dispatched).await;
    dispatched.iter().map(|batch| batch.outcome.error).find(|error| !error.is_none()).map_or(Ok(bytes), Err)
}

/// Returns the records that no later one replaces.
fn without_replaced<'a, M: StateMachine>(
    records: impl DoubleEndedIterator<Item = &'a M::Record>,
) -> Vec<&'a M::Record> {
    let mut seen = BTreeSet::new();
    let mut kept: Vec<_> =
        records.rev().filter(|record| M::subject_of(record).is_none_or(|key| seen.insert(key))).collect();
    kept.reverse();
    kept
}

async fn dispatch(
    state: &Rc<ShardState>,
    at: PartitionRef,
    epoch: LeaderEpoch,
    batch: Vec<u8>,
) -> Result<DispatchedBatch, ErrorCode> {
    if !state.topics.owned(at).is_ok_and(|partition| partition.leader_epoch == epoch) {
        return Err(ErrorCode::NotLeader);
    }
    let header = check_batch(&batch).expect("the batch was just built");
    let request = AppendRequest::internal(at, header, batch);
    let dispatched = owner::append(state, [request].into()).await.pop().expect("each batch has an outcome");
    if dispatched.outcome.error.is_none() { Ok(dispatched) } else { Err(dispatched.outcome.error) }
}

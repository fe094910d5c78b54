//! One attempt to read a fetch's partitions from their owners, on the connection's shard.
//!
//! The owners share one size limit, so in general we ask one after the other, and pass on what is left of it. On a
//! large host that is a long chain of hops, and a consumer at the end of the log would go through it both before and
//! after each long poll. Its responses are small, though, so we take two shortcuts: we ask all owners concurrently with
//! equal shares of the limit, and after a long poll we only ask those that have new records.

use std::rc::Rc;

use futures_util::TryFutureExt;
use futures_util::future::{Either, join_all, ready};
use ouzel_protocol::{ErrorCode, ShardIndex};
use ouzel_runtime::Instant;
use smallvec::SmallVec;

use super::{Collected, FetchLimits};
use crate::connection::Connection;
use crate::connection::records_permit::RecordsDemand;
use crate::limits;
use crate::net::connection_error::ConnectionError;
use crate::partitions::owner_reads;
use crate::partitions::read_order::{ReadOrder, is_owed_more};
use crate::requests::paced::{Paced, pace_at, pace_partitions};
use crate::requests::partition_requests::{ReadOutcome, ReadRequest};
use crate::requests::read_limit::{FirstBatch, ReadLimit};
use crate::shard::leader_wait::LeaderWait;
use crate::shard::state::ShardState;
use crate::shard::topic_table::Route;

/// A fetch with the current owners of its partitions.
pub(super) struct RoutedFetch<'a, Read> {
    pub(super) connection: &'a Connection,
    pub(super) requests: &'a [Read],
    /// The shard that serves each request, or the reason why none does.
    pub(super) routes: &'a [Result<Route, ErrorCode>],
    pub(super) limits: FetchLimits,
    /// When we began to handle the fetch.
    pub(super) arrived: Instant,
}

/// An earlier read of the same fetch, which found no records before the fetch was parked.
pub(super) struct EmptyRead {
    pub(super) outcomes: Vec<ReadOutcome>,
    /// The owners that have woken the fetch. For all others, the outcomes still stand.
    pub(super) woken_by: Vec<ShardIndex>,
}

/// An owner, and the indices of the requests that it reads in one call.
type Run = (ShardIndex, Vec<usize>);

impl<Read: AsRef<ReadRequest>> RoutedFetch<'_, Read> {
    /// Reserves memory and reads. If the first batch turns out to be too large for that memory, reserves its real size
    /// and reads again.
    pub(super) async fn read(
        &self,
        quota_bytes: usize,
        mut earlier: Option<EmptyRead>,
    ) -> Result<Collected, ConnectionError> {
        let Self { connection, requests, routes, .. } = *self;
        let requested_bytes = self.limits.bytes_max as usize;
        let allowed_bytes = requested_bytes.min(quota_bytes);
        let partitions_bytes = requests.iter().map(|request| request.as_ref().bytes_max).fold(0, usize::saturating_add);

        let mut first_batch_bytes = 0;
        loop {
            let bytes_max = allowed_bytes.min(partitions_bytes.saturating_add(first_batch_bytes));
            let mut permit = connection.reserve_records(RecordsDemand { bytes_max, first_batch_bytes }).await?;

            let first_batch = match quota_bytes {
                0 => FirstBatch::WithinLimit,
                _ => FirstBatch::covered_by(permit.bytes(), first_batch_bytes),
            };
            let limit = ReadLimit { bytes_max: allowed_bytes.min(permit.bytes()), first_batch };
            let is_clients_choice = limit.bytes_max == requested_bytes && requested_bytes < partitions_bytes;
            let order = ReadOrder::new(connection, requests, routes, is_clients_choice).await;
            let outcomes = self.read_within(limit, &order, earlier.take()).await;

            match outcomes.iter().find_map(|outcome| outcome.oversized_bytes) {
                Some(bytes) => first_batch_bytes = bytes,
                None => {
                    connection.trim_records(&mut permit, outcomes.iter().map(ReadOutcome::bytes).sum());
                    return Ok(Collected { outcomes, permit, order });
                }
            }
        }
    }

    /// Returns the outcomes in request order.
    async fn read_within(&self, limit: ReadLimit, order: &ReadOrder, earlier: Option<EmptyRead>) -> Vec<ReadOutcome> {
        let may_have_news = |(shard, _): &&Run| earlier.as_ref().is_none_or(|read| read.woken_by.contains(shard));
        let runs: SmallVec<&Run, 4> = order.runs.iter().filter(may_have_news).collect();

        let mut outcomes = match earlier {
            Some(read) => read.outcomes,
            None => self.routes.iter().map(|_| ReadOutcome::refused(ErrorCode::Unknown)).collect_paced().await,
        };
        for (outcome, route) in outcomes.iter_mut().zip(self.routes) {
            if let Err(error) = route {
                *outcome = ReadOutcome::refused(*error);
            }
        }

        let leader_wait = LeaderWait::resume(&self.connection.state, self.arrived);
        if runs.len() < 2 || !self.try_read_concurrently(&runs, leader_wait, limit, &mut outcomes).await {
            self.read_in_turn(&runs, leader_wait, limit, &mut outcomes).await;
        }
        outcomes
    }

    /// Asks all owners at the same time, each with an equal share of the limit, if the last response would have fit
    /// into one share. Returns false, and keeps no records, if a share turns out to be too small.
    async fn try_read_concurrently(
        &self,
        runs: &[&Run],
        leader_wait: LeaderWait,
        limit: ReadLimit,
        outcomes: &mut [ReadOutcome],
    ) -> bool {
        let share = ReadLimit { bytes_max: limit.bytes_max / runs.len(), first_batch: FirstBatch::WithinLimit };
        let expected_fetch_bytes = &self.connection.expected_fetch_bytes;
        if expected_fetch_bytes.get().is_none_or(|bytes| bytes > share.bytes_max) {
            return false;
        }

        // The calls only start in `join_all`, after all steps at which the fetch can be cancelled. Otherwise the owners
        // could go on reading after the fetch had released its memory.
        let mut reads = Vec::with_capacity(runs.len());
        for run in runs {
            reads.push(self.prepare_read(run, leader_wait, share).await);
        }
        let results = join_all(reads).await;

        let indices = || runs.iter().flat_map(|(_, indices)| indices.iter().copied());
        let is_owed = |(index, outcome): (usize, &ReadOutcome)| {
            is_owed_more(self.requests[index].as_ref(), outcome, self.limits.viewer.isolation)
        };
        if indices().zip(results.iter().flatten()).any_paced(is_owed).await {
            expected_fetch_bytes.set(None);
            return false;
        }

        for (position, (index, outcome)) in indices().zip(results.into_iter().flatten()).enumerate() {
            pace_at(position).await;
            outcomes[index] = outcome;
        }
        true
    }

    /// Asks one owner after the other, each with what is left of the limit.
    async fn read_in_turn(
        &self,
        runs: &[&Run],
        leader_wait: LeaderWait,
        mut limit: ReadLimit,
        outcomes: &mut [ReadOutcome],
    ) {
        let shard = &self.connection.state.shard;
        let large_read_deadline = shard.now() + limits::LARGE_READ_WAIT_MAX;
        for run @ (_, indices) in runs {
            if shard.now() >= large_read_deadline {
                limit.first_batch = FirstBatch::WithinLimit;
            }

            let read = self.prepare_read(run, leader_wait, limit).await;
            for (index, outcome) in indices.iter().zip(read.await) {
                pace_partitions(indices.len()).await;
                limit = limit.after(&outcome);
                outcomes[*index] = outcome;
            }
        }
    }

    /// Returns a future of the outcomes for one owner's partitions. Those of this shard have been read by then, while
    /// another shard is only called when the future is polled.
    async fn prepare_read(
        &self,
        (shard, indices): &Run,
        leader_wait: LeaderWait,
        limit: ReadLimit,
    ) -> impl Future<Output = Vec<ReadOutcome>> {
        let state = &self.connection.state;
        let viewer = self.limits.viewer;
        let requests = indices.iter().map(|index| *self.requests[*index].as_ref()).collect_paced().await;
        if *shard == state.index {
            return Either::Left(ready(owner_reads::read(state, leader_wait, viewer, &requests, limit).await));
        }

        state.metrics.hopped();
        let read =
            async move |owner: Rc<ShardState>| owner_reads::read(&owner, leader_wait, viewer, &requests, limit).await;
        let call = state.link(*shard).requests.call(state.topics.version(), read);
        let unavailable = |_| vec![ReadOutcome::refused(ErrorCode::ShardUnavailable); indices.len()];
        Either::Right(call.unwrap_or_else(unavailable))
    }
}

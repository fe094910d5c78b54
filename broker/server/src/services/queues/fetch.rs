//! The long poll of a share session, on the connection's shard. It waits for the quota and for memory before it
//! acquires anything, and returns as soon as it has records, so it never holds locks while it waits.

use std::pin::pin;

use futures_util::future::{select, select_all};
use ouzel_broker_core::access::Resource;
use ouzel_groups::queue::Company;
use ouzel_protocol::access::Operation;
use ouzel_protocol::{ErrorCode, ShardIndex};
use ouzel_runtime::{Instant, remote_oneshot, timeout_at};

use super::Queues;
use super::acquire::{AcquireRecords, Attempt, Delivery, Demand, Pass};
use super::isolation::IsolationTurn;
use super::waiting::{ParkFetch, Wait};
use super::worker::Worker;
use crate::connection::Connection;
use crate::connection::records_permit::{RecordsDemand, RecordsPermit};
use crate::connection::throttle::FetchTurn;
use crate::net::connection_error::ConnectionError;
use crate::partitions::owners::{by_shard, routes};
use crate::requests::paced::Paced;
use crate::requests::partition_requests::PartitionRef;
use crate::requests::read_limit::FirstBatch;

/// The result of a fetch.
#[derive(Default)]
pub(crate) struct Fetched {
    /// The partitions that have records or an error.
    pub(crate) results: Vec<(PartitionRef, Result<Delivery, ErrorCode>)>,
    /// The memory of the records.
    pub(crate) permit: Option<RecordsPermit>,
    /// The bytes that were read for the deliveries.
    pub(crate) read_bytes: usize,
    /// The client's turn at its fetch quota. Keep it until the records have been charged.
    pub(crate) turn: Option<FetchTurn>,
    /// A partition with a record for this worker, as soon as it has finished its other jobs (rule S15).
    pub(crate) suspect: Option<PartitionRef>,
    /// Whether another session of this worker has claimed it.
    is_held_back: bool,
    /// The size of the first batch, if the pass has stopped because it had too little memory for it.
    oversized_bytes: Option<usize>,
}

/// The events for which a fetch waits, by owner.
type Waits = Vec<(ShardIndex, Vec<(PartitionRef, Wait)>)>;

impl Queues {
    /// Acquires records from the first of `partitions` that have some. If none has, waits until the deadline, or until
    /// the connection closes, the broker stops or the client loses access to the group.
    pub(crate) async fn fetch(
        &self,
        connection: &Connection,
        worker: &Worker,
        isolation_turn: &mut IsolationTurn,
        partitions: &mut [PartitionRef],
        demand: Demand,
        deadline: Instant,
    ) -> Result<Fetched, ConnectionError> {
        let state = &self.state;
        let mut company = Company::Unknown;
        let mut has_waited = false;
        let mut first_batch_bytes = 0;
        loop {
            let turn = connection.fetch_turn(deadline).await?;
            let quota_bytes = connection.fetch_bytes_max();
            if quota_bytes == 0
                || connection.ended.is_set()
                || state.stopping.is_set()
                || !may_read(connection, worker)?
            {
                return Ok(Fetched::default());
            }

            let demand = Demand { bytes: demand.bytes.min(quota_bytes), ..demand };
            let (fetched, waits) =
                self.acquire(connection, worker, partitions, demand, first_batch_bytes, company).await?;
            first_batch_bytes = fetched.oversized_bytes.unwrap_or(0);
            if first_batch_bytes > 0 {
                continue;
            }

            let Fetched { suspect, is_held_back, .. } = fetched;
            let is_due = match suspect {
                // While this fetch waited, the worker may have run its last job from another node, and be about to
                // close. Only a new fetch shows that it is still polling, and so would start the suspect.
                Some(_) => has_waited,
                None => waits.is_empty() || state.shard.now() >= deadline || !fetched.results.is_empty(),
            };
            if is_due {
                return Ok(Fetched { turn, ..fetched });
            }
            // A pass that stops at a suspect has no records, but other partitions may have errors.
            let Fetched { results: errors, permit, .. } = fetched;
            drop((permit, turn));

            connection.note_caught_up();
            company = Company::Unknown;
            let waits = if let Some(at) = suspect {
                partitions.rotate_left(partitions.iter().position(|other| *other == at).unwrap_or(0));
                if Box::pin(self.isolate(worker, isolation_turn)).await {
                    company = Company::Alone;
                    continue;
                }
                if !errors.is_empty() {
                    return Ok(Fetched { results: errors, suspect, ..Fetched::default() });
                }
                vec![(state.index, vec![(at, Wait::Pause)])]
            } else {
                waits
            };
            // A client that asks one node at a time, like librdkafka, must get back to the node that has claimed it.
            if timeout_at(&state.shard, deadline, self.park(connection, worker, waits)).await.is_err() || is_held_back {
                return Ok(Fetched { suspect, ..Fetched::default() });
            }
            has_waited = true;
        }
    }

    /// Makes one pass over the partitions, starting with the owner of the first one.
    async fn acquire(
        &self,
        connection: &Connection,
        worker: &Worker,
        partitions: &[PartitionRef],
        demand: Demand,
        first_batch_bytes: usize,
        company: Company,
    ) -> Result<(Fetched, Waits), ConnectionError> {
        let state = &self.state;
        let mut routes = routes(state, partitions.iter().copied()).await;
        let mut permit =
            connection.reserve_records(RecordsDemand { bytes_max: demand.bytes, first_batch_bytes }).await?;
        let demand = Demand { bytes: demand.bytes.min(permit.bytes()), ..demand };

        let mut results = Vec::new();
        let checked = routes.iter_mut().zip(partitions).for_each_paced(|(route, at)| {
            if let Err(denial) = connection.gate.check_topic(Operation::Read, at.topic_id) {
                *route = Err(denial);
            }
            results.extend(route.as_ref().err().map(|error| (*at, Err(*error))));
        });
        checked.await;

        let mut pass = Pass::begin(state, demand, FirstBatch::covered_by(permit.bytes(), first_batch_bytes), company);
        let mut waits = Waits::new();
        for (shard, indices) in by_shard(&routes) {
            if pass.is_complete(state) {
                break;
            }

            let owned = indices.iter().map(|index| partitions[*index]).collect();
            let call = AcquireRecords { worker: worker.clone(), pass, partitions: owned };
            let Ok((continued, attempts)) = self.call_owner(shard, call).await else {
                results.extend(indices.iter().map(|index| (partitions[*index], Err(ErrorCode::ShardUnavailable))));
                continue;
            };
            pass = continued;

            let mut events = Vec::new();
            for (index, attempt) in indices.into_iter().zip(attempts) {
                let at = partitions[index];
                match attempt {
                    Attempt::Delivered(delivery) => results.push((at, Ok(delivery))),
                    Attempt::Failed(error) => results.push((at, Err(error))),
                    Attempt::Empty(wait) => events.push((at, wait)),
                }
            }
            waits.push((shard, events));
        }

        connection.reads_disk.set(pass.is_from_disk);
        connection.trim_records(&mut permit, pass.used_bytes);
        let Pass { used_bytes: read_bytes, suspect, is_held_back, oversized_bytes, .. } = pass;
        let permit = Some(permit);
        Ok((Fetched { results, permit, read_bytes, turn: None, suspect, is_held_back, oversized_bytes }, waits))
    }

    /// Waits at all owners for the first event, or until the connection closes or the broker stops. Cancel-safe.
    async fn park(&self, connection: &Connection, worker: &Worker, waits: Waits) {
        let state = &self.state;
        let at_owners = waits.into_iter().map(|(shard, events)| {
            Box::pin(async move {
                let (_staying, left) = remote_oneshot::channel();
                // If the other shard has stopped, the next pass reports that.
                let _ = self.call_owner(shard, ParkFetch { worker: worker.clone(), waits: events, left }).await;
            })
        });
        select(select(pin!(connection.ended.wait()), pin!(state.stopping.wait())), select_all(at_owners)).await;
    }
}

/// Returns whether the client is still logged in, and may still read from the group (rule Q3).
pub(crate) fn may_read(connection: &Connection, worker: &Worker) -> Result<bool, ConnectionError> {
    connection.gate.check_login()?;
    Ok(connection.gate.authorizer().check(Operation::Read, Resource::group(worker.group.as_str())).is_ok())
}

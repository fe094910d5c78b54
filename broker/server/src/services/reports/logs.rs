//! The offsets and sizes of a given list of partitions. The caller sends one call to each shard that has some of them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::Offset;
use ouzel_protocol::native::Field;
use ouzel_protocol::peer::Caller;
use ouzel_runtime::pace;

use super::reporter::Reporter;
use crate::partitions::owner::status_of;
use crate::peers::call::{CallResult, PeerCall};
use crate::peers::calls::GetLogs;
use crate::peers::encoded::{Encoded, join_report};
use crate::peers::links::Peer;
use crate::peers::reports::{LogQuery, LogsReport, PartitionLog};
use crate::requests::paced::pace_at;
use crate::requests::partition_requests::PartitionStatus;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;
use crate::shard::status;

/// How long to wait for a leader. A coordinator that gives up after this can still report its groups in time.
pub(super) const LEADER_WAIT: Duration = Duration::from_secs(1);
/// How long one call may wait for the disk.
const DISK_WAIT: Duration = Duration::from_millis(300);
const _: () = assert!(DISK_WAIT.as_millis() < LEADER_WAIT.as_millis());
const _: () = assert!(LEADER_WAIT.as_millis() < GetLogs::TIME_LIMIT.as_millis());

/// The replica whose log is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the variants suffice")]
pub enum LogSource {
    Leader,
    Local,
}

/// Returns the log for each query, or `None` if it is unknown. Skips the shards in `silent`, and adds those that do not
/// respond, so that a caller with many pages waits for each of them only once.
pub(crate) async fn gather(
    state: &ShardState,
    source: LogSource,
    queries: &[LogQuery],
    silent: &mut BTreeSet<Peer>,
) -> Vec<Option<PartitionLog>> {
    let mut by_shard: BTreeMap<Peer, Vec<usize>> = BTreeMap::new();
    let mut logs = Vec::with_capacity(queries.len());
    for (index, query) in queries.iter().enumerate() {
        if let Some(peer) = locate(state, source, query)
            && !silent.contains(&peer)
        {
            by_shard.entry(peer).or_default().push(index);
        }
        logs.push(None);
        pace_at(index).await;
    }

    let mut calls = Vec::new();
    for (peer, indices) in &by_shard {
        let call = GetLogs { queries: indices.iter().map(|index| queries[*index].clone()).collect() };
        calls.push(state.rpc().call_within(Target::Shard(*peer), call, LEADER_WAIT));
        pace().await;
    }

    for ((peer, indices), response) in by_shard.into_iter().zip(join_all(calls).await) {
        let Ok(report) = response else {
            silent.insert(peer);
            continue;
        };
        let Ok(reported) = report.logs() else { continue };
        for (step, (index, log)) in indices.into_iter().zip(reported).enumerate() {
            logs[index] = log;
            pace_at(step).await;
        }
    }
    logs
}

fn locate(state: &ShardState, source: LogSource, query: &LogQuery) -> Option<Peer> {
    let image = state.topics.image();
    let partition = image.partition(query.topic_id, query.partition)?;
    match source {
        LogSource::Local => {
            let shard = image.shard_on(partition, state.node, state.links.len() as u16)?;
            Some(Peer { node: state.node, shard })
        }
        LogSource::Leader => {
            let led = state.topics.leaders().resolve(&image, partition);
            Some(Peer { node: led.leader?, shard: led.shard })
        }
    }
}

impl Reporter {
    /// Describes this shard's replicas of some partitions. The work goes on even if the caller gives up, so that the
    /// timestamps that it has read from disk are cached for the next call.
    pub(super) async fn logs_report(self: Rc<Self>, call: GetLogs, _: Caller) -> CallResult<Encoded<LogsReport>> {
        Ok(self.state.to_the_end(Rc::clone(&self).build_logs_report(call.queries)).await?)
    }

    async fn build_logs_report(self: Rc<Self>, queries: Vec<LogQuery>) -> Encoded<LogsReport> {
        let state = &self.state;
        let (log_state, _) = status::log_state(&state.store.stats());
        let deadline = state.shard.now() + DISK_WAIT;
        let image = state.topics.image();

        let mut rows = Vec::new();
        for (index, query) in queries.iter().enumerate() {
            let partition = image.partition(query.topic_id, query.partition);
            let status = partition.and_then(|partition| status_of(state, partition.partition_id, log_state));
            let mut log = status.map(describe);
            if let (Some(partition), Some(log), Some(committed)) = (partition, &mut log, query.committed) {
                let unread = Offset(committed).max(log.log_start)..log.high_watermark;
                log.lag_ms = self.timestamps.age_ms(state, partition, unread, deadline).await;
            }
            log.write(&mut rows);
            pace_at(index).await;
        }
        join_report(&queries.len(), &[rows])
    }
}

fn describe(status: PartitionStatus) -> PartitionLog {
    PartitionLog {
        log_start: status.log_start,
        high_watermark: status.end_offset,
        last_stable: status.last_stable,
        open_since_ms: status.open_since_ms,
        bytes: status.bytes,
        segments: status.segments.count,
        oldest_ms: status.segments.oldest_ms,
        newest_ms: status.segments.newest_ms,
        uncompacted_bytes: status.segments.uncompacted_bytes,
        state: status.state.to_owned(),
        lag_ms: None,
    }
}

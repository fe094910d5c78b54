//! The offsets and sizes of given partitions: one query for each shard that leads some of them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ouzel_broker_core::MetadataImage;
use ouzel_protocol::native::{DecodeError, Field, Reader};
use ouzel_protocol::{Offset, PartitionIndex};
use ouzel_runtime::pace;

use super::timestamps::Timestamps;
use crate::api::admin::view::View;
use crate::partitions::owner::status_of;
use crate::peers::call::{PeerCall, Raw};
use crate::peers::calls::{Query, QueryShard};
use crate::peers::links::Peer;
use crate::peers::reports::{LOGS_KIND, LogQuery, PartitionLog};
use crate::requests::paced::pace_at;
use crate::requests::partition_requests::PartitionStatus;
use crate::shard::rpc::Target;
use crate::shard::state::ShardState;
use crate::shard::status;

/// Time in which a leader must respond. A coordinator that has waited in vain still reports its groups in time.
pub(super) const LEADER_WAIT: Duration = Duration::from_secs(1);
/// Time that one query may wait for the disk.
const DISK_WAIT: Duration = Duration::from_millis(300);
const _: () = assert!(DISK_WAIT.as_millis() < LEADER_WAIT.as_millis());
const _: () = assert!(LEADER_WAIT.as_millis() < QueryShard::TIME_LIMIT.as_millis());

/// The replica whose log is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the variants suffice")]
pub enum LogSource {
    Leader,
    Local,
}

impl LogQuery {
    /// Returns the query for a partition. If the topic does not exist, the query finds no log.
    pub fn named(image: &MetadataImage, (topic, partition): (&str, PartitionIndex), committed: Option<Offset>) -> Self {
        let topic_id = image.topic_named(topic).map(|topic| topic.topic_id).unwrap_or_default();
        Self { topic_id, partition, committed: committed.map(|offset| offset.0) }
    }
}

/// Returns the log of each row, if it is known. Asks no shard of `silent`, and adds those that do not respond.
pub(crate) async fn gather(
    state: &ShardState,
    source: LogSource,
    rows: &[LogQuery],
    silent: &mut BTreeSet<Peer>,
) -> Vec<Option<PartitionLog>> {
    let view = View::of(state);
    let mut of_shards: BTreeMap<Peer, Vec<usize>> = BTreeMap::new();
    let mut logs = Vec::with_capacity(rows.len());
    for (index, row) in rows.iter().enumerate() {
        if let Some(at) = locate(&view, source, row).filter(|at| !silent.contains(at)) {
            of_shards.entry(at).or_default().push(index);
        }
        logs.push(None);
        pace_at(index).await;
    }

    let mut calls = Vec::new();
    for (at, indices) in &of_shards {
        let mut query = vec![LOGS_KIND];
        indices.len().write(&mut query);
        indices.iter().for_each(|index| rows[*index].write(&mut query));
        calls.push(state.rpc().call_within(Target::Shard(*at), QueryShard { query: Query(query) }, LEADER_WAIT));
        pace().await;
    }

    for ((at, indices), response) in of_shards.into_iter().zip(join_all(calls).await) {
        let Ok(Raw(response)) = response else {
            silent.insert(at);
            continue;
        };
        let mut reader = Reader::new("logs", &response);
        for (step, index) in indices.into_iter().enumerate() {
            let Ok(log) = reader.read("log") else { break };
            logs[index] = log;
            pace_at(step).await;
        }
    }
    logs
}

/// Describes this shard's replicas of the partitions of a query.
pub(super) async fn handle(
    state: &Rc<ShardState>,
    timestamps: &Timestamps,
    mut query: Reader<'_>,
) -> Result<Bytes, DecodeError> {
    let (log_state, _) = status::log_state(&state.store.stats());
    let deadline = state.shard.now() + DISK_WAIT;
    let image = state.topics.image();

    let mut response = Vec::new();
    for index in 0..query.read("count")? {
        let row: LogQuery = query.read("row")?;
        let partition = image.partition(row.topic_id, row.partition);
        let mut log = partition.and_then(|partition| status_of(state, partition.partition_id, log_state)).map(describe);
        if let (Some(partition), Some(log), Some(committed)) = (partition, &mut log, row.committed) {
            let unread = Offset(committed).max(log.log_start)..log.high_watermark;
            log.lag_ms = timestamps.age_ms(state, partition, unread, deadline).await;
        }
        log.write(&mut response);
        pace_at(index).await;
    }
    Ok(response.into())
}

fn locate(view: &View, source: LogSource, row: &LogQuery) -> Option<Peer> {
    let partition = view.image.partition(row.topic_id, row.partition)?;
    match source {
        LogSource::Local => Some(Peer { node: view.node, shard: view.shard_here(partition)? }),
        LogSource::Leader => {
            let led = view.resolve(partition);
            Some(Peer { node: led.leader?, shard: led.shard })
        }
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

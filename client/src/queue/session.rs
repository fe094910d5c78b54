//! One share session: its connection, its epoch and its requests, one at a time. The connection serves nothing else, so
//! dropping a session releases its locks. A session is unusable after any error. This module never retries.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ouzel_protocol::kafka::{
    AcknowledgementBatch, Array, MemberTopic, Message, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
    ShareFetchPartitionResponse, ShareFetchRequest, ShareFetchResponse, SharePartitionAcknowledgements, ShareTopic,
    share_acquire_mode, share_session_epoch,
};
use ouzel_protocol::share::AcknowledgeType;
use ouzel_protocol::{ErrorCode, Offset, batches};

use super::locks::Acknowledgements;
use super::member::Identity;
use super::routes::{PartitionId, Route};
use crate::address::Address;
use crate::connection::Connection;
use crate::consumed::{BatchReader, ConsumedRecord, unreadable_batch};
use crate::control::{ControlResponse, code_of, index_of, version};
use crate::error::ClientError;
use crate::group_calls::{check_group, partition_at};

/// Bytes of the batches in a response. The first batch may be larger.
const FETCH_BYTES_MAX: i32 = 4 * 1024 * 1024;
/// Jobs in a response at most.
const FETCH_JOBS_MAX: usize = 65_536;

/// A share session at one node.
pub(super) struct Session {
    identity: Arc<Identity>,
    connection: Connection,
    /// The epoch of the next request.
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
    /// The duration of a lock, as the last response has named it.
    pub(super) lock_duration: Duration,
}

/// The result of a fetch in one partition.
pub(super) struct FetchedPartition {
    pub(super) partition: PartitionId,
    /// The locked offsets, with their delivery counts.
    pub(super) acquired: BTreeMap<Offset, u16>,
    /// The records at those offsets. Compaction may have removed some.
    pub(super) records: VecDeque<ConsumedRecord>,
    /// The first locked offset that was not decoded, if the response has used up the limit for that. Or the error that
    /// has ended the decoding after the last of `records`.
    pub(super) rest: Result<Option<Offset>, ClientError>,
}

impl Session {
    /// Connects. The first fetch opens the session.
    pub(super) async fn connect(identity: Arc<Identity>, address: &Address) -> Result<Session, ClientError> {
        let connection = Connection::connect(address.clone(), &identity.cluster.config).await?;
        let epoch = share_session_epoch::OPEN;
        Ok(Session { identity, connection, epoch, partitions: BTreeSet::new(), lock_duration: Duration::MAX })
    }

    /// Locks up to `jobs_max` records in the partitions of `route`. The broker waits up to `wait` for the first.
    pub(super) async fn fetch(
        &mut self,
        route: &Route,
        jobs_max: usize,
        wait: Duration,
    ) -> Result<Vec<FetchedPartition>, ClientError> {
        let share_session_epoch = self.next_epoch();
        let known = std::mem::replace(&mut self.partitions, route.partitions.keys().copied().collect());
        let added: Vec<_> = self.partitions.difference(&known).map(|added| (*added, Acknowledgements::new())).collect();
        let forgotten: Vec<_> = known.difference(&self.partitions).collect();
        let forgotten = forgotten.chunk_by(|one, next| one.0 == next.0).map(|of_topic| MemberTopic {
            topic_id: of_topic[0].0,
            partitions: of_topic.iter().map(|(_, index)| index_of(*index)).collect(),
        });
        let max_records = jobs_max.min(FETCH_JOBS_MAX) as i32;
        let request = ShareFetchRequest {
            share_session_epoch,
            group_id: Some(&self.identity.group),
            member_id: Some(&self.identity.member_id),
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            max_records,
            batch_size: max_records,
            share_acquire_mode: share_acquire_mode::RECORD_LIMIT,
            is_renew_ack: false,
            topics: by_topic(&added),
            forgotten_topics_data: forgotten.collect(),
        };
        let response = self.call(request, wait).await?;
        let fetched: ShareFetchResponse<'_> = response.decode()?;
        check_group(&self.identity.group, fetched.error_code, fetched.error_message)?;
        self.set_lock_duration(fetched.acquisition_lock_timeout_ms);

        let mut reader = BatchReader::new(self.identity.cluster.config.decoded_bytes_max);
        let mut results = Vec::new();
        for topic in &fetched.responses {
            for result in &topic.partitions {
                let partition = (topic.topic_id, partition_at(result.partition_index));
                let name = route.partitions.get(&partition);
                let name = name.ok_or_else(|| response.bad("a partition is not in the share session".to_owned()))?;
                let acquired = acquired_offsets(&response, &result)?;
                let mut records = VecDeque::new();
                let rest = read_acquired(&mut reader, &response, &result, name, &acquired, &mut records);
                results.push(FetchedPartition { partition, acquired, records, rest });
            }
        }
        Ok(results)
    }

    /// Sends acknowledgements, and returns the result for each of their partitions, in the same order.
    pub(super) async fn acknowledge(
        &mut self,
        sent: &[(PartitionId, Acknowledgements)],
    ) -> Result<Vec<ErrorCode>, ClientError> {
        let request = ShareAcknowledgeRequest {
            share_session_epoch: self.next_epoch(),
            group_id: Some(&self.identity.group),
            member_id: Some(&self.identity.member_id),
            is_renew_ack: sent.iter().any(|(_, all)| all.values().any(|one| one.kind == AcknowledgeType::Renew)),
            topics: by_topic(sent),
        };
        let response = self.call(request, Duration::ZERO).await?;
        let acknowledged: ShareAcknowledgeResponse<'_> = response.decode()?;
        check_group(&self.identity.group, acknowledged.error_code, acknowledged.error_message)?;
        self.set_lock_duration(acknowledged.acquisition_lock_timeout_ms);

        let mut codes = HashMap::new();
        for topic in &acknowledged.responses {
            for result in &topic.partitions {
                codes.insert((topic.topic_id, partition_at(result.partition_index)), code_of(result.error_code));
            }
        }
        let results: Option<_> = sent.iter().map(|(partition, _)| codes.remove(partition)).collect();
        results.ok_or_else(|| response.bad("an acknowledged partition has no result".to_owned()))
    }

    /// Ends the session in good order, so that its jobs are released without a back-off.
    pub(super) async fn close(mut self) -> Result<(), ClientError> {
        if std::mem::replace(&mut self.epoch, share_session_epoch::CLOSE) != share_session_epoch::OPEN {
            self.acknowledge(&[]).await?;
        }
        Ok(())
    }

    /// Sends a request that the broker may hold for `wait`. Gives up when other nodes say that the node is down.
    async fn call<'a>(&self, request: impl Message<'a>, wait: Duration) -> Result<ControlResponse, ClientError> {
        let cluster = &self.identity.cluster;
        #[cfg(feature = "tls")]
        self.connection.renew_login(&cluster.config).await?;
        let responded = cluster.ask_unwatched(&self.connection, version::SHARE_SESSION, &request);
        cluster.unless_outdated(wait, responded, |image| !image.is_live(self.connection.address())).await
    }

    fn next_epoch(&mut self) -> i32 {
        let epoch = self.epoch;
        self.epoch = epoch.checked_add(1).unwrap_or(1);
        epoch
    }

    fn set_lock_duration(&mut self, duration_ms: i32) {
        if let Ok(duration_ms @ 1..) = u64::try_from(duration_ms) {
            self.lock_duration = Duration::from_millis(duration_ms);
        }
    }
}

/// Returns sorted partitions as the topics of a request.
fn by_topic<'a>(partitions: &[(PartitionId, Acknowledgements)]) -> Array<'a, ShareTopic<'a>> {
    let row = |((_, index), acknowledgements): &(PartitionId, Acknowledgements)| SharePartitionAcknowledgements {
        partition_index: index_of(*index),
        acknowledgement_batches: ranges(acknowledgements).into(),
    };
    let topics = partitions.chunk_by(|(one, _), (next, _)| one.0 == next.0);
    topics.map(|rows| ShareTopic { topic_id: rows[0].0.0, partitions: rows.iter().map(row).collect() }).collect()
}

/// Returns one range for each run of consecutive offsets with the same type.
fn ranges<'a>(acknowledgements: &Acknowledgements) -> Vec<AcknowledgementBatch<'a>> {
    /// The number of each type, as a list that a request can borrow.
    static TYPES: [[u8; 1]; 5] = [[0], [1], [2], [3], [4]];

    let mut ranges: Vec<AcknowledgementBatch<'a>> = Vec::new();
    for (offset, acknowledgement) in acknowledgements {
        let offset = offset.0.cast_signed();
        let acknowledge_types = TYPES[acknowledgement.kind as usize].as_slice();
        match ranges.last_mut() {
            Some(last) if last.last_offset + 1 == offset && last.acknowledge_types == acknowledge_types => {
                last.last_offset = offset;
            }
            _ => ranges.push(AcknowledgementBatch { first_offset: offset, last_offset: offset, acknowledge_types }),
        }
    }
    ranges
}

fn acquired_offsets(
    response: &ControlResponse,
    result: &ShareFetchPartitionResponse<'_>,
) -> Result<BTreeMap<Offset, u16>, ClientError> {
    let mut acquired = BTreeMap::new();
    for range in &result.acquired_records {
        for offset in range.first_offset..=range.last_offset {
            let earlier = acquired.insert(Offset(offset.cast_unsigned()), range.delivery_count.cast_unsigned());
            if offset < 0 || earlier.is_some() || acquired.len() > FETCH_JOBS_MAX {
                return Err(response.bad(format!("the acquired offset {offset} is negative, repeated or unrequested")));
            }
        }
    }
    Ok(acquired)
}

/// Decodes the locked records of one partition. Returns the first offset for which `reader` has no room, if any.
fn read_acquired(
    reader: &mut BatchReader,
    response: &ControlResponse,
    result: &ShareFetchPartitionResponse<'_>,
    topic: &Arc<str>,
    acquired: &BTreeMap<Offset, u16>,
    records: &mut VecDeque<ConsumedRecord>,
) -> Result<Option<Offset>, ClientError> {
    let partition = partition_at(result.partition_index);
    if !result.error_code.is_none() {
        return Err(ClientError::Partition { topic: topic.to_string(), partition, code: code_of(result.error_code) });
    }

    let Some((&first, _)) = acquired.first_key_value() else { return Ok(None) };
    for batch in batches(result.records.bytes().unwrap_or_default()) {
        let (header, batch) = batch.map_err(|error| unreadable_batch(topic, partition, first, error))?;
        let at = (topic, partition, first.max(header.base_offset));
        let rest = reader.read_batch(&response.slice(batch), at, |offset| acquired.contains_key(&offset), records)?;
        if rest.is_some() {
            return Ok(rest);
        }
    }
    Ok(None)
}

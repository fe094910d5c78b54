//! One worker: a share session for one partition, on its own connection. Each fetch accepts the jobs of the last one,
//! as Java's consumer does by default. A job takes no time.

use std::cell::RefCell;
use std::time::Instant;

use anyhow::ensure;
use ouzel_protocol::kafka::{
    AcknowledgementBatch, AcquiredRecords, ApiKey, Array, KafkaError, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse, ShareFetchPartitionResponse, ShareFetchRequest, ShareFetchResponse,
    SharePartitionAcknowledgements, ShareTopic, share_session_epoch,
};
use ouzel_protocol::share::AcknowledgeType;
use ouzel_protocol::{DecodeLimits, DecodedBatch, PartitionIndex, TopicId, batches};
use ouzel_toolkit::kafka::{BACKOFF, Cluster, Connection, PATIENCE, Response, RunError};
use tokio::time::sleep;

use super::ledger::Ledger;
use crate::kafka::client::TurnState;
use crate::kafka::consumer::WAIT_MS_MAX;
use crate::stamps::parse_stamp;

/// A member of the share group, which has the name of the topic.
pub(super) struct Worker<'a, 'l> {
    pub(super) stage: &'a TurnState<'a>,
    pub(super) ledger: &'a RefCell<Ledger<'l>>,
    pub(super) member_id: &'a str,
    pub(super) partition: PartitionIndex,
}

/// The last progress of any worker.
struct LastProgress {
    waiting: u64,
    at: Instant,
}

impl Worker<'_, '_> {
    /// Runs one session after another, until no job waits.
    pub(super) async fn run(self, mut cluster: Cluster) -> Result<(), RunError> {
        let mut last = LastProgress { waiting: u64::MAX, at: Instant::now() };
        while self.has_work(&mut last) {
            let Err(error) = self.serve(&mut cluster, &mut last).await else { break };
            let has_lost_lock = matches!(error, RunError::Refused { code: KafkaError::INVALID_RECORD_STATE, .. });
            if !error.is_retriable() && !has_lost_lock {
                return Err(error);
            }
            self.ledger.borrow_mut().counts.retry(error);
            sleep(BACKOFF).await;
        }
        Ok(())
    }

    /// Returns whether a job waits and may still come.
    fn has_work(&self, last: &mut LastProgress) -> bool {
        let waiting = self.ledger.borrow().waiting();
        if waiting < last.waiting {
            *last = LastProgress { waiting, at: Instant::now() };
        }
        waiting > 0 && last.at.elapsed() < PATIENCE && !self.stage.progress.is_cancelled()
    }

    /// Runs a session at the present leader.
    async fn serve(&self, cluster: &mut Cluster, last: &mut LastProgress) -> Result<(), RunError> {
        let layout = cluster.layout(Some(self.stage.topic)).await?;
        let Some(leader) = layout.leaders.get(&self.partition) else {
            return RunError::check(ApiKey::Metadata, KafkaError::LEADER_NOT_AVAILABLE, None);
        };
        let mut connection = Connection::open(&layout.nodes[leader], self.stage.security).await?;

        let max_records = i32::try_from(self.stage.load.shape().records).unwrap_or(i32::MAX);
        // Kafka reads the header of each batch within this limit, even if it delivers only the first.
        let max_bytes =
            i32::try_from(2 * self.stage.load.batch_bytes.max(self.stage.load.record_bytes)).unwrap_or(i32::MAX);
        let mut jobs = Vec::new();
        for share_session_epoch in share_session_epoch::OPEN..i32::MAX {
            let request = ShareFetchRequest {
                group_id: Some(self.stage.topic),
                member_id: Some(self.member_id),
                share_session_epoch,
                max_wait_ms: WAIT_MS_MAX,
                min_bytes: 1,
                max_bytes,
                max_records,
                batch_size: max_records,
                topics: self.acceptance(layout.topic_id, &jobs),
                ..Default::default()
            };
            jobs = self.read(&connection.call(&request).await?, &jobs)?;
            if !self.has_work(last) {
                break;
            }
        }
        self.close(connection, layout.topic_id, &jobs).await
    }

    /// Reads the response to a fetch that has accepted some jobs. Returns the numbers of the new jobs.
    fn read(&self, response: &Response, accepted: &[u64]) -> Result<Vec<u64>, RunError> {
        let fetched: ShareFetchResponse<'_> = response.decode()?;
        RunError::check(ApiKey::ShareFetch, fetched.error_code, fetched.error_message)?;
        let mut ledger = self.ledger.borrow_mut();
        ledger.counts.throttled += u64::from(fetched.throttle_time_ms > 0);
        let Some(result) = fetched.responses.iter().find_map(|topic| topic.partitions.iter().next()) else {
            return Ok(Vec::new());
        };

        RunError::check(ApiKey::ShareFetch, result.acknowledge_error_code, result.acknowledge_error_message)?;
        RunError::check(ApiKey::ShareFetch, result.error_code, result.error_message)?;
        ledger.confirm(self.partition, accepted);

        let jobs = acquired_jobs(&result).map_err(|error| response.bad(error))?;
        ledger.deliver(self.partition, &jobs);
        self.stage.progress.add(jobs.len() as u64, (jobs.len() * self.stage.load.record_bytes) as u64);
        Ok(jobs)
    }

    /// Accepts the last jobs, and ends the session.
    async fn close(&self, mut connection: Connection, topic_id: TopicId, jobs: &[u64]) -> Result<(), RunError> {
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.stage.topic),
            member_id: Some(self.member_id),
            share_session_epoch: share_session_epoch::CLOSE,
            is_renew_ack: false,
            topics: if jobs.is_empty() { Array::default() } else { self.acceptance(topic_id, jobs) },
        };
        let response = connection.call(&request).await?;
        let closed: ShareAcknowledgeResponse<'_> = response.decode()?;
        RunError::check(ApiKey::ShareAcknowledge, closed.error_code, closed.error_message)?;
        let result = closed.responses.iter().find_map(|topic| topic.partitions.iter().next());
        result.map_or(Ok(()), |one| RunError::check(ApiKey::ShareAcknowledge, one.error_code, one.error_message))
    }

    /// Returns the partition of this worker as the topics of a request that accepts these jobs.
    fn acceptance<'r>(&self, topic_id: TopicId, jobs: &[u64]) -> Array<'r, ShareTopic<'r>> {
        let ranges = jobs.chunk_by(|one, next| one + 1 == *next).map(|run| AcknowledgementBatch {
            first_offset: run[0].cast_signed(),
            last_offset: run[run.len() - 1].cast_signed(),
            acknowledge_types: &[AcknowledgeType::Accept as u8],
        });
        let partition = SharePartitionAcknowledgements {
            partition_index: self.partition.0.cast_signed(),
            acknowledgement_batches: ranges.collect(),
        };
        [ShareTopic { topic_id, partitions: [partition].into() }].into()
    }
}

/// Checks the batches of a partition, and returns the numbers of the acquired records.
fn acquired_jobs(result: &ShareFetchPartitionResponse<'_>) -> anyhow::Result<Vec<u64>> {
    let acquired: Vec<AcquiredRecords> = result.acquired_records.iter().collect();
    let mut jobs = Vec::new();
    for batch in batches(result.records.bytes().unwrap_or_default()) {
        let decoded = DecodedBatch::decode(batch?.1, &DecodeLimits::default())?;
        for record in decoded.records() {
            let record = record?;
            let offset = record.offset.0;
            if acquired.iter().any(|range| (range.first_offset..=range.last_offset).contains(&offset.cast_signed())) {
                let number = record.value.and_then(parse_stamp).map(|(number, _)| number);
                ensure!(number == Some(offset), "the job at offset {offset} is not the one that the producer sent");
                jobs.push(offset);
            }
        }
    }
    Ok(jobs)
}

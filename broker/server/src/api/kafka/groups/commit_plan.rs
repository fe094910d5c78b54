//! Validates the offsets of a commit and splits them into events that are small enough for the coordinator to handle in
//! one turn, so that a huge commit cannot stall the shard. A typical commit is a single event.

use ouzel_broker_core::Topic;
use ouzel_groups::{CommitPartition, CommitTopic, TopicOutcomes};
use ouzel_protocol::kafka::{KafkaError, OffsetCommitPartition};
use ouzel_protocol::{LeaderEpoch, PartitionIndex};

use crate::limits::EVENT_ROW_COUNT_MAX;
use crate::services::groups::errors;

/// Bytes of an offset's text that count as one more row.
const ROW_BYTES: usize = 512;

/// The events of one commit, and the errors of the offsets that are in none.
#[derive(Default)]
pub(super) struct CommitPlan<'a> {
    /// One entry for each partition of the request.
    errors: Vec<Option<KafkaError>>,
    full_events: Vec<Vec<CommitTopic<'a>>>,
    last_event: Vec<CommitTopic<'a>>,
    last_row_count: usize,
}

impl<'a> CommitPlan<'a> {
    /// Adds the next partition of the request.
    pub(super) fn add(&mut self, topic: Result<&'a Topic, KafkaError>, row: &OffsetCommitPartition<'a>) {
        let partition = PartitionIndex(row.partition_index.cast_unsigned());
        let unknown = KafkaError::UNKNOWN_TOPIC_OR_PARTITION;
        let topic = topic.and_then(|topic| topic.partition(partition).map(|_| topic).ok_or(unknown));
        self.errors.push(topic.err());
        let Ok(topic) = topic else { return };

        if self.last_row_count >= EVENT_ROW_COUNT_MAX {
            self.full_events.push(std::mem::take(&mut self.last_event));
            self.last_row_count = 0;
        }
        let metadata = row.committed_metadata.unwrap_or_default();
        self.last_row_count += 1 + metadata.len() / ROW_BYTES;

        let leader_epoch = u32::try_from(row.committed_leader_epoch).ok().map(LeaderEpoch);
        let commit = CommitPartition { partition, offset: row.committed_offset, leader_epoch, metadata };
        let topic_id = Some(topic.topic_id);
        match self.last_event.last_mut().filter(|last| last.topic_id == topic_id) {
            Some(last) => last.partitions.push(commit),
            None => self.last_event.push(CommitTopic { topic: &topic.name, topic_id, partitions: vec![commit] }),
        }
    }

    /// Takes the events. A commit without a valid offset has one empty event.
    pub(super) fn take_events(&mut self) -> impl Iterator<Item = Vec<CommitTopic<'a>>> + use<'a> {
        std::mem::take(&mut self.full_events).into_iter().chain([std::mem::take(&mut self.last_event)])
    }

    /// Returns the error code for each partition in the request. Offsets past the end of `outcomes` get `error`, with
    /// which their event failed.
    pub(super) fn codes(&self, outcomes: &[TopicOutcomes], error: KafkaError) -> impl Iterator<Item = KafkaError> {
        let results = outcomes.iter().flat_map(|topic| &topic.partitions);
        let mut codes = results.map(|result| result.outcome.as_ref().err().map_or(KafkaError::NONE, errors::of_commit));
        self.errors.iter().map(move |own| own.or_else(|| codes.next()).unwrap_or(error))
    }
}

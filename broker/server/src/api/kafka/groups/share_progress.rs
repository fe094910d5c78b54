//! Handles DescribeShareGroupOffsets, which returns the start offsets and the lag of share groups. The lag combines the
//! group's state, from its coordinator, with the start and the end of each log, from the partition leaders.

use std::collections::{BTreeMap, BTreeSet};

use ouzel_broker_core::MetadataImage;
use ouzel_groups::{GroupCoordinator, StoredProgress, TopicPartition};
use ouzel_protocol::access::Operation;
use ouzel_protocol::kafka::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeShareOffsetsGroup,
    DescribeShareOffsetsGroupResponse, DescribeShareOffsetsPartitionResponse, DescribeShareOffsetsTopicResponse,
    KafkaError, RowWriter,
};
use ouzel_protocol::limits::TOPIC_NAME_BYTES_MAX;
use ouzel_protocol::share::{LOCK_COUNT_MAX, UnfinishedRun};
use ouzel_protocol::{OffsetSpec, PartitionIndex, TopicId};
use ouzel_runtime::{Instant, pace};

use super::admin::describe_each;
use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::names::is_denied;
use crate::api::kafka::refused_response::refuse;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit, unspeakable};
use crate::limits::RESPONSE_COPY_COUNT;
use crate::requests::paced::Paced;
use ouzel_protocol::kafka::TopicRef;

/// First version whose response has the lag (KIP-1226).
const LAG_FROM: i16 = 1;
/// Work memory of a partition's state without its runs, in bytes.
const PARTITION_BYTES: usize = 512;

/// The states of a group, in ascending order.
type States = Vec<(TopicPartition, StoredProgress)>;

/// The partitions of one topic that a response lists.
struct ListedTopic<'a> {
    name: &'a str,
    /// 0 if the topic does not exist, or has an error.
    topic_id: TopicId,
    error: KafkaError,
    indexes: Vec<i32>,
}

/// The progress of one group.
struct Progress<'a> {
    topics: Vec<ListedTopic<'a>>,
    states: States,
    lags: BTreeMap<TopicPartition, u64>,
}

pub(in crate::api::kafka) async fn handle(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
) -> HandlerResult {
    let body: DescribeShareGroupOffsetsRequest<'_> = request.message_paced().await?;
    let group_ids = body.groups.iter().map(|group| group.group_id);
    let found =
        match describe_each(connection, &mut permit, group_ids, GroupCoordinator::share_progress, work_bytes).await {
            Ok(found) => found,
            Err(error) => return refuse(connection, request, permit, error).await,
        };
    permit.resources.work.fix();

    let image = connection.state.topics.image();
    let begun = connection.state.shard.now();
    let head = |groups| DescribeShareGroupOffsetsResponse { groups, ..Default::default() };
    let mut writer = permit.begin_rows(found.len(), head)?;
    for (group, found) in body.groups.iter().zip(found) {
        pace().await;
        let error_code = found.as_ref().err().copied().unwrap_or(KafkaError::NONE);
        // As in Kafka, a missing group is one without a state.
        let states = found.ok().flatten().unwrap_or_default();
        let topics = if error_code.is_none() { listed(connection, &image, &group, &states).await } else { Vec::new() };
        let mut progress = Progress { topics, states, lags: BTreeMap::new() };
        if request.version >= LAG_FROM {
            progress.count_lags(connection, begun).await;
        }

        let group_id = group.group_id;
        let row = |topics| DescribeShareOffsetsGroupResponse { group_id, topics, error_code, error_message: None };
        let open = writer.open(progress.topics.len(), row).map_err(|error| unspeakable(request.api, &error))?;
        progress.write(&permit, &mut writer).await?;
        writer.close(open);
    }
    permit.respond_rows(connection, writer)
}

/// Returns the work memory of states. Some of their runs count, because the group may replace them during the lookups.
fn work_bytes(_: &MetadataImage, states: &States) -> usize {
    let run_counts = states.iter().map(|(_, stored)| stored.run_count().min(LOCK_COUNT_MAX as usize));
    let of_states = run_counts.map(|count| PARTITION_BYTES + count * size_of::<UnfinishedRun>());
    let topic_count = states.chunk_by(|one, next| one.0.topic_id == next.0.topic_id).count();
    of_states.sum::<usize>() + topic_count * RESPONSE_COPY_COUNT * TOPIC_NAME_BYTES_MAX
}

/// Returns the topics that a request names. If it names none, returns those with a state that the client may see.
async fn listed<'a>(
    connection: &KafkaConnection,
    image: &'a MetadataImage,
    group: &DescribeShareOffsetsGroup<'a>,
    states: &States,
) -> Vec<ListedTopic<'a>> {
    let mut listed = Vec::new();
    let Some(topics) = &group.topics else {
        for states in states.chunk_by(|one, next| one.0.topic_id == next.0.topic_id) {
            let topic_id = states[0].0.topic_id;
            if let Some(topic) = image.topic(topic_id)
                && connection.gate.authorizer().sees_topic(&topic.name)
            {
                let indexes = states.iter().map(|(at, _)| at.partition.0.cast_signed()).collect();
                listed.push(ListedTopic { name: &topic.name, topic_id, error: KafkaError::NONE, indexes });
            }
            pace().await;
        }
        return listed;
    };

    for topic in topics {
        let name = topic.topic_name;
        let (topic_id, error) = match is_denied(connection, Operation::Describe, TopicRef::Name(name)) {
            true => (TopicId(0), KafkaError::TOPIC_AUTHORIZATION_FAILED),
            false => (image.topic_named(name).map_or(TopicId(0), |topic| topic.topic_id), KafkaError::NONE),
        };
        listed.push(ListedTopic { name, topic_id, error, indexes: topic.partitions.iter().collect_paced().await });
        pace().await;
    }
    listed
}

impl Progress<'_> {
    /// Counts the lag of each listed partition that has a state, once. Without a worker, the state still has the jobs
    /// that retention has deleted, so only the offsets within the log count.
    async fn count_lags(&mut self, connection: &KafkaConnection, begun: Instant) {
        let mut wanted = BTreeSet::new();
        let listed = self.topics.iter().flat_map(ListedTopic::partitions);
        listed.for_each_paced(|at| wanted.extend(self.stored(at).map(|_| at))).await;
        let wanted = wanted.into_iter().map(|at| (at, OffsetSpec::Latest));
        let ends = connection.groups.look_up_offsets(wanted, begun).await;

        // A silent leader may have used up the request's time, so those that did respond get some more.
        let responding = ends.keys().map(|at| (*at, OffsetSpec::Earliest));
        let starts = connection.groups.look_up_offsets(responding, connection.state.shard.now()).await;
        for (at, start) in starts {
            let log = start.offset..ends[&at].offset;
            let lag = self.stored(at).expect("it has a state").unfinished_count(&log);
            self.lags.insert(at, lag);
            pace().await;
        }
    }

    async fn write(mut self, permit: &ResponsePermit, writer: &mut RowWriter) -> HandlerResult {
        for topic in std::mem::take(&mut self.topics) {
            let ListedTopic { name: topic_name, topic_id, error, .. } = topic;
            let row = |partitions| DescribeShareOffsetsTopicResponse { topic_name, topic_id, partitions };
            permit.push_nested(writer, topic.partitions().map(|at| self.row(at, error)), row).await?;
        }
        Ok(())
    }

    fn row<'r>(&self, at: TopicPartition, error_code: KafkaError) -> DescribeShareOffsetsPartitionResponse<'r> {
        let state = self.stored(at);
        DescribeShareOffsetsPartitionResponse {
            partition_index: at.partition.0.cast_signed(),
            start_offset: state.map_or(-1, |state| state.start_offset().0.cast_signed()),
            leader_epoch: state.map_or(0, |state| state.leader_epoch().0.cast_signed()),
            lag: self.lags.get(&at).copied().map_or(-1, u64::cast_signed),
            error_code,
            error_message: None,
        }
    }

    fn stored(&self, at: TopicPartition) -> Option<&StoredProgress> {
        let position = self.states.binary_search_by_key(&at, |(at, _)| *at).ok()?;
        Some(&self.states[position].1)
    }
}

impl ListedTopic<'_> {
    /// Returns the partitions. A negative index becomes one that no partition has.
    fn partitions(&self) -> impl ExactSizeIterator<Item = TopicPartition> {
        let partitions = self.indexes.iter().map(|index| PartitionIndex(index.cast_unsigned()));
        partitions.map(|partition| TopicPartition { topic_id: self.topic_id, partition })
    }
}

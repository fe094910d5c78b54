//! Requests about groups, with one attempt each. This module turns the broker's error codes into errors that name the
//! group.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ouzel_protocol::kafka::{
    Array, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, KafkaError, MemberTopic, MetadataRequest,
    MetadataRequestTopic, MetadataResponse, OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitTopic, OffsetFetchGroup, OffsetFetchRequest, OffsetFetchResponse, OffsetFetchTopic,
    TxnOffsetCommitPartition, TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitTopic,
};
use ouzel_protocol::{ErrorCode, MemberEpoch, Offset, PartitionIndex, TopicId};

use crate::cluster::Cluster;
use crate::config::invalid;
use crate::control::{ControlResponse, code_of, index_of, version};
use crate::error::ClientError;
use crate::group_consumer::{Assignment, GroupMember, Heartbeat, HeartbeatResponse, by_topic};
use crate::topic_partition::TopicPartition;
use crate::transaction::TransactionStamp;

/// An offset to commit, with the id of its topic.
type Commit<'a> = (TopicId, &'a TopicPartition, Offset);

/// Checks the length of a group id.
pub(crate) fn check_group_id(group: &str) -> Result<(), ClientError> {
    if group.is_empty() || group.len() > 1024 {
        return Err(invalid("group", "expected 1 to 1,024 bytes"));
    }
    Ok(())
}

/// Returns an error if the broker refused a request about a group.
pub(crate) fn check_group(group: &str, error: KafkaError, message: Option<&str>) -> Result<(), ClientError> {
    if error.is_none() {
        return Ok(());
    }
    let group = group.to_owned();
    let message = message.unwrap_or_default().to_owned();
    Err(ClientError::Group { group, code: code_of(error), message })
}

/// Returns the partition with this index in a response.
pub(crate) fn partition_at(index: i32) -> PartitionIndex {
    PartitionIndex(index.cast_unsigned())
}

impl Cluster {
    pub(crate) async fn group_heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatResponse, ClientError> {
        let owned = heartbeat.owned.iter().flatten();
        let owned = owned.map(|(topic_id, indexes)| MemberTopic { topic_id: *topic_id, partitions: indexes.into() });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: &heartbeat.group_id,
            member_id: &heartbeat.member_id,
            member_epoch: heartbeat.member_epoch.0,
            instance_id: heartbeat.instance_id.as_deref(),
            rebalance_timeout_ms: heartbeat.rebalance_timeout_ms.unwrap_or(-1),
            subscribed_topic_names: heartbeat.topics.as_ref().map(|names| names.iter().map(String::as_str).collect()),
            subscribed_topic_regex: heartbeat.pattern.as_deref(),
            server_assignor: heartbeat.assignor.as_deref(),
            topic_partitions: heartbeat.owned.as_ref().map(|_| owned.collect()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let response = self.ask_coordinator(&heartbeat.group_id, version::CONSUMER_GROUP_HEARTBEAT, &request).await?;
        let response: ConsumerGroupHeartbeatResponse<'_> = response.decode()?;
        check_group(&heartbeat.group_id, response.error_code, response.error_message)?;
        let assignment = match &response.assignment {
            Some(assignment) => Some(self.named(&assignment.topic_partitions).await?),
            None => None,
        };
        let interval = Duration::from_millis(response.heartbeat_interval_ms.cast_unsigned().into());
        Ok(HeartbeatResponse { epoch: MemberEpoch(response.member_epoch), interval, assignment })
    }

    /// Returns the assigned partitions with the names of their topics. Leaves out deleted topics.
    pub(crate) async fn named(&self, topics: &Array<'_, MemberTopic<'_>>) -> Result<Assignment, ClientError> {
        let mut names = self.image().names();
        let unknown = topics.iter().filter(|topic| !names.contains_key(&topic.topic_id));
        let unknown: Vec<_> =
            unknown.map(|topic| MetadataRequestTopic { topic_id: topic.topic_id, name: None }).collect();
        if !unknown.is_empty() {
            let request = MetadataRequest { topics: Some(unknown.into()), ..MetadataRequest::default() };
            let response = self.ask(version::METADATA, &request).await?;
            let found = response.decode::<MetadataResponse<'_>>()?.topics;
            names.extend(found.iter().filter_map(|topic| Some((topic.topic_id, topic.name?.into()))));
        }
        let mut assignment = Assignment::new();
        for topic in topics {
            let Some(name) = names.get(&topic.topic_id) else { continue };
            for index in &topic.partitions {
                assignment.insert(TopicPartition::new(Arc::clone(name), partition_at(index)), topic.topic_id);
            }
        }
        Ok(assignment)
    }

    /// Returns all offsets of a group.
    pub(crate) async fn fetch_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        let response = self.ask_for_offsets_of(version::OFFSET_FETCH_BY_NAME, group, None).await?;
        let mut offsets = BTreeMap::new();
        for topic in &response.only(&response.decode::<OffsetFetchResponse<'_>>()?.groups)?.topics {
            let name: Arc<str> = topic.name.into();
            for partition in &topic.partitions {
                if let Ok(offset) = u64::try_from(partition.committed_offset) {
                    let at = TopicPartition::new(Arc::clone(&name), partition_at(partition.partition_index));
                    offsets.insert(at, Offset(offset));
                }
            }
        }
        Ok(offsets)
    }

    /// Returns the committed offsets of some partitions. Partitions without an offset are left out. If an open
    /// transaction may still change one of the offsets, returns a retriable error.
    pub(crate) async fn fetch_offsets_of(
        &self,
        group: &str,
        partitions: &Assignment,
    ) -> Result<HashMap<(TopicId, PartitionIndex), Offset>, ClientError> {
        let wanted = by_topic(partitions);
        let topics = wanted.iter().map(|(topic_id, indexes)| OffsetFetchTopic {
            topic_id: *topic_id,
            partition_indexes: indexes.into(),
            ..OffsetFetchTopic::default()
        });
        let response = self.ask_for_offsets_of(version::OFFSET_FETCH, group, Some(topics.collect())).await?;
        let mut offsets = HashMap::new();
        for topic in &response.only(&response.decode::<OffsetFetchResponse<'_>>()?.groups)?.topics {
            for partition in &topic.partitions {
                // A hidden offset must not count as a missing one, or the consumer would reset its position.
                if partition.error_code == KafkaError::TOPIC_AUTHORIZATION_FAILED {
                    response.check(partition.error_code, None)?;
                }
                if partition.error_code == KafkaError::UNSTABLE_OFFSET_COMMIT {
                    check_group(group, partition.error_code, None)?;
                }
                if let Ok(offset) = u64::try_from(partition.committed_offset) {
                    offsets.insert((topic.topic_id, partition_at(partition.partition_index)), Offset(offset));
                }
            }
        }
        Ok(offsets)
    }

    async fn ask_for_offsets_of(
        &self,
        version: i16,
        group: &str,
        topics: Option<Array<'_, OffsetFetchTopic<'_>>>,
    ) -> Result<ControlResponse, ClientError> {
        // Members ask for some partitions, and must not start at an offset that a transaction is about to replace.
        let require_stable = topics.is_some();
        let group_request = OffsetFetchGroup { group_id: group, topics, ..OffsetFetchGroup::default() };
        let request =
            OffsetFetchRequest { groups: [group_request].into(), require_stable, ..OffsetFetchRequest::default() };
        let response = self.ask_coordinator(group, version, &request).await?;
        let error = response.only(&response.decode::<OffsetFetchResponse<'_>>()?.groups)?.error_code;
        check_group(group, error, None)?;
        Ok(response)
    }

    /// Returns the topic ids for `partitions`.
    pub(crate) async fn topic_ids<'a>(
        &self,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> Result<HashMap<Arc<str>, TopicId>, ClientError> {
        let mut ids = HashMap::new();
        for at in partitions {
            if !ids.contains_key(&at.topic) {
                ids.insert(Arc::clone(&at.topic), self.topic(&at.topic).await?.id);
            }
        }
        Ok(ids)
    }

    /// Commits offsets with one request. For partitions in `assigned`, the topic must still have the given id. The
    /// others are committed to the topic that has the name now. Offsets without an error of their own are committed
    /// even if others fail. With a `transaction`, the offsets share its fate.
    pub(crate) async fn commit_offsets(
        &self,
        group: &str,
        member: Option<GroupMember>,
        offsets: &[(TopicPartition, Offset)],
        assigned: &HashMap<TopicPartition, TopicId>,
        transaction: Option<&TransactionStamp>,
    ) -> Result<(), ClientError> {
        let named = offsets.iter().map(|(at, _)| at).filter(|at| !assigned.contains_key(*at));
        let ids = self.topic_ids(named).await?;
        let topic_id = |at: &TopicPartition| assigned.get(at).copied().unwrap_or_else(|| ids[&at.topic]);
        let mut commits: Vec<_> = offsets.iter().map(|(at, offset)| (topic_id(at), at, *offset)).collect();
        commits.sort_unstable();
        let errors = match transaction {
            None => self.ask_to_commit(group, member, &commits).await?,
            Some(transaction) => self.ask_to_commit_in(transaction, group, member, &commits).await?,
        };
        let mut codes = errors.into_iter().map(code_of);
        // The results of the response have the order of the request.
        let refused = commits.iter().find_map(|(_, at, _)| Some((*at, codes.next().filter(|code| !code.is_none())?)));
        let Some((at, code)) = refused else { return Ok(()) };
        if !matches!(
            code,
            ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed
        ) {
            // The error applies to the group, so every result has it.
            return Err(ClientError::Group { group: group.to_owned(), code, message: String::new() });
        }
        if code == ErrorCode::UnknownTopicId {
            if assigned.contains_key(at) {
                return Err(ClientError::UnknownTopic { topic: at.topic.to_string() });
            }
            // The topic was deleted and created again. The next attempt uses its new id.
            self.fresh_topic(&at.topic).await?;
        }
        Err(ClientError::Partition { topic: at.topic.to_string(), partition: at.partition, code })
    }

    /// Sends an OffsetCommit. Returns the error code for each of `commits`, which are sorted by topic.
    async fn ask_to_commit(
        &self,
        group: &str,
        member: Option<GroupMember>,
        commits: &[Commit<'_>],
    ) -> Result<Vec<KafkaError>, ClientError> {
        let partition = |(_, at, offset): &Commit<'_>| OffsetCommitPartition {
            partition_index: index_of(at.partition),
            committed_offset: i64::try_from(offset.0).unwrap_or(i64::MAX),
            ..OffsetCommitPartition::default()
        };
        let topics = commits.chunk_by(|a, b| a.0 == b.0).map(|of_topic| OffsetCommitTopic {
            topic_id: of_topic[0].0,
            partitions: of_topic.iter().map(partition).collect(),
            ..OffsetCommitTopic::default()
        });
        let request = OffsetCommitRequest {
            group_id: group,
            generation_id_or_member_epoch: member.as_ref().map_or(-1, |member| member.epoch.0),
            member_id: member.as_ref().map_or("", |member| &member.member_id),
            group_instance_id: member.as_ref().and_then(|member| member.instance_id.as_deref()),
            topics: topics.collect(),
            ..OffsetCommitRequest::default()
        };
        let response = self.ask_coordinator(group, version::OFFSET_COMMIT, &request).await?;
        let response: OffsetCommitResponse<'_> = response.decode()?;
        let partitions = response.topics.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>());
        Ok(partitions.map(|result| result.error_code).collect())
    }

    /// Sends a TxnOffsetCommit. Otherwise like [`ask_to_commit`](Self::ask_to_commit).
    async fn ask_to_commit_in(
        &self,
        transaction: &TransactionStamp,
        group: &str,
        member: Option<GroupMember>,
        commits: &[Commit<'_>],
    ) -> Result<Vec<KafkaError>, ClientError> {
        let partition = |(_, at, offset): &Commit<'_>| TxnOffsetCommitPartition {
            partition_index: index_of(at.partition),
            committed_offset: i64::try_from(offset.0).unwrap_or(i64::MAX),
            ..TxnOffsetCommitPartition::default()
        };
        let (producer_id, producer_epoch) = transaction.producer.to_wire();
        let topics = commits.chunk_by(|a, b| a.0 == b.0).map(|of_topic| TxnOffsetCommitTopic {
            topic_id: of_topic[0].0,
            partitions: of_topic.iter().map(partition).collect(),
            ..TxnOffsetCommitTopic::default()
        });
        let request = TxnOffsetCommitRequest {
            transactional_id: &transaction.id,
            producer_id,
            producer_epoch,
            group_id: group,
            generation_id_or_member_epoch: member.as_ref().map_or(-1, |member| member.epoch.0),
            member_id: member.as_ref().map_or("", |member| &member.member_id),
            group_instance_id: member.as_ref().and_then(|member| member.instance_id.as_deref()),
            topics: topics.collect(),
        };
        let response = self.ask_coordinator(group, version::TXN_OFFSET_COMMIT, &request).await?;
        let response: TxnOffsetCommitResponse<'_> = response.decode()?;
        let partitions = response.topics.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>());
        Ok(partitions.map(|result| result.error_code).collect())
    }
}

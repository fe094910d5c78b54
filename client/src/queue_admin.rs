//! Requests to describe share groups, and to look up, move and delete their start offsets. `group_admin.rs` chooses
//! between these requests and those for consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_protocol::kafka::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, AlterShareOffsetsPartition, AlterShareOffsetsTopic,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteShareOffsetsTopic,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeShareOffsetsGroup,
    DescribedShareMember, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};
use ouzel_protocol::{AssignedTopic, ErrorCode, GroupDescription, MemberDescription, MemberEpoch, Offset};

use crate::admin::{Admin, check_topic};
use crate::config::invalid;
use crate::control::{code_of, index_of, version};
use crate::error::ClientError;
use crate::group_calls::{check_group, check_group_id, partition_at};
use crate::topic_partition::TopicPartition;

/// The `kind` of a share group, in lists and descriptions.
pub const SHARE_GROUP_KIND: &str = "Share";
/// The prefixes of the group settings that only apply to share groups.
const SETTING_PREFIXES: [&str; 3] = ["share.", "ouzel.share.", "errors.deadletterqueue."];

/// The position of a share group in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuePosition {
    /// The offset of the first unfinished record. Some later records may already be finished.
    pub start: Offset,
    /// The number of unfinished offsets, or `None` while the partition has no leader.
    pub lag: Option<u64>,
}

impl Admin {
    /// Returns a share group's position in each of its partitions.
    ///
    /// # Errors
    /// Fails if the coordinator rejects the request, or no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn queue_positions(&self, group: &str) -> Result<BTreeMap<TopicPartition, QueuePosition>, ClientError> {
        check_group_id(group)?;
        self.cluster().retried(|| self.ask_for_positions(group)).await
    }

    /// Returns the topic of a queue, which is the one with the group's own name, if the group has a position in it.
    ///
    /// A position in any other topic does not make that topic part of the queue. Any member creates one just by
    /// subscribing, even to a topic that it is not allowed to read.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn queue_topic(&self, group: &str) -> Result<Option<String>, ClientError> {
        let positions = empty_if_absent(self.queue_positions(group).await)?;
        Ok(positions.keys().any(|at| *at.topic == *group).then(|| group.to_owned()))
    }

    /// Starts a share group at the beginning of a topic, so that its backlog is reported before any worker has joined.
    /// Creates the group if necessary. Partitions that already have a position keep it, so the call is safe to repeat.
    /// A group with members is left alone, because it starts its partitions by itself.
    ///
    /// # Errors
    /// Fails if the topic does not exist, a consumer group has that id, or no broker responds within the operation
    /// timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the group may or may not be started. It is safe to call this again.
    pub async fn start_queue(&self, group: &str, topic: &str) -> Result<(), ClientError> {
        check_group_id(group)?;
        let count = self.partition_count(topic).await?;
        match self.cluster().retried(|| self.start_new_partitions(group, topic, count)).await {
            Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => Ok(()),
            result => result,
        }
    }

    async fn start_new_partitions(&self, group: &str, topic: &str, count: u32) -> Result<(), ClientError> {
        let positions = empty_if_absent(self.ask_for_positions(group).await)?;
        let new = (0..count).map(|index| TopicPartition::new(topic, index)).filter(|at| !positions.contains_key(at));
        // The broker raises an offset to the start of the log.
        let starts = Vec::from_iter(new.map(|at| (at, Offset(0))));
        if starts.is_empty() {
            return Ok(());
        }
        self.reset_queue(group, &starts).await
    }

    async fn ask_for_positions(&self, group: &str) -> Result<BTreeMap<TopicPartition, QueuePosition>, ClientError> {
        let groups = [DescribeShareOffsetsGroup { group_id: group, topics: None }].into();
        let request = DescribeShareGroupOffsetsRequest { groups };
        let response = self.cluster().ask_coordinator(group, version::DESCRIBE_SHARE_GROUP_OFFSETS, &request).await?;
        let result = response.only(&response.decode::<DescribeShareGroupOffsetsResponse<'_>>()?.groups)?;
        check_group(group, result.error_code, result.error_message)?;

        let mut positions = BTreeMap::new();
        for topic in &result.topics {
            let name: Arc<str> = topic.topic_name.into();
            for partition in &topic.partitions {
                let Ok(start) = u64::try_from(partition.start_offset) else { continue };
                let at = TopicPartition::new(Arc::clone(&name), partition_at(partition.partition_index));
                positions.insert(at, QueuePosition { start: Offset(start), lag: partition.lag.try_into().ok() });
            }
        }
        Ok(positions)
    }

    /// Returns whether a group is a share group, or does not exist yet but has been configured as one.
    pub(crate) async fn is_queue(&self, group: &str) -> Result<bool, ClientError> {
        match self.describe_group(group).await {
            Ok(described) => Ok(described.kind == SHARE_GROUP_KIND),
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => self.has_queue_settings(group).await,
            Err(error) => Err(error),
        }
    }

    async fn has_queue_settings(&self, group: &str) -> Result<bool, ClientError> {
        let settings = match self.group_settings(group).await {
            // Setting the offsets of a new consumer group must not require the permission to read its settings.
            Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => return Ok(false),
            settings => settings?,
        };
        let mut own = settings.iter().filter(|setting| !setting.is_default);
        Ok(own.any(|setting| SETTING_PREFIXES.iter().any(|prefix| setting.key.starts_with(*prefix))))
    }

    /// Describes a share group. Returns `None` if there is none, or if the broker is too old to have one.
    pub(crate) async fn find_queue(&self, group: &str) -> Result<Option<GroupDescription>, ClientError> {
        let is_absent = |code| matches!(code, ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion);
        match self.ask_for_queue(group).await {
            Err(error) if error.code().is_some_and(is_absent) => Ok(None),
            described => described.map(Some),
        }
    }

    async fn ask_for_queue(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let request = ShareGroupDescribeRequest { group_ids: [group].into(), ..Default::default() };
        let response = self.cluster().ask_coordinator(group, version::SHARE_GROUP_DESCRIBE, &request).await?;
        let result = response.only(&response.decode::<ShareGroupDescribeResponse<'_>>()?.groups)?;
        check_group(group, result.error_code, result.error_message)?;

        Ok(GroupDescription {
            kind: SHARE_GROUP_KIND.to_owned(),
            state: result.group_state.to_owned(),
            protocol_type: "share".to_owned(),
            assignor: result.assignor_name.to_owned(),
            epoch: Some(MemberEpoch(result.group_epoch)),
            assignment_epoch: Some(MemberEpoch(result.assignment_epoch)),
            members: result.members.iter().map(|member| share_member(&member)).collect(),
        })
    }

    /// Moves start offsets of a share group without members.
    pub(crate) async fn reset_queue(
        &self,
        group: &str,
        starts: &[(TopicPartition, Offset)],
    ) -> Result<(), ClientError> {
        let to_partition = |(at, start): &(TopicPartition, Offset)| AlterShareOffsetsPartition {
            partition_index: index_of(at.partition),
            start_offset: i64::try_from(start.0).unwrap_or(i64::MAX),
        };
        let topics = starts.chunk_by(|(a, _), (b, _)| a.topic == b.topic).map(|starts| AlterShareOffsetsTopic {
            topic_name: &starts[0].0.topic,
            partitions: starts.iter().map(to_partition).collect(),
        });
        let request = AlterShareGroupOffsetsRequest { group_id: group, topics: topics.collect() };
        let response = self.cluster().ask_coordinator(group, version::ALTER_SHARE_GROUP_OFFSETS, &request).await?;
        let response: AlterShareGroupOffsetsResponse<'_> = response.decode()?;
        check_group(group, response.error_code, response.error_message)?;

        for topic in &response.responses {
            if let Some(refused) = topic.partitions.iter().find(|result| !result.error_code.is_none()) {
                return Err(ClientError::Partition {
                    topic: topic.topic_name.to_owned(),
                    partition: partition_at(refused.partition_index),
                    code: code_of(refused.error_code),
                });
            }
        }
        Ok(())
    }

    /// Deletes the state of a share group without members. Kafka's request covers whole topics.
    pub(crate) async fn delete_queue_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let named = BTreeSet::from_iter(partitions);
        let topics = BTreeSet::from_iter(partitions.iter().map(|at| &*at.topic));
        let positions = self.queue_positions(group).await?;
        if let Some(at) = positions.keys().find(|at| topics.contains(&*at.topic) && !named.contains(at)) {
            let problem = format!("share group {group} can lose its offsets only in all partitions of {}", at.topic);
            return Err(invalid("partitions", problem));
        }

        let topics = topics.into_iter().map(|topic_name| DeleteShareOffsetsTopic { topic_name }).collect();
        let request = DeleteShareGroupOffsetsRequest { group_id: group, topics };
        let response = self.cluster().ask_coordinator(group, version::DELETE_SHARE_GROUP_OFFSETS, &request).await?;
        let response: DeleteShareGroupOffsetsResponse<'_> = response.decode()?;
        check_group(group, response.error_code, response.error_message)?;
        response
            .responses
            .iter()
            .try_for_each(|topic| check_topic(topic.topic_name, topic.error_code, topic.error_message))
    }
}

fn empty_if_absent<T: Default>(result: Result<T, ClientError>) -> Result<T, ClientError> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(T::default()),
        result => result,
    }
}

fn share_member(member: &DescribedShareMember<'_>) -> MemberDescription {
    let topics = member.assignment.topic_partitions.iter();
    let assignment: Vec<_> = topics.map(|topic| AssignedTopic::new(topic.topic_name, &topic.partitions)).collect();
    MemberDescription {
        member_id: member.member_id.to_owned(),
        instance_id: None,
        client_id: member.client_id.to_owned(),
        host: member.client_host.to_owned(),
        epoch: Some(MemberEpoch(member.member_epoch)),
        topics: member.subscribed_topic_names.iter().map(str::to_owned).collect(),
        pattern: None,
        target: assignment.clone(),
        assignment,
    }
}

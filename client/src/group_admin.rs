//! Requests to list, describe and delete groups, and to look up and move their offsets. This module computes the target
//! of a reset. The broker decides whether the reset is allowed.

use std::collections::{BTreeMap, HashMap};

use ouzel_protocol::kafka::consumer_protocol::{PROTOCOL_TYPE, assigned_partitions, subscribed_topics};
use ouzel_protocol::kafka::{
    ConsumerGroup, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupMember,
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup,
    DescribedMember, KafkaError, LeaveGroupRequest, LeaveGroupResponse, LeavingMember, ListGroupsRequest,
    ListGroupsResponse, NamedAssignment, OffsetDeletePartition, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetDeleteTopic,
};
use ouzel_protocol::{
    AssignedTopic, ErrorCode, GroupDescription, MemberDescription, MemberEpoch, Offset, OffsetSpec, PartitionIndex,
    check_topic_name,
};

use crate::admin::Admin;
use crate::connection::Connection;
use crate::control::{code_of, index_of, version};
use crate::error::ClientError;
use crate::group_calls::{check_group, check_group_id};
use crate::listing::{Listing, NodeList};
use crate::queue_admin::SHARE_GROUP_KIND;
use crate::topic_partition::TopicPartition;

/// A group, as returned by [`Admin::list_groups`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    /// The group id.
    pub group_id: String,
    /// The group type: `Classic`, `Consumer` or `Share`.
    pub kind: String,
    /// The protocol type, such as `consumer`.
    pub protocol_type: String,
    /// The state as Kafka names it, such as `Stable` or `Empty`.
    pub state: String,
}

/// The target of an offset reset. The result is always clamped to the partition's range of offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResetTo {
    /// The first record that the partition still has.
    Earliest,
    /// The last stable offset, which is the current end of the partition, or the start of its oldest open transaction.
    Latest,
    /// The given offset.
    Offset(Offset),
    /// The first record at or after this timestamp, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// The committed offset plus this number, which may be negative. Without a committed offset, the shift starts from
    /// the partition's first record.
    Shift(i64),
}

/// A planned change to one committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetReset {
    /// The topic and partition.
    pub topic_partition: TopicPartition,
    /// The current committed offset, if there is one.
    pub from: Option<Offset>,
    /// The offset to commit.
    pub to: Offset,
}

impl Admin {
    /// Returns the groups, sorted by id. You can filter them by Kafka's names for their `states` and `kinds`
    /// (`Classic`, `Consumer` or `Share`), ignoring case. An empty filter matches every group.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout, or with [`ClientError::Incomplete`] if some
    /// coordinators are unavailable for that long.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn list_groups(&self, states: &[&str], kinds: &[&str]) -> Result<Vec<ListedGroup>, ClientError> {
        self.cluster().retried(|| async { self.available_groups(states, kinds).await?.complete() }).await
    }

    /// Lists groups like [`list_groups`](Self::list_groups), but tolerates an outage. The result has the groups whose
    /// coordinators are available, and says which part is missing.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn available_groups(&self, states: &[&str], kinds: &[&str]) -> Result<Listing<ListedGroup>, ClientError> {
        let request = ListGroupsRequest { states_filter: states.into(), types_filter: kinds.into() };
        let ask = |connection| self.groups_of_node(connection, &request);
        let mut listing = self.list_at_all_nodes("__consumer_offsets", ask).await?;

        listing.items.sort_by(|a, b| a.group_id.cmp(&b.group_id));
        // A group that has just moved may be in two lists.
        listing.items.dedup_by(|a, b| a.group_id == b.group_id);
        Ok(listing)
    }

    async fn groups_of_node(
        &self,
        connection: Connection,
        request: &ListGroupsRequest<'_>,
    ) -> Result<NodeList<ListedGroup>, ClientError> {
        let response = self.cluster().ask_at(&connection, version::LIST_GROUPS, request).await?;
        let listed: ListGroupsResponse<'_> = response.decode()?;
        let groups = listed.groups.iter().map(|group| ListedGroup {
            group_id: group.group_id.to_owned(),
            kind: String::from(match group.group_type {
                "classic" => "Classic",
                "consumer" => "Consumer",
                "share" => SHARE_GROUP_KIND,
                other => other,
            }),
            protocol_type: group.protocol_type.to_owned(),
            state: group.group_state.to_owned(),
        });
        Ok(NodeList { items: groups.collect(), outcome: response.check(listed.error_code, None) })
    }

    /// Returns a group's state, its members and their assignments.
    ///
    /// # Errors
    /// Fails if the group does not exist ([`ErrorCode::GroupIdNotFound`]), or no broker responds within the operation
    /// timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        check_group_id(group)?;
        self.cluster().retried(|| self.ask_for_group(group)).await
    }

    async fn ask_for_group(&self, group: &str) -> Result<GroupDescription, ClientError> {
        let request = ConsumerGroupDescribeRequest { group_ids: [group].into(), ..Default::default() };
        let response = self.cluster().ask_coordinator(group, version::CONSUMER_GROUP_DESCRIBE, &request).await?;
        let result = response.only(&response.decode::<ConsumerGroupDescribeResponse<'_>>()?.groups)?;
        if result.error_code != KafkaError::GROUP_ID_NOT_FOUND {
            check_group(group, result.error_code, result.error_message)?;
            return Ok(of_consumer(&result));
        }
        // Kafka has another request for classic groups.
        let request = DescribeGroupsRequest { groups: [group].into(), ..Default::default() };
        let response = self.cluster().ask_coordinator(group, version::DESCRIBE_GROUPS, &request).await?;
        let result = response.only(&response.decode::<DescribeGroupsResponse<'_>>()?.groups)?;
        let is_missing = result.error_code.is_none() && result.group_state == "Dead";
        let error_code = if is_missing { KafkaError::GROUP_ID_NOT_FOUND } else { result.error_code };
        if error_code == KafkaError::GROUP_ID_NOT_FOUND
            && let Some(queue) = self.find_queue(group).await?
        {
            return Ok(queue);
        }
        check_group(group, error_code, result.error_message)?;
        Ok(of_classic(&result))
    }

    /// Deletes a group and its offsets.
    ///
    /// # Errors
    /// Fails if the group does not exist or has members, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the group may or may not be deleted.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        check_group_id(group)?;
        let request = DeleteGroupsRequest { groups_names: [group].into() };
        let response = self.cluster().ask_coordinator(group, version::DELETE_GROUPS, &request).await?;
        let result = response.only(&response.decode::<DeleteGroupsResponse<'_>>()?.results)?;
        check_group(group, result.error_code, None)
    }

    /// Removes members from a consumer group by their member ids, so that their partitions are reassigned without
    /// waiting for their sessions to expire. A member that has already left is ignored, and one that is still running
    /// will rejoin.
    ///
    /// # Errors
    /// Fails if you may not read the group, or no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the members may or may not be removed. It is safe to call this again.
    pub async fn remove_members(&self, group: &str, member_ids: &[&str]) -> Result<(), ClientError> {
        check_group_id(group)?;
        self.cluster().retried(|| self.ask_to_remove_members(group, member_ids)).await
    }

    async fn ask_to_remove_members(&self, group: &str, member_ids: &[&str]) -> Result<(), ClientError> {
        let members = member_ids.iter().map(|&member_id| LeavingMember { member_id, ..Default::default() });
        let request = LeaveGroupRequest { group_id: group, members: members.collect(), ..Default::default() };
        let response = self.cluster().ask_coordinator(group, version::LEAVE_GROUP, &request).await?;

        let left: LeaveGroupResponse<'_> = response.decode()?;
        let codes = left.members.iter().map(|member| member.error_code).chain([left.error_code]);
        codes.filter(|code| *code != KafkaError::UNKNOWN_MEMBER_ID).try_for_each(|code| check_group(group, code, None))
    }

    /// Returns a group's committed offsets, which are empty if the group does not exist. As in the Java client,
    /// negative offsets that another client has committed are left out.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn committed_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        check_group_id(group)?;
        self.cluster().retried(|| self.cluster().fetch_offsets(group)).await
    }

    /// Plans an offset reset for a group that has no members. The plan covers every partition of `topics` or, if that
    /// is empty, of the topics that the group has offsets for. Nothing changes until you pass it to
    /// [`reset_offsets`](Self::reset_offsets).
    ///
    /// # Errors
    /// Fails if the group has members ([`ErrorCode::NonEmptyGroup`]), a topic does not exist, no topic is given for a
    /// group that does not exist, or no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn plan_offset_reset(
        &self,
        group: &str,
        topics: &[&str],
        to: ResetTo,
    ) -> Result<Vec<OffsetReset>, ClientError> {
        topics.iter().try_for_each(|topic| check_topic_name(topic))?;
        let committed = self.offsets_to_reset(group, !topics.is_empty()).await?;
        let mut all: Vec<&str> = match topics {
            [] => committed.keys().map(|at| &*at.topic).collect(),
            topics => topics.to_vec(),
        };
        all.dedup();
        let mut resets = Vec::new();
        for topic in all {
            let partitions = Vec::from_iter((0..self.partition_count(topic).await?).map(PartitionIndex));
            resets.extend(self.plan_topic_reset(topic, &partitions, &committed, to).await?);
        }
        Ok(resets)
    }

    /// Plans an offset reset like [`plan_offset_reset`](Self::plan_offset_reset), but only for the given partitions, so
    /// it works even if other partitions of their topics are offline.
    ///
    /// # Errors
    /// Same as [`plan_offset_reset`](Self::plan_offset_reset). Also fails if a partition does not exist.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn plan_partition_reset(
        &self,
        group: &str,
        partitions: &[TopicPartition],
        to: ResetTo,
    ) -> Result<Vec<OffsetReset>, ClientError> {
        partitions.iter().try_for_each(|at| check_topic_name(&at.topic))?;
        let committed = self.offsets_to_reset(group, true).await?;
        let mut resets = Vec::new();
        for of_topic in partitions.chunk_by(|one, next| one.topic == next.topic) {
            let topic = &*of_topic[0].topic;
            let count = self.partition_count(topic).await?;
            let indexes = Vec::from_iter(of_topic.iter().map(|at| at.partition));
            if let Some(&partition) = indexes.iter().find(|index| index.0 >= count) {
                return Err(ClientError::UnknownPartition { topic: topic.to_owned(), partition, count });
            }
            resets.extend(self.plan_topic_reset(topic, &indexes, &committed, to).await?);
        }
        Ok(resets)
    }

    /// Returns the committed offsets of a group without members. If `may_be_new`, the reset will create the group.
    async fn offsets_to_reset(
        &self,
        group: &str,
        may_be_new: bool,
    ) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        match self.describe_group(group).await {
            Ok(described) if !described.members.is_empty() => {
                let message = format!(
                    "it has members ({}); stop them first, or remove them if they have crashed",
                    described.members.len()
                );
                let group = group.to_owned();
                return Err(ClientError::Group { group, code: ErrorCode::NonEmptyGroup, message });
            }
            Ok(described) if described.kind == SHARE_GROUP_KIND => {
                let positions = self.queue_positions(group).await?;
                return Ok(positions.into_iter().map(|(at, position)| (at, position.start)).collect());
            }
            Ok(_) => {}
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && may_be_new => {}
            Err(error) => return Err(error),
        }
        self.committed_offsets(group).await
    }

    async fn plan_topic_reset(
        &self,
        topic: &str,
        partitions: &[PartitionIndex],
        committed: &BTreeMap<TopicPartition, Offset>,
        to: ResetTo,
    ) -> Result<Vec<OffsetReset>, ClientError> {
        let each = |spec| Vec::from_iter(partitions.iter().map(|partition| (*partition, spec)));
        let starts = self.list_offsets(topic, &each(OffsetSpec::Earliest)).await?;
        let ends = self.list_offsets(topic, &each(OffsetSpec::Latest)).await?;
        let wanted = match to {
            ResetTo::Timestamp(at) => self.list_offsets(topic, &each(OffsetSpec::Timestamp(at))).await?,
            ResetTo::Latest => self.stable_offsets(topic, &each(OffsetSpec::Latest)).await?,
            _ => Vec::new(),
        };
        let reset = |index: usize, (start, end): (&Offset, &Offset)| {
            let at = TopicPartition::new(topic, partitions[index]);
            let from = committed.get(&at).copied();
            let to = match to {
                ResetTo::Earliest => *start,
                ResetTo::Offset(offset) => offset,
                ResetTo::Latest | ResetTo::Timestamp(_) => wanted.get(index).copied().unwrap_or(*end),
                ResetTo::Shift(by) => Offset(from.unwrap_or(*start).0.saturating_add_signed(by)),
            };
            OffsetReset { topic_partition: at, from, to: to.clamp(*start, (*end).max(*start)) }
        };
        Ok(starts.iter().zip(&ends).enumerate().map(|(index, bounds)| reset(index, bounds)).collect())
    }

    /// Resets the offsets of a group that has no members. A share group then delivers every record from the new offsets
    /// onward, including those that it had already finished.
    ///
    /// If the group does not exist, it is created. It becomes a share group if it already has a share group setting and
    /// you may read its settings, and a consumer group otherwise.
    ///
    /// # Errors
    /// Fails if the group has members, a topic or partition does not exist, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the offsets may or may not be reset.
    pub async fn reset_offsets(&self, group: &str, resets: &[OffsetReset]) -> Result<(), ClientError> {
        check_group_id(group)?;
        let offsets: Vec<_> = resets.iter().map(|reset| (reset.topic_partition.clone(), reset.to)).collect();
        if self.is_queue(group).await? {
            return self.reset_queue(group, &offsets).await;
        }

        let committed = self.cluster().commit_offsets(group, None, &offsets, &HashMap::new(), None).await;
        committed.map_err(|error| match error {
            // The broker returns this code if a caller that is not a member commits for a group with members.
            ClientError::Group { group, code: ErrorCode::UnknownMemberId, .. } => {
                let message = "it has members; stop them first".to_owned();
                ClientError::Group { group, code: ErrorCode::NonEmptyGroup, message }
            }
            error => error,
        })
    }

    /// Deletes a group's committed offsets for partitions that none of its members is subscribed to.
    ///
    /// A share group must have no members at all, and its offsets can only be deleted for whole topics, so list all of
    /// their partitions.
    ///
    /// # Errors
    /// Fails if the group does not exist, a member reads one of the topics ([`ErrorCode::GroupSubscribedToTopic`]), a
    /// topic does not exist, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the offsets may or may not be deleted.
    pub async fn delete_offsets(&self, group: &str, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        check_group_id(group)?;
        let to_partition = |at: &TopicPartition| OffsetDeletePartition { partition_index: index_of(at.partition) };
        let topics = partitions.chunk_by(|a, b| a.topic == b.topic).map(|partitions| OffsetDeleteTopic {
            name: &partitions[0].topic,
            partitions: partitions.iter().map(to_partition).collect(),
        });
        let request = OffsetDeleteRequest { group_id: group, topics: topics.collect() };
        let response = self.cluster().ask_coordinator(group, version::OFFSET_DELETE, &request).await?;
        let response: OffsetDeleteResponse<'_> = response.decode()?;
        if response.error_code == KafkaError::GROUP_ID_NOT_FOUND && self.find_queue(group).await?.is_some() {
            return self.delete_queue_offsets(group, partitions).await;
        }

        check_group(group, response.error_code, None)?;
        let codes = response.topics.iter().flat_map(|topic| topic.partitions.iter().collect::<Vec<_>>());
        let refused = partitions.iter().zip(codes).find(|(_, result)| !result.error_code.is_none());
        match refused {
            Some((at, result)) => {
                let topic = at.topic.to_string();
                let code = code_of(result.error_code);
                Err(ClientError::Partition { topic, partition: at.partition, code })
            }
            None => Ok(()),
        }
    }
}

fn of_consumer(group: &ConsumerGroup<'_>) -> GroupDescription {
    GroupDescription {
        kind: "Consumer".to_owned(),
        state: group.group_state.to_owned(),
        protocol_type: PROTOCOL_TYPE.to_owned(),
        assignor: group.assignor_name.to_owned(),
        epoch: Some(MemberEpoch(group.group_epoch)),
        assignment_epoch: Some(MemberEpoch(group.assignment_epoch)),
        members: group.members.iter().map(|member| consumer_member(&member)).collect(),
    }
}

fn consumer_member(member: &ConsumerGroupMember<'_>) -> MemberDescription {
    let assigned = |assignment: &NamedAssignment<'_>| {
        let topics = assignment.topic_partitions.iter();
        topics.map(|topic| AssignedTopic::new(topic.topic_name, &topic.partitions)).collect()
    };
    MemberDescription {
        member_id: member.member_id.to_owned(),
        instance_id: member.instance_id.map(str::to_owned),
        client_id: member.client_id.to_owned(),
        host: member.client_host.to_owned(),
        epoch: Some(MemberEpoch(member.member_epoch)),
        topics: member.subscribed_topic_names.iter().map(str::to_owned).collect(),
        pattern: member.subscribed_topic_regex.filter(|pattern| !pattern.is_empty()).map(str::to_owned),
        assignment: assigned(&member.assignment),
        target: assigned(&member.target_assignment),
    }
}

fn of_classic(group: &DescribedGroup<'_>) -> GroupDescription {
    GroupDescription {
        kind: "Classic".to_owned(),
        state: group.group_state.to_owned(),
        protocol_type: group.protocol_type.to_owned(),
        assignor: group.protocol_data.to_owned(),
        epoch: None,
        assignment_epoch: None,
        members: group.members.iter().map(|member| classic_member(&member, group.protocol_type)).collect(),
    }
}

/// Describes a member to which the leader of its group has assigned partitions. Groups of other types than consumers
/// have other formats, and even a group of consumers may use its own.
fn classic_member(member: &DescribedMember<'_>, protocol_type: &str) -> MemberDescription {
    let is_consumer = protocol_type == PROTOCOL_TYPE;
    let topics = subscribed_topics(member.member_metadata).ok().filter(|_| is_consumer).unwrap_or_default();
    let assigned = assigned_partitions(member.member_assignment).ok().filter(|_| is_consumer).unwrap_or_default();
    let assignment: Vec<_> = assigned
        .iter()
        .map(|assigned_topic| AssignedTopic::new(assigned_topic.topic, &assigned_topic.partitions))
        .collect();
    MemberDescription {
        member_id: member.member_id.to_owned(),
        instance_id: member.group_instance_id.map(str::to_owned),
        client_id: member.client_id.to_owned(),
        host: member.client_host.to_owned(),
        epoch: None,
        topics: topics.iter().map(str::to_owned).collect(),
        pattern: None,
        target: assignment.clone(),
        assignment,
    }
}

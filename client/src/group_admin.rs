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

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    /// Id of the group.
    pub group_id: String,
    /// `Classic`, `Consumer` or `Share`.
    pub kind: String,
    /// Protocol type, such as `consumer`.
    pub protocol_type: String,
    /// State, by Kafka's name.
    pub state: String,
}

/// The target of an offset reset. It is always limited to the offsets that a partition has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResetTo {
    /// The first record that the partition still has.
    Earliest,
    /// The last stable offset: the end of the partition now, or the start of its oldest open transaction.
    Latest,
    /// This offset.
    Offset(Offset),
    /// The first record whose timestamp is not before this one, in milliseconds since 1970.
    Timestamp(i64),
    /// The committed offset plus this number, which may be negative. If no offset is committed, it counts from the
    /// first record.
    Shift(i64),
}

/// A planned change of one committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetReset {
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The offset that is committed now.
    pub from: Option<Offset>,
    /// The offset to commit.
    pub to: Offset,
}

impl Admin {
    /// Returns groups sorted by id. `states` and `kinds` (`Classic`, `Consumer`, `Share`) filter them by Kafka's names,
    /// in upper or lower case. An empty filter selects all groups. Cancel-safe.
    ///
    /// # Errors
    /// Fails if no broker responded within the operation timeout, or a part of the list was missing for that long.
    pub async fn list_groups(&self, states: &[&str], kinds: &[&str]) -> Result<Vec<ListedGroup>, ClientError> {
        self.cluster().retried(|| async { self.available_groups(states, kinds).await?.complete() }).await
    }

    /// Works like [`list_groups`](Self::list_groups). During an outage, returns the groups that still have a
    /// coordinator, and names the missing part. Cancel-safe.
    ///
    /// # Errors
    /// Fails if no broker responded within the operation timeout.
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

    /// Returns the state of a group and its members with their partitions. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the group does not exist ([`ErrorCode::GroupIdNotFound`]), or no broker responded within the operation
    /// timeout.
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

    /// Deletes a group and its offsets. The request is sent only once: see [`Admin`].
    ///
    /// # Errors
    /// Fails if the group does not exist or has members, or the broker cannot be reached.
    pub async fn delete_group(&self, group: &str) -> Result<(), ClientError> {
        check_group_id(group)?;
        let request = DeleteGroupsRequest { groups_names: [group].into() };
        let response = self.cluster().ask_coordinator(group, version::DELETE_GROUPS, &request).await?;
        let result = response.only(&response.decode::<DeleteGroupsResponse<'_>>()?.results)?;
        check_group(group, result.error_code, None)
    }

    /// Removes members from a consumer group by their member ids, so that their partitions are reassigned without
    /// waiting for their sessions to expire. A member that has already left is not an error, and one that is still
    /// running will join again. Cancel-safe, but the members may still be removed.
    ///
    /// # Errors
    /// Fails if the user may not read the group, or no broker responded within the operation timeout.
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

    /// Returns the committed offsets of a group. There are none if the group does not exist. A negative number that
    /// another client has committed is left out, as in Java. Cancel-safe.
    ///
    /// # Errors
    /// Fails if no broker responded within the operation timeout.
    pub async fn committed_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
        check_group_id(group)?;
        self.cluster().retried(|| self.cluster().fetch_offsets(group)).await
    }

    /// Computes an offset reset for a group without members. It covers all partitions of `topics`, or of all topics for
    /// which the group has offsets if `topics` is empty. Changes nothing: call [`reset_offsets`](Self::reset_offsets)
    /// for that. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the group has members ([`ErrorCode::NonEmptyGroup`]), a topic does not exist, no topic is given for a
    /// group that does not exist, or no broker responded within the operation timeout.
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

    /// Works like [`plan_offset_reset`](Self::plan_offset_reset) for some partitions. The other partitions of their
    /// topics may be offline.
    ///
    /// # Errors
    /// Same as [`plan_offset_reset`](Self::plan_offset_reset), and if a partition does not exist.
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

    /// Moves offsets of a group without members. A share group delivers all records from the new offsets on, also
    /// finished ones. The request is sent only once: see [`Admin`].
    ///
    /// A group that does not exist is created: as a share group if it has been given a setting of share groups and the
    /// user may read its settings, and otherwise as a consumer group.
    ///
    /// # Errors
    /// Fails if the group has members, a topic or partition does not exist, or the broker cannot be reached.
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

    /// Deletes the committed offsets of partitions that no member reads. The request is sent only once: see [`Admin`].
    ///
    /// A share group must have no members, and loses its state only in whole topics: name all their partitions.
    ///
    /// # Errors
    /// Fails if the group does not exist, a member reads one of the topics ([`ErrorCode::GroupSubscribedToTopic`]), a
    /// topic does not exist, or the broker cannot be reached.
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

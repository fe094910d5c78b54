//! The requests about the groups of a cluster: their names, their states and their committed offsets.

use std::collections::BTreeMap;

use ouzel_protocol::kafka::{
    ApiKey, DescribeGroupsRequest, DescribeGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse, KafkaError,
    ListGroupsRequest, ListGroupsResponse, MetadataRequest, MetadataRequestTopic, MetadataResponse, OffsetFetchRequest,
    OffsetFetchResponse, coordinator_type,
};
use ouzel_protocol::{NodeId, Offset, PartitionIndex};
use ouzel_toolkit::kafka::{RunError, node_id};

use crate::error::settled;
use crate::side::{Side, offset};
use crate::topics::{OFFSETS_TOPIC, Place};

/// The protocol type of a share group (KIP-932).
const SHARE: &str = "share";

/// The committed offsets of a group, or the reason why they cannot be read.
pub type Positions = Result<BTreeMap<Place, Offset>, String>;

/// A group as its coordinator lists it.
#[derive(Clone, Copy, Debug)]
pub struct Listing {
    pub has_members: bool,
    pub is_share_group: bool,
}

/// Asks every node for its groups.
pub async fn list(side: &mut Side) -> Result<BTreeMap<String, Listing>, RunError> {
    let mut groups = BTreeMap::new();
    for node in side.cluster.layout(None).await?.nodes.into_keys() {
        let response = side.call(node, &ListGroupsRequest::default()).await?;
        let listed: ListGroupsResponse<'_> = response.decode()?;
        RunError::check(ApiKey::ListGroups, listed.error_code, None)?;
        for group in &listed.groups {
            let has_members = match group.group_state {
                // Before Kafka 2.6, the list has no states.
                "" => has_members(side, node, group.group_id).await?,
                state => !matches!(state, "Empty" | "Dead"),
            };
            let listing = Listing { has_members, is_share_group: group.protocol_type == SHARE };
            groups.insert(group.group_id.to_owned(), listing);
        }
    }

    check_coordinators(side).await?;
    Ok(groups)
}

/// Fails while a partition of the offsets has no leader, because the nodes omit its groups without an error.
async fn check_coordinators(side: &mut Side) -> Result<(), RunError> {
    let topics = Some([MetadataRequestTopic { name: Some(OFFSETS_TOPIC), ..Default::default() }].into());
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let response = side.cluster.call(&request).await?;
    let metadata: MetadataResponse<'_> = response.decode()?;

    if metadata.topics.iter().any(|topic| topic.partitions.iter().any(|partition| partition.leader_id < 0)) {
        let message = format!("a partition of {OFFSETS_TOPIC} has no leader");
        return Err(RunError::Refused {
            api: ApiKey::ListGroups,
            code: KafkaError::COORDINATOR_NOT_AVAILABLE,
            message,
        });
    }
    Ok(())
}

/// Asks the coordinator of a group for its committed offsets. An unknown group has none.
pub async fn positions(side: &mut Side, group: &str) -> Result<Positions, RunError> {
    settled(committed(side, group).await)
}

/// Returns the node that coordinates a group.
pub async fn coordinator(side: &mut Side, group: &str) -> Result<NodeId, RunError> {
    let request = FindCoordinatorRequest { key: group, key_type: coordinator_type::GROUP, ..Default::default() };
    let response = side.cluster.call(&request).await?;
    let found: FindCoordinatorResponse<'_> = response.decode()?;
    RunError::check(ApiKey::FindCoordinator, found.error_code, None)?;
    node_id(found.node_id).ok_or_else(|| response.bad("the coordinator is missing"))
}

async fn committed(side: &mut Side, group: &str) -> Result<BTreeMap<Place, Offset>, RunError> {
    let coordinator = coordinator(side, group).await?;
    let request = OffsetFetchRequest { group_id: group, topics: None, ..Default::default() };
    let response = side.call(coordinator, &request).await?;
    let fetched: OffsetFetchResponse<'_> = response.decode()?;
    RunError::check(ApiKey::OffsetFetch, fetched.error_code, None)?;
    let mut positions = BTreeMap::new();
    for topic in &fetched.topics {
        for partition in &topic.partitions {
            RunError::check(ApiKey::OffsetFetch, partition.error_code, None)?;
            let place = (topic.name.to_owned(), PartitionIndex(partition.partition_index.cast_unsigned()));
            positions.extend(offset(partition.committed_offset).map(|offset| (place, offset)));
        }
    }
    Ok(positions)
}

async fn has_members(side: &mut Side, coordinator: NodeId, group: &str) -> Result<bool, RunError> {
    let request = DescribeGroupsRequest { groups: [group].into(), ..Default::default() };
    let response = side.call(coordinator, &request).await?;
    let described: DescribeGroupsResponse<'_> = response.decode()?;
    let one = described.groups.iter().next().ok_or_else(|| response.bad("the group is missing"))?;
    RunError::check(ApiKey::DescribeGroups, one.error_code, Some(&format!("group {group}")))?;
    Ok(!one.members.is_empty())
}

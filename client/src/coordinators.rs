//! Sends requests about a group to its coordinator. The coordinator is looked up only after a node has said that it is
//! not the one, so a single node is never asked for it.

use ouzel_protocol::kafka::{
    ApiKey, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatResponse, DeleteGroupsResponse,
    DescribeGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse, KafkaError, Message, OffsetCommitResponse,
    OffsetDeleteResponse, OffsetFetchResponse,
};

use crate::address::Address;
use crate::cluster::Cluster;
use crate::control::{ControlResponse, version};
use crate::error::ClientError;
use crate::group_calls::check_group;

/// Most groups whose coordinators are remembered.
const COORDINATOR_COUNT_MAX: usize = 1024;

impl Cluster {
    /// Sends a request about one group. If the node is not the coordinator, sends it once more, to the coordinator.
    pub(crate) async fn ask_coordinator<'a, M: Message<'a>>(
        &self,
        group: &str,
        version: i16,
        request: &M,
    ) -> Result<ControlResponse, ClientError> {
        let known = self.coordinators.lock().get(group).cloned();
        let connection = self.connection_towards(known.as_ref().filter(|known| self.image().is_live(known))).await?;
        let response = self.ask_at(&connection, version, request).await?;
        if !is_misdirected(M::API, &response)? {
            return Ok(response);
        }
        let connection = self.connection_to_node(&self.find_coordinator(group).await?).await?;
        self.ask_at(&connection, version, request).await
    }

    async fn find_coordinator(&self, group: &str) -> Result<Address, ClientError> {
        // The refresh finds new nodes, and gives another node the turn to respond.
        self.refresh(self.image().generation).await?;
        let request = FindCoordinatorRequest { key: group, ..FindCoordinatorRequest::default() };
        let response = self.ask(version::FIND_COORDINATOR, &request).await?;
        let found: FindCoordinatorResponse<'_> = response.decode()?;
        check_group(group, found.error_code, found.error_message)?;
        let port = u16::try_from(found.port).map_err(|_| response.bad(format!("{} is not a port", found.port)))?;
        let address = Address::new(found.host, port);
        let mut known = self.coordinators.lock();
        if known.len() >= COORDINATOR_COUNT_MAX {
            known.clear();
        }
        known.insert(group.to_owned(), address.clone());
        Ok(address)
    }
}

/// Returns whether a response says that its node is not the coordinator.
fn is_misdirected(api: ApiKey, response: &ControlResponse) -> Result<bool, ClientError> {
    let error = match api {
        ApiKey::ConsumerGroupHeartbeat => response.decode::<ConsumerGroupHeartbeatResponse<'_>>()?.error_code,
        ApiKey::ConsumerGroupDescribe => {
            response.only(&response.decode::<ConsumerGroupDescribeResponse<'_>>()?.groups)?.error_code
        }
        ApiKey::DescribeGroups => response.only(&response.decode::<DescribeGroupsResponse<'_>>()?.groups)?.error_code,
        ApiKey::DeleteGroups => response.only(&response.decode::<DeleteGroupsResponse<'_>>()?.results)?.error_code,
        ApiKey::OffsetFetch => response.only(&response.decode::<OffsetFetchResponse<'_>>()?.groups)?.error_code,
        ApiKey::OffsetDelete => response.decode::<OffsetDeleteResponse<'_>>()?.error_code,
        ApiKey::OffsetCommit => {
            let topics = response.decode::<OffsetCommitResponse<'_>>()?.topics;
            return Ok(topics.iter().any(|topic| {
                topic.partitions.iter().any(|partition| partition.error_code == KafkaError::NOT_COORDINATOR)
            }));
        }
        _ => unreachable!("{api:?} is not about a group"),
    };
    Ok(error == KafkaError::NOT_COORDINATOR)
}

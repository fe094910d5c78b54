//! Sends requests about a group or a transactional id to its coordinator. The coordinator is looked up only after a
//! node has said that it is not the one, so a single node is never asked for it.

use ouzel_protocol::kafka::{
    AlterShareGroupOffsetsResponse, ApiKey, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatResponse,
    DeleteGroupsResponse, DeleteShareGroupOffsetsResponse, DescribeGroupsResponse, DescribeShareGroupOffsetsResponse,
    DescribeTransactionsResponse, EndTxnResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdResponse, KafkaError, LeaveGroupResponse, Message, OffsetCommitResponse, OffsetDeleteResponse,
    OffsetFetchResponse, ShareGroupDescribeResponse, ShareGroupHeartbeatResponse, TxnOffsetCommitResponse,
    coordinator_type,
};

use crate::address::Address;
use crate::cluster::Cluster;
use crate::control::{ControlResponse, version};
use crate::error::ClientError;
use crate::group_calls::check_group;
use crate::transaction::check_transaction;

/// Most groups and transactional ids whose coordinators are remembered.
const COORDINATOR_COUNT_MAX: usize = 1024;

impl Cluster {
    /// Sends a request about one group or transactional id. If the node is not the coordinator, sends it once more, to
    /// the coordinator.
    pub(crate) async fn ask_coordinator<'a, M: Message<'a>>(
        &self,
        key: &str,
        version: i16,
        request: &M,
    ) -> Result<ControlResponse, ClientError> {
        let key_type = match M::API {
            ApiKey::InitProducerId | ApiKey::EndTxn | ApiKey::DescribeTransactions => coordinator_type::TRANSACTION,
            _ => coordinator_type::GROUP,
        };
        let known = self.coordinators.lock().get(&(key_type, key.to_owned())).cloned();
        let connection = self.connection_towards(known.as_ref().filter(|known| self.image().is_live(known))).await?;
        let response = self.ask_at(&connection, version, request).await?;
        if !is_misdirected(M::API, &response)? {
            return Ok(response);
        }
        let connection = self.connection_to_node(&self.find_coordinator(key_type, key).await?).await?;
        self.ask_at(&connection, version, request).await
    }

    async fn find_coordinator(&self, key_type: i8, key: &str) -> Result<Address, ClientError> {
        // The refresh finds new nodes, and gives another node the turn to respond.
        self.refresh(self.image().generation).await?;
        let request = FindCoordinatorRequest { key, key_type, ..FindCoordinatorRequest::default() };
        let response = self.ask(version::FIND_COORDINATOR, &request).await?;
        let found: FindCoordinatorResponse<'_> = response.decode()?;
        let check = if key_type == coordinator_type::GROUP { check_group } else { check_transaction };
        check(key, found.error_code, found.error_message)?;
        let port = u16::try_from(found.port).map_err(|_| response.bad(format!("{} is not a port", found.port)))?;
        let address = Address::new(found.host, port);
        let mut known = self.coordinators.lock();
        if known.len() >= COORDINATOR_COUNT_MAX {
            known.clear();
        }
        known.insert((key_type, key.to_owned()), address.clone());
        Ok(address)
    }
}

/// Returns whether a response says that its node is not the coordinator.
fn is_misdirected(api: ApiKey, response: &ControlResponse) -> Result<bool, ClientError> {
    let error = match api {
        ApiKey::ConsumerGroupHeartbeat => response.decode::<ConsumerGroupHeartbeatResponse<'_>>()?.error_code,
        ApiKey::ShareGroupHeartbeat => response.decode::<ShareGroupHeartbeatResponse<'_>>()?.error_code,
        ApiKey::ConsumerGroupDescribe => {
            response.only(&response.decode::<ConsumerGroupDescribeResponse<'_>>()?.groups)?.error_code
        }
        ApiKey::ShareGroupDescribe => {
            response.only(&response.decode::<ShareGroupDescribeResponse<'_>>()?.groups)?.error_code
        }
        ApiKey::DescribeShareGroupOffsets => {
            response.only(&response.decode::<DescribeShareGroupOffsetsResponse<'_>>()?.groups)?.error_code
        }
        ApiKey::AlterShareGroupOffsets => response.decode::<AlterShareGroupOffsetsResponse<'_>>()?.error_code,
        ApiKey::DeleteShareGroupOffsets => response.decode::<DeleteShareGroupOffsetsResponse<'_>>()?.error_code,
        ApiKey::DescribeGroups => response.only(&response.decode::<DescribeGroupsResponse<'_>>()?.groups)?.error_code,
        ApiKey::DeleteGroups => response.only(&response.decode::<DeleteGroupsResponse<'_>>()?.results)?.error_code,
        ApiKey::OffsetFetch => response.only(&response.decode::<OffsetFetchResponse<'_>>()?.groups)?.error_code,
        ApiKey::LeaveGroup => response.decode::<LeaveGroupResponse<'_>>()?.error_code,
        ApiKey::OffsetDelete => response.decode::<OffsetDeleteResponse<'_>>()?.error_code,
        ApiKey::OffsetCommit => {
            let topics = response.decode::<OffsetCommitResponse<'_>>()?.topics;
            return Ok(topics.iter().any(|topic| {
                topic.partitions.iter().any(|partition| partition.error_code == KafkaError::NOT_COORDINATOR)
            }));
        }
        ApiKey::TxnOffsetCommit => {
            let topics = response.decode::<TxnOffsetCommitResponse<'_>>()?.topics;
            return Ok(topics.iter().any(|topic| {
                topic.partitions.iter().any(|partition| partition.error_code == KafkaError::NOT_COORDINATOR)
            }));
        }
        ApiKey::InitProducerId => response.decode::<InitProducerIdResponse>()?.error_code,
        ApiKey::EndTxn => response.decode::<EndTxnResponse>()?.error_code,
        ApiKey::DescribeTransactions => {
            response.only(&response.decode::<DescribeTransactionsResponse<'_>>()?.transactions)?.error_code
        }
        _ => unreachable!("{api:?} has no coordinator"),
    };
    Ok(error == KafkaError::NOT_COORDINATOR)
}

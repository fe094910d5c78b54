//! Kafka's requests in native frames: the versions that this client sends, and the only mapping of Kafka's error codes.
//! This module does not know the content of a request.

use std::time::Duration;

use bytes::Bytes;
use ouzel_protocol::kafka::{Array, Field, KafkaError, Message};
use ouzel_protocol::native::{decode_control_response, encode_control};
use ouzel_protocol::{ErrorCode, PartitionIndex};

use crate::address::Address;
use crate::cluster::Cluster;
use crate::config::invalid;
use crate::connection::Connection;
use crate::error::ClientError;

/// The version of each request. A broker that offers other versions refuses the request.
pub(crate) mod version {
    /// Can look up the record with the highest timestamp.
    pub(crate) const LIST_OFFSETS: i16 = 7;
    pub(crate) const OFFSET_FOR_LEADER_EPOCH: i16 = 4;
    /// Alters and lists reassignments.
    pub(crate) const REASSIGNMENTS: i16 = 0;
    /// Finds topics by id.
    pub(crate) const METADATA: i16 = 12;
    /// Names topics by id.
    pub(crate) const OFFSET_COMMIT: i16 = 10;
    /// Names topics by id.
    pub(crate) const OFFSET_FETCH: i16 = 10;
    /// The last version that names topics by name.
    pub(crate) const OFFSET_FETCH_BY_NAME: i16 = 9;
    /// The last version that asks for one coordinator.
    pub(crate) const FIND_COORDINATOR: i16 = 3;
    /// Returns the documentation of each setting.
    pub(crate) const DESCRIBE_CONFIGS: i16 = 4;
    /// Can list topics.
    pub(crate) const LIST_CONFIG_RESOURCES: i16 = 1;
    pub(crate) const DESCRIBE_GROUPS: i16 = 5;
    /// Can select groups by type.
    pub(crate) const LIST_GROUPS: i16 = 5;
    /// Returns the id of the new topic.
    pub(crate) const CREATE_TOPICS: i16 = 7;
    pub(crate) const DELETE_TOPICS: i16 = 6;
    pub(crate) const DELETE_RECORDS: i16 = 2;
    pub(crate) const INIT_PRODUCER_ID: i16 = 4;
    /// Raises the epoch, and returns the new one.
    pub(crate) const END_TXN: i16 = 5;
    /// Adds its group to the transaction, and names topics by id.
    pub(crate) const TXN_OFFSET_COMMIT: i16 = 6;
    pub(crate) const WRITE_TXN_MARKERS: i16 = 1;
    pub(crate) const DESCRIBE_TRANSACTIONS: i16 = 0;
    pub(crate) const LIST_TRANSACTIONS: i16 = 0;
    pub(crate) const CREATE_PARTITIONS: i16 = 3;
    pub(crate) const DELETE_GROUPS: i16 = 2;
    /// Can name several members.
    pub(crate) const LEAVE_GROUP: i16 = 5;
    pub(crate) const INCREMENTAL_ALTER_CONFIGS: i16 = 1;
    pub(crate) const OFFSET_DELETE: i16 = 0;
    pub(crate) const DESCRIBE_CLUSTER: i16 = 1;
    /// Members draw their own ids, and can subscribe to a pattern.
    pub(crate) const CONSUMER_GROUP_HEARTBEAT: i16 = 1;
    pub(crate) const CONSUMER_GROUP_DESCRIBE: i16 = 1;
    pub(crate) const SHARE_GROUP_DESCRIBE: i16 = 1;
    /// Returns the lag.
    pub(crate) const DESCRIBE_SHARE_GROUP_OFFSETS: i16 = 1;
    pub(crate) const ALTER_SHARE_GROUP_OFFSETS: i16 = 0;
    pub(crate) const DELETE_SHARE_GROUP_OFFSETS: i16 = 0;
    pub(crate) const SHARE_GROUP_HEARTBEAT: i16 = 1;
    /// Fetches an exact number of records, acknowledges, and renews locks.
    pub(crate) const SHARE_SESSION: i16 = 2;
    /// The messages of the login follow in SaslAuthenticate requests.
    #[cfg(feature = "tls")]
    pub(crate) const SASL_HANDSHAKE: i16 = 1;
    pub(crate) const SASL_AUTHENTICATE: i16 = 2;
    /// Describes, creates and deletes ACLs.
    pub(crate) const ACLS: i16 = 3;
    /// Describes and alters quotas.
    pub(crate) const CLIENT_QUOTAS: i16 = 1;
    /// Describes and alters users.
    pub(crate) const USER_SCRAM_CREDENTIALS: i16 = 0;
}

/// Maps Kafka's error code to this client's. Codes with the same meaning have the same number.
pub(crate) fn code_of(error: KafkaError) -> ErrorCode {
    match error {
        // The broker sends this code if it is overloaded or its disk is full.
        KafkaError::NOT_ENOUGH_REPLICAS => ErrorCode::Overloaded,
        KafkaError(number) => ErrorCode::from_wire(number.cast_unsigned()),
    }
}

/// One of Kafka's requests after encoding. It no longer has the message's type, so the code that sends it and waits for
/// the response is not compiled again for each API.
struct ControlRequest {
    /// The name of the request.
    what: &'static str,
    version: i16,
    body: Vec<u8>,
}

/// The response to one of Kafka's requests.
#[derive(Debug)]
pub(crate) struct ControlResponse {
    /// The name of the request.
    what: &'static str,
    address: Address,
    version: i16,
    body: Bytes,
}

impl ControlResponse {
    /// Decodes the message. Its strings borrow from the response.
    pub(crate) fn decode<'a, M: Message<'a>>(&'a self) -> Result<M, ClientError> {
        decode_control_response(&self.body, self.version).map_err(|error| self.bad(error.to_string()))
    }

    /// Returns bytes of the decoded message, without a copy.
    pub(crate) fn slice(&self, bytes: &[u8]) -> Bytes {
        self.body.slice_ref(bytes)
    }

    /// Returns the result for the only topic, group or partition of the request.
    pub(crate) fn only<'a, T: Field<'a>>(&self, results: &Array<'a, T>) -> Result<T, ClientError> {
        results.iter().next().ok_or_else(|| self.bad("a result is missing".to_owned()))
    }

    /// Returns an error if the broker refused the whole request.
    pub(crate) fn check(&self, error: KafkaError, message: Option<&str>) -> Result<(), ClientError> {
        if error.is_none() {
            return Ok(());
        }
        let message = message.unwrap_or_default().to_owned();
        Err(ClientError::Refused { what: self.what, address: self.address.clone(), code: code_of(error), message })
    }

    pub(crate) fn bad(&self, problem: String) -> ClientError {
        ClientError::Protocol { address: self.address.clone(), problem }
    }
}

impl Cluster {
    /// Sends one of Kafka's requests to any broker.
    pub(crate) async fn ask<'a, M: Message<'a>>(
        &self,
        version: i16,
        request: &M,
    ) -> Result<ControlResponse, ClientError> {
        let connection = self.any_connection().await?;
        self.ask_at(&connection, version, request).await
    }

    /// Sends one of Kafka's requests on this connection. Stops waiting when other nodes say that its node is down.
    pub(crate) async fn ask_at<'a, M: Message<'a>>(
        &self,
        connection: &Connection,
        version: i16,
        request: &M,
    ) -> Result<ControlResponse, ClientError> {
        let request = self.encode_request(version, request)?;
        self.unless_down(connection, self.send_request(connection, request)).await
    }

    /// Waits for a request on a connection, until other nodes say that its node is down.
    pub(crate) async fn unless_down<T>(
        &self,
        connection: &Connection,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let node = connection.hello().node;
        self.unless_outdated(Duration::ZERO, request, |image| image.live_nodes().all(|(live, _)| live != node)).await
    }

    /// Sends one of Kafka's requests on this connection, and waits until the request timeout.
    pub(crate) async fn ask_unwatched<'a, M: Message<'a>>(
        &self,
        connection: &Connection,
        version: i16,
        request: &M,
    ) -> Result<ControlResponse, ClientError> {
        let request = self.encode_request(version, request)?;
        self.send_request(connection, request).await
    }

    fn encode_request<'a, M: Message<'a>>(&self, version: i16, request: &M) -> Result<ControlRequest, ClientError> {
        let mut body = Vec::new();
        // Only a value from the caller can be too long.
        encode_control(&mut body, version, &self.config.name, request)
            .map_err(|error| invalid("argument", error.to_string()))?;
        Ok(ControlRequest { what: M::API.api().name, version, body })
    }

    async fn send_request(
        &self,
        connection: &Connection,
        request: ControlRequest,
    ) -> Result<ControlResponse, ClientError> {
        let ControlRequest { what, version, body } = request;
        let body = connection.control(what, body, self.config.request_timeout).await?;
        Ok(ControlResponse { what, address: connection.address().clone(), version, body })
    }
}

/// Returns the index of a partition in Kafka's messages.
pub(crate) fn index_of(partition: PartitionIndex) -> i32 {
    i32::try_from(partition.0).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use ouzel_protocol::kafka::ApiKey;

    use super::*;

    #[test]
    fn a_broker_of_the_same_version_offers_every_request_of_this_client() {
        for (api, version) in [
            (ApiKey::ListOffsets, version::LIST_OFFSETS),
            (ApiKey::OffsetForLeaderEpoch, version::OFFSET_FOR_LEADER_EPOCH),
            (ApiKey::AlterPartitionReassignments, version::REASSIGNMENTS),
            (ApiKey::ListPartitionReassignments, version::REASSIGNMENTS),
            (ApiKey::Metadata, version::METADATA),
            (ApiKey::OffsetCommit, version::OFFSET_COMMIT),
            (ApiKey::OffsetFetch, version::OFFSET_FETCH),
            (ApiKey::OffsetFetch, version::OFFSET_FETCH_BY_NAME),
            (ApiKey::FindCoordinator, version::FIND_COORDINATOR),
            (ApiKey::DescribeGroups, version::DESCRIBE_GROUPS),
            (ApiKey::ListGroups, version::LIST_GROUPS),
            (ApiKey::CreateTopics, version::CREATE_TOPICS),
            (ApiKey::DeleteTopics, version::DELETE_TOPICS),
            (ApiKey::DeleteRecords, version::DELETE_RECORDS),
            (ApiKey::InitProducerId, version::INIT_PRODUCER_ID),
            (ApiKey::EndTxn, version::END_TXN),
            (ApiKey::TxnOffsetCommit, version::TXN_OFFSET_COMMIT),
            (ApiKey::WriteTxnMarkers, version::WRITE_TXN_MARKERS),
            (ApiKey::DescribeTransactions, version::DESCRIBE_TRANSACTIONS),
            (ApiKey::ListTransactions, version::LIST_TRANSACTIONS),
            (ApiKey::CreatePartitions, version::CREATE_PARTITIONS),
            (ApiKey::DeleteGroups, version::DELETE_GROUPS),
            (ApiKey::IncrementalAlterConfigs, version::INCREMENTAL_ALTER_CONFIGS),
            (ApiKey::OffsetDelete, version::OFFSET_DELETE),
            (ApiKey::DescribeCluster, version::DESCRIBE_CLUSTER),
            (ApiKey::ConsumerGroupHeartbeat, version::CONSUMER_GROUP_HEARTBEAT),
            (ApiKey::ConsumerGroupDescribe, version::CONSUMER_GROUP_DESCRIBE),
            (ApiKey::ShareGroupHeartbeat, version::SHARE_GROUP_HEARTBEAT),
            (ApiKey::ShareGroupDescribe, version::SHARE_GROUP_DESCRIBE),
            (ApiKey::DescribeShareGroupOffsets, version::DESCRIBE_SHARE_GROUP_OFFSETS),
            (ApiKey::AlterShareGroupOffsets, version::ALTER_SHARE_GROUP_OFFSETS),
            (ApiKey::DeleteShareGroupOffsets, version::DELETE_SHARE_GROUP_OFFSETS),
            (ApiKey::ShareFetch, version::SHARE_SESSION),
            (ApiKey::ShareAcknowledge, version::SHARE_SESSION),
            (ApiKey::SaslHandshake, version::SASL_HANDSHAKE),
            (ApiKey::SaslAuthenticate, version::SASL_AUTHENTICATE),
            (ApiKey::DescribeAcls, version::ACLS),
            (ApiKey::CreateAcls, version::ACLS),
            (ApiKey::DeleteAcls, version::ACLS),
            (ApiKey::DescribeClientQuotas, version::CLIENT_QUOTAS),
            (ApiKey::AlterClientQuotas, version::CLIENT_QUOTAS),
            (ApiKey::DescribeUserScramCredentials, version::USER_SCRAM_CREDENTIALS),
            (ApiKey::AlterUserScramCredentials, version::USER_SCRAM_CREDENTIALS),
        ] {
            assert!(api.is_offered(version), "{api:?} {version}");
        }
    }

    #[test]
    fn a_retriable_kafka_error_maps_to_a_retriable_code() {
        for error in [
            KafkaError::NOT_ENOUGH_REPLICAS,
            KafkaError::LEADER_NOT_AVAILABLE,
            KafkaError::COORDINATOR_NOT_AVAILABLE,
            KafkaError::COORDINATOR_LOAD_IN_PROGRESS,
            KafkaError::NOT_COORDINATOR,
            KafkaError::KAFKA_STORAGE_ERROR,
        ] {
            assert!(code_of(error).is_retriable(), "{error:?}");
        }
        assert_eq!(code_of(KafkaError::UNKNOWN_SERVER_ERROR), ErrorCode::Unknown);
        assert_eq!(code_of(KafkaError::STALE_MEMBER_EPOCH), ErrorCode::StaleMemberEpoch);
    }
}

//! The list of messages: the request and the response of each API. Owns the two enums over all of them. Any core.

use super::*;

macro_rules! messages {
    ($($api:ident: $request:ty, $response:ty;)*) => {
        /// A request of any API.
        #[cfg(any(test, feature = "samples"))]
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Request<'a> {
            $(
                #[doc = concat!("One of ", stringify!($api), ".")]
                $api($request),
            )*
        }

        /// A response of any API.
        #[cfg(any(test, feature = "samples"))]
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Response<'a> {
            $(
                #[doc = concat!("One of ", stringify!($api), ".")]
                $api($response),
            )*
        }

        $(
            impl<'a> Message<'a> for $request {
                const API: ApiKey = ApiKey::$api;
                const NAME: &'static str = concat!(stringify!($api), " request");
                const ROWS_MAX: u32 = limits::REQUEST_ROW_COUNT_MAX;
            }

            impl<'a> Message<'a> for $response {
                const API: ApiKey = ApiKey::$api;
                const NAME: &'static str = concat!(stringify!($api), " response");
            }
        )*

        /// Checks the body of a request of any API, and returns its weight.
        ///
        /// # Errors
        /// As [`Message::decode_from`].
        pub fn weigh_request<'a>(api: ApiKey, version: i16, body: &'a [u8]) -> Result<Weight, DecodeError> {
            match api {
                $(ApiKey::$api => <$request>::decode_weighed(body, version).map(|(_, weight)| weight),)*
            }
        }

        #[cfg(any(test, feature = "samples"))]
        either! { Request: $($api: $request;)* }
        #[cfg(any(test, feature = "samples"))]
        either! { Response: $($api: $response;)* }
    };
}

#[cfg(any(test, feature = "samples"))]
macro_rules! either {
    ($sum:ident: $($api:ident: $message:ty;)*) => {
        impl<'a> $sum<'a> {
            /// Reads the body of a message of this API and version.
            ///
            /// # Errors
            /// As [`Message::decode`].
            pub fn decode(api: ApiKey, version: i16, body: &'a [u8]) -> Result<$sum<'a>, DecodeError> {
                match api {
                    $(ApiKey::$api => <$message>::decode(body, version).map($sum::$api),)*
                }
            }

            /// Appends the body.
            ///
            /// # Errors
            /// As [`Message::encode`].
            pub fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
                match self {
                    $($sum::$api(message) => message.encode(version, out),)*
                }
            }

            /// Returns the API of the message.
            #[must_use]
            pub fn api(&self) -> ApiKey {
                match self {
                    $($sum::$api(_) => ApiKey::$api,)*
                }
            }

            /// Returns a random message of this API that this version can carry.
            pub fn sample(api: ApiKey, version: i16, sampler: &mut sample::Sampler) -> $sum<'a> {
                let shape = Shape { version, flexible: api.is_flexible(version) };
                match api {
                    $(ApiKey::$api => $sum::$api(Field::sample(sampler, shape)),)*
                }
            }
        }
    };
}

messages! {
    Produce: ProduceRequest<'a>, ProduceResponse<'a>;
    Fetch: FetchRequest<'a>, FetchResponse<'a>;
    ListOffsets: ListOffsetsRequest<'a>, ListOffsetsResponse<'a>;
    Metadata: MetadataRequest<'a>, MetadataResponse<'a>;
    OffsetCommit: OffsetCommitRequest<'a>, OffsetCommitResponse<'a>;
    OffsetFetch: OffsetFetchRequest<'a>, OffsetFetchResponse<'a>;
    FindCoordinator: FindCoordinatorRequest<'a>, FindCoordinatorResponse<'a>;
    JoinGroup: JoinGroupRequest<'a>, JoinGroupResponse<'a>;
    Heartbeat: HeartbeatRequest<'a>, HeartbeatResponse;
    LeaveGroup: LeaveGroupRequest<'a>, LeaveGroupResponse<'a>;
    SyncGroup: SyncGroupRequest<'a>, SyncGroupResponse<'a>;
    DescribeGroups: DescribeGroupsRequest<'a>, DescribeGroupsResponse<'a>;
    ListGroups: ListGroupsRequest<'a>, ListGroupsResponse<'a>;
    SaslHandshake: SaslHandshakeRequest<'a>, SaslHandshakeResponse<'a>;
    ApiVersions: ApiVersionsRequest<'a>, ApiVersionsResponse<'a>;
    CreateTopics: CreateTopicsRequest<'a>, CreateTopicsResponse<'a>;
    DeleteTopics: DeleteTopicsRequest<'a>, DeleteTopicsResponse<'a>;
    DeleteRecords: DeleteRecordsRequest<'a>, DeleteRecordsResponse<'a>;
    InitProducerId: InitProducerIdRequest<'a>, InitProducerIdResponse;
    OffsetForLeaderEpoch: OffsetForLeaderEpochRequest<'a>, OffsetForLeaderEpochResponse<'a>;
    AddPartitionsToTxn: AddPartitionsToTxnRequest<'a>, AddPartitionsToTxnResponse<'a>;
    AddOffsetsToTxn: AddOffsetsToTxnRequest<'a>, AddOffsetsToTxnResponse;
    EndTxn: EndTxnRequest<'a>, EndTxnResponse;
    WriteTxnMarkers: WriteTxnMarkersRequest<'a>, WriteTxnMarkersResponse<'a>;
    TxnOffsetCommit: TxnOffsetCommitRequest<'a>, TxnOffsetCommitResponse<'a>;
    DescribeAcls: DescribeAclsRequest<'a>, DescribeAclsResponse<'a>;
    CreateAcls: CreateAclsRequest<'a>, CreateAclsResponse<'a>;
    DeleteAcls: DeleteAclsRequest<'a>, DeleteAclsResponse<'a>;
    DescribeConfigs: DescribeConfigsRequest<'a>, DescribeConfigsResponse<'a>;
    AlterConfigs: AlterConfigsRequest<'a>, AlterConfigsResponse<'a>;
    AlterReplicaLogDirs: AlterReplicaLogDirsRequest<'a>, AlterReplicaLogDirsResponse<'a>;
    DescribeLogDirs: DescribeLogDirsRequest<'a>, DescribeLogDirsResponse<'a>;
    SaslAuthenticate: SaslAuthenticateRequest<'a>, SaslAuthenticateResponse<'a>;
    CreatePartitions: CreatePartitionsRequest<'a>, CreatePartitionsResponse<'a>;
    CreateDelegationToken: CreateDelegationTokenRequest<'a>, CreateDelegationTokenResponse<'a>;
    RenewDelegationToken: RenewDelegationTokenRequest<'a>, RenewDelegationTokenResponse;
    ExpireDelegationToken: ExpireDelegationTokenRequest<'a>, ExpireDelegationTokenResponse;
    DescribeDelegationToken: DescribeDelegationTokenRequest<'a>, DescribeDelegationTokenResponse<'a>;
    DeleteGroups: DeleteGroupsRequest<'a>, DeleteGroupsResponse<'a>;
    ElectLeaders: ElectLeadersRequest<'a>, ElectLeadersResponse<'a>;
    IncrementalAlterConfigs: IncrementalAlterConfigsRequest<'a>, IncrementalAlterConfigsResponse<'a>;
    AlterPartitionReassignments: AlterPartitionReassignmentsRequest<'a>, AlterPartitionReassignmentsResponse<'a>;
    ListPartitionReassignments: ListPartitionReassignmentsRequest<'a>, ListPartitionReassignmentsResponse<'a>;
    OffsetDelete: OffsetDeleteRequest<'a>, OffsetDeleteResponse<'a>;
    DescribeClientQuotas: DescribeClientQuotasRequest<'a>, DescribeClientQuotasResponse<'a>;
    AlterClientQuotas: AlterClientQuotasRequest<'a>, AlterClientQuotasResponse<'a>;
    DescribeUserScramCredentials: DescribeUserScramCredentialsRequest<'a>, DescribeUserScramCredentialsResponse<'a>;
    AlterUserScramCredentials: AlterUserScramCredentialsRequest<'a>, AlterUserScramCredentialsResponse<'a>;
    DescribeQuorum: DescribeQuorumRequest<'a>, DescribeQuorumResponse<'a>;
    UpdateFeatures: UpdateFeaturesRequest<'a>, UpdateFeaturesResponse<'a>;
    DescribeCluster: DescribeClusterRequest, DescribeClusterResponse<'a>;
    DescribeProducers: DescribeProducersRequest<'a>, DescribeProducersResponse<'a>;
    UnregisterBroker: UnregisterBrokerRequest, UnregisterBrokerResponse<'a>;
    DescribeTransactions: DescribeTransactionsRequest<'a>, DescribeTransactionsResponse<'a>;
    ListTransactions: ListTransactionsRequest<'a>, ListTransactionsResponse<'a>;
    ConsumerGroupHeartbeat: ConsumerGroupHeartbeatRequest<'a>, ConsumerGroupHeartbeatResponse<'a>;
    ConsumerGroupDescribe: ConsumerGroupDescribeRequest<'a>, ConsumerGroupDescribeResponse<'a>;
    ListConfigResources: ListConfigResourcesRequest<'a>, ListConfigResourcesResponse<'a>;
    DescribeTopicPartitions: DescribeTopicPartitionsRequest<'a>, DescribeTopicPartitionsResponse<'a>;
    ShareGroupHeartbeat: ShareGroupHeartbeatRequest<'a>, ShareGroupHeartbeatResponse<'a>;
    ShareGroupDescribe: ShareGroupDescribeRequest<'a>, ShareGroupDescribeResponse<'a>;
    ShareFetch: ShareFetchRequest<'a>, ShareFetchResponse<'a>;
    ShareAcknowledge: ShareAcknowledgeRequest<'a>, ShareAcknowledgeResponse<'a>;
    DescribeShareGroupOffsets: DescribeShareGroupOffsetsRequest<'a>, DescribeShareGroupOffsetsResponse<'a>;
    AlterShareGroupOffsets: AlterShareGroupOffsetsRequest<'a>, AlterShareGroupOffsetsResponse<'a>;
    DeleteShareGroupOffsets: DeleteShareGroupOffsetsRequest<'a>, DeleteShareGroupOffsetsResponse<'a>;
}

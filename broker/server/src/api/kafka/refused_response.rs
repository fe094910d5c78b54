//! Builds the response that rejects a whole request, for every Kafka API. Many responses have no top-level error code,
//! so the code has to be repeated in each of their rows.

use std::collections::BTreeSet;

use ouzel_protocol::kafka::*;

use crate::api::kafka::connection::KafkaConnection;
use crate::api::kafka::request::{HandlerResult, KafkaRequest, ResponsePermit, unspeakable};
use crate::limits::UNPACED_BYTES_MAX;
use crate::net::connection_error::ConnectionError;
use crate::requests::paced::offload_if;
use crate::shard::work_memory::{Growth, OverBudget, WorkGrant};

/// Most bytes of a refused row, or of a response without rows, apart from its strings.
const ROW_BYTES_MAX: usize = 44;
/// First version of OffsetFetch that can ask for several groups.
const SEVERAL_GROUPS_FROM: i16 = 8;
/// First version of FindCoordinator that can ask for several keys.
const SEVERAL_KEYS_FROM: i16 = 4;

/// Refuses a request that needs more work memory than one request may have. No client retries at POLICY_VIOLATION.
pub(super) async fn refuse(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    permit: ResponsePermit,
    error: OverBudget,
) -> HandlerResult {
    refuse_with(connection, request, permit, KafkaError::POLICY_VIOLATION, &error.to_string()).await?;
    connection.log_over_budget(&request.api, error);
    Ok(())
}

/// Refuses a request. Ends the connection if even the refusal is too large, or if no response can carry the error.
pub(super) async fn refuse_with(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut permit: ResponsePermit,
    error: KafkaError,
    message: &str,
) -> HandlerResult {
    let closed = || ConnectionError::OverBudget(format!("{:?}: {message}", request.api));
    let Weight { outer_rows, inner_rows, text_bytes } = weigh_request(request.api, request.version, &request.body())?;
    let bytes = (outer_rows as usize + 1) * (ROW_BYTES_MAX + message.len())
        + inner_rows as usize * ROW_BYTES_MAX
        + text_bytes as usize;
    permit.resources.work = WorkGrant::default();
    // The response is copied when its buffer is cut to its length.
    permit.resources.work = connection.state.memory.work.grant(2 * bytes, Growth::Fixed).await.map_err(|_| closed())?;
    let owned = (request.clone(), message.to_owned());
    let encode = async move { Refused { request: &owned.0, error, message: &owned.1, bytes }.response() };
    let writer = offload_if(bytes > UNPACED_BYTES_MAX, &connection.state.shard, encode).await?.ok_or_else(closed)?;
    permit.respond_rows(connection, writer)
}

/// A response, or `None` if no response can carry the error.
type RefusalResult = Result<Option<RowWriter>, ConnectionError>;

/// Builds a structure with the error code and these other fields.
macro_rules! refused {
    ($of:ident, $name:ident { $($fields:tt)* }) => { $name { error_code: $of.error, $($fields)*, ..$name::default() } };
    ($of:ident, $name:ident) => { $name { error_code: $of.error, ..$name::default() } };
}

/// Returns the function that builds a structure with these fields around its rows.
macro_rules! around {
    ($name:ident.$rows:ident $(, $($fields:tt)*)?) => {
        |$rows| $name { $rows, $($($fields)*,)? ..$name::default() }
    };
}

/// A request that is refused, with the reason and the most bytes of its response.
struct Refused<'a> {
    request: &'a KafkaRequest,
    error: KafkaError,
    message: &'a str,
    bytes: usize,
}

#[expect(clippy::needless_update, reason = "the macros serve structures with and without further fields")]
impl<'a> Refused<'a> {
    fn response(&self) -> RefusalResult {
        let error_message = Some(self.message);
        match self.request.api {
            ApiKey::Produce => self.produce(),
            ApiKey::Fetch => self.fetch(),
            ApiKey::ShareFetch => self.whole(refused!(self, ShareFetchResponse { error_message })),
            ApiKey::ShareAcknowledge => self.whole(refused!(self, ShareAcknowledgeResponse { error_message })),
            ApiKey::ListOffsets => self.list_offsets(),
            ApiKey::Metadata => self.metadata(),
            ApiKey::OffsetCommit => self.offset_commit(),
            ApiKey::OffsetFetch => self.offset_fetch(),
            ApiKey::FindCoordinator => self.find_coordinator(),
            ApiKey::JoinGroup => self.whole(refused!(self, JoinGroupResponse)),
            ApiKey::Heartbeat => self.whole(refused!(self, HeartbeatResponse)),
            ApiKey::LeaveGroup => self.whole(refused!(self, LeaveGroupResponse)),
            ApiKey::SyncGroup => self.whole(refused!(self, SyncGroupResponse)),
            ApiKey::DescribeGroups => self.describe_groups(),
            ApiKey::ListGroups => self.whole(refused!(self, ListGroupsResponse)),
            ApiKey::ApiVersions => self.whole(refused!(self, ApiVersionsResponse)),
            ApiKey::CreateTopics => self.create_topics(),
            ApiKey::DeleteTopics => self.delete_topics(),
            ApiKey::DeleteRecords => self.delete_records(),
            ApiKey::InitProducerId => self.whole(refused!(self, InitProducerIdResponse)),
            ApiKey::AddPartitionsToTxn => self.add_partitions(),
            ApiKey::AddOffsetsToTxn => self.whole(refused!(self, AddOffsetsToTxnResponse)),
            ApiKey::EndTxn => self.whole(refused!(self, EndTxnResponse)),
            ApiKey::WriteTxnMarkers => self.write_markers(),
            ApiKey::TxnOffsetCommit => self.pending_offsets(),
            ApiKey::DescribeTransactions => self.describe_transactions(),
            ApiKey::ListTransactions => self.whole(refused!(self, ListTransactionsResponse)),
            ApiKey::OffsetForLeaderEpoch => self.leader_epochs(),
            ApiKey::DescribeAcls => self.whole(refused!(self, DescribeAclsResponse { error_message })),
            ApiKey::CreateAcls => self.create_acls(),
            ApiKey::DeleteAcls => self.delete_acls(),
            ApiKey::SaslHandshake => self.whole(refused!(self, SaslHandshakeResponse)),
            ApiKey::SaslAuthenticate => self.whole(refused!(self, SaslAuthenticateResponse { error_message })),
            ApiKey::DescribeUserScramCredentials => {
                self.whole(refused!(self, DescribeUserScramCredentialsResponse { error_message }))
            }
            ApiKey::AlterUserScramCredentials => self.alter_users(),
            ApiKey::DescribeClientQuotas => {
                self.whole(refused!(self, DescribeClientQuotasResponse { error_message, entries: None }))
            }
            ApiKey::AlterClientQuotas => self.alter_quotas(),
            ApiKey::DescribeConfigs => self.describe_configs(),
            ApiKey::AlterConfigs => self.alter_configs(),
            ApiKey::AlterReplicaLogDirs => self.replica_log_dirs(),
            ApiKey::CreateDelegationToken => self.whole(refused!(self, CreateDelegationTokenResponse)),
            ApiKey::RenewDelegationToken => self.whole(refused!(self, RenewDelegationTokenResponse)),
            ApiKey::ExpireDelegationToken => self.whole(refused!(self, ExpireDelegationTokenResponse)),
            ApiKey::DescribeDelegationToken => self.whole(refused!(self, DescribeDelegationTokenResponse)),
            ApiKey::DescribeLogDirs => self.log_dirs(),
            ApiKey::CreatePartitions => self.create_partitions(),
            ApiKey::DeleteGroups => self.delete_groups(),
            ApiKey::IncrementalAlterConfigs => self.incremental_alter_configs(),
            ApiKey::ListPartitionReassignments => {
                self.whole(refused!(self, ListPartitionReassignmentsResponse { error_message }))
            }
            ApiKey::AlterPartitionReassignments => {
                self.whole(refused!(self, AlterPartitionReassignmentsResponse { error_message }))
            }
            ApiKey::ElectLeaders if self.request.version == 0 => self.elections(),
            ApiKey::ElectLeaders => self.whole(refused!(self, ElectLeadersResponse)),
            ApiKey::UnregisterBroker => self.whole(refused!(self, UnregisterBrokerResponse { error_message })),
            ApiKey::OffsetDelete => self.whole(refused!(self, OffsetDeleteResponse)),
            ApiKey::DescribeQuorum => self.whole(refused!(self, DescribeQuorumResponse)),
            ApiKey::UpdateFeatures => self.whole(refused!(self, UpdateFeaturesResponse { error_message })),
            ApiKey::DescribeCluster => self.whole(refused!(self, DescribeClusterResponse { error_message })),
            ApiKey::DescribeProducers => self.describe_producers(),
            ApiKey::ConsumerGroupHeartbeat => {
                self.whole(refused!(self, ConsumerGroupHeartbeatResponse { error_message }))
            }
            ApiKey::ConsumerGroupDescribe => self.consumer_group_describe(),
            ApiKey::ShareGroupHeartbeat => self.whole(refused!(self, ShareGroupHeartbeatResponse { error_message })),
            ApiKey::AlterShareGroupOffsets => {
                self.whole(refused!(self, AlterShareGroupOffsetsResponse { error_message }))
            }
            ApiKey::DeleteShareGroupOffsets => {
                self.whole(refused!(self, DeleteShareGroupOffsetsResponse { error_message }))
            }
            ApiKey::ShareGroupDescribe => self.share_group_describe(),
            ApiKey::DescribeShareGroupOffsets => self.share_offsets(),
            ApiKey::ListConfigResources => self.whole(refused!(self, ListConfigResourcesResponse)),
            ApiKey::DescribeTopicPartitions => self.topic_partitions(),
        }
    }

    fn produce(&self) -> RefusalResult {
        let body: ProduceRequest<'a> = self.request.message()?;
        if body.acks == 0 {
            return Ok(None);
        }
        self.write(around!(ProduceResponse.responses), body.topic_data.iter(), |writer, topic| {
            let row = |row: ProducePartition<'a>| {
                refused!(self, ProducePartitionResponse { index: row.index, base_offset: -1 })
            };
            let head = around!(ProduceTopicResponse.partition_responses, name: topic.name, topic_id: topic.topic_id);
            writer.push_nested(head, topic.partition_data.iter().map(row))
        })
    }

    fn fetch(&self) -> RefusalResult {
        let body: FetchRequest<'a> = self.request.message()?;
        self.write(around!(FetchResponse.responses, error_code: self.error), body.topics.iter(), |writer, topic| {
            let records = Records::Here(&[]);
            let row = |row: FetchPartition| {
                refused!(self, FetchPartitionResponse { partition_index: row.partition, high_watermark: -1, records })
            };
            let head = around!(FetchTopicResponse.partitions, topic: topic.topic, topic_id: topic.topic_id);
            writer.push_nested(head, topic.partitions.iter().map(row))
        })
    }

    fn list_offsets(&self) -> RefusalResult {
        let body: ListOffsetsRequest<'a> = self.request.message()?;
        self.write(around!(ListOffsetsResponse.topics), body.topics.iter(), |writer, topic| {
            let indexes = topic.partitions.iter().map(|row| row.partition_index);
            let rows = indexes.map(|partition_index| refused!(self, ListOffsetsPartitionResponse { partition_index }));
            writer.push_nested(around!(ListOffsetsTopicResponse.partitions, name: topic.name), rows)
        })
    }

    fn metadata(&self) -> RefusalResult {
        let body: MetadataRequest<'a> = self.request.message()?;
        // A response without rows would say that there is no topic.
        let Some(topics) = body.topics.filter(|topics| !topics.is_empty()) else { return Ok(None) };
        let rows = topics.iter().map(|MetadataRequestTopic { name, topic_id }| {
            refused!(self, MetadataTopic { name: name.or(Some("")), topic_id })
        });
        self.rows(around!(MetadataResponse.topics), rows)
    }

    fn offset_commit(&self) -> RefusalResult {
        let body: OffsetCommitRequest<'a> = self.request.message()?;
        self.write(around!(OffsetCommitResponse.topics), body.topics.iter(), |writer, topic| {
            let indexes = topic.partitions.iter().map(|row| row.partition_index);
            let rows = indexes.map(|partition_index| refused!(self, OffsetCommitPartitionResponse { partition_index }));
            let head = around!(OffsetCommitTopicResponse.partitions, name: topic.name, topic_id: topic.topic_id);
            writer.push_nested(head, rows)
        })
    }

    fn offset_fetch(&self) -> RefusalResult {
        let body: OffsetFetchRequest<'a> = self.request.message()?;
        if self.request.version >= SEVERAL_GROUPS_FROM {
            let rows =
                body.groups.iter().map(|group| refused!(self, OffsetFetchGroupResponse { group_id: group.group_id }));
            return self.rows(around!(OffsetFetchResponse.groups), rows);
        }
        let topics = body.topics.unwrap_or_default();
        self.write(around!(OffsetFetchResponse.topics, error_code: self.error), topics.iter(), |writer, topic| {
            let row = |partition_index| {
                refused!(self, OffsetFetchPartitionResponse { partition_index, committed_offset: -1 })
            };
            let head = around!(OffsetFetchTopicResponse.partitions, name: topic.name);
            writer.push_nested(head, topic.partition_indexes.iter().map(row))
        })
    }

    fn find_coordinator(&self) -> RefusalResult {
        let body: FindCoordinatorRequest<'a> = self.request.message()?;
        if self.request.version < SEVERAL_KEYS_FROM {
            return self.whole(refused!(self, FindCoordinatorResponse { node_id: -1, port: -1 }));
        }
        let row = |key| refused!(self, Coordinator { key, node_id: -1, port: -1, error_message: Some(self.message) });
        self.rows(around!(FindCoordinatorResponse.coordinators), body.coordinator_keys.iter().map(row))
    }

    fn add_partitions(&self) -> RefusalResult {
        let body: AddPartitionsToTxnRequest<'a> = self.request.message()?;
        self.write(around!(AddPartitionsToTxnResponse.topics), body.topics.iter(), |writer, topic| {
            let rows = topic.partitions.iter().map(|index| self.transaction_partition(index));
            writer.push_nested(around!(TransactionTopicResponse.partitions, name: topic.name), rows)
        })
    }

    fn write_markers(&self) -> RefusalResult {
        let body: WriteTxnMarkersRequest<'a> = self.request.message()?;
        self.write(around!(WriteTxnMarkersResponse.markers), body.markers.iter(), |writer, marker| {
            let row = |topic: TransactionTopic<'a>| TransactionTopicResponse {
                name: topic.name,
                partitions: topic.partitions.iter().map(|index| self.transaction_partition(index)).collect(),
            };
            let head = around!(WritableMarkerResponse.topics, producer_id: marker.producer_id);
            writer.push_nested(head, marker.topics.iter().map(row))
        })
    }

    fn pending_offsets(&self) -> RefusalResult {
        let body: TxnOffsetCommitRequest<'a> = self.request.message()?;
        self.write(around!(TxnOffsetCommitResponse.topics), body.topics.iter(), |writer, topic| {
            let rows = topic.partitions.iter().map(|row| self.transaction_partition(row.partition_index));
            let head = around!(TxnOffsetCommitTopicResponse.partitions, name: topic.name, topic_id: topic.topic_id);
            writer.push_nested(head, rows)
        })
    }

    fn transaction_partition(&self, partition_index: i32) -> TransactionPartitionResponse {
        refused!(self, TransactionPartitionResponse { partition_index })
    }

    fn describe_transactions(&self) -> RefusalResult {
        let body: DescribeTransactionsRequest<'a> = self.request.message()?;
        let row = |transactional_id| refused!(self, DescribedTransaction { transactional_id });
        self.rows(around!(DescribeTransactionsResponse.transactions), body.transactional_ids.iter().map(row))
    }

    fn describe_groups(&self) -> RefusalResult {
        let body: DescribeGroupsRequest<'a> = self.request.message()?;
        let rows = body.groups.iter().map(|group_id| refused!(self, DescribedGroup { group_id }));
        self.rows(around!(DescribeGroupsResponse.groups), rows)
    }

    fn consumer_group_describe(&self) -> RefusalResult {
        let body: ConsumerGroupDescribeRequest<'a> = self.request.message()?;
        let row = |group_id| refused!(self, ConsumerGroup { group_id, error_message: Some(self.message) });
        self.rows(around!(ConsumerGroupDescribeResponse.groups), body.group_ids.iter().map(row))
    }

    fn share_group_describe(&self) -> RefusalResult {
        let body: ShareGroupDescribeRequest<'a> = self.request.message()?;
        let row = |group_id| refused!(self, DescribedShareGroup { group_id, error_message: Some(self.message) });
        self.rows(around!(ShareGroupDescribeResponse.groups), body.group_ids.iter().map(row))
    }

    fn share_offsets(&self) -> RefusalResult {
        let body: DescribeShareGroupOffsetsRequest<'a> = self.request.message()?;
        let rows = body.groups.iter().map(|DescribeShareOffsetsGroup { group_id, .. }| {
            refused!(self, DescribeShareOffsetsGroupResponse { group_id, error_message: Some(self.message) })
        });
        self.rows(around!(DescribeShareGroupOffsetsResponse.groups), rows)
    }

    fn delete_groups(&self) -> RefusalResult {
        let body: DeleteGroupsRequest<'a> = self.request.message()?;
        let rows = body.groups_names.iter().map(|group_id| refused!(self, DeletedGroup { group_id }));
        self.rows(around!(DeleteGroupsResponse.results), rows)
    }

    fn create_topics(&self) -> RefusalResult {
        let body: CreateTopicsRequest<'a> = self.request.message()?;
        let error_message = Some(self.message);
        let rows = body.topics.iter().map(|topic| refused!(self, CreatedTopic { name: topic.name, error_message }));
        self.rows(around!(CreateTopicsResponse.topics), rows)
    }

    fn delete_topics(&self) -> RefusalResult {
        let body: DeleteTopicsRequest<'a> = self.request.message()?;
        let error_message = Some(self.message);
        if body.topics.is_empty() {
            let rows =
                body.topic_names.iter().map(|name| refused!(self, DeletedTopic { name: Some(name), error_message }));
            return self.rows(around!(DeleteTopicsResponse.responses), rows);
        }
        let row = |DeletableTopic { name, topic_id }| refused!(self, DeletedTopic { name, topic_id, error_message });
        self.rows(around!(DeleteTopicsResponse.responses), body.topics.iter().map(row))
    }

    fn create_partitions(&self) -> RefusalResult {
        let body: CreatePartitionsRequest<'a> = self.request.message()?;
        let error_message = Some(self.message);
        let rows =
            body.topics.iter().map(|topic| refused!(self, CreatePartitionsResult { name: topic.name, error_message }));
        self.rows(around!(CreatePartitionsResponse.results), rows)
    }

    fn delete_records(&self) -> RefusalResult {
        let body: DeleteRecordsRequest<'a> = self.request.message()?;
        self.write(around!(DeleteRecordsResponse.topics), body.topics.iter(), |writer, topic| {
            let row =
                |partition_index| refused!(self, DeleteRecordsPartitionResponse { partition_index, low_watermark: -1 });
            let rows = topic.partitions.iter().map(|row| row.partition_index).map(row);
            writer.push_nested(around!(DeleteRecordsTopicResponse.partitions, name: topic.name), rows)
        })
    }

    fn leader_epochs(&self) -> RefusalResult {
        let body: OffsetForLeaderEpochRequest<'a> = self.request.message()?;
        self.write(around!(OffsetForLeaderEpochResponse.topics), body.topics.iter(), |writer, topic| {
            let rows = topic
                .partitions
                .iter()
                .map(|row| refused!(self, LeaderEpochPartitionResponse { partition: row.partition }));
            writer.push_nested(around!(LeaderEpochTopicResponse.partitions, topic: topic.topic), rows)
        })
    }

    fn describe_producers(&self) -> RefusalResult {
        let body: DescribeProducersRequest<'a> = self.request.message()?;
        self.write(around!(DescribeProducersResponse.topics), body.topics.iter(), |writer, topic| {
            let rows = topic
                .partition_indexes
                .iter()
                .map(|partition_index| refused!(self, ProducersPartition { partition_index }));
            writer.push_nested(around!(ProducersTopicResponse.partitions, name: topic.name), rows)
        })
    }

    /// Version 0 has no error code of its own.
    fn elections(&self) -> RefusalResult {
        let body: ElectLeadersRequest<'a> = self.request.message()?;
        let Some(topics) = body.topic_partitions else { return Ok(None) };
        self.write(around!(ElectLeadersResponse.replica_election_results), topics.iter(), |writer, topic| {
            let rows = topic.partitions.iter().map(|partition_id| refused!(self, ElectionResult { partition_id }));
            writer.push_nested(around!(ElectionResults.partition_result, topic: topic.topic), rows)
        })
    }

    fn topic_partitions(&self) -> RefusalResult {
        let body: DescribeTopicPartitionsRequest<'a> = self.request.message()?;
        let rows = body.topics.iter().map(|topic| refused!(self, DescribedTopic { name: Some(topic.name) }));
        self.rows(around!(DescribeTopicPartitionsResponse.topics), rows)
    }

    fn replica_log_dirs(&self) -> RefusalResult {
        let body: AlterReplicaLogDirsRequest<'a> = self.request.message()?;
        let mut topics = Vec::new();
        for dir in &body.dirs {
            topics.extend(dir.topics.iter());
        }
        self.write(around!(AlterReplicaLogDirsResponse.results), topics.into_iter(), |writer, topic| {
            let rows =
                topic.partitions.iter().map(|partition_index| refused!(self, ReplicaLogDirResult { partition_index }));
            writer.push_nested(around!(ReplicaLogDirTopicResult.partitions, topic_name: topic.name), rows)
        })
    }

    fn log_dirs(&self) -> RefusalResult {
        // Kafka's clients take an empty list for a denial.
        if self.error == KafkaError::CLUSTER_AUTHORIZATION_FAILED {
            return self.whole(refused!(self, DescribeLogDirsResponse));
        }
        self.rows(around!(DescribeLogDirsResponse.results), [refused!(self, LogDir)].into_iter())
    }

    fn create_acls(&self) -> RefusalResult {
        let body: CreateAclsRequest<'a> = self.request.message()?;
        let rows = body.creations.iter().map(|_| refused!(self, CreatedAcl { error_message: Some(self.message) }));
        self.rows(around!(CreateAclsResponse.results), rows)
    }

    fn delete_acls(&self) -> RefusalResult {
        let body: DeleteAclsRequest<'a> = self.request.message()?;
        let rows = body.filters.iter().map(|_| refused!(self, AclFilterResult { error_message: Some(self.message) }));
        self.rows(around!(DeleteAclsResponse.filter_results), rows)
    }

    fn alter_users(&self) -> RefusalResult {
        let body: AlterUserScramCredentialsRequest<'a> = self.request.message()?;
        let names = body.deletions.iter().map(|row| row.name).chain(body.upsertions.iter().map(|row| row.name));
        let users = BTreeSet::from_iter(names);
        let rows =
            users.into_iter().map(|user| refused!(self, AlteredUser { user, error_message: Some(self.message) }));
        self.rows(around!(AlterUserScramCredentialsResponse.results), rows)
    }

    fn alter_quotas(&self) -> RefusalResult {
        let body: AlterClientQuotasRequest<'a> = self.request.message()?;
        let error_message = Some(self.message);
        let rows = body.entries.iter().map(|row| refused!(self, AlteredQuotas { entity: row.entity, error_message }));
        self.rows(around!(AlterClientQuotasResponse.entries), rows)
    }

    fn describe_configs(&self) -> RefusalResult {
        let body: DescribeConfigsRequest<'a> = self.request.message()?;
        let rows = body.resources.iter().map(|DescribeConfigsResource { resource_type, resource_name, .. }| {
            refused!(self, DescribedResource { resource_type, resource_name, error_message: Some(self.message) })
        });
        self.rows(around!(DescribeConfigsResponse.results), rows)
    }

    fn alter_configs(&self) -> RefusalResult {
        let body: AlterConfigsRequest<'a> = self.request.message()?;
        let rows = body.resources.iter().map(|row| self.altered(row.resource_type, row.resource_name));
        self.rows(around!(AlterConfigsResponse.responses), rows)
    }

    fn incremental_alter_configs(&self) -> RefusalResult {
        let body: IncrementalAlterConfigsRequest<'a> = self.request.message()?;
        let rows = body.resources.iter().map(|row| self.altered(row.resource_type, row.resource_name));
        self.rows(around!(IncrementalAlterConfigsResponse.responses), rows)
    }

    fn altered(&self, resource_type: i8, resource_name: &'a str) -> AlteredResource<'a> {
        refused!(self, AlteredResource { resource_type, resource_name, error_message: Some(self.message) })
    }

    /// Writes a response that has the error code itself.
    fn whole(&self, response: impl Message<'a>) -> RefusalResult {
        self.rows(|_| response, std::iter::empty::<i32>())
    }

    /// Writes a response with these rows.
    fn rows<M: Message<'a>, T: Field<'a> + 'a>(
        &self,
        response: impl FnOnce(Array<'a, T>) -> M,
        rows: impl ExactSizeIterator<Item = T>,
    ) -> RefusalResult {
        self.write(response, rows, |writer, row| writer.push(&row))
    }

    /// Writes a response with one row for each of `requested`, which `push` writes.
    fn write<M: Message<'a>, T: 'a, R>(
        &self,
        response: impl FnOnce(Array<'a, T>) -> M,
        mut requested: impl ExactSizeIterator<Item = R>,
        mut push: impl FnMut(&mut RowWriter, R) -> Result<(), EncodeError>,
    ) -> RefusalResult {
        let request = self.request;
        let unspeakable = |error| unspeakable(request.api, &error);
        let begun = RowWriter::begin((request.version, request.correlation_id), self.bytes, requested.len(), response);
        let mut writer = begun.map_err(unspeakable)?;
        requested.try_for_each(|row| push(&mut writer, row)).map_err(unspeakable)?;
        Ok(Some(writer))
    }
}

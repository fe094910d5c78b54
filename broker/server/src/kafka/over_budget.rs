//! The refusal of a request that needs more work memory than one request may have. Every API has one here, with
//! POLICY_VIOLATION, which no client retries. A response without an error code of its own has the code in each row.
//! Lives on the connection's shard.

use ouzel_protocol::kafka::*;

use crate::connection_error::ConnectionError;
use crate::kafka::connection::KafkaConnection;
use crate::kafka::request::{HandlerResult, KafkaRequest, Ticket, unspeakable};
use crate::shard::work_memory::{Growth, OverBudget, WorkGrant};

const ERROR: KafkaError = KafkaError::POLICY_VIOLATION;
/// Most bytes of a refused row, or of a response without rows, apart from its strings.
const ROW_BYTES_MAX: usize = 44;
/// First version of OffsetFetch that can ask for several groups.
const SEVERAL_GROUPS_FROM: i16 = 8;
/// First version of FindCoordinator that can ask for several keys.
const SEVERAL_KEYS_FROM: i16 = 4;

/// Refuses a request. Ends the connection if even the refusal is too large, or if no response can carry the error.
pub(super) async fn refuse(
    connection: &KafkaConnection,
    request: &KafkaRequest,
    mut ticket: Ticket,
    error: OverBudget,
) -> HandlerResult {
    let message = error.to_string();
    let closed = || ConnectionError::OverBudget(format!("{:?}: {message}", request.api));
    let Weight { outer_rows, inner_rows, text_bytes } = weigh_request(request.api, request.version, &request.body())?;
    let bytes = (outer_rows as usize + 1) * (ROW_BYTES_MAX + message.len())
        + inner_rows as usize * ROW_BYTES_MAX
        + text_bytes as usize;
    ticket.resources.work = WorkGrant::default();
    // The response is copied when its buffer is cut to its length.
    ticket.resources.work = connection.state.work.grant(2 * bytes, Growth::Fixed).await.map_err(|_| closed())?;
    let writer = Refused { request, message: &message, bytes }.response()?.ok_or_else(closed)?;
    connection.log_over_budget(&request.api, error);
    ticket.respond_rows(connection, writer)
}

/// A response, or `None` if no response can carry the error.
type RefusalResult = Result<Option<RowWriter>, ConnectionError>;

/// Builds a structure with the error code and these other fields.
macro_rules! refused {
    ($name:ident { $($fields:tt)* }) => { $name { error_code: ERROR, $($fields)*, ..$name::default() } };
    ($name:ident) => { $name { error_code: ERROR, ..$name::default() } };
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
            ApiKey::ListOffsets => self.list_offsets(),
            ApiKey::Metadata => self.metadata(),
            ApiKey::OffsetCommit => self.offset_commit(),
            ApiKey::OffsetFetch => self.offset_fetch(),
            ApiKey::FindCoordinator => self.find_coordinator(),
            ApiKey::JoinGroup => self.whole(refused!(JoinGroupResponse)),
            ApiKey::Heartbeat => self.whole(refused!(HeartbeatResponse)),
            ApiKey::LeaveGroup => self.whole(refused!(LeaveGroupResponse)),
            ApiKey::SyncGroup => self.whole(refused!(SyncGroupResponse)),
            ApiKey::DescribeGroups => self.describe_groups(),
            ApiKey::ListGroups => self.whole(refused!(ListGroupsResponse)),
            ApiKey::ApiVersions => self.whole(refused!(ApiVersionsResponse)),
            ApiKey::CreateTopics => self.create_topics(),
            ApiKey::DeleteTopics => self.delete_topics(),
            ApiKey::DeleteRecords => self.delete_records(),
            ApiKey::InitProducerId => self.whole(refused!(InitProducerIdResponse)),
            ApiKey::OffsetForLeaderEpoch => self.leader_epochs(),
            ApiKey::DescribeAcls => self.whole(refused!(DescribeAclsResponse { error_message })),
            ApiKey::CreateAcls => self.create_acls(),
            ApiKey::DeleteAcls => self.delete_acls(),
            ApiKey::DescribeConfigs => self.describe_configs(),
            ApiKey::AlterConfigs => self.alter_configs(),
            ApiKey::DescribeLogDirs => self.log_dirs(),
            ApiKey::CreatePartitions => self.create_partitions(),
            ApiKey::DeleteGroups => self.delete_groups(),
            ApiKey::IncrementalAlterConfigs => self.incremental_alter_configs(),
            ApiKey::ListPartitionReassignments => {
                self.whole(refused!(ListPartitionReassignmentsResponse { error_message }))
            }
            ApiKey::AlterPartitionReassignments => {
                self.whole(refused!(AlterPartitionReassignmentsResponse { error_message }))
            }
            ApiKey::ElectLeaders if self.request.version == 0 => self.elections(),
            ApiKey::ElectLeaders => self.whole(refused!(ElectLeadersResponse)),
            ApiKey::UnregisterBroker => self.whole(refused!(UnregisterBrokerResponse { error_message })),
            ApiKey::OffsetDelete => self.whole(refused!(OffsetDeleteResponse)),
            ApiKey::DescribeQuorum => self.whole(refused!(DescribeQuorumResponse)),
            ApiKey::UpdateFeatures => self.whole(refused!(UpdateFeaturesResponse { error_message })),
            ApiKey::DescribeCluster => self.whole(refused!(DescribeClusterResponse { error_message })),
            ApiKey::DescribeProducers => self.describe_producers(),
            ApiKey::ConsumerGroupHeartbeat => self.whole(refused!(ConsumerGroupHeartbeatResponse { error_message })),
            ApiKey::ConsumerGroupDescribe => self.consumer_group_describe(),
            ApiKey::ListConfigResources => self.whole(refused!(ListConfigResourcesResponse)),
            ApiKey::DescribeTopicPartitions => self.topic_partitions(),
        }
    }

    fn produce(&self) -> RefusalResult {
        let body: ProduceRequest<'a> = self.request.message()?;
        if body.acks == 0 {
            return Ok(None);
        }
        self.write(around!(ProduceResponse.responses), body.topic_data.iter(), |writer, topic| {
            let row =
                |row: ProducePartition<'a>| refused!(ProducePartitionResponse { index: row.index, base_offset: -1 });
            let head = around!(ProduceTopicResponse.partition_responses, name: topic.name, topic_id: topic.topic_id);
            writer.push_nested(head, topic.partition_data.iter().map(row))
        })
    }

    fn fetch(&self) -> RefusalResult {
        let body: FetchRequest<'a> = self.request.message()?;
        self.write(around!(FetchResponse.responses, error_code: ERROR), body.topics.iter(), |writer, topic| {
            let records = Records::Here(&[]);
            let row = |row: FetchPartition| {
                refused!(FetchPartitionResponse { partition_index: row.partition, high_watermark: -1, records })
            };
            let head = around!(FetchTopicResponse.partitions, topic: topic.topic, topic_id: topic.topic_id);
            writer.push_nested(head, topic.partitions.iter().map(row))
        })
    }

    fn list_offsets(&self) -> RefusalResult {
        let body: ListOffsetsRequest<'a> = self.request.message()?;
        self.write(around!(ListOffsetsResponse.topics), body.topics.iter(), |writer, topic| {
            let indexes = topic.partitions.iter().map(|row| row.partition_index);
            let rows = indexes.map(|partition_index| refused!(ListOffsetsPartitionResponse { partition_index }));
            writer.push_nested(around!(ListOffsetsTopicResponse.partitions, name: topic.name), rows)
        })
    }

    fn metadata(&self) -> RefusalResult {
        let body: MetadataRequest<'a> = self.request.message()?;
        // A response without rows would say that there is no topic.
        let Some(topics) = body.topics.filter(|topics| !topics.is_empty()) else { return Ok(None) };
        let rows = topics.iter().map(|MetadataRequestTopic { name, topic_id }| {
            refused!(MetadataTopic { name: name.or(Some("")), topic_id })
        });
        self.rows(around!(MetadataResponse.topics), rows)
    }

    fn offset_commit(&self) -> RefusalResult {
        let body: OffsetCommitRequest<'a> = self.request.message()?;
        self.write(around!(OffsetCommitResponse.topics), body.topics.iter(), |writer, topic| {
            let indexes = topic.partitions.iter().map(|row| row.partition_index);
            let rows = indexes.map(|partition_index| refused!(OffsetCommitPartitionResponse { partition_index }));
            let head = around!(OffsetCommitTopicResponse.partitions, name: topic.name, topic_id: topic.topic_id);
            writer.push_nested(head, rows)
        })
    }

    fn offset_fetch(&self) -> RefusalResult {
        let body: OffsetFetchRequest<'a> = self.request.message()?;
        if self.request.version >= SEVERAL_GROUPS_FROM {
            let rows = body.groups.iter().map(|group| refused!(OffsetFetchGroupResponse { group_id: group.group_id }));
            return self.rows(around!(OffsetFetchResponse.groups), rows);
        }
        let topics = body.topics.unwrap_or_default();
        self.write(around!(OffsetFetchResponse.topics, error_code: ERROR), topics.iter(), |writer, topic| {
            let row =
                |partition_index| refused!(OffsetFetchPartitionResponse { partition_index, committed_offset: -1 });
            let head = around!(OffsetFetchTopicResponse.partitions, name: topic.name);
            writer.push_nested(head, topic.partition_indexes.iter().map(row))
        })
    }

    fn find_coordinator(&self) -> RefusalResult {
        let body: FindCoordinatorRequest<'a> = self.request.message()?;
        if self.request.version < SEVERAL_KEYS_FROM {
            return self.whole(refused!(FindCoordinatorResponse { node_id: -1, port: -1 }));
        }
        let row = |key| refused!(Coordinator { key, node_id: -1, port: -1, error_message: Some(self.message) });
        self.rows(around!(FindCoordinatorResponse.coordinators), body.coordinator_keys.iter().map(row))
    }

    fn describe_groups(&self) -> RefusalResult {
        let body: DescribeGroupsRequest<'a> = self.request.message()?;
        let rows = body.groups.iter().map(|group_id| refused!(DescribedGroup { group_id }));
        self.rows(around!(DescribeGroupsResponse.groups), rows)
    }

    fn consumer_group_describe(&self) -> RefusalResult {
        let body: ConsumerGroupDescribeRequest<'a> = self.request.message()?;
        let row = |group_id| refused!(ConsumerGroup { group_id, error_message: Some(self.message) });
        self.rows(around!(ConsumerGroupDescribeResponse.groups), body.group_ids.iter().map(row))
    }

    fn delete_groups(&self) -> RefusalResult {
        let body: DeleteGroupsRequest<'a> = self.request.message()?;
        let rows = body.groups_names.iter().map(|group_id| refused!(DeletedGroup { group_id }));
        self.rows(around!(DeleteGroupsResponse.results), rows)
    }

    fn create_topics(&self) -> RefusalResult {
        let body: CreateTopicsRequest<'a> = self.request.message()?;
        let error_message = Some(self.message);
        let rows = body.topics.iter().map(|topic| refused!(CreatedTopic { name: topic.name, error_message }));
        self.rows(around!(CreateTopicsResponse.topics), rows)
    }

    fn delete_topics(&self) -> RefusalResult {
        let body: DeleteTopicsRequest<'a> = self.request.message()?;
        let error_message = Some(self.message);
        if body.topics.is_empty() {
            let rows = body.topic_names.iter().map(|name| refused!(DeletedTopic { name: Some(name), error_message }));
            return self.rows(around!(DeleteTopicsResponse.responses), rows);
        }
        let row = |DeletableTopic { name, topic_id }| refused!(DeletedTopic { name, topic_id, error_message });
        self.rows(around!(DeleteTopicsResponse.responses), body.topics.iter().map(row))
    }

    fn create_partitions(&self) -> RefusalResult {
        let body: CreatePartitionsRequest<'a> = self.request.message()?;
        let error_message = Some(self.message);
        let rows = body.topics.iter().map(|topic| refused!(CreatePartitionsResult { name: topic.name, error_message }));
        self.rows(around!(CreatePartitionsResponse.results), rows)
    }

    fn delete_records(&self) -> RefusalResult {
        let body: DeleteRecordsRequest<'a> = self.request.message()?;
        self.write(around!(DeleteRecordsResponse.topics), body.topics.iter(), |writer, topic| {
            let row = |partition_index| refused!(DeleteRecordsPartitionResponse { partition_index, low_watermark: -1 });
            let rows = topic.partitions.iter().map(|row| row.partition_index).map(row);
            writer.push_nested(around!(DeleteRecordsTopicResponse.partitions, name: topic.name), rows)
        })
    }

    fn leader_epochs(&self) -> RefusalResult {
        let body: OffsetForLeaderEpochRequest<'a> = self.request.message()?;
        self.write(around!(OffsetForLeaderEpochResponse.topics), body.topics.iter(), |writer, topic| {
            let rows =
                topic.partitions.iter().map(|row| refused!(LeaderEpochPartitionResponse { partition: row.partition }));
            writer.push_nested(around!(LeaderEpochTopicResponse.partitions, topic: topic.topic), rows)
        })
    }

    fn describe_producers(&self) -> RefusalResult {
        let body: DescribeProducersRequest<'a> = self.request.message()?;
        self.write(around!(DescribeProducersResponse.topics), body.topics.iter(), |writer, topic| {
            let rows =
                topic.partition_indexes.iter().map(|partition_index| refused!(ProducersPartition { partition_index }));
            writer.push_nested(around!(ProducersTopicResponse.partitions, name: topic.name), rows)
        })
    }

    /// Version 0 has no error code of its own.
    fn elections(&self) -> RefusalResult {
        let body: ElectLeadersRequest<'a> = self.request.message()?;
        let Some(topics) = body.topic_partitions else { return Ok(None) };
        self.write(around!(ElectLeadersResponse.replica_election_results), topics.iter(), |writer, topic| {
            let rows = topic.partitions.iter().map(|partition_id| refused!(ElectionResult { partition_id }));
            writer.push_nested(around!(ElectionResults.partition_result, topic: topic.topic), rows)
        })
    }

    fn topic_partitions(&self) -> RefusalResult {
        let body: DescribeTopicPartitionsRequest<'a> = self.request.message()?;
        let rows = body.topics.iter().map(|topic| refused!(DescribedTopic { name: Some(topic.name) }));
        self.rows(around!(DescribeTopicPartitionsResponse.topics), rows)
    }

    fn log_dirs(&self) -> RefusalResult {
        self.rows(around!(DescribeLogDirsResponse.results), [refused!(LogDir)].into_iter())
    }

    fn create_acls(&self) -> RefusalResult {
        let body: CreateAclsRequest<'a> = self.request.message()?;
        let rows = body.creations.iter().map(|_| refused!(CreatedAcl { error_message: Some(self.message) }));
        self.rows(around!(CreateAclsResponse.results), rows)
    }

    fn delete_acls(&self) -> RefusalResult {
        let body: DeleteAclsRequest<'a> = self.request.message()?;
        let rows = body.filters.iter().map(|_| refused!(AclFilterResult { error_message: Some(self.message) }));
        self.rows(around!(DeleteAclsResponse.filter_results), rows)
    }

    fn describe_configs(&self) -> RefusalResult {
        let body: DescribeConfigsRequest<'a> = self.request.message()?;
        let rows = body.resources.iter().map(|DescribeConfigsResource { resource_type, resource_name, .. }| {
            refused!(DescribedResource { resource_type, resource_name, error_message: Some(self.message) })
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
        refused!(AlteredResource { resource_type, resource_name, error_message: Some(self.message) })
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

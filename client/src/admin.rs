//! Requests to create, delete, alter, describe and list topics, and to look up offsets and the cluster. This module
//! never reads or writes records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ouzel_protocol::kafka::{
    CONFIG_WARNING_MARK, CreatableConfig, CreatableTopic, CreatePartitionsRequest, CreatePartitionsResponse,
    CreatePartitionsTopic, CreateTopicsRequest, CreateTopicsResponse, DeletableTopic, DeleteTopicsRequest,
    DeleteTopicsResponse, DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest,
    DescribeConfigsResource, DescribeConfigsResponse, DescribedConfig, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, IncrementalConfig, IncrementalResource, KafkaError, config_operation,
    resource_type,
};
use ouzel_protocol::native::{
    Api, DescribeTopicRequest, DescribeTopicResponse, Health, HealthRequest, HeldEntries, MetadataRequest,
    MetadataResponse, PurgeRequest, PurgeResponse, TopicHealth,
};
use ouzel_protocol::{
    ErrorCode, IsolationLevel, NodeId, Offset, OffsetSpec, PartitionIndex, TopicId, check_topic_name,
};

use crate::cluster::Cluster;
use crate::config::StartAt;
use crate::connection::Connection;
use crate::control::{ControlResponse, code_of, version};
use crate::error::ClientError;
use crate::setters::setters;
use crate::topic_description::TopicDescription;

/// A topic to create with [`Admin::create_topic`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions, or 0 for the broker's default.
    pub partitions: u32,
    /// The number of replicas per partition, or 0 for the broker's default.
    pub replication_factor: u16,
    /// The configs that override the defaults.
    pub configs: Vec<(String, String)>,
}

impl NewTopic {
    /// Starts a topic definition that uses the broker's defaults.
    pub fn named(name: impl Into<String>) -> NewTopic {
        NewTopic { name: name.into(), partitions: 0, replication_factor: 0, configs: Vec::new() }
    }

    /// Sets the partition count.
    #[must_use]
    pub fn partitions(self, partitions: u32) -> NewTopic {
        NewTopic { partitions, ..self }
    }

    /// Sets the replication factor.
    #[must_use]
    pub fn replication_factor(self, replication_factor: u16) -> NewTopic {
        NewTopic { replication_factor, ..self }
    }

    /// Adds a config.
    #[must_use]
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> NewTopic {
        self.configs.push((key.into(), value.into()));
        self
    }
}

/// The changes to make with [`Admin::alter_topic`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct TopicChange {
    /// The new partition count, which can only grow. `None` leaves it unchanged.
    pub partitions: Option<u32>,
    /// The configs to change. A value of `None` restores the default.
    pub configs: Vec<(String, Option<String>)>,
}

setters!(TopicChange { partitions: impl Into<Option<u32>>, configs: Vec<(String, Option<String>)>, });

/// The admin client, which manages topics, groups, transactions, users, ACLs and quotas. Get one from
/// [`Client::admin`](crate::Client::admin).
///
/// A method is retried if its documentation mentions the
/// [operation timeout](crate::ClientConfig#structfield.operation_timeout). Other changes are only sent once, because
/// after a lost connection the client cannot tell whether they were applied.
///
/// Besides the errors that it lists, a method fails if you pass an invalid name or are missing an ACL that it needs.
#[derive(Clone)]
pub struct Admin {
    cluster: Arc<Cluster>,
}

impl std::fmt::Debug for Admin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Admin").finish_non_exhaustive()
    }
}

impl Admin {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Admin {
        Admin { cluster }
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Creates a topic and returns its id. The topic is usable on every shard when this returns. If the cluster is
    /// still forming, the request waits for it.
    ///
    /// # Errors
    /// Fails if the topic already exists, its name, counts or configs are invalid, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the topic may or may not be created.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<TopicId, ClientError> {
        check_topic_name(&topic.name)?;
        let configs = topic.configs.iter().map(|(name, value)| CreatableConfig { name, value: Some(value) });
        let creatable = CreatableTopic {
            name: &topic.name,
            // Kafka asks for the broker's default with -1.
            num_partitions: if topic.partitions == 0 { -1 } else { clamped(topic.partitions) },
            replication_factor: match topic.replication_factor {
                0 => -1,
                factor => i16::try_from(factor).unwrap_or(i16::MAX),
            },
            configs: configs.collect(),
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: [creatable].into(), ..CreateTopicsRequest::default() };
        let response = self.cluster.ask(version::CREATE_TOPICS, &request).await?;
        let result = response.only(&response.decode::<CreateTopicsResponse<'_>>()?.topics)?;
        check_topic(&topic.name, result.error_code, result.error_message)?;
        Ok(result.topic_id)
    }

    /// Deletes a topic and its records.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the topic may or may not be deleted.
    pub async fn delete_topic(&self, name: &str) -> Result<(), ClientError> {
        check_topic_name(name)?;
        let topic = DeletableTopic { name: Some(name), topic_id: TopicId(0) };
        let request = DeleteTopicsRequest { topics: [topic].into(), ..DeleteTopicsRequest::default() };
        let response = self.cluster.ask(version::DELETE_TOPICS, &request).await?;
        let result = response.only(&response.decode::<DeleteTopicsResponse<'_>>()?.responses)?;
        check_topic(name, result.error_code, result.error_message)
    }

    /// Changes a topic's configs, and then adds partitions. Nothing changes if either part is invalid, but they are
    /// separate requests, so a lost connection can leave only the configs changed.
    ///
    /// # Errors
    /// Fails if the topic does not exist, the change is invalid, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the broker may apply both parts, only the configs, or neither.
    pub async fn alter_topic(&self, name: &str, change: TopicChange) -> Result<(), ClientError> {
        check_topic_name(name)?;
        let TopicChange { partitions, configs } = change;
        if let Some(count) = partitions.filter(|_| !configs.is_empty()) {
            // Nothing must change if one of the changes is invalid.
            self.add_partitions(name, count, true).await?;
        }
        if !configs.is_empty() || partitions.is_none() {
            self.alter_configs(name, &configs).await?;
        }
        match partitions {
            Some(count) => self.add_partitions(name, count, false).await,
            None => Ok(()),
        }
    }

    /// Sets a topic's replication factor. With an even factor, the cluster keeps one extra replica. This returns once
    /// the change is committed, and the partitions then move in the background while they keep serving clients.
    ///
    /// # Errors
    /// Fails if the topic does not exist, the cluster has too few nodes, or the broker cannot be reached.
    ///
    /// # Cancel safety
    /// If you drop the future, the factor may or may not change.
    pub async fn set_replication_factor(&self, name: &str, factor: u16) -> Result<(), ClientError> {
        check_topic_name(name)?;
        self.alter_configs(name, &[("replication.factor".to_owned(), Some(factor.to_string()))]).await
    }

    async fn add_partitions(&self, name: &str, count: u32, validate_only: bool) -> Result<(), ClientError> {
        let topic = CreatePartitionsTopic { name, count: clamped(count), assignments: None };
        let request = CreatePartitionsRequest { topics: [topic].into(), validate_only, ..Default::default() };
        let response = self.cluster.ask(version::CREATE_PARTITIONS, &request).await?;
        let result = response.only(&response.decode::<CreatePartitionsResponse<'_>>()?.results)?;
        check_topic(name, result.error_code, result.error_message)
    }

    async fn alter_configs(&self, name: &str, configs: &[(String, Option<String>)]) -> Result<(), ClientError> {
        let response = self.ask_to_alter(resource_type::TOPIC, name, configs, false).await?;
        let result = response.only(&response.decode::<IncrementalAlterConfigsResponse<'_>>()?.responses)?;
        check_topic(name, result.error_code, result.error_message)
    }

    /// Sends changes of the configs of a topic, of a group or of the brokers.
    pub(crate) async fn ask_to_alter(
        &self,
        resource_type: i8,
        resource_name: &str,
        configs: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<ControlResponse, ClientError> {
        let configs = configs.iter().map(|(name, value)| IncrementalConfig {
            name,
            config_operation: if value.is_some() { config_operation::SET } else { config_operation::DELETE },
            value: value.as_deref(),
        });
        let resource = IncrementalResource { resource_type, resource_name, configs: configs.collect() };
        let request = IncrementalAlterConfigsRequest { resources: [resource].into(), validate_only };
        self.cluster.ask(version::INCREMENTAL_ALTER_CONFIGS, &request).await
    }

    /// Returns a topic's state, configs and partitions. Offsets and sizes come from each partition's leader.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription, ClientError> {
        check_topic_name(name)?;
        self.cluster.retried(|| self.ask_to_describe(name)).await.map(TopicDescription::of)
    }

    async fn ask_to_describe(&self, name: &str) -> Result<DescribeTopicResponse, ClientError> {
        let connection = self.cluster.any_connection().await?;
        let mut described = self.describe_at(&connection, name).await?;
        let mut leaders: BTreeSet<NodeId> =
            described.partitions.iter().filter_map(|partition| partition.leader).collect();
        leaders.remove(&connection.hello().node);
        if leaders.is_empty() {
            return Ok(described);
        }
        let image = self.cluster.refresh(self.cluster.image().generation).await?;
        for leader in leaders {
            let Some((_, address)) = image.live_nodes().find(|(node, _)| *node == leader) else { continue };
            let of_leader = self.describe_at(&self.cluster.connection_to_node(address).await?, name).await?;
            for (partition, of_leader) in described.partitions.iter_mut().zip(of_leader.partitions) {
                if partition.leader == Some(leader) {
                    *partition = of_leader;
                }
            }
        }
        Ok(described)
    }

    async fn describe_at(&self, connection: &Connection, name: &str) -> Result<DescribeTopicResponse, ClientError> {
        let request = DescribeTopicRequest { name: name.to_owned() };
        let after = self.cluster.config.request_timeout;
        let call = connection.call_with(Api::DescribeTopic, after, |out| request.encode(out));
        let body = self.cluster.unless_down(connection, call).await?;
        let mut response = connection.decoded(DescribeTopicResponse::decode(&body))?;
        refused_topic(name, response.error, std::mem::take(&mut response.message))?;
        Ok(response)
    }

    /// Returns a warning for each topic config that the broker stores but does not apply as written, keyed by the
    /// config's name. Each warning is a sentence without a final period.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn topic_warnings(&self, name: &str) -> Result<BTreeMap<String, String>, ClientError> {
        check_topic_name(name)?;
        self.cluster.retried(|| self.ask_for_warnings(name)).await
    }

    async fn ask_for_warnings(&self, name: &str) -> Result<BTreeMap<String, String>, ClientError> {
        let resource_type = resource_type::TOPIC;
        let resources =
            [DescribeConfigsResource { resource_type, resource_name: name, configuration_keys: None }].into();
        let request = DescribeConfigsRequest { resources, include_synonyms: false, include_documentation: true };
        let response = self.cluster.ask(version::DESCRIBE_CONFIGS, &request).await?;
        let result = response.only(&response.decode::<DescribeConfigsResponse<'_>>()?.results)?;
        check_topic(name, result.error_code, result.error_message)?;
        let warnings = result.configs.iter().filter_map(|config| Some((config.name.to_owned(), warning_of(&config)?)));
        Ok(warnings.collect())
    }

    /// Returns the name, id and partition count of every topic that you may describe.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn list_topics(&self) -> Result<Vec<(String, TopicId, u32)>, ClientError> {
        let topics = self.metadata(None).await?.topics.into_iter();
        let count = |partitions: usize| u32::try_from(partitions).unwrap_or(u32::MAX);
        Ok(topics.map(|topic| (topic.name, topic.topic_id, count(topic.partitions.len()))).collect())
    }

    /// Looks up the earliest offset, the latest offset or the offset at a timestamp for each of `partitions`, and
    /// returns them in the same order. If every record is older than the timestamp, the result is the partition's end
    /// offset.
    ///
    /// # Errors
    /// Fails if the topic or a partition does not exist, or no leader responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn list_offsets(
        &self,
        topic: &str,
        partitions: &[(PartitionIndex, OffsetSpec)],
    ) -> Result<Vec<Offset>, ClientError> {
        self.cluster.list_offsets(topic, partitions, IsolationLevel::ReadUncommitted).await
    }

    /// Looks up offsets like [`list_offsets`](Self::list_offsets), but as a `read_committed` consumer sees them. A
    /// partition then ends at its last stable offset, which is where its oldest open transaction begins.
    ///
    /// # Errors
    /// Same as [`list_offsets`](Self::list_offsets).
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn stable_offsets(
        &self,
        topic: &str,
        partitions: &[(PartitionIndex, OffsetSpec)],
    ) -> Result<Vec<Offset>, ClientError> {
        self.cluster.list_offsets(topic, partitions, IsolationLevel::ReadCommitted).await
    }

    /// Returns a topic's partition count.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn partition_count(&self, topic: &str) -> Result<u32, ClientError> {
        Ok(self.cluster.retried(|| self.cluster.topic_in_any_state(topic)).await?.partition_count())
    }

    /// Returns the nodes with their ports, and the given topics with their partition leaders. Pass `None` for all
    /// topics.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    #[doc(hidden)]
    pub async fn metadata(&self, topics: Option<Vec<String>>) -> Result<MetadataResponse, ClientError> {
        for name in topics.iter().flatten() {
            check_topic_name(name)?;
        }
        let request = MetadataRequest { topics };
        self.cluster.retried(|| self.ask_for_metadata(&request)).await
    }

    /// Returns the cluster's health, including its problems and the state of each node and topic. One node asks all the
    /// others, which takes up to two seconds if one of them hangs.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    #[doc(hidden)]
    pub async fn health(&self) -> Result<Health, ClientError> {
        self.cluster.retried(|| self.ask_for_health(HealthRequest { is_thorough: true })).await
    }

    /// Returns the replica count and health of every topic, sorted by name. Unlike [`Self::health`], this probes each
    /// disk and port at most once a minute.
    ///
    /// # Errors
    /// Fails if no broker responds within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    #[doc(hidden)]
    pub async fn topic_health(&self) -> Result<Vec<TopicHealth>, ClientError> {
        Ok(self.cluster.retried(|| self.ask_for_health(HealthRequest { is_thorough: false })).await?.topics)
    }

    async fn ask_for_health(&self, request: HealthRequest) -> Result<Health, ClientError> {
        let connection = self.cluster.any_connection().await?;
        let call = connection.call_with(Api::Health, self.cluster.config.request_timeout, |out| request.encode(out));
        let body = self.cluster.unless_down(&connection, call).await?;
        connection.decoded(Health::decode(&body))
    }

    /// Finds a holder's groups and transactional ids on all nodes, and deletes the idle ones if the request says so.
    /// After a retry, the response leaves out the entries that an earlier attempt deleted.
    ///
    /// # Errors
    /// Fails if the client may not alter the cluster, or a coordinator does not respond within the operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, only some nodes may have deleted their entries. It is safe to call this again.
    #[doc(hidden)]
    pub async fn purge(&self, request: &PurgeRequest) -> Result<PurgeResponse, ClientError> {
        self.cluster.retried(|| self.ask_to_purge(request)).await
    }

    async fn ask_to_purge(&self, request: &PurgeRequest) -> Result<PurgeResponse, ClientError> {
        let mut all = PurgeResponse { groups: HeldEntries::none(), transactional_ids: HeldEntries::none() };
        for (_, connection) in self.cluster.connections_to_all_nodes().await? {
            let connection = connection?;
            let call = connection.call_with(Api::Purge, self.cluster.config.request_timeout, |out| request.encode(out));
            let body = self.cluster.unless_down(&connection, call).await?;
            let of_node = connection.decoded(PurgeResponse::decode(&body))?;
            all.groups.merge(of_node.groups);
            all.transactional_ids.merge(of_node.transactional_ids);
        }
        Ok(all)
    }

    /// Returns the cluster id, which is the same on all nodes and survives restarts.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn cluster_id(&self) -> Result<String, ClientError> {
        self.cluster.retried(|| self.ask_for_cluster_id()).await
    }

    async fn ask_for_cluster_id(&self) -> Result<String, ClientError> {
        let response = self.cluster.ask(version::DESCRIBE_CLUSTER, &DescribeClusterRequest::default()).await?;
        let described: DescribeClusterResponse<'_> = response.decode()?;
        response.check(described.error_code, described.error_message)?;
        Ok(described.cluster_id.to_owned())
    }

    async fn ask_for_metadata(&self, request: &MetadataRequest) -> Result<MetadataResponse, ClientError> {
        let connection = self.cluster.any_connection().await?;
        self.cluster.unless_down(&connection, connection.metadata(request, self.cluster.config.request_timeout)).await
    }
}

/// Returns the warnings that the broker has appended to the documentation of a config.
pub(crate) fn warning_of(config: &DescribedConfig<'_>) -> Option<String> {
    let (_, warning) = config.documentation?.split_once(CONFIG_WARNING_MARK)?;
    Some(warning.trim_end_matches('.').to_owned())
}

/// Returns a count in the type that Kafka's messages use. The broker refuses the largest one.
fn clamped(count: u32) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

pub(crate) fn check_topic(name: &str, error: KafkaError, message: Option<&str>) -> Result<(), ClientError> {
    refused_topic(name, code_of(error), message.unwrap_or_default().to_owned())
}

fn refused_topic(name: &str, code: ErrorCode, message: String) -> Result<(), ClientError> {
    match code {
        ErrorCode::None => Ok(()),
        ErrorCode::UnknownTopicOrPartition => Err(ClientError::UnknownTopic { topic: name.to_owned() }),
        code => Err(ClientError::Topic { topic: name.to_owned(), code, message }),
    }
}

impl StartAt {
    /// Returns the position to request from a broker, or `None` for an offset, which is known already.
    pub(crate) fn spec(self) -> Option<OffsetSpec> {
        match self {
            StartAt::Earliest => Some(OffsetSpec::Earliest),
            StartAt::Latest => Some(OffsetSpec::Latest),
            StartAt::Timestamp(timestamp_ms) => Some(OffsetSpec::Timestamp(timestamp_ms)),
            StartAt::Offset(_) => None,
        }
    }
}

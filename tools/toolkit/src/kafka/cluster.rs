//! The requests about a cluster: its nodes, the leaders of a topic, new and deleted topics, and producer ids. This
//! module moves on to the next node if one fails. It never sends a record. Runs on its caller's thread.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use ouzel_client::{Address, ClientSecurity};
use ouzel_protocol::kafka::{
    ApiKey, CreatableConfig, CreatableTopic, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, InitProducerIdRequest, InitProducerIdResponse, KafkaError, Message, MetadataBroker,
    MetadataRequest, MetadataRequestTopic, MetadataResponse,
};
use ouzel_protocol::{NodeId, PartitionIndex, ProducerEpoch, ProducerId, ProducerStamp, Sequence, TopicId};

use super::connection::{Connection, REQUEST_TIMEOUT_MS, Response};
use super::error::RunError;

/// Pause before a retry.
pub const BACKOFF: Duration = Duration::from_millis(50);
/// Time limit for the retries of one operation.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);

/// A cluster to measure.
#[derive(Clone, Debug)]
pub struct Target {
    /// The name in the report.
    pub name: String,
    /// The Kafka ports of some nodes, separated by commas.
    pub bootstrap: String,
    /// TLS and the login.
    pub security: ClientSecurity,
}

/// The nodes of a cluster and the leaders of one topic, as one node has reported them.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// The address of each node.
    pub nodes: BTreeMap<NodeId, Address>,
    /// The leader of each partition that has one.
    pub leaders: BTreeMap<PartitionIndex, NodeId>,
    /// The id of the topic. 0 if the node has no ids.
    pub topic_id: TopicId,
    /// The id of the cluster, if the node knows it.
    pub cluster_id: Option<String>,
    controller: Option<NodeId>,
}

/// A client for the requests that any node handles.
#[derive(Debug)]
pub struct Cluster {
    security: ClientSecurity,
    /// The known addresses. The first is that of the connection.
    addresses: VecDeque<Address>,
    connection: Option<Connection>,
}

impl Cluster {
    /// Connects to the first bootstrap address that responds, and returns the nodes too. Does not retry.
    pub async fn connect(target: &Target) -> Result<(Cluster, Layout), RunError> {
        let addresses = target.bootstrap.split(',').map(Address::parse).collect::<Result<VecDeque<_>, _>>()?;
        let mut untried = addresses.len();
        let mut cluster = Cluster { security: target.security.clone(), addresses, connection: None };
        loop {
            untried -= 1;
            match cluster.layout(None).await {
                Ok(layout) => return Ok((cluster, layout)),
                Err(error) if untried > 0 && error.is_retriable() => {}
                Err(RunError::Lost { address, .. }) if target.security.login.is_none() => {
                    return Err(RunError::Rejected { address });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns a client of the same cluster that has no connection yet.
    pub fn sibling(&self) -> Cluster {
        Cluster { security: self.security.clone(), addresses: self.addresses.clone(), connection: None }
    }

    /// Requests the nodes, and the leaders of a topic. A partition without a leader is left out.
    pub async fn layout(&mut self, topic: Option<&str>) -> Result<Layout, RunError> {
        let topics = topic.iter().map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
        let request =
            MetadataRequest { topics: Some(topics.collect()), allow_auto_topic_creation: false, ..Default::default() };
        let response = self.call(&request).await?;
        let metadata: MetadataResponse<'_> = response.decode()?;
        let mut layout = Layout {
            nodes: metadata.brokers.iter().filter_map(|broker| address_of(&broker)).collect(),
            leaders: BTreeMap::new(),
            topic_id: metadata.topics.iter().next().map(|topic| topic.topic_id).unwrap_or_default(),
            cluster_id: metadata.cluster_id.map(str::to_owned),
            controller: node_id(metadata.controller_id),
        };
        for topic in &metadata.topics {
            RunError::check(ApiKey::Metadata, topic.error_code, None)?;
            layout.leaders.extend(topic.partitions.iter().filter_map(|partition| {
                let leader = node_id(partition.leader_id).filter(|leader| layout.nodes.contains_key(leader))?;
                Some((PartitionIndex(u32::try_from(partition.partition_index).ok()?), leader))
            }));
        }
        for address in layout.nodes.values() {
            if !self.addresses.contains(address) {
                self.addresses.push_back(address.clone());
            }
        }
        Ok(layout)
    }

    /// Creates a topic. Returns all of its settings, if the broker lists them.
    pub async fn create_topic(
        &mut self,
        name: &str,
        partitions: u32,
        replication_factor: i16,
        configs: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, RunError> {
        let topic = CreatableTopic {
            name,
            num_partitions: partitions.cast_signed(),
            replication_factor,
            configs: configs.iter().map(|(name, value)| CreatableConfig { name, value: Some(value) }).collect(),
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: [topic].into(), timeout_ms: REQUEST_TIMEOUT_MS, validate_only: false };
        let response = self.call_controller(&request).await?;
        let results: CreateTopicsResponse<'_> = response.decode()?;
        let created = results.topics.iter().next().ok_or_else(|| response.bad("the topic is missing"))?;
        // The name is random, so only an earlier attempt can have created the topic.
        if created.error_code != KafkaError::TOPIC_ALREADY_EXISTS {
            RunError::check(ApiKey::CreateTopics, created.error_code, created.error_message)?;
        }
        let settings = created.configs.iter().flatten();
        Ok(settings.filter_map(|setting| Some((setting.name.to_owned(), setting.value?.to_owned()))).collect())
    }

    /// Deletes a topic, if it exists.
    pub async fn delete_topic(&mut self, name: &str) -> Result<(), RunError> {
        let request =
            DeleteTopicsRequest { topic_names: [name].into(), timeout_ms: REQUEST_TIMEOUT_MS, ..Default::default() };
        let response = self.call_controller(&request).await?;
        let results: DeleteTopicsResponse<'_> = response.decode()?;
        let mut existing =
            results.responses.iter().filter(|one| one.error_code != KafkaError::UNKNOWN_TOPIC_OR_PARTITION);
        existing
            .try_for_each(|deleted| RunError::check(ApiKey::DeleteTopics, deleted.error_code, deleted.error_message))
    }

    /// Requests the id and the epoch of an idempotent producer. Returns the stamp of its first batch.
    pub async fn new_producer(&mut self) -> Result<ProducerStamp, RunError> {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let result: InitProducerIdResponse = self.call(&request).await?.decode()?;
        RunError::check(ApiKey::InitProducerId, result.error_code, None)?;
        Ok(ProducerStamp {
            id: ProducerId(result.producer_id.cast_unsigned()),
            epoch: ProducerEpoch(result.producer_epoch.cast_unsigned()),
            base_sequence: Sequence::ZERO,
        })
    }

    async fn call_controller<'a>(&mut self, request: &impl Message<'a>) -> Result<Response, RunError> {
        let layout = self.layout(None).await?;
        match layout.controller.and_then(|controller| layout.nodes.get(&controller)) {
            Some(address) => Connection::open(address, &self.security).await?.call(request).await,
            None => self.call(request).await,
        }
    }

    /// Sends a request to the current node. After a failure, the next node is the current one. Cancel-safe.
    pub async fn call<'a>(&mut self, request: &impl Message<'a>) -> Result<Response, RunError> {
        let called = async {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => Connection::open(&self.addresses[0], &self.security).await?,
            };
            let response = connection.call(request).await?;
            self.connection = Some(connection);
            Ok(response)
        };
        called.await.inspect_err(|_| self.addresses.rotate_left(1))
    }
}

/// Repeats an operation while its errors are retriable, for one minute at most.
pub async fn retried<T>(mut operation: impl AsyncFnMut() -> Result<T, RunError>) -> Result<T, RunError> {
    let started = Instant::now();
    loop {
        match operation().await {
            Err(error) if error.is_retriable() && started.elapsed() < RETRY_TIME_MAX => {
                tokio::time::sleep(BACKOFF).await
            }
            other => return other,
        }
    }
}

fn address_of(broker: &MetadataBroker<'_>) -> Option<(NodeId, Address)> {
    Some((node_id(broker.node_id)?, Address::new(broker.host, u16::try_from(broker.port).ok()?)))
}

/// Returns a node id of a response; `None` for the negative number that stands for no node.
pub fn node_id(on_wire: i32) -> Option<NodeId> {
    u32::try_from(on_wire).ok().map(NodeId)
}

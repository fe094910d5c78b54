//! The client's view of the cluster: its connections by address, and the routing table with its refresh. It chooses the
//! connection of a request without knowing its content. All producers, consumers and admins of a client share it.

mod refresh;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use ouzel_protocol::kafka::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic};
use ouzel_protocol::{ErrorCode, IsolationLevel, NodeId, Offset, OffsetSpec, PartitionIndex, check_topic_name};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::address::Address;
use crate::backoff::Backoff;
use crate::config::ClientConfig;
use crate::connection::Connection;
use crate::control::{code_of, index_of, version};
use crate::error::ClientError;
use crate::metadata::{MetadataImage, Topic, TopicState};

pub(crate) struct Cluster {
    pub(crate) config: ClientConfig,
    bootstrap: Vec<Address>,
    slots: Mutex<HashMap<Address, Arc<tokio::sync::Mutex<Slot>>>>,
    image: watch::Sender<Arc<MetadataImage>>,
    /// Topics that a refresh requests: those that the program has used.
    topics: Mutex<HashSet<String>>,
    /// Held during a refresh. Has the id of the cluster, once that is known to have several nodes.
    refreshing: tokio::sync::Mutex<Option<String>>,
    /// Requests a refresh, as after the end of a connection. With `acks` 0, that end is the only sign of a new leader.
    recovering: Arc<tokio::sync::Notify>,
    /// The coordinators that were looked up, by the type of the key and the group or transactional id.
    pub(crate) coordinators: Mutex<HashMap<(i8, String), Address>>,
    /// Set when a leave request times out during shutdown, so that the remaining members don't each wait in turn.
    pub(crate) has_leave_timed_out: AtomicBool,
}

/// The connection to one address, or its failures.
#[derive(Default)]
struct Slot {
    connection: Option<Connection>,
    failures: u32,
    /// The last failure, and the time until which it is returned without a new attempt.
    failed: Option<(Instant, ClientError)>,
}

impl Cluster {
    /// Connects to one of `bootstrap` and reads the metadata. A task refreshes the metadata while the cluster is in
    /// use.
    pub(crate) async fn connect(bootstrap: Vec<Address>, config: ClientConfig) -> Result<Arc<Cluster>, ClientError> {
        let cluster = Arc::new(Cluster {
            bootstrap,
            slots: Mutex::default(),
            image: watch::Sender::new(Arc::default()),
            topics: Mutex::default(),
            refreshing: tokio::sync::Mutex::default(),
            recovering: Arc::default(),
            coordinators: Mutex::default(),
            has_leave_timed_out: AtomicBool::new(false),
            config,
        });
        cluster.refresh(0).await?;
        tokio::spawn(keep_young(
            Arc::downgrade(&cluster),
            Arc::clone(&cluster.recovering),
            cluster.config.metadata_refresh_interval,
        ));
        Ok(cluster)
    }

    /// Connects to the same cluster from the current runtime, without sharing any connection with `self`.
    pub(crate) async fn reconnect(&self) -> Result<Arc<Cluster>, ClientError> {
        let mut addresses = self.bootstrap.clone();
        addresses.extend(self.image().public_addresses().cloned());
        Cluster::connect(addresses, self.config.clone()).await
    }

    /// Returns the current routing table.
    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.image.borrow())
    }

    /// Returns a receiver of each new routing table.
    pub(crate) fn images(&self) -> watch::Receiver<Arc<MetadataImage>> {
        self.image.subscribe()
    }

    /// Starts a refresh of the routing table in the background.
    pub(crate) fn refresh_soon(&self) {
        self.recovering.notify_one();
    }

    /// Returns the shared connection to `address`, and connects if there is none. After a failed attempt, returns its
    /// error until the backoff has passed.
    pub(crate) async fn connection(&self, address: &Address) -> Result<Connection, ClientError> {
        let slot = Arc::clone(self.slots.lock().entry(address.clone()).or_default());
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.connection.as_ref().filter(|open| !open.is_ended()) {
            return Ok(connection.clone());
        }
        if slot.connection.take().is_some() && self.image().has_several_nodes() {
            self.refresh_soon();
        }
        if let Some((until, error)) = &slot.failed
            && Instant::now() < *until
        {
            return Err(error.clone());
        }
        match Connection::connect(address.clone(), &self.config).await {
            Ok(connection) => {
                *slot = Slot { connection: Some(connection.clone()), ..Slot::default() };
                Ok(connection)
            }
            Err(error) => {
                slot.failures = slot.failures.saturating_add(1);
                let wait = self.config.backoff().random_delay(slot.failures);
                slot.failed = Some((Instant::now() + wait, error.clone()));
                tracing::debug!(%address, %error, failures = slot.failures, "could not connect");
                Err(error)
            }
        }
    }

    /// Returns a connection to any broker. Tries the node that has responded last, the bootstrap addresses in order,
    /// and then every known node.
    pub(crate) async fn any_connection(&self) -> Result<Connection, ClientError> {
        let image = self.image();
        let mut last = None;
        let responsive = image.source.iter().filter(|_| image.has_several_nodes());
        for address in responsive.chain(&self.bootstrap).chain(image.public_addresses()) {
            match self.connection(address).await {
                Ok(connection) => return Ok(connection),
                Err(error) => last = Some(more_telling(last, error)),
            }
        }
        Err(last.expect("the bootstrap list has at least one address"))
    }

    /// Returns a connection to `owner`, or to any broker if the owner cannot be reached: every shard of a node
    /// accepts its requests, and other nodes refuse them with a code that leads to a refresh. If the owner denies
    /// access, returns that error, because no refresh would help.
    pub(crate) async fn connection_towards(&self, owner: Option<&Address>) -> Result<Connection, ClientError> {
        if let Some(owner) = owner {
            let connected = self.connection_to_node(owner).await;
            if connected.as_ref().err().is_none_or(ClientError::is_denied) {
                return connected;
            }
        }
        self.any_connection().await
    }

    /// Returns a connection to a node. Stops waiting for the Hello when other nodes say that the node is down.
    pub(crate) async fn connection_to_node(&self, address: &Address) -> Result<Connection, ClientError> {
        self.unless_outdated(Duration::ZERO, self.connection(address), |image| !image.is_live(address)).await
    }

    /// Returns each node that runs, with a connection or the reason why there is none.
    pub(crate) async fn connections_to_all_nodes(
        &self,
    ) -> Result<Vec<(NodeId, Result<Connection, ClientError>)>, ClientError> {
        let image = self.refresh(self.image().generation).await?;
        if !image.has_several_nodes() {
            let connection = self.any_connection().await?;
            return Ok(vec![(connection.hello().node, Ok(connection))]);
        }

        let mut attempts = Vec::new();
        for (node, address) in image.live_nodes() {
            attempts.push(async move { (node, self.connection_to_node(address).await) });
        }
        Ok(join_all(attempts).await)
    }

    /// Drops connections to addresses that no longer belong to the cluster.
    fn drop_strangers(&self, image: &MetadataImage) {
        let known = image.addresses();
        self.slots.lock().retain(|address, _| known.contains(address) || self.bootstrap.contains(address));
    }

    /// Returns the topic with this name, from the routing table or from a broker.
    pub(crate) async fn topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        match self.image().topic(name) {
            Some(TopicState::Known(topic)) => Ok(Arc::clone(topic)),
            _ => self.fresh_topic(name).await,
        }
    }

    /// Returns the topic with this name, always from a broker.
    pub(crate) async fn fresh_topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        check_topic_name(name)?;
        self.topics.lock().insert(name.to_owned());
        self.retried(|| self.ask_for_topic(name)).await
    }

    /// Includes a topic in every refresh from now on. A lookup that doesn't find a topic takes it off that list.
    pub(crate) fn keep_refreshing(&self, name: &str) {
        self.topics.lock().insert(name.to_owned());
    }

    /// Asks a broker for a topic once, and returns it even if it is being restored.
    pub(crate) async fn topic_in_any_state(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        check_topic_name(name)?;
        self.topics.lock().insert(name.to_owned());
        match self.ask_for_state(name).await? {
            TopicState::Known(topic) | TopicState::Restoring(topic) => Ok(topic),
            TopicState::Refused(code) => Err(self.refused_topic(name, code)),
        }
    }

    async fn ask_for_topic(&self, name: &str) -> Result<Arc<Topic>, ClientError> {
        match self.ask_for_state(name).await? {
            TopicState::Known(topic) => Ok(topic),
            TopicState::Restoring(_) => Err(self.refused_topic(name, ErrorCode::TopicRestoring)),
            TopicState::Refused(code) => Err(self.refused_topic(name, code)),
        }
    }

    async fn ask_for_state(&self, name: &str) -> Result<TopicState, ClientError> {
        let mut seen = self.image().generation;
        // Repeats the refresh, because one that was already in progress may not have included this topic.
        loop {
            let image = self.refresh(seen).await?;
            seen = image.generation;
            if let Some(state) = image.topic(name) {
                return Ok(state.clone());
            }
        }
    }

    fn refused_topic(&self, name: &str, code: ErrorCode) -> ClientError {
        if matches!(code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) {
            self.topics.lock().remove(name);
            return ClientError::UnknownTopic { topic: name.to_owned() };
        }
        ClientError::Topic { topic: name.to_owned(), code, message: String::new() }
    }

    /// Sends a request again while its error may pass, until the operation timeout.
    pub(crate) async fn retried<T, F>(&self, ask: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut retries = self.retries();
        loop {
            match ask().await {
                Ok(response) => return Ok(response),
                Err(error) => retries.pause(error).await?,
            }
            self.change_node().await;
        }
    }

    /// Returns the backoff for the attempts of one operation. It ends with the operation timeout.
    pub(crate) fn retries(&self) -> Retries {
        let deadline = Instant::now() + self.config.operation_timeout;
        Retries { backoff: self.config.backoff(), deadline, failures: 0 }
    }

    /// Requests offsets from the owners and returns them in the order of `wanted`. Where no record matches, returns the
    /// end of the partition. Retries errors that may pass.
    pub(crate) async fn list_offsets(
        &self,
        name: &str,
        wanted: &[(PartitionIndex, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Result<Vec<Offset>, ClientError> {
        let mut retries = self.retries();
        let mut topic = self.topic(name).await?;
        loop {
            match self.offsets_or_ends(&topic, wanted, isolation).await {
                Ok(offsets) => return Ok(offsets),
                Err(error) => retries.pause(error).await?,
            }
            // Newer metadata may solve any of these errors.
            topic = self.fresh_topic(name).await?;
        }
    }

    async fn offsets_or_ends(
        &self,
        topic: &Topic,
        wanted: &[(PartitionIndex, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Result<Vec<Offset>, ClientError> {
        let found = self.ask_for_offsets(topic, wanted, isolation).await?;
        let without = wanted.iter().zip(&found).filter(|(_, offset)| offset.is_none());
        let without: Vec<_> = without.map(|((partition, _), _)| (*partition, OffsetSpec::Latest)).collect();
        let mut ends = self.ask_for_offsets(topic, &without, isolation).await?.into_iter().flatten();
        Ok(found.into_iter().filter_map(|offset| offset.or_else(|| ends.next())).collect())
    }

    /// Returns an offset for each partition of `wanted`, or `None` if no record matches.
    async fn ask_for_offsets(
        &self,
        topic: &Topic,
        wanted: &[(PartitionIndex, OffsetSpec)],
        isolation: IsolationLevel,
    ) -> Result<Vec<Option<Offset>>, ClientError> {
        let mut offsets = vec![None; wanted.len()];
        for (owner, indices) in by_owner(topic, wanted)? {
            let connection = self.connection_towards(owner.as_ref()).await?;
            let partitions = indices.iter().map(|index| ListOffsetsPartition {
                partition_index: index_of(wanted[*index].0),
                timestamp: wanted[*index].1.to_kafka(),
                ..ListOffsetsPartition::default()
            });
            let of_topic = ListOffsetsTopic { name: &topic.name, partitions: partitions.collect() };
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: isolation.to_kafka(),
                topics: [of_topic].into(),
                ..Default::default()
            };
            let response = self.ask_at(&connection, version::LIST_OFFSETS, &request).await?;
            let found = response.only(&response.decode::<ListOffsetsResponse<'_>>()?.topics)?.partitions;
            if found.len() != indices.len() {
                return Err(response.bad(format!("got {} results for {} partitions", found.len(), indices.len())));
            }
            // The results of the response have the order of the request.
            for (index, found) in indices.into_iter().zip(&found) {
                if !found.error_code.is_none() {
                    let topic = topic.name.to_string();
                    let code = code_of(found.error_code);
                    return Err(ClientError::Partition { topic, partition: wanted[index].0, code });
                }
                offsets[index] = u64::try_from(found.offset).ok().map(Offset);
            }
        }
        Ok(offsets)
    }
}

/// The waits between the attempts of one operation.
pub(crate) struct Retries {
    backoff: Backoff,
    deadline: Instant,
    failures: u32,
}

impl Retries {
    /// Returns whether there is time for another attempt.
    pub(crate) fn has_time(&self) -> bool {
        Instant::now() < self.deadline
    }

    /// Waits before the next attempt. Returns the error instead if a retry cannot help or no time is left.
    pub(crate) async fn pause(&mut self, error: ClientError) -> Result<(), ClientError> {
        self.failures = self.failures.saturating_add(1);
        let wait = self.backoff.random_delay(self.failures);
        if !error.is_retriable() || Instant::now() + wait >= self.deadline {
            return Err(error);
        }
        tracing::debug!(%error, failures = self.failures, "trying again");
        sleep(wait).await;
        Ok(())
    }
}

/// Chooses between the errors of two nodes. Prefers a denial, so that a node that is down does not hide it.
fn more_telling(earlier: Option<ClientError>, later: ClientError) -> ClientError {
    earlier.filter(ClientError::is_denied).unwrap_or(later)
}

type Indices = Vec<usize>;

/// Groups the indices of `wanted` by the owner of their partition.
pub(crate) fn by_owner<T>(
    topic: &Topic,
    wanted: &[(PartitionIndex, T)],
) -> Result<HashMap<Option<Address>, Indices>, ClientError> {
    let mut owners: HashMap<Option<Address>, Indices> = HashMap::new();
    for (index, (partition, _)) in wanted.iter().enumerate() {
        if !topic.has(*partition) {
            let count = topic.partition_count();
            let topic = topic.name.to_string();
            return Err(ClientError::UnknownPartition { topic, partition: *partition, count });
        }
        owners.entry(topic.owner(*partition).cloned()).or_default().push(index);
    }
    Ok(owners)
}

async fn keep_young(cluster: Weak<Cluster>, recovering: Arc<tokio::sync::Notify>, interval: Duration) {
    loop {
        let _ = tokio::time::timeout(interval, recovering.notified()).await;
        let Some(cluster) = cluster.upgrade() else { return };
        let seen = cluster.image().generation;
        if let Err(error) = cluster.refresh(seen).await {
            tracing::debug!(%error, "metadata refresh failed");
        }
    }
}

//! The long-lived client behind the shared producer. It connects when the first record arrives, and is only replaced
//! when it has to be, because each new producer id takes another entry in the producer table of every partition.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ouzel_broker::admin::{Keys, http_producer_name};
use ouzel_client::{Client, ClientError, Producer, ProducerConfig};
use ouzel_protocol::Dialect;
use tokio::time::{sleep, timeout};

use super::plan::Plan;
use crate::Admin;
use crate::limits::HTTP_DELIVERY_MS_MAX;
use crate::remote::{self, CLIENT_TIMEOUT};
use crate::responses::HttpError;

/// How many more partitions than the cluster has the client may remember. It never forgets a deleted topic.
const DELETED_PARTITION_COUNT_MAX: usize = 10_000;
/// How often we check whether an idle client still has the node's token.
const KEY_CHECK_INTERVAL: Duration = Duration::from_secs(5);

type OpenError = Box<dyn std::error::Error + Send + Sync>;

/// A client, and its producers.
#[derive(Debug)]
pub(super) struct Connection {
    client: Client,
    /// The keys with which the client logs in, if it does.
    keys: Option<Arc<Keys>>,
    /// The producers by the size of their batches. Usually there is only one.
    producers: BTreeMap<usize, Producer>,
    /// The largest number of partitions that each topic has had, and the sum of these.
    partition_counts: HashMap<String, usize>,
    partition_count: usize,
}

/// Returns the producer for a request, and connects first if that is needed.
pub(super) async fn producer_for(admin: &Admin, plan: &Plan) -> Result<Producer, HttpError> {
    let connecting = async {
        let mut slot = admin.producer.connection.lock().await;
        // The old producers still deliver the records that they have.
        slot.take_if(|connection| connection.is_outdated(admin, plan));
        let connection = match &mut *slot {
            Some(connection) => connection,
            None => slot.insert(Connection::open(admin).await?),
        };
        Ok::<_, OpenError>(connection.producer(plan, admin.producer.budget.bytes_max())?)
    };
    let why = match timeout(CLIENT_TIMEOUT, connecting).await {
        Ok(Ok(producer)) => return Ok(producer),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "this node does not accept connections; try again, or use another node".to_owned(),
    };
    Err(HttpError::unavailable("no record was stored", why))
}

/// Closes the client once the token has changed, even if no request comes. It would otherwise keep refreshing its
/// metadata with the old token, which the audit log shows as a stranger's failed logins. Never returns.
pub(crate) async fn close_after_rotation(admin: Arc<Admin>) {
    loop {
        sleep(KEY_CHECK_INTERVAL).await;
        admin.producer.connection.lock().await.take_if(|connection| connection.has_old_keys(&admin));
    }
}

impl Connection {
    async fn open(admin: &Admin) -> Result<Self, OpenError> {
        let name = http_producer_name(&admin.calls().view().await?.image, admin.node);
        let keys = remote::login_keys(admin);
        let config = remote::client_config(&name, keys.as_deref());
        let client = Client::connect(remote::own_address(admin), config).await?;
        Ok(Self { client, keys, producers: BTreeMap::new(), partition_counts: HashMap::new(), partition_count: 0 })
    }

    /// Returns whether the client has old keys, or too many of its topics have been deleted.
    fn is_outdated(&self, admin: &Admin, plan: &Plan) -> bool {
        self.has_old_keys(admin) || self.partition_count > plan.cluster_partition_count + DELETED_PARTITION_COUNT_MAX
    }

    /// Returns whether the token has changed, or the client can now log in.
    fn has_old_keys(&self, admin: &Admin) -> bool {
        let keys = remote::login_keys(admin);
        keys.as_ref().map(|keys| &keys.keyring) != self.keys.as_ref().map(|keys| &keys.keyring)
    }

    /// Returns a producer whose batches fit the topic. Its buffer holds the whole budget, so no request waits for it.
    fn producer(&mut self, plan: &Plan, buffer_bytes: usize) -> Result<Producer, ClientError> {
        let topic = &plan.topic;
        let known_count = self.partition_counts.get(&topic.name).copied().unwrap_or(0);
        if topic.partitions.len() > known_count {
            self.partition_count += topic.partitions.len() - known_count;
            self.partition_counts.insert(topic.name.clone(), topic.partitions.len());
        }

        let batch_bytes = plan.batch_bytes;
        if let Some(producer) = self.producers.get(&batch_bytes) {
            return Ok(producer.clone());
        }

        // A batch keeps growing while the one before it is in flight, so there is no need to linger.
        let config = ProducerConfig::default()
            .linger(Duration::ZERO)
            .dialect(Dialect::Kafka2)
            .without_buffer_reuse()
            .batch_bytes(batch_bytes)
            .buffer_bytes(buffer_bytes.min(u32::MAX as usize))
            .delivery_timeout(Duration::from_millis(HTTP_DELIVERY_MS_MAX));
        let producer = self.client.producer(config)?;
        Ok(self.producers.entry(batch_bytes).or_insert(producer).clone())
    }
}

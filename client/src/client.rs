//! The entry point: one client for one cluster. Producers, consumers and admins share its connections.

use std::sync::Arc;

use crate::address::Bootstrap;
use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::config::{ClientConfig, ConsumerConfig, ProducerConfig};
use crate::consumer::Consumer;
use crate::dead_letters::DeadLetters;
use crate::error::ClientError;
use crate::group_config::GroupConsumerConfig;
use crate::group_consumer::GroupConsumer;
use crate::producer::Producer;
use crate::queue::Queue;
use crate::transaction::{CommitError, PreparedTransaction, TransactionalProducer, check_transactional_id};

/// The entry point to a cluster, from which you create producers, consumers and an [`Admin`]. Create one for your whole
/// program: clones are cheap, and share its connections and metadata.
#[derive(Clone)]
pub struct Client {
    cluster: Arc<Cluster>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

impl Client {
    /// Connects to one of the bootstrap addresses and fetches the cluster's metadata. The client falls back on these
    /// addresses whenever it cannot reach a leader. Call this within a tokio runtime that has I/O and timers enabled.
    ///
    /// # Errors
    /// Fails if no address is valid, none of the brokers responds, or TLS or the login fails.
    pub async fn connect(bootstrap: impl Into<Bootstrap>, config: ClientConfig) -> Result<Client, ClientError> {
        config.check()?;
        let bootstrap = bootstrap.into().parse()?;
        Ok(Client { cluster: Cluster::connect(bootstrap, config).await? })
    }

    /// Creates a producer with its own buffer.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub fn producer(&self, config: ProducerConfig) -> Result<Producer, ClientError> {
        config.check()?;
        Ok(Producer::start(Arc::clone(&self.cluster), config))
    }

    /// Creates a producer that writes in transactions. Fences the producer that had the transactional id `id` before,
    /// and aborts its open transaction. Give each instance of a program an id that stays the same after a restart.
    ///
    /// # Errors
    /// Fails if a setting is invalid, you are not authorized for the id, or its coordinator did not respond within the
    /// operation timeout.
    pub async fn transactional_producer(
        &self,
        id: &str,
        config: ProducerConfig,
    ) -> Result<TransactionalProducer, ClientError> {
        check_transactional_id(id)?;
        config.check_transactional()?;
        TransactionalProducer::start(Arc::clone(&self.cluster), id, config).await
    }

    /// Commits a transaction that any process has [prepared](crate::Transaction::prepare). The call may be repeated
    /// until the next transaction or producer of that transactional id begins. So after a restart, call it before
    /// [`transactional_producer`](Self::transactional_producer). If the future is dropped, the transaction may or may
    /// not be committed.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn commit_prepared(&self, prepared: &PreparedTransaction) -> Result<(), CommitError> {
        prepared.commit(&self.cluster).await
    }

    /// Creates a consumer without assigned partitions.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub fn consumer(&self, config: ConsumerConfig) -> Result<Consumer, ClientError> {
        config.check()?;
        Ok(Consumer::start(Arc::clone(&self.cluster), config))
    }

    /// Creates a consumer that immediately starts to join its group in the background. The broker assigns its
    /// partitions.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub fn group_consumer(&self, config: GroupConsumerConfig) -> Result<GroupConsumer, ClientError> {
        config.check()?;
        Ok(GroupConsumer::start(Arc::clone(&self.cluster), config))
    }

    /// Joins the share group `group` as a worker on `topics`. Waits for its first partitions, at most for the operation
    /// timeout. The first worker creates the group, which starts at the end of each topic unless its setting
    /// `share.auto.offset.reset` says otherwise.
    ///
    /// # Errors
    /// Fails if a topic does not exist, a consumer group has that id, you are not authorized for the group, or its
    /// coordinator did not respond within the operation timeout.
    pub async fn queue<T: Into<String>>(
        &self,
        group: &str,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<Queue, ClientError> {
        let topics = topics.into_iter().map(Into::into).collect();
        Queue::join(Arc::clone(&self.cluster), group, topics).await
    }

    /// Looks up the dead letters of a share group, so that you can count them or move them back to the queue. Returns
    /// `None` if the group has no dead-letter topic. Cancel-safe.
    ///
    /// # Errors
    /// Fails if that topic does not exist, you are not authorized, or no broker responded within the operation timeout.
    pub async fn dead_letters(&self, group: &str) -> Result<Option<DeadLetters>, ClientError> {
        DeadLetters::find(self, group).await
    }

    /// Returns the interface to administer topics, groups, transactions, users, ACLs and quotas.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.cluster))
    }
}

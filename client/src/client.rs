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
    /// Fails if an address or a setting is invalid, none of the brokers responds, or TLS or authentication fails.
    ///
    /// # Cancel safety
    /// Cancel-safe: dropping the future abandons the attempt.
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

    /// Creates a producer that writes in transactions. This fences the previous producer with the same transactional
    /// id, and aborts its open transaction. Give each instance of your program its own id, and keep it across restarts.
    ///
    /// # Errors
    /// Fails if a setting is invalid, you are not authorized for the id, or its coordinator does not respond within the
    /// operation timeout.
    ///
    /// # Cancel safety
    /// If you drop the future, the previous producer may or may not be fenced. It is safe to call this again.
    pub async fn transactional_producer(
        &self,
        id: &str,
        config: ProducerConfig,
    ) -> Result<TransactionalProducer, ClientError> {
        check_transactional_id(id)?;
        config.check_transactional()?;
        TransactionalProducer::start(Arc::clone(&self.cluster), id, config).await
    }

    /// Commits a [prepared](crate::Transaction::prepare) transaction, which may come from another process. You can
    /// repeat the call until the transactional id gets a new transaction or a new producer, so after a restart, call
    /// this before [`transactional_producer`](Self::transactional_producer).
    ///
    /// # Errors
    /// Returns a [`CommitError`] that says whether the transaction was aborted, its producer was fenced, or the outcome
    /// is unknown.
    ///
    /// # Cancel safety
    /// If you drop the future, the transaction may or may not be committed. Call this again to find out.
    pub async fn commit_prepared(&self, prepared: &PreparedTransaction) -> Result<(), CommitError> {
        prepared.commit(&self.cluster).await
    }

    /// Creates a consumer that reads the partitions you [assign](Consumer::assign) to it.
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

    /// Joins the share group `group` as a worker for `topics`, and waits up to the operation timeout for its first
    /// assignment. The first worker creates the group, which starts at the end of each topic unless its
    /// `share.auto.offset.reset` setting says otherwise.
    ///
    /// # Errors
    /// Fails if `topics` is empty, a topic does not exist, a consumer group has that id, you are not authorized, or the
    /// coordinator does not respond within the operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because no job has been fetched yet. The group may still be created, and may list the worker until
    /// its session times out.
    pub async fn queue<T: Into<String>>(
        &self,
        group: &str,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<Queue, ClientError> {
        let topics = topics.into_iter().map(Into::into).collect();
        Queue::join(Arc::clone(&self.cluster), group, topics).await
    }

    /// Looks up the dead letters of a share group, so that you can count them or move them back to the queue. Returns
    /// `None` if the group has no dead-letter topic.
    ///
    /// # Errors
    /// Fails if the dead-letter topic does not exist, you are not authorized, or no broker responds within the
    /// operation timeout.
    ///
    /// # Cancel safety
    /// Cancel-safe, because it changes nothing.
    pub async fn dead_letters(&self, group: &str) -> Result<Option<DeadLetters>, ClientError> {
        DeadLetters::find(self, group).await
    }

    /// Returns an admin client, which manages topics, groups, transactions, users, ACLs and quotas.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.cluster))
    }
}

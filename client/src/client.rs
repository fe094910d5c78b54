//! The entry point: one client for one cluster. Producers, consumers and admins share its connections.

use std::sync::Arc;

use crate::address::Bootstrap;
use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::config::{ClientConfig, ConsumerConfig, ProducerConfig};
use crate::consumer::Consumer;
use crate::error::ClientError;
use crate::group_config::GroupConsumerConfig;
use crate::group_consumer::GroupConsumer;
use crate::producer::Producer;

/// A connected client. Clones share connections and metadata.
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
    /// Connects to one of the bootstrap addresses and reads the cluster's metadata from it. The other addresses are
    /// used whenever no owner can be reached. Must be called within a tokio runtime with time and net enabled.
    ///
    /// # Errors
    /// If no address is valid, none of the brokers responds, or TLS or the login fails.
    pub async fn connect(bootstrap: impl Into<Bootstrap>, config: ClientConfig) -> Result<Client, ClientError> {
        config.check()?;
        let bootstrap = bootstrap.into().parse()?;
        Ok(Client { cluster: Cluster::connect(bootstrap, config).await? })
    }

    /// Creates a producer with its own buffer.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn producer(&self, config: ProducerConfig) -> Result<Producer, ClientError> {
        config.check()?;
        Ok(Producer::start(Arc::clone(&self.cluster), config))
    }

    /// Creates a consumer without assigned partitions.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn consumer(&self, config: ConsumerConfig) -> Result<Consumer, ClientError> {
        config.check()?;
        Ok(Consumer::start(Arc::clone(&self.cluster), config))
    }

    /// Creates a member of a group. It joins at once, in the background. The broker assigns its partitions.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn group_consumer(&self, config: GroupConsumerConfig) -> Result<GroupConsumer, ClientError> {
        config.check()?;
        Ok(GroupConsumer::start(Arc::clone(&self.cluster), config))
    }

    /// Returns the interface to administer topics, groups, users, ACLs and quotas.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.cluster))
    }
}

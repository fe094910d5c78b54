#![doc = include_str!("../README.md")]
//!
//! ## A tour of the API
//!
//! Start with [`Client::connect`], and create everything else from the client. The [`guide`] has an example for each
//! of these tasks:
//!
//! | To | Use |
//! |---|---|
//! | produce records | [`Producer`] and [`Record`] |
//! | consume in a group, and commit offsets | [`GroupConsumer`] |
//! | consume partitions that you choose | [`Consumer`] |
//! | share individual jobs among workers | [`Queue`] and [`Job`] |
//! | process records exactly once | [`TransactionalProducer`] |
//! | manage topics, groups, users and ACLs | [`Admin`] |
//!
//! For example, this creates a topic and loads it in bulk:
//!
//! ```no_run
//! use ouzel_client::{Client, ClientError, NewTopic, ProducerConfig, Record};
//!
//! async fn load(client: &Client) -> Result<(), ClientError> {
//!     client.admin().create_topic(NewTopic::named("orders").partitions(6)).await?;
//!
//!     let producer = client.producer(ProducerConfig::default())?;
//!     for number in 0..1000 {
//!         producer.enqueue(Record::to("orders").value(format!("order {number}"))).await?;
//!     }
//!     producer.close().await
//! }
//! ```
//!
//! The client retries transient errors by itself, so a broker restart shows up as a pause rather than as a
//! [`ClientError`]. A call that is *cancel-safe* can be dropped in `select!` or by a timeout without losing or
//! duplicating a record. Every async method documents what happens if you drop its future, and the guide has
//! [a summary](guide#cancellation-safety).
#![forbid(unsafe_code)]

mod access_admin;
mod accumulator;
mod address;
mod admin;
mod admin_ports;
mod archive;
mod backoff;
mod client;
mod cluster;
mod cluster_settings;
mod config;
mod connection;
mod consumed;
mod consumer;
mod control;
mod coordinators;
mod dead_letters;
mod delivery;
mod error;
mod fetch_state;
mod fetcher;
mod followers;
mod group_admin;
mod group_calls;
mod group_config;
mod group_consumer;
mod group_settings;
mod inbound;
#[cfg(feature = "json")]
mod json;
mod listing;
mod metadata;
mod mirror_admin;
mod missing_part;
mod partitioner;
mod payload;
mod producer;
mod queue;
mod queue_admin;
mod reassignments;
mod record;
mod record_admin;
mod replicas;
mod restore_admin;
#[cfg(feature = "tls")]
mod security;
mod sender;
mod setters;
mod setting_sources;
mod shutdown;
mod statistics;
mod stream;
#[cfg(feature = "test-broker")]
mod test_broker;
#[cfg(test)]
mod testing;
mod topic_description;
mod topic_partition;
mod transaction;
mod transaction_admin;
mod unmarked;

#[doc = include_str!("../GUIDE.md")]
pub mod guide {}

/// Single connections with plain requests, for ouzel's own tools. They are not part of the stable interface.
#[doc(hidden)]
pub mod wire {
    pub use crate::connection::{Connection, OpenKafkaStream, OpenStream};
    pub use crate::stream::Stream;
}

pub use access_admin::UserDescription;
pub use address::{Address, Bootstrap};
pub use admin::{Admin, NewTopic, TopicChange};
pub use admin_ports::AdminPorts;
pub use client::Client;
pub use cluster_settings::ClusterSetting;
pub use config::{Acks, ClientConfig, ConsumerConfig, OutOfRange, Partitions, ProducerConfig, StartAt};
pub use consumed::{ConsumedHeader, ConsumedRecord};
pub use consumer::Consumer;
pub use dead_letters::{DEAD_LETTER_HEADER_PREFIX, DeadLetters, Redrive, StuckLetter};
pub use delivery::{Delivery, RecordMetadata};
pub use error::{Cause, ClientError};
pub use group_admin::{ListedGroup, OffsetReset, ResetTo};
pub use group_config::{Done, GroupConsumerConfig, Subscription};
pub use group_consumer::{GroupConsumer, ListenerFuture, OffsetCommitter, RebalanceListener};
pub use group_settings::GroupSetting;
pub use listing::Listing;
pub use missing_part::MissingPart;
pub use partitioner::{CustomPartitioner, Partitioner};
pub use payload::Payload;
pub use producer::Producer;
pub use queue::{Confirmation, Job, Queue};
pub use queue_admin::{QueuePosition, SHARE_GROUP_KIND};
pub use reassignments::Reassignment;
pub use record::Record;
pub use replicas::Replicas;
#[cfg(feature = "tls")]
pub use security::{ClientSecurity, Login, Tls};
#[doc(hidden)]
pub use setting_sources::SourceValue;
pub use statistics::{ConsumerStatistics, PartitionStatistics, ProducerStatistics};
#[cfg(feature = "test-broker")]
pub use test_broker::{TestBroker, TestBrokerConfig};
pub use topic_description::{PartitionDescription, TopicDescription};
pub use topic_partition::TopicPartition;
pub use transaction::{CommitError, PendingCommit, PreparedTransaction, Transaction, TransactionalProducer};
pub use transaction_admin::{TransactionDescription, TransactionListing};

pub use bytes::Bytes;
pub use ouzel_protocol::native::TopicState;
#[cfg(feature = "tls")]
pub use ouzel_protocol::security::{Secret, SecurityError, rustls, sasl::Mechanism};
pub use ouzel_protocol::{
    AssignedTopic, Codec, Dialect, Durability, ErrorCode, GroupDescription, IsolationLevel, LeaderEpoch,
    MemberDescription, NodeId, Offset, OffsetSpec, PartitionIndex, ProducerEpoch, ProducerId, ShardIndex, TopicId,
    TopicNameError, TransactionPhase, access,
};

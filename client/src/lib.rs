//! The native Rust client of ouzel, on tokio.
//!
//! This crate produces, consumes and administers: it batches records, sends requests to the shard that owns a
//! partition, retries without changing the order, and prefetches. It does not know how a broker stores records.
//! Protocol decisions are pure values (`accumulator`, `partitioner`, `fetch_state`, `backoff`, `metadata`), and the
//! tasks around them do the I/O. The client runs on the caller's tokio runtime.
//!
//! # Produce
//! ```no_run
//! use ouzel_client::{Client, ClientConfig, ProducerConfig, Record};
//!
//! # async fn example() -> Result<(), ouzel_client::ClientError> {
//! let client = Client::connect("127.0.0.1:9192", ClientConfig::default()).await?;
//! let producer = client.producer(ProducerConfig::default())?;
//!
//! // One await: buffered, sent, acknowledged.
//! let metadata = producer.send(Record::to("orders").key(b"42").value(b"one tea")).await?;
//! println!("partition {} offset {}", metadata.partition, metadata.offset);
//!
//! // Bulk: await only capacity in the buffer, and learn of failures from `flush`.
//! for number in 0..100_000 {
//!     producer.enqueue(Record::to("orders").value(number.to_string().as_bytes())).await?;
//! }
//! producer.flush().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Consume
//! ```no_run
//! use ouzel_client::{Client, ClientConfig, ConsumerConfig, Partitions, StartAt};
//!
//! # async fn example() -> Result<(), ouzel_client::ClientError> {
//! let client = Client::connect("127.0.0.1:9192", ClientConfig::default()).await?;
//! let mut consumer = client.consumer(ConsumerConfig::default())?;
//! consumer.assign("orders", Partitions::All, StartAt::Earliest).await?;
//! loop {
//!     let record = consumer.next().await?;
//!     println!("{} {}: {:?}", record.partition, record.offset, record.value);
//! }
//! # }
//! ```
//!
//! # Consume as a member of a group
//! ```no_run
//! use ouzel_client::{Client, ClientConfig, GroupConsumerConfig, OutOfRange, Subscription};
//!
//! # async fn example() -> Result<(), ouzel_client::ClientError> {
//! let client = Client::connect("127.0.0.1:9192", ClientConfig::default()).await?;
//! let config = GroupConsumerConfig {
//!     offset_reset: OutOfRange::Earliest,
//!     ..GroupConsumerConfig::new("billing", Subscription::topics(["orders"]))
//! };
//! let mut consumer = client.group_consumer(config)?;
//! for _ in 0..1000 {
//!     let record = consumer.recv().await?;
//!     println!("{} {}: {:?}", record.partition, record.offset, record.value);
//! }
//! // Commits, gives its partitions back, and leaves.
//! consumer.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Exactly once
//! A transaction commits its records and the offsets of a consumer together, or neither. Consumers read only committed
//! records by default. `examples/transform.rs` is a whole program.
//! ```no_run
//! use ouzel_client::{Client, ClientConfig, CommitError, GroupConsumerConfig, ProducerConfig, Record, Subscription};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect("127.0.0.1:9192", ClientConfig::default()).await?;
//! // Fences the last producer with this id, and aborts its open transaction.
//! let mut producer = client.transactional_producer("billing-0", ProducerConfig::default()).await?;
//! let mut consumer = client.group_consumer(GroupConsumerConfig {
//!     auto_commit_interval: None,
//!     ..GroupConsumerConfig::new("billing", Subscription::topics(["orders"]))
//! })?;
//! loop {
//!     let order = consumer.recv().await?;
//!     let transaction = producer.begin();
//!     transaction.enqueue(Record::to("invoices").value(order.value.as_deref().unwrap_or_default())).await?;
//!     transaction.consumed(&consumer)?;
//!     match transaction.commit().await {
//!         Ok(()) => {}
//!         Err(CommitError::Aborted(_)) => consumer.rewind_to_committed().await?,
//!         // The next start continues at the committed offsets, which is right for either outcome.
//!         Err(error) => return Err(error.into()),
//!     }
//! }
//! # }
//! ```
//!
//! # Administer
//! ```no_run
//! use ouzel_client::{Client, ClientConfig, NewTopic};
//!
//! # async fn example() -> Result<(), ouzel_client::ClientError> {
//! let admin = Client::connect("127.0.0.1:9192", ClientConfig::default()).await?.admin();
//! admin.create_topic(NewTopic::named("orders").partitions(6)).await?;
//! for (name, topic_id, partitions) in admin.list_topics().await? {
//!     println!("{name} {topic_id} {partitions}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # TLS and logins
//! A broker with a token requires both. `ouzel token authority` prints the authority of its certificates, and
//! `ouzel user create` adds a user. See [`Login`] for bearer tokens, and [`Tls`] for client certificates.
//! ```no_run
//! use std::path::Path;
//!
//! use ouzel_client::{Client, ClientConfig, ClientSecurity, Login, Secret, Tls};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let security = ClientSecurity {
//!     tls: Some(Tls::from_files(Some(Path::new("authority.pem")), None)?),
//!     login: Some(Login::password("billing", Secret::read(Path::new("billing.password"))?)),
//! };
//! let client = Client::connect("broker.example:9192", ClientConfig { security, ..ClientConfig::default() }).await?;
//! # Ok(())
//! # }
//! ```
//! A producer needs Write on its topic, and on its transactional id if it has one. A consumer needs Read on its topic
//! and on its group. The client does not retry after a failed login or a missing ACL: see [`ClientError::is_denied`].
//! If a login has a lifetime, the client replaces each connection before its login expires.
#![forbid(unsafe_code)]

mod access_admin;
mod accumulator;
mod address;
mod admin;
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
mod delivery;
mod error;
mod fetch_state;
mod fetcher;
mod followers;
mod group_admin;
mod group_calls;
mod group_config;
mod group_consumer;
mod inbound;
mod metadata;
mod partitioner;
mod producer;
mod reassignments;
mod record;
mod replicas;
mod security;
mod sender;
mod stream;
#[cfg(test)]
mod testing;
mod transaction;
mod transaction_admin;

pub use access_admin::UserDescription;
pub use address::{Address, Bootstrap};
pub use admin::{Admin, NewTopic, TopicChange};
pub use client::Client;
pub use cluster_settings::ClusterSetting;
pub use config::{Acks, ClientConfig, ConsumerConfig, OutOfRange, Partitions, ProducerConfig, StartAt};
pub use connection::{Connection, OpenKafkaStream, OpenStream};
pub use consumed::{ConsumedHeader, ConsumedRecord};
pub use consumer::Consumer;
pub use delivery::{Delivery, RecordMetadata};
pub use error::ClientError;
pub use group_admin::{ListedGroup, OffsetReset, ResetTo};
pub use group_calls::TopicPartition;
pub use group_config::{GroupConsumerConfig, Subscription};
pub use group_consumer::{GroupConsumer, ListenerFuture, OffsetCommitter, RebalanceListener};
pub use partitioner::{CustomPartitioner, Partitioner};
pub use producer::{Producer, ProducerStatus};
pub use reassignments::Reassignment;
pub use record::Record;
pub use replicas::Replicas;
pub use security::{ClientSecurity, Login, Tls};
pub use stream::Stream;
pub use transaction::{CommitError, PendingCommit, PreparedTransaction, Transaction, TransactionalProducer};
pub use transaction_admin::{TransactionDescription, TransactionListing};

pub use ouzel_protocol as protocol;
pub use ouzel_protocol::{
    AssignedTopic, Codec, Dialect, Durability, ErrorCode, GroupDescription, IsolationLevel, MemberDescription, NodeId,
    Offset, OffsetSpec, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TransactionPhase, access,
};
pub use ouzel_security::sasl::Mechanism;
pub use ouzel_security::{Secret, rustls};

//! Tests the Rust client against a secured node. It must be able to log in, work with minimal permissions, report a
//! denial immediately instead of retrying, and replace its connections before their sessions expire.

use std::path::Path;
use std::time::Duration;

use ouzel_broker::{BrokerConfig, RunningBroker, SecurityConfig, TokenSource};
use ouzel_client::access::{
    AclBinding, AclBindingFilter, Operation, QuotaEntity, QuotaKey, QuotaName, ResourceType, ScramMechanism,
};
use ouzel_client::{
    Admin, Client, ClientConfig, ClientError, ClientSecurity, ConsumerConfig, ErrorCode, GroupConsumer,
    GroupConsumerConfig, Login, Mechanism, NewTopic, OutOfRange, Partitioner, Partitions, ProducerConfig, Record,
    StartAt, Subscription, Tls,
};
use ouzel_security::Keyring;
use ouzel_security::server::ca::token_client_config;

use crate::support::{config, directory, try_start};

struct Node {
    broker: RunningBroker,
    tls: Tls,
    admin: Admin,
}

impl Node {
    /// Starts a node with the topic `orders`, and the user `alice` without rights.
    async fn start(data_dir: &Path, reauth_ms_max: u64) -> Self {
        let security = SecurityConfig { token: Some(TokenSource::Generated), reauth_ms_max, ..Default::default() };
        let broker = try_start(BrokerConfig { security, ..config(data_dir, 2) }).expect("the broker starts");
        let keyring = Keyring::read(&data_dir.join("token.link")).expect("the node links its token");
        let tls = Tls::new(token_client_config(&keyring));
        let login = Login::password("admin", keyring.oldest().admin_password());
        let admin = connect(&broker, Some(tls.clone()), Some(login)).await.expect("a login").admin();
        admin.create_topic(NewTopic::named("orders").partitions(2)).await.expect("a topic");
        admin.set_password("alice", &"secret".into()).await.expect("a user");
        Self { broker, tls, admin }
    }

    async fn alice(&self) -> Client {
        connect(&self.broker, Some(self.tls.clone()), Some(password("secret"))).await.expect("a login")
    }

    /// Replaces all ACLs.
    async fn allow_only(&self, rights: &[(Operation, ResourceType)]) {
        self.admin.delete_acls(&[AclBindingFilter::default()]).await.expect("a superuser");
        let acls: Vec<_> = rights
            .iter()
            .map(|(operation, kind)| AclBinding::allow("User:alice", *operation, *kind, "orders"))
            .collect();
        self.admin.create_acls(&acls).await.expect("a superuser");
    }
}

async fn connect(broker: &RunningBroker, tls: Option<Tls>, login: Option<Login>) -> Result<Client, ClientError> {
    let config = ClientConfig::default().security(ClientSecurity::default().tls(tls).login(login));
    Client::connect(broker.addresses().native.to_string(), config).await
}

fn password(text: &str) -> Login {
    Login::password("alice", text.into())
}

fn member(client: &Client) -> GroupConsumer {
    let config = GroupConsumerConfig::new("orders", Subscription::topics(["orders"]));
    client.group_consumer(config.offset_reset(OutOfRange::Earliest)).expect("valid settings")
}

/// Returns the denial that ends a call long before any timeout of the client.
async fn denial<T>(call: impl Future<Output = Result<T, ClientError>>) -> ClientError {
    let result = tokio::time::timeout(Duration::from_secs(20), call).await.expect("no retries");
    let error = result.err().expect("a denial");
    assert!(error.is_denied() && !error.is_retriable(), "{error}");
    error
}

#[tokio::test]
async fn a_client_needs_tls_the_ca_and_one_right_password() {
    let dir = directory();
    let node = Node::start(dir.path(), 0).await;
    let tls = || Some(node.tls.clone());
    for mechanism in [Mechanism::default(), Mechanism::Scram(ScramMechanism::Sha512), Mechanism::Plain] {
        let login = password("stale").or_password("secret".into()).with_mechanism(mechanism);
        connect(&node.broker, tls(), Some(login)).await.unwrap();
    }
    for (tls, login, said) in [
        (None, Some(password("secret")), "requires TLS"),
        (tls(), None, "requires authentication"),
        (tls(), Some(password("wrong")), "password is wrong"),
        (tls(), Some(Login::bearer(|| Ok("jwt".into()))), "does not offer OAUTHBEARER"),
        (Some(Tls::new(ouzel_security::tls::client_config(Vec::new(), None))), None, "does not trust"),
        (Some(node.tls.clone().with_server_name("other.example")), None, "tls.names"),
    ] {
        let error = denial(connect(&node.broker, tls, login)).await;
        assert!(error.to_string().contains(said), "{error}");
    }
}

#[tokio::test]
async fn the_least_rights_suffice_and_a_missing_one_is_reported_at_once() {
    let dir = directory();
    let node = Node::start(dir.path(), 0).await;
    let alice = node.alice().await;
    let producer = alice.producer(ProducerConfig::default()).unwrap();
    let value = vec![7; 900_000];
    let send = || producer.send(Record::to("orders").value(&value[..]));
    denial(send()).await;
    denial(alice.admin().describe_topic("orders")).await;
    denial(alice.admin().users()).await;
    denial(alice.admin().health()).await;
    denial(member(&alice).recv()).await;

    node.allow_only(&[(Operation::Write, ResourceType::Topic)]).await;
    send().await.unwrap();
    let mut consumer = alice.consumer(ConsumerConfig::default()).unwrap();
    consumer.assign("orders", Partitions::All, StartAt::Earliest).await.unwrap();
    denial(consumer.recv()).await;

    node.allow_only(&[(Operation::Read, ResourceType::Group)]).await;
    denial(member(&alice).recv()).await;
    denial(send()).await;

    node.allow_only(&[(Operation::Read, ResourceType::Topic), (Operation::Read, ResourceType::Group)]).await;
    let mut reader = member(&node.alice().await);
    assert_eq!(reader.recv().await.unwrap().value.as_deref(), Some(&value[..]));
    reader.close().await.unwrap();

    let mut reader = member(&alice);
    node.admin.set_password("alice", &"other".into()).await.unwrap();
    assert!(matches!(denial(reader.recv()).await, ClientError::Login { .. }));
    assert!(matches!(denial(send()).await, ClientError::Login { .. }));
}

#[tokio::test]
async fn users_acls_and_quotas_are_listed_as_they_were_set() {
    let dir = directory();
    let node = Node::start(dir.path(), 0).await;
    let admin = &node.admin;
    let users = admin.users().await.unwrap();
    assert_eq!((users.len(), &*users[0].name, users[0].mechanisms.len()), (1, "alice", 2));
    admin.delete_user("alice").await.unwrap();
    assert_eq!(admin.delete_user("alice").await.unwrap_err().code(), Some(ErrorCode::ResourceNotFound));

    let acls = [AclBinding::allow("User:bob", Operation::Read, ResourceType::Group, "billing")];
    admin.create_acls(&acls).await.unwrap();
    assert_eq!(admin.acls(&AclBindingFilter::default()).await.unwrap(), acls);
    assert_eq!(admin.delete_acls(&[acls[0].clone().into()]).await.unwrap(), acls);

    let entity =
        QuotaEntity { user: Some(QuotaName::Named("bob".into())), client_id: Some(QuotaName::Default), ip: None };
    admin.set_quota(&entity, QuotaKey::ProducerByteRate, Some(1000)).await.unwrap();
    assert_eq!(admin.quotas().await.unwrap(), [(entity.clone(), [(QuotaKey::ProducerByteRate, 1000)].into())]);
    admin.set_quota(&entity, QuotaKey::ProducerByteRate, None).await.unwrap();
    assert_eq!(admin.quotas().await.unwrap(), []);
}

/// A client must replace its connection before a session of three seconds expires.
mod timed {
    use super::*;

    #[tokio::test]
    #[ignore = "timed: needs a quiet machine"]
    async fn no_request_fails_while_sessions_expire() {
        let dir = directory();
        let node = Node::start(dir.path(), 3_000).await;
        node.allow_only(&[(Operation::Write, ResourceType::Topic)]).await;
        // Alternating between the partitions keeps the connections to both shards in use.
        let config = ProducerConfig::default().retries(0).partitioner(Partitioner::RoundRobin);
        let producer = node.alice().await.producer(config).unwrap();
        let started = std::time::Instant::now();
        while started.elapsed() < Duration::from_secs(4) {
            producer.send(Record::to("orders").value(b"tea")).await.unwrap();
        }
    }
}

//! Tests the Rust client's group consumer against a real broker. Members share partitions, hand them over in a
//! rebalance, resume from committed offsets, and rejoin after they were fenced or the broker restarted.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ouzel_broker::{RunningBroker, StartError};
use ouzel_broker_core::ClusterKey;
use ouzel_client::{
    Client, ClientConfig, ErrorCode, GroupConsumer, GroupConsumerConfig, ListenerFuture, NewTopic, Offset,
    OffsetCommitter, OutOfRange, PartitionIndex, ProducerConfig, RebalanceListener, Record, Subscription,
    TopicPartition,
};
use ouzel_protocol::kafka::ConsumerGroupHeartbeatRequest;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use crate::support;
use crate::support::directory;

/// Time limit for a step of a test. Only a failed test reaches it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) fn start_at(data_dir: &Path, native: SocketAddr) -> RunningBroker {
    let mut config = support::config(data_dir, 2);
    config.native = native;
    config.cluster_settings.set_number(ClusterKey::ConsumerHeartbeatMs, 50);
    loop {
        match support::try_start(config.clone()) {
            Ok(broker) => return broker,
            // The threads of a dropped broker have not released the lock or the port yet.
            Err(StartError::Locked { .. } | StartError::PortInUse { .. }) => {}
            Err(error) => panic!("the broker starts: {error}"),
        }
    }
}

pub(crate) fn start(data_dir: &Path) -> RunningBroker {
    // No other test uses this address, so none takes the port during a restart.
    static NEXT_HOST: AtomicU8 = AtomicU8::new(1);
    let [.., high, low] = std::process::id().to_be_bytes();
    start_at(data_dir, SocketAddr::from(([127, high, low, NEXT_HOST.fetch_add(1, Ordering::Relaxed)], 0)))
}

pub(crate) async fn connect(broker: &RunningBroker) -> Client {
    let address = broker.addresses().native.to_string();
    Client::connect(address.as_str(), ClientConfig::default()).await.expect("the broker responds")
}

pub(crate) async fn create(client: &Client, topic: &str, partitions: u32) {
    client.admin().create_topic(NewTopic::named(topic).partitions(partitions)).await.expect("created");
}

/// Produces values to the partitions of a topic in turn.
pub(crate) async fn produce(client: &Client, topic: &str, partitions: u32, values: std::ops::Range<u32>) {
    let producer = client.producer(ProducerConfig::default()).expect("a producer");
    for value in values {
        let text = value.to_string();
        let record = Record::to(topic).value(text.as_bytes()).partition(PartitionIndex(value % partitions));
        producer.enqueue(record).await.expect("room");
    }
    producer.flush().await.expect("acknowledged");
}

fn config(group: &str) -> GroupConsumerConfig {
    GroupConsumerConfig::new(group, Subscription::topics(["orders"])).offset_reset(OutOfRange::Earliest)
}

async fn value(consumer: &mut GroupConsumer) -> u32 {
    let record = timeout(PATIENCE, consumer.recv()).await.expect("a record in time").expect("a record");
    std::str::from_utf8(&record.value.expect("a value")).expect("text").parse().expect("a number")
}

pub(crate) async fn values(consumer: &mut GroupConsumer, count: usize) -> BTreeSet<u32> {
    let mut values = BTreeSet::new();
    while values.len() < count {
        assert!(values.insert(value(consumer).await), "nothing is given out twice");
    }
    values
}

/// Lets all members poll until `is_so` returns true.
async fn until(consumers: &mut [&mut GroupConsumer], mut is_so: impl FnMut(&[&mut GroupConsumer]) -> bool) {
    let settled = async {
        while !is_so(consumers) {
            for consumer in consumers.iter_mut() {
                // All records were read before, so any record here was delivered twice.
                if let Ok(record) = timeout(Duration::from_millis(20), consumer.recv()).await {
                    panic!("unexpected: {record:?}");
                }
            }
        }
    };
    timeout(PATIENCE, settled).await.expect("it comes to be so");
}

fn numbers(consumer: &GroupConsumer) -> Vec<u32> {
    consumer.assignment().iter().map(|at| at.partition.0).collect()
}

/// A call of the listener: its name and its partitions.
type Call = (&'static str, Vec<u32>);

/// A listener that keeps its calls.
#[derive(Clone, Default)]
struct RecordingListener(Arc<Mutex<Vec<Call>>>);

impl RecordingListener {
    fn note(&self, what: &'static str, partitions: &[TopicPartition]) {
        let numbers = partitions.iter().map(|at| at.partition.0).collect();
        self.0.lock().expect("a list").push((what, numbers));
    }

    fn take(&self) -> Vec<Call> {
        std::mem::take(&mut self.0.lock().expect("a list"))
    }
}

impl RebalanceListener for RecordingListener {
    fn assigned<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        self.note("assigned", partitions);
        Box::pin(std::future::ready(()))
    }

    fn revoked<'a>(&'a mut self, partitions: &'a [TopicPartition], _: &'a OffsetCommitter) -> ListenerFuture<'a> {
        self.note("revoked", partitions);
        Box::pin(std::future::ready(()))
    }

    fn lost<'a>(&'a mut self, partitions: &'a [TopicPartition]) -> ListenerFuture<'a> {
        self.note("lost", partitions);
        Box::pin(std::future::ready(()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_member_takes_its_share_and_gives_it_back_when_it_leaves() {
    let dir = directory();
    let broker = start(dir.path());
    let client = connect(&broker).await;
    create(&client, "orders", 4).await;
    produce(&client, "orders", 4, 0..40).await;
    let listener = RecordingListener::default();
    let mut one = client.group_consumer(config("g")).expect("a member");
    one.set_listener(listener.clone());
    assert_eq!(values(&mut one, 40).await, (0..40).collect());
    assert_eq!(listener.take(), [("assigned", vec![0, 1, 2, 3])]);

    // The first member commits its position before it gives partitions back, so the second one reads none of these
    // records again.
    let mut two = client.group_consumer(config("g")).expect("a member");
    until(&mut [&mut one, &mut two], |members| members.iter().all(|member| numbers(member).len() == 2)).await;
    let all: BTreeSet<u32> = [numbers(&one), numbers(&two)].concat().into_iter().collect();
    assert_eq!(all, (0..4).collect());
    assert_eq!(listener.take(), [("revoked", numbers(&two))]);
    produce(&client, "orders", 4, 40..80).await;
    let of_one = values(&mut one, 20).await;
    let of_two = values(&mut two, 20).await;
    assert_eq!(of_one.union(&of_two).copied().collect::<BTreeSet<_>>(), (40..80).collect());

    let of_second = numbers(&two);
    two.close().await.expect("it leaves");
    until(&mut [&mut one], |members| numbers(members[0]).len() == 4).await;
    assert_eq!(listener.take(), [("assigned", of_second)]);
    produce(&client, "orders", 4, 80..120).await;
    assert_eq!(values(&mut one, 40).await, (80..120).collect());
    one.close().await.expect("it leaves");
    assert_eq!(listener.take(), [("revoked", vec![0, 1, 2, 3])]);
    let described = client.admin().describe_group("g").await.expect("a group");
    assert_eq!((described.state.as_str(), described.members.len()), ("Empty", 0));
    broker.stop().expect("a clean stop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_member_starts_at_a_manually_committed_offset() {
    let dir = directory();
    let broker = start(dir.path());
    let client = connect(&broker).await;
    create(&client, "orders", 1).await;
    produce(&client, "orders", 1, 0..30).await;
    let by_hand = || config("g").auto_commit_interval(None);
    let at = TopicPartition::new("orders", PartitionIndex(0));
    let committed = async || {
        let offsets = client.admin().committed_offsets("g").await.expect("offsets");
        offsets.into_values().map(|offset| offset.0).collect::<Vec<_>>()
    };
    {
        let mut first = client.group_consumer(by_hand()).expect("a member");
        values(&mut first, 10).await;
        first.close().await.expect("it leaves");
        assert!(committed().await.is_empty(), "nobody said so");
    }
    {
        let mut second = client.group_consumer(by_hand()).expect("a member");
        assert_eq!(values(&mut second, 10).await, (0..10).collect(), "again");
        second.commit().await.expect("committed");
        assert_eq!(committed().await, [10]);
        values(&mut second, 5).await;
        second.commit_in_background().await.expect("the task ends").expect("committed");
        assert_eq!((committed().await, second.position(&at)), (vec![15], Some(Offset(15))));
        second.committer().commit(&[(at.clone(), Offset(12))]).await.expect("committed");
        values(&mut second, 5).await;
        // A dropped consumer leaves the group without a commit.
    }
    let mut third = client.group_consumer(by_hand()).expect("a member");
    assert_eq!(values(&mut third, 18).await, (12..30).collect());
    third.close().await.expect("it leaves");
    let resets = client.admin().plan_offset_reset("g", &[], ouzel_client::ResetTo::Shift(-2)).await.expect("a plan");
    assert_eq!((resets[0].from, resets[0].to), (Some(Offset(12)), Offset(10)));
    broker.stop().expect("a clean stop");
}

/// A listener that returns from a revocation when the test tells it to.
struct SlowListener {
    revocation_sender: mpsc::UnboundedSender<(Vec<TopicPartition>, OffsetCommitter)>,
    response: Arc<Notify>,
}

impl RebalanceListener for SlowListener {
    fn revoked<'a>(&'a mut self, partitions: &'a [TopicPartition], offsets: &'a OffsetCommitter) -> ListenerFuture<'a> {
        Box::pin(async move {
            self.revocation_sender.send((partitions.to_vec(), offsets.clone())).expect("the test listens");
            self.response.notified().await;
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_is_not_reassigned_before_the_application_releases_it() {
    let dir = directory();
    let broker = start(dir.path());
    let client = connect(&broker).await;
    create(&client, "orders", 2).await;
    produce(&client, "orders", 2, 0..20).await;
    let (revocation_sender, mut revocations) = mpsc::unbounded_channel();
    let response = Arc::new(Notify::new());
    let mut one = client.group_consumer(config("g").auto_commit_interval(None)).expect("a member");
    one.set_listener(SlowListener { revocation_sender, response: Arc::clone(&response) });
    values(&mut one, 20).await;
    let mut two = client.group_consumer(config("g")).expect("a member");
    let one = tokio::spawn(async move {
        let record = one.recv().await;
        (one, record)
    });
    let (partitions, offsets) = timeout(PATIENCE, revocations.recv()).await.expect("in time").expect("a revocation");
    assert_eq!(partitions.len(), 1);
    // The member sends many heartbeats in this time.
    assert!(timeout(Duration::from_millis(600), two.recv()).await.is_err(), "nothing is given out");
    assert!(numbers(&two).is_empty());
    let described = client.admin().describe_group("g").await.expect("a group");
    assert_eq!((described.state.as_str(), described.members.len()), ("Reconciling", 2), "both live");
    // The program commits another offset than the consumer's position.
    offsets.commit(&[(partitions[0].clone(), Offset(7))]).await.expect("it is still its own");
    response.notify_one();
    // Reads the records with offsets 7 to 9.
    values(&mut two, 3).await;
    assert_eq!(numbers(&two), [partitions[0].partition.0]);
    let late = offsets.commit(&[(partitions[0].clone(), Offset(9))]).await.expect_err("it is the other's");
    assert_eq!(late.code(), Some(ErrorCode::UnknownMemberId));
    one.abort();
    broker.stop().expect("a clean stop");
}

/// Removes a member from its group without its knowledge.
async fn throw_out(broker: &RunningBroker, group: &str, member_id: String) {
    let mut raw = support::Client::connect(broker.addresses().native);
    let member_id = member_id.as_str();
    let leave = ConsumerGroupHeartbeatRequest { group_id: group, member_id, member_epoch: -1, ..Default::default() };
    raw.control(1, &leave);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_member_loses_its_partitions_and_rejoins() {
    let dir = directory();
    let broker = start(dir.path());
    let client = connect(&broker).await;
    create(&client, "orders", 2).await;
    produce(&client, "orders", 2, 0..10).await;
    let listener = RecordingListener::default();
    let mut one = client.group_consumer(config("g")).expect("a member");
    one.set_listener(listener.clone());
    values(&mut one, 10).await;
    one.commit().await.expect("committed");
    let before = one.committer();
    assert_eq!(listener.take(), [("assigned", vec![0, 1])]);
    throw_out(&broker, "g", one.member_id()).await;
    until(&mut [&mut one], |_| listener.0.lock().expect("a list").len() == 2).await;
    assert_eq!(listener.take(), [("lost", vec![0, 1]), ("assigned", vec![0, 1])]);
    let late = before.commit(&[(TopicPartition::new("orders", PartitionIndex(0)), Offset(1))]).await;
    assert_eq!(late.expect_err("of another life").code(), Some(ErrorCode::UnknownMemberId));
    produce(&client, "orders", 2, 10..20).await;
    assert_eq!(values(&mut one, 10).await, (10..20).collect(), "from where it had committed");
    broker.stop().expect("a clean stop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_of_a_deleted_topic_are_not_committed_to_a_new_topic_of_the_same_name() {
    let dir = directory();
    let broker = start(dir.path());
    let client = connect(&broker).await;
    create(&client, "orders", 2).await;
    create(&client, "others", 1).await;
    produce(&client, "orders", 2, 0..10).await;
    let both =
        GroupConsumerConfig::new("g", Subscription::topics(["orders", "others"])).offset_reset(OutOfRange::Earliest);
    let mut one = client.group_consumer(both).expect("a member");
    assert_eq!(values(&mut one, 10).await, (0..10).collect());
    let before = one.committer();
    produce(&client, "others", 1, 50..60).await;
    client.admin().delete_topic("orders").await.expect("deleted");
    create(&client, "orders", 2).await;
    produce(&client, "orders", 2, 100..120).await;
    let orders = TopicPartition::new("orders", PartitionIndex(0));
    let others = TopicPartition::new("others", PartitionIndex(0));
    let late = before.commit(&[(orders, Offset(5)), (others, Offset(0))]).await.expect_err("that topic is gone");
    assert!(matches!(late, ouzel_client::ClientError::UnknownTopic { .. }), "{late}");
    let all = (50..60).chain(100..120).collect();
    assert_eq!(values(&mut one, 30).await, all, "all of the new topic, and none of it twice");
    one.close().await.expect("committed");
    broker.stop().expect("a clean stop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_static_member_that_returns_in_time_keeps_its_partitions() {
    let dir = directory();
    let broker = start(dir.path());
    let client = connect(&broker).await;
    create(&client, "orders", 4).await;
    let named = |name: &str| config("g").instance_id(name.to_owned());
    let mut one = client.group_consumer(named("one")).expect("a member");
    let mut two = client.group_consumer(named("two")).expect("a member");
    until(&mut [&mut one, &mut two], |members| members.iter().all(|member| numbers(member).len() == 2)).await;
    let of_one = numbers(&one);
    let epoch = client.admin().describe_group("g").await.expect("a group").epoch;
    one.close().await.expect("it is away");
    assert_eq!(client.admin().describe_group("g").await.expect("a group").members.len(), 2);
    let mut again = client.group_consumer(named("one")).expect("a member");
    until(&mut [&mut again, &mut two], |members| numbers(members[0]).len() == 2).await;
    assert_eq!(numbers(&again), of_one);
    assert_eq!(client.admin().describe_group("g").await.expect("a group").epoch, epoch, "nobody else noticed");
    two.close().await.expect("it is away");
    broker.stop().expect("a clean stop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_waits_for_a_restarting_broker_and_continues() {
    let dir = directory();
    let broker = start(dir.path());
    let native = broker.addresses().native;
    let client = connect(&broker).await;
    create(&client, "orders", 2).await;
    produce(&client, "orders", 2, 0..10).await;
    let listener = RecordingListener::default();
    let mut one = client.group_consumer(config("g")).expect("a member");
    one.set_listener(listener.clone());
    values(&mut one, 10).await;
    drop(broker);
    let committing = tokio::spawn({
        let committer = one.committer();
        async move { committer.commit(&[(TopicPartition::new("orders", PartitionIndex(0)), Offset(3))]).await }
    });
    let broker = start_at(dir.path(), native);
    committing.await.expect("the task ends").expect("committed once it could be");
    produce(&client, "orders", 2, 10..20).await;
    assert_eq!(values(&mut one, 10).await, (10..20).collect());
    one.commit().await.expect("committed");
    assert_eq!(listener.take(), [("assigned", vec![0, 1])], "it is still the same member");
    broker.stop().expect("a clean stop");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pattern_matches_new_topics_and_an_invalid_pattern_is_an_error() {
    let dir = directory();
    let broker = start(dir.path());
    let client = connect(&broker).await;
    create(&client, "orders-1", 1).await;
    produce(&client, "orders-1", 1, 0..3).await;
    let of = |pattern: &str| config("g").subscription(Subscription::pattern(pattern));
    let mut one = client.group_consumer(of("orders-.*")).expect("a member");
    assert_eq!(values(&mut one, 3).await, (0..3).collect());
    create(&client, "orders-2", 1).await;
    create(&client, "payments", 1).await;
    produce(&client, "orders-2", 1, 3..6).await;
    produce(&client, "payments", 1, 6..9).await;
    assert_eq!(values(&mut one, 3).await, (3..6).collect());
    one.subscribe(Subscription::topics(["payments"])).expect("a subscription");
    assert_eq!(values(&mut one, 3).await, (6..9).collect());
    assert!(one.assignment().iter().all(|at| &*at.topic == "payments"));
    one.close().await.expect("it leaves");
    let mut wrong = client.group_consumer(of("(")).expect("the broker judges patterns");
    let error = timeout(PATIENCE, wrong.recv()).await.expect("in time").expect_err("no pattern");
    assert_eq!(error.code(), Some(ErrorCode::InvalidRegularExpression));
    broker.stop().expect("a clean stop");
}

/// A member has 300 ms for its commit.
mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "timed: needs a quiet machine"]
    async fn a_member_that_stops_polling_leaves_and_rejoins_on_its_next_poll() {
        let dir = directory();
        let broker = start(dir.path());
        let client = connect(&broker).await;
        create(&client, "orders", 2).await;
        produce(&client, "orders", 2, 0..10).await;
        let listener = RecordingListener::default();
        let impatient = config("g").poll_interval_max(Duration::from_millis(300));
        let mut one = client.group_consumer(impatient).expect("a member");
        one.set_listener(listener.clone());
        values(&mut one, 10).await;
        one.commit().await.expect("committed");
        let mut two = client.group_consumer(config("g")).expect("a member");
        // The first member does not poll within its `poll_interval_max`, so it loses its partitions.
        until(&mut [&mut two], |members| numbers(members[0]).len() == 2).await;
        assert_eq!(listener.take(), [("assigned", vec![0, 1])], "it is told when it asks");
        two.close().await.expect("it leaves");
        until(&mut [&mut one], |_| listener.0.lock().expect("a list").len() == 2).await;
        assert_eq!(listener.take(), [("lost", vec![0, 1]), ("assigned", vec![0, 1])]);
        broker.stop().expect("a clean stop");
    }
}

//! Tests the Rust client's transactions against a real broker: commits and aborts, fencing, offsets that are committed
//! in a transaction, and what consumers see at each isolation level.

use std::time::Duration;

use ouzel_broker::RunningBroker;
use ouzel_client::{
    Client, ClientConfig, CommitError, Consumer, ConsumerConfig, ErrorCode, GroupConsumer, GroupConsumerConfig,
    IsolationLevel, Offset, OffsetSpec, OutOfRange, PartitionIndex, Partitions, PreparedTransaction, ProducerConfig,
    Record, StartAt, Subscription, TopicPartition, Transaction, TransactionPhase, TransactionalProducer,
};
use tempfile::TempDir;
use tokio::time::timeout;

use crate::group_consumer::{PATIENCE, connect, create, produce, start, start_at, values};
use crate::support::{self, directory, fetch_one};

const ID: &str = "billing-0";
const FIRST: PartitionIndex = PartitionIndex(0);

/// Starts a broker with the topics `orders` and `invoices`, each with two partitions.
async fn fixture() -> (RunningBroker, Client, TempDir) {
    let dir = directory();
    let broker = start(dir.path());
    let client = connect(&broker).await;
    create(&client, "orders", 2).await;
    create(&client, "invoices", 2).await;
    (broker, client, dir)
}

async fn producer(client: &Client) -> TransactionalProducer {
    client.transactional_producer(ID, ProducerConfig::default()).await.expect("a producer")
}

/// Begins a transaction, and makes each of `numbers` durable in the partition of `invoices` that its parity selects.
async fn written<'a>(producer: &'a mut TransactionalProducer, numbers: &[u32]) -> Transaction<'a> {
    let transaction = producer.begin();
    for number in numbers {
        add(&transaction, *number).await;
    }
    transaction.flush().await.expect("acknowledged");
    transaction
}

async fn add(transaction: &Transaction<'_>, number: u32) {
    let text = number.to_string();
    let record = Record::to("invoices").partition(PartitionIndex(number % 2)).value(text.as_bytes());
    transaction.enqueue(record).await.expect("taken");
}

async fn reader(client: &Client, isolation: IsolationLevel, start: StartAt) -> Consumer {
    let mut consumer = client.consumer(ConsumerConfig::default().isolation(isolation)).expect("a consumer");
    consumer.assign("invoices", Partitions::All, start).await.expect("assigned");
    consumer
}

/// Returns the sorted numbers in `invoices`, up to its high watermarks. Waits until no transaction hides any of them.
async fn read(client: &Client, isolation: IsolationLevel) -> Vec<u32> {
    let mut consumer = reader(client, isolation, StartAt::Earliest).await;
    let wanted = [0, 1].map(|index| (PartitionIndex(index), OffsetSpec::Latest));
    let ends = client.admin().list_offsets("invoices", &wanted).await.expect("the ends");
    for ((partition, _), end) in wanted.into_iter().zip(ends) {
        consumer.stop_at(&TopicPartition::new("invoices", partition), end).expect("assigned");
    }
    let mut numbers = Vec::new();
    while let Some(record) = timeout(PATIENCE, consumer.recv_before_stop()).await.expect("in time").expect("read") {
        numbers.push(std::str::from_utf8(&record.value.expect("a value")).expect("text").parse().expect("a number"));
    }
    numbers.sort_unstable();
    numbers
}

async fn committed(client: &Client) -> Vec<u32> {
    read(client, IsolationLevel::ReadCommitted).await
}

fn member(client: &Client, offset_reset: OutOfRange) -> GroupConsumer {
    let config = GroupConsumerConfig::new("billing", Subscription::topics(["orders"]));
    client.group_consumer(config.auto_commit_interval(None).offset_reset(offset_reset)).expect("a member")
}

/// Polls a member that gets no record, until it has this many partitions.
async fn until_assigned(member: &mut GroupConsumer, count: usize) {
    let assigned = async {
        while member.assignment().len() != count {
            assert!(timeout(Duration::from_millis(20), member.recv()).await.is_err(), "no record is left");
        }
    };
    timeout(PATIENCE, assigned).await.expect("assigned in time");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_committed_records_are_read_and_markers_never_are() {
    let (_broker, client, _dir) = fixture().await;
    let mut producer = producer(&client).await;
    producer.begin().commit().await.expect("an empty transaction commits");
    written(&mut producer, &[0, 1]).await.commit().await.expect("committed");
    written(&mut producer, &[2, 3]).await.abort().await.expect("aborted");
    drop(written(&mut producer, &[4, 5]).await);
    // The next transaction waits for the abort of the dropped one. A commit flushes.
    let transaction = producer.begin();
    add(&transaction, 6).await;
    transaction.commit().await.expect("committed");
    drop(written(&mut producer, &[7, 8]).await);
    assert_eq!(committed(&client).await, [0, 1, 6], "the last transaction aborts in the background");
    assert_eq!(read(&client, IsolationLevel::ReadUncommitted).await, (0..9).collect::<Vec<_>>());
    producer.close().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_ends_before_an_open_transaction_for_a_consumer_of_committed_records() {
    let (_broker, client, _dir) = fixture().await;
    let mut producer = producer(&client).await;
    produce(&client, "invoices", 1, 10..12).await;
    let transaction = written(&mut producer, &[0]).await;
    produce(&client, "invoices", 1, 12..13).await;
    let latest = [(FIRST, OffsetSpec::Latest)];
    assert_eq!(client.admin().stable_offsets("invoices", &latest).await.expect("found"), [Offset(2)]);
    let uncommitted = reader(&client, IsolationLevel::ReadUncommitted, StartAt::Latest).await;
    assert_eq!(uncommitted.position(&TopicPartition::new("invoices", FIRST)), Some(Offset(4)));
    let mut consumer = reader(&client, IsolationLevel::ReadCommitted, StartAt::Latest).await;
    assert_eq!(consumer.position(&TopicPartition::new("invoices", FIRST)), Some(Offset(2)));
    transaction.abort().await.expect("aborted");
    assert_eq!(timeout(PATIENCE, consumer.recv()).await.expect("in time").expect("read").offset, Offset(3));
    assert_eq!(consumer.position(&TopicPartition::new("invoices", FIRST)), Some(Offset(5)), "past the marker");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_record_aborts_its_transaction_and_the_next_one_commits() {
    let (_broker, client, _dir) = fixture().await;
    let mut producer = producer(&client).await;
    let large = vec![0; 4 << 20];
    // The client refuses the first record, and the broker the second.
    for record in [Record::to("missing"), Record::to("invoices").partition(FIRST).value(&large)] {
        let transaction = written(&mut producer, &[0, 1]).await;
        let _ = transaction.enqueue(record).await;
        let outcome = transaction.commit().await;
        assert!(matches!(outcome, Err(CommitError::Aborted(_))), "{outcome:?}");
    }
    written(&mut producer, &[2, 3]).await.commit().await.expect("committed");
    assert_eq!(committed(&client).await, [2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_producer_fences_the_old_one_for_good() {
    let (_broker, client, _dir) = fixture().await;
    for writes_again in [false, true] {
        let mut old = producer(&client).await;
        let transaction = written(&mut old, &[0, 1]).await;
        let mut new = producer(&client).await;
        let successor = written(&mut new, &[2 + u32::from(writes_again)]).await;
        if writes_again {
            add(&transaction, 4).await;
        }
        let outcome = transaction.commit().await;
        assert!(matches!(outcome, Err(CommitError::Fenced)), "{outcome:?}");
        assert!(old.begin().enqueue(Record::to("invoices")).await.expect_err("fenced").is_fenced());
        assert!(matches!(old.begin().commit().await, Err(CommitError::Fenced)));
        successor.commit().await.expect("the old producer has not harmed it");
    }
    assert_eq!(committed(&client).await, [2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_client_commits_a_prepared_transaction_and_the_producer_continues() {
    let (broker, client, _dir) = fixture().await;
    let other = connect(&broker).await;
    let mut producer = producer(&client).await;
    other.commit_prepared(&producer.begin().prepare().await.expect("prepared")).await.expect("nothing to commit");
    let text = written(&mut producer, &[0, 1]).await.prepare().await.expect("prepared").to_string();
    let early = producer.begin().enqueue(Record::to("invoices")).await.expect_err("the prepared one is open");
    assert_eq!(early.code(), Some(ErrorCode::InvalidTransactionState));
    let prepared: PreparedTransaction = text.parse().expect("a token");
    other.commit_prepared(&prepared).await.expect("committed");
    other.commit_prepared(&prepared).await.expect("a repetition succeeds");
    let prepared = written(&mut producer, &[2]).await.prepare().await.expect("prepared");
    producer.close().await.expect("closed");
    other.commit_prepared(&prepared).await.expect("it outlives its producer");
    assert_eq!(committed(&client).await, [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_share_the_fate_of_their_transaction() {
    let (_broker, client, _dir) = fixture().await;
    let mut producer = producer(&client).await;
    produce(&client, "orders", 2, 0..2).await;
    let mut consumer = member(&client, OutOfRange::Latest);
    until_assigned(&mut consumer, 2).await;
    for numbers in [2..6, 6..10] {
        produce(&client, "orders", 2, numbers.clone()).await;
        assert_eq!(values(&mut consumer, 4).await, numbers.clone().collect());
        // The offsets become durable, and a new producer aborts them.
        let transaction = written(&mut producer, &[100]).await;
        transaction.consumed(&consumer).expect("added");
        transaction.prepare().await.expect("prepared");
        producer = self::producer(&client).await;
        consumer.rewind_to_committed().await.expect("rewound");
        assert_eq!(values(&mut consumer, 4).await, numbers.clone().collect(), "also without a committed offset");
        let transaction = written(&mut producer, &[numbers.start]).await;
        transaction.consumed(&consumer).expect("added");
        transaction.commit().await.expect("committed");
    }
    consumer.rewind_to_committed().await.expect("the offsets are stable");
    let offsets = client.admin().committed_offsets("billing").await.expect("offsets");
    assert_eq!(offsets.into_values().collect::<Vec<_>>(), [Offset(5), Offset(5)]);
    assert_eq!(committed(&client).await, [2, 6]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewind_waits_for_the_offsets_of_an_open_transaction() {
    let (_broker, client, _dir) = fixture().await;
    let mut producer = producer(&client).await;
    produce(&client, "orders", 2, 0..4).await;
    let mut consumer = member(&client, OutOfRange::Earliest);
    values(&mut consumer, 4).await;
    let transaction = producer.begin();
    transaction.consumed(&consumer).expect("added");
    let prepared = transaction.prepare().await.expect("prepared");
    assert!(timeout(Duration::from_millis(300), consumer.rewind_to_committed()).await.is_err());
    client.commit_prepared(&prepared).await.expect("committed");
    consumer.rewind_to_committed().await.expect("rewound");
    assert_eq!(consumer.position(&TopicPartition::new("orders", FIRST)), Some(Offset(2)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_aborts_if_its_consumer_gives_up_a_partition_or_commits_automatically() {
    let (_broker, client, _dir) = fixture().await;
    let mut producer = producer(&client).await;
    produce(&client, "orders", 2, 0..4).await;
    let mut consumer = member(&client, OutOfRange::Earliest);
    let transaction = written(&mut producer, &[0]).await;
    values(&mut consumer, 4).await;
    let _other = member(&client, OutOfRange::Earliest);
    until_assigned(&mut consumer, 1).await;
    transaction.consumed(&consumer).expect("added");
    assert!(matches!(transaction.commit().await, Err(CommitError::Aborted(_))));

    let automatic = GroupConsumerConfig::new("automatic", Subscription::topics(["orders"]));
    let transaction = written(&mut producer, &[1]).await;
    transaction.consumed(&client.group_consumer(automatic).expect("a member")).expect_err("refused");
    assert!(matches!(transaction.commit().await, Err(CommitError::Aborted(_))));

    consumer.rewind_to_committed().await.expect("rewound");
    values(&mut consumer, 2).await;
    let transaction = written(&mut producer, &[2]).await;
    transaction.consumed(&consumer).expect("added");
    transaction.commit().await.expect("committed");
    assert_eq!(committed(&client).await, [2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_lists_describes_and_aborts_a_transaction() {
    let (_broker, client, _dir) = fixture().await;
    let admin = client.admin();
    assert!(admin.transactions().await.expect("listed").is_empty());
    let unknown = admin.describe_transaction(ID).await.expect_err("no such id");
    assert_eq!(unknown.code(), Some(ErrorCode::TransactionalIdNotFound));
    let mut producer = producer(&client).await;
    assert!(!admin.abort_transaction(ID).await.expect("nothing is open"));
    let transaction = written(&mut producer, &[0, 1]).await;
    let described = admin.describe_transaction(ID).await.expect("described");
    assert_eq!((described.phase, described.timeout), (TransactionPhase::Ongoing, Duration::from_secs(60)));
    assert_eq!(described.partitions, [0, 1].map(|index| ("invoices".to_owned(), PartitionIndex(index))));
    assert!(described.started_ms.is_some());
    let listed = admin.transactions().await.expect("listed");
    let listed: Vec<_> = listed.iter().map(|listing| (&*listing.id, listing.producer_id, listing.phase)).collect();
    assert_eq!(listed, [(ID, described.producer_id, TransactionPhase::Ongoing)]);
    assert!(admin.abort_transaction(ID).await.expect("aborted"));
    assert!(committed(&client).await.is_empty());
    let outcome = transaction.commit().await;
    assert!(matches!(outcome, Err(CommitError::Fenced)), "{outcome:?}");
}

/// A transaction or an operation has three seconds.
mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "timed: needs a quiet machine"]
    async fn a_producer_continues_after_the_timeout_of_its_transaction() {
        let (_broker, client, _dir) = fixture().await;
        let config = |transaction_timeout| ProducerConfig::default().transaction_timeout(transaction_timeout);
        let refused = client.transactional_producer(ID, config(Duration::from_secs(3600))).await.expect_err("too long");
        assert_eq!(refused.code(), Some(ErrorCode::InvalidTransactionTimeout));
        let mut producer = client.transactional_producer(ID, config(Duration::from_secs(3))).await.expect("a producer");
        for writes_again in [false, true] {
            let transaction = written(&mut producer, &[0, 1]).await;
            assert!(committed(&client).await.is_empty(), "the reader waits for the timeout");
            if writes_again {
                add(&transaction, 2).await;
            }
            let outcome = transaction.commit().await;
            assert!(matches!(outcome, Err(CommitError::Aborted(_))), "{outcome:?}");
        }
        written(&mut producer, &[4, 5]).await.commit().await.expect("committed");
        assert_eq!(committed(&client).await, [4, 5]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "timed: needs a quiet machine"]
    async fn a_transaction_survives_restarts_and_a_commit_without_a_broker_is_unknown() {
        let (broker, client, dir) = fixture().await;
        let native = broker.addresses().native;
        let hasty = ClientConfig::default().operation_timeout(Duration::from_secs(3));
        let hasty = Client::connect(native.to_string(), hasty).await.expect("connected");
        // A restart waits for a minute if another connection has taken the port meanwhile.
        let patient = ProducerConfig::default().transaction_timeout(5 * PATIENCE);
        let mut producer = hasty.transactional_producer(ID, patient).await.expect("a producer");
        let transaction = written(&mut producer, &[0, 1]).await;
        drop(broker);
        add(&transaction, 2).await;
        let broker = start_at(dir.path(), native);
        transaction.flush().await.expect("acknowledged after the restart");
        broker.stop().expect("a clean stop");
        let mut outcome = transaction.commit().await;
        assert!(matches!(outcome, Err(CommitError::Unknown(_))), "{outcome:?}");
        let _broker = start_at(dir.path(), native);
        let resolved = async {
            while let Err(CommitError::Unknown(pending)) = outcome {
                outcome = pending.retry().await;
            }
            outcome
        };
        timeout(PATIENCE, resolved).await.expect("in time").expect("committed");
        written(&mut producer, &[3]).await.commit().await.expect("committed");
        assert_eq!(committed(&client).await, [0, 1, 2, 3]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_poll_counts_the_bytes_that_a_commit_makes_visible() {
    let (broker, client, _dir) = fixture().await;
    let mut producer = producer(&client).await;
    let transaction = written(&mut producer, &[0, 2, 4, 6, 8, 10, 12, 14]).await;

    let mut waiter = support::Client::connect(broker.addresses().native);
    let topic = waiter.topic("invoices").topic_id;
    let hidden = waiter.fetch(&fetch_one(topic, 0, 0, 0, 0)).partitions.remove(0).records;
    let hidden_bytes: usize = hidden.iter().map(|piece| piece.len()).sum();

    // The marker is the only new batch, and is smaller than the minimum.
    let mut request = fetch_one(topic, 0, 0, 600_000, hidden_bytes as u32);
    request.isolation = IsolationLevel::ReadCommitted;
    waiter.send_fetch(&request);
    transaction.commit().await.expect("committed");
    assert!(waiter.receive_fetch().partitions[0].records.concat().starts_with(&hidden.concat()));
    broker.stop().expect("a clean stop");
}

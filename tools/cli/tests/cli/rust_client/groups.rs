//! A member of a group: its stream, marks, pauses and missing topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, TryStreamExt};
use ouzel_client::{
    Client, ClientError, Done, GroupConsumerConfig, ListenerFuture, NewTopic, OffsetCommitter, OutOfRange,
    ProducerConfig, RebalanceListener, Record, StartAt, Subscription, TopicPartition,
};
use tokio::task::yield_now;
use tokio::time::timeout;

use super::{in_time, number, produce, start};

fn config() -> GroupConsumerConfig {
    GroupConsumerConfig::new("g", Subscription::topics(["t"])).offset_reset(OutOfRange::Earliest)
}

async fn committed(client: &Client) -> Vec<u64> {
    client.admin().committed_offsets("g").await.expect("offsets").into_values().map(|offset| offset.0).collect()
}

/// A listener that counts its revocations, and needs several polls for each.
struct CountingListener(Arc<AtomicU32>);

impl RebalanceListener for CountingListener {
    fn revoked<'a>(&'a mut self, _: &'a [TopicPartition], _: &'a OffsetCommitter) -> ListenerFuture<'a> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(yield_now().then(|()| yield_now()))
    }
}

#[tokio::test]
async fn streams_whose_futures_are_dropped_return_each_record_once_across_a_rebalance() {
    let (_broker, client) = start(2).await;
    produce(&client, 0, 0..100).await;
    produce(&client, 1, 100..200).await;
    let revocations = Arc::new(AtomicU32::new(0));
    let mut members = vec![client.group_consumer(config()).expect("a member")];
    members[0].set_listener(CountingListener(Arc::clone(&revocations)));
    let mut numbers = Vec::new();
    let mut is_shared = false;
    in_time(async {
        while numbers.len() < 400 {
            for member in &mut members {
                // No future is polled twice.
                let Some(record) = member.next().now_or_never() else { continue };
                numbers.push(number(&record.expect("no end").expect("a record")));
                member.commit().await.expect("a dropped call holds no lock");
            }
            if numbers.len() == 20 && members.len() == 1 {
                members.push(client.group_consumer(config()).expect("a member"));
            }
            if !is_shared && members.get(1).is_some_and(|second| !second.assignment().is_empty()) {
                is_shared = true;
                produce(&client, 0, 200..300).await;
                produce(&client, 1, 300..400).await;
            }
            yield_now().await;
        }
    })
    .await;
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..400));
    assert_eq!(revocations.load(Ordering::Relaxed), 1, "the listener's call is not repeated");
}

#[tokio::test]
async fn a_commit_ends_before_the_first_record_that_is_not_marked() {
    let (_broker, client) = start(1).await;
    produce(&client, 0, 0..10).await;
    let marking = || client.group_consumer(config().done(Done::WhenMarked)).expect("a member");
    let mut member = marking();
    let records: Vec<_> = in_time(member.by_ref().take(10).try_collect()).await.expect("records");
    for (marked, wanted) in [(&[2, 1][..], 0), (&[0, 5], 3), (&[3, 4, 4, 9], 6)] {
        marked.iter().for_each(|index: &usize| records[*index].mark_done());
        member.commit().await.expect("committed");
        assert_eq!(committed(&client).await, [wanted]);
    }
    records[6].mark_done();
    member.close().await.expect("committed");

    let mut next = marking();
    assert_eq!(number(&in_time(next.recv()).await.expect("a record")), 7);
    records[7].mark_done();
    next.close().await.expect("committed");
    assert_eq!(committed(&client).await, [7], "a mark of an earlier member has no effect");
}

#[tokio::test]
async fn a_member_seeks_by_time_and_keeps_a_paused_partition() {
    let (_broker, client) = start(2).await;
    produce(&client, 0, 0..50).await;
    produce(&client, 1, 0..50).await;
    let mut member = client.group_consumer(config()).expect("a member");
    in_time(member.until_assigned()).await.expect("assigned");
    let [first, second] = &member.assignment()[..] else { panic!("the only member has both partitions") };
    member.pause(first).expect("assigned");
    member.seek_all("t", StartAt::Timestamp(40)).await.expect("found");
    for at in [second, first] {
        member.resume(at).expect("assigned");
        for wanted in 40..50 {
            let record = in_time(member.recv()).await.expect("a record");
            assert_eq!((&record.topic_partition(), number(&record)), (at, wanted));
        }
    }
    assert_eq!((member.statistics().records, member.statistics().lag()), (20, 0));
}

#[tokio::test]
async fn a_misspelt_topic_is_reported_once_and_read_as_soon_as_it_exists() {
    let (_broker, client) = start(1).await;
    let config = |group| {
        GroupConsumerConfig::new(group, Subscription::topics(["t", "ordrs"])).offset_reset(OutOfRange::Earliest)
    };
    let mut member = client.group_consumer(config("g")).expect("a member");
    let error = in_time(member.try_next()).await.expect_err("a topic is missing");
    assert_eq!(error.to_string(), "topic ordrs does not exist");
    let mut patient = client.group_consumer(config("patient").wait_for_topics(true)).expect("a member");
    in_time(patient.until_assigned()).await.expect("no error");

    client.admin().create_topic(NewTopic::named("ordrs")).await.expect("created");
    let producer = client.producer(ProducerConfig::default()).expect("a producer");
    producer.send(Record::to("ordrs").value("1")).await.expect("sent");
    for member in [&mut member, &mut patient] {
        assert_eq!(number(&in_time(member.try_next()).await.expect("a record").expect("no end")), 1);
    }
    member.subscribe(Subscription::topics(["paymnts"])).expect("a valid name");
    assert!(matches!(in_time(member.recv()).await, Err(ClientError::UnknownTopic { topic }) if topic == "paymnts"));
}

#[tokio::test]
async fn a_stream_ends_after_the_error_that_ends_its_membership() {
    let (_broker, client) = start(1).await;
    let member = client.group_consumer(config().subscription(Subscription::pattern("("))).expect("a member");
    let items: Vec<_> = in_time(member.collect()).await;
    assert!(matches!(items[..], [Err(ClientError::Group { .. })]), "{items:?}");
}

/// A member has 500 ms between two polls.
mod timed {
    use super::*;

    #[tokio::test]
    #[ignore = "timed: needs a quiet machine"]
    async fn a_stream_that_waits_keeps_its_partitions_and_an_abandoned_one_loses_them() {
        let (_broker, client) = start(1).await;
        let mut member =
            client.group_consumer(config().poll_interval_max(Duration::from_millis(500))).expect("a member");
        in_time(member.until_assigned()).await.expect("assigned");
        let describe = async || client.admin().describe_group("g").await.expect("a group");
        let members = describe().await.members;
        assert!(timeout(Duration::from_millis(1500), member.next()).await.is_err(), "the topic is empty");
        assert_eq!(describe().await.members, members, "the member has kept its epoch");
        in_time(async { while !describe().await.members.is_empty() {} }).await;
    }
}

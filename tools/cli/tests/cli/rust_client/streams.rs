//! A consumer without a group: its stream, pauses, seeks and statistics.

use std::time::{Duration, UNIX_EPOCH};

use futures_util::{FutureExt, StreamExt, TryStreamExt};
use ouzel_client::{ClientError, ConsumerConfig, Offset, StartAt, TopicPartition};
use tokio::task::yield_now;

use super::{consumer, in_time, number, produce, start};

#[tokio::test]
async fn a_stream_whose_futures_are_dropped_returns_each_record_once() {
    let (_broker, client) = start(1).await;
    let mut consumer = consumer(&client).await;
    let mut numbers = Vec::new();
    let mut drops = 0;
    let read = async {
        while numbers.len() < 200 {
            match consumer.next().now_or_never() {
                Some(record) => numbers.push(number(&record.expect("no end").expect("a record"))),
                None => drops += 1,
            }
            yield_now().await;
        }
    };
    in_time(async { tokio::join!(read, produce(&client, 0, 0..200)) }).await;
    assert!(drops > 0);
    assert_eq!(numbers, Vec::from_iter(0..200));
    // The waker of a dropped future must not take the wake-up of the next one.
    assert!(consumer.next().now_or_never().is_none());
    let reading = tokio::spawn(async move { consumer.recv().await });
    produce(&client, 0, 200..201).await;
    assert_eq!(number(&in_time(reading).await.expect("no panic").expect("a record")), 200);
}

#[tokio::test]
async fn a_stream_ends_at_its_stops_and_after_one_error_without_partitions() {
    let (_broker, client) = start(1).await;
    let unassigned = client.consumer(ConsumerConfig::default()).expect("a consumer");
    let items: Vec<_> = in_time(unassigned.collect()).await;
    assert!(matches!(items[..], [Err(ClientError::NothingAssigned)]));

    produce(&client, 0, 0..30).await;
    let at = TopicPartition::new("t", 0);
    let mut consumer = consumer(&client).await;
    consumer.stop_at(&at, Offset(20)).expect("assigned");
    // A pause after each record drops decoded ones, also in the batch that contains the stop.
    for wanted in 0..20 {
        assert_eq!(number(&in_time(consumer.try_next()).await.expect("read").expect("no end")), wanted);
        consumer.pause(&at).expect("assigned");
        consumer.resume(&at).expect("assigned");
    }
    assert!(in_time(consumer.next()).await.is_none());
}

#[tokio::test]
async fn a_paused_partition_is_silent_and_resumes_at_its_position() {
    let (_broker, client) = start(2).await;
    produce(&client, 0, 0..50).await;
    let paused = TopicPartition::new("t", 0);
    let mut consumer = consumer(&client).await;
    assert_eq!(number(&in_time(consumer.recv()).await.expect("a record")), 0);
    consumer.pause(&paused).expect("assigned");
    produce(&client, 1, 100..150).await;
    for wanted in 100..150 {
        assert_eq!(number(&in_time(consumer.recv()).await.expect("a record")), wanted);
    }
    let statistics = consumer.statistics();
    assert_eq!((statistics.records, statistics.lag(), statistics.buffered_bytes), (51, 49, 0));
    assert!(statistics.partitions[0].is_paused && statistics.bytes > 0);
    consumer.resume(&paused).expect("assigned");
    for wanted in 1..50 {
        assert_eq!(number(&in_time(consumer.recv()).await.expect("a record")), wanted);
    }
    assert!(matches!(consumer.pause(&TopicPartition::new("t", 2)), Err(ClientError::NotAssigned { .. })));

    consumer.seek(&paused, StartAt::time(UNIX_EPOCH + Duration::from_millis(33))).await.expect("found");
    assert_eq!(number(&in_time(consumer.recv()).await.expect("a record")), 33);
}

#[tokio::test]
async fn the_statistics_say_why_a_consumer_waits() {
    let (broker, client) = start(1).await;
    let consumer = consumer(&client).await;
    assert!(consumer.statistics().last_error.is_none());
    drop(broker);
    in_time(async {
        while consumer.statistics().last_error.is_none() {
            yield_now().await;
        }
    })
    .await;
}

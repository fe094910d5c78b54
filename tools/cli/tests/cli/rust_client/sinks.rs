//! The producer as a sink.

use futures_util::{FutureExt, SinkExt, StreamExt, TryStreamExt, stream};
use ouzel_client::{Client, ClientError, Producer, ProducerConfig, Record};
use tokio::task::yield_now;

use super::{consumer, in_time, number, start};

/// Returns a producer whose buffer is full after three records.
fn small_producer(client: &Client) -> Producer {
    client.producer(ProducerConfig::default().batch_bytes(300).buffer_bytes(500)).expect("a producer")
}

fn record(number: u32) -> Record<'static> {
    Record::to("t").value(format!("{number:100}"))
}

async fn numbers(client: &Client, count: usize) -> Vec<u32> {
    let records = consumer(client).await.take(count).map_ok(|record| number(&record));
    in_time(records.try_collect()).await.expect("records")
}

#[tokio::test]
async fn a_stream_is_forwarded_in_order_through_a_full_buffer() {
    let (_broker, client) = start(1).await;
    let producer = small_producer(&client);
    in_time(stream::iter(0..50).map(|number| Ok(record(number))).forward(producer.clone())).await.expect("sent");
    let statistics = producer.statistics();
    assert_eq!((statistics.acknowledged, statistics.buffered_bytes), (50, 0));
    assert!(statistics.batches > 1 && statistics.bytes > 5000, "{statistics:?}");
    producer.send(record(50)).await.expect("the end of the stream has not closed this clone");
    assert_eq!(numbers(&client, 51).await, Vec::from_iter(0..51));
}

#[tokio::test]
async fn a_sink_whose_futures_are_dropped_delivers_each_taken_record_once() {
    let (_broker, client) = start(1).await;
    let mut sink = small_producer(&client);
    let mut drops = 0;
    in_time(async {
        for number in 0..50 {
            // `feed` takes the record in the poll that completes it.
            while sink.feed(record(number)).now_or_never().transpose().expect("taken").is_none() {
                drops += 1;
                yield_now().await;
            }
            SinkExt::flush(&mut sink).now_or_never();
        }
        SinkExt::flush(&mut sink).await.expect("acknowledged");
    })
    .await;
    assert!(drops > 0);
    assert_eq!(sink.statistics().acknowledged, 50, "the last flush covers all records");
    assert_eq!(numbers(&client, 50).await, Vec::from_iter(0..50));
}

#[tokio::test]
async fn a_record_that_waits_in_a_sink_is_neither_lost_nor_overtaken() {
    let (_broker, client) = start(1).await;
    // The first record of each producer waits for the metadata of its topic.
    let mut sink = small_producer(&client);
    sink.feed(record(0)).await.expect("taken");
    in_time(sink.send(record(1))).await.expect("acknowledged");
    let mut closed = small_producer(&client);
    closed.feed(record(2)).await.expect("taken");
    in_time(closed.close()).await.expect("acknowledged");
    let mut dropped = small_producer(&client);
    dropped.feed(record(3)).await.expect("taken");
    drop(dropped);
    assert_eq!(numbers(&client, 4).await, [0, 1, 2, 3]);
}

#[tokio::test]
async fn a_failed_record_ends_an_endless_stream() {
    let (_broker, client) = start(1).await;
    let endless = stream::repeat_with(|| Ok(Record::to("misspelt")));
    let error = in_time(endless.forward(small_producer(&client))).await.expect_err("no such topic");
    assert!(matches!(error, ClientError::UnknownTopic { .. }), "{error}");
}
